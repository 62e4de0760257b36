/** Sends raw bytes, such as malformed handshakes, to the peer port and summarizes the responses. */
import type { Socket } from 'node:net';
import { errorCodeOf } from '../../../../src/foundation/errors.ts';
import { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { KIND_PING, KIND_PONG, KIND_REFUSAL, KIND_WELCOME } from '../../../../transports/peer_handshake.ts';
import { until } from '../../../support/waiting.ts';
import { framed, RawClient } from '../../../transports/tcp_lab.ts';

export const PEER_MAGIC = Buffer.from('KVPR');
/** The node ID that test connections claim. */
export const FAKE_PEER_ID = 5;

export interface HelloFields {
  readonly magic?: Buffer;
  readonly version?: number;
  readonly from?: number;
  readonly to?: number;
  readonly more?: Uint8Array;
}

/** Builds a hello that node 1 of this cluster accepts. `greeting` overrides individual fields. */
export function hello(cluster: bigint, greeting: HelloFields = {}): Buffer {
  const { magic = PEER_MAGIC, version = 1, from = FAKE_PEER_ID, to = 1, more = new Uint8Array(0) } = greeting;
  const out = new ByteWriter().u8(1).raw(magic).u8(version);
  return framed(out.bigU64(cluster).varint(from).varint(to).raw(more).finish());
}

/**
 * Sends bytes. Returns the responses and the connection's final state: "served" if the node still answers a
 * ping, otherwise "closed".
 */
export async function exchangeBytes(socket: Socket, bytes: Uint8Array): Promise<string> {
  const stranger = new RawClient(socket);
  try {
    socket.write(bytes);
    socket.write(framed(Uint8Array.of(KIND_PING)));
    const isServed = (): boolean => stranger.received.some(([kind]) => kind === KIND_PONG);
    await until(() => stranger.closed || isServed(), 'an answer');
    const said = stranger.received.flatMap((payload) => {
      if (payload[0] === KIND_WELCOME) return ['welcome'];
      return payload[0] === KIND_REFUSAL ? [errorCodeOf(payload[1]! | (payload[2]! << 8))] : [];
    });
    return [...said, stranger.closed ? 'closed' : 'served'].join(', ');
  } finally {
    socket.destroy();
  }
}
