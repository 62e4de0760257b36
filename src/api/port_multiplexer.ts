/**
 * Serves Kvorum's own protocol and HTTP on one port. The TCP listener listens through `multiplexPort`.
 *
 * The first four bytes identify the protocol. In Kvorum's protocol they are the length of the HELLO frame.
 * Every HTTP version starts with three capital letters, which as a length would be over four million, far
 * more than any HELLO.
 *
 * Connections that send nothing are limited in number and time out (admission/connection_gate.ts).
 */
import type { ByteStream, Listen } from '../foundation/streams/byte_stream.ts';
import { listenTcp, peek } from '../foundation/streams/net_streams.ts';
import { ConnectionGate, type GateOptions } from './admission/connection_gate.ts';
import { HEAD_BYTES } from './admission/refusal.ts';

const FIRST_LETTER = 0x41;
const LAST_LETTER = 0x5a;

interface MultiplexOptions extends Pick<GateOptions, 'ports' | 'config' | 'rejections'> {
  /** Receives the connections that do not use Kvorum's own protocol. */
  readonly others: (stream: ByteStream) => void;
  /** Default: listen on TCP. */
  readonly listen?: Listen | undefined;
}

/** Returns a `Listen` for the TCP listener that diverts HTTP connections to `others`. */
export function multiplexPort({ others, listen = listenTcp, ...bounds }: MultiplexOptions): Listen {
  return async (address, events) => {
    const silent = new ConnectionGate({ ...bounds, isSilent: true });
    const accept = (stream: ByteStream): void => {
      if (silent.admit(stream) === undefined) return;
      peek(stream, HEAD_BYTES, (head) => {
        silent.leave(stream);
        if (looksLikeHttp(head)) others(stream);
        else events.accept(stream);
      });
    };
    const listener = await listen(address, { accept, failed: (error) => events.failed(error) });
    return {
      address: listener.address,
      async close() {
        const closed = listener.close();
        silent.close();
        await closed;
      },
    };
  };
}

function looksLikeHttp(head: Uint8Array): boolean {
  if (head.length < HEAD_BYTES) return false;
  for (let i = 0; i < 3; i++) if (head[i]! < FIRST_LETTER || head[i]! > LAST_LETTER) return false;
  return true;
}
