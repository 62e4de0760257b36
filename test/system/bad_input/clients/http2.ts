/** Builds and sends HTTP/2 frames and gRPC messages, valid or not. */
import { type Code, goNameOf } from '../../../../src/api/etcd/status.ts';
import { FLAG, FRAME, MAX_FRAME_BYTES } from '../../../../src/api/http2/frames.ts';
import { HeaderDecoder } from '../../../../src/api/http2/hpack.ts';
import { RawClient, rawFrame, rawPreface, u32 } from '../../../api/etcd/h2_server.ts';
import { flagLeakedSecret } from '../rows.ts';
import { SECRET } from '../target.ts';

const ERROR_NAMES: Readonly<Record<number, string>> = {
  1: 'PROTOCOL_ERROR',
  9: 'COMPRESSION_ERROR',
  11: 'ENHANCE_YOUR_CALM',
};

export const grpcMessage = (content: Uint8Array, flag = 0, length = content.length): Buffer =>
  Buffer.concat([Uint8Array.of(flag), u32(length), content]);

/** Returns a request in frames of the largest size that a node accepts. */
export function requestFrames(id: number, block: Uint8Array, body: Uint8Array, ends = true): Buffer[] {
  const split = (bytes: Uint8Array, first: number, others: number, lastFlag: number): Buffer[] =>
    Array.from({ length: Math.max(1, Math.ceil(bytes.length / MAX_FRAME_BYTES)) }, (_, at) => {
      const [from, to] = [at * MAX_FRAME_BYTES, (at + 1) * MAX_FRAME_BYTES];
      const flags = to >= bytes.length ? lastFlag : 0;
      return rawFrame(at === 0 ? first : others, flags, id, bytes.subarray(from, to));
    });
  return [
    ...split(block, FRAME.HEADERS, FRAME.CONTINUATION, FLAG.END_HEADERS),
    ...split(body, FRAME.DATA, FRAME.DATA, ends ? FLAG.END_STREAM : 0),
  ];
}

/**
 * Sends frames. Returns the error that ended the stream or connection, or else the gRPC status, or else the
 * HTTP status.
 */
export async function sendFrames(address: string, ...frames: Uint8Array[]): Promise<string> {
  const client = new RawClient(Number(address.split(':')[1]));
  try {
    client.send(rawPreface, ...frames);
    const end = await client.until(() =>
      client.frames.find(
        ({ type, flags }) =>
          type === FRAME.RST_STREAM ||
          type === FRAME.GOAWAY ||
          (type <= FRAME.HEADERS && (flags & FLAG.END_STREAM) !== 0),
      ),
    );
    if (end?.type === FRAME.GOAWAY) {
      await client.until(() => undefined);
      return `${ERROR_NAMES[end.payload.readUInt32BE(4)]}, closed`;
    }
    if (end?.type === FRAME.RST_STREAM)
      return ERROR_NAMES[end.payload.readUInt32BE(0)] ?? end.payload.toString('hex');
    const decoder = new HeaderDecoder({ maxTableBytes: 4_096, maxListBytes: 65_536 });
    const fields = new Map<string, string>();
    for (const { type, payload } of client.frames) {
      const list = type === FRAME.HEADERS ? (decoder.decode(payload) ?? []) : [];
      for (let i = 0; i < list.length; i += 2) fields.set(list[i]!, list[i + 1]!);
    }
    const said = flagLeakedSecret(fields.get('grpc-message') ?? '');
    if (said.includes(SECRET)) return said;
    const status = fields.get('grpc-status');
    return status === undefined ? (fields.get(':status') ?? 'closed') : goNameOf(Number(status) as Code);
  } finally {
    client.close();
  }
}
