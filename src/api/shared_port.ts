/**
 * One port for two kinds of clients: those of Kvorum's own protocol, whose door listens with what `sharePort` gives, and all others.
 *
 * A connection's first four bytes tell: in our own protocol they are the length of a HELLO, which is far below what the three letters would say that every request of HTTP
 * begins with, whichever its version (four million at least).
 *
 * Invariant: who says nothing is closed after a while, and those that are waited for are bounded (pending_connections.ts).
 */
import type { ByteStream, Listen } from '../streams/byte_stream.ts';
import { listenTcp, peek } from '../streams/net_streams.ts';
import { PendingConnections, type PendingOptions } from './pending_connections.ts';

const HEAD_BYTES = 4;
const FIRST_LETTER = 0x41;
const LAST_LETTER = 0x5a;

export interface SharedPortOptions extends PendingOptions {
  /** Takes connections that are not of our own protocol. */
  readonly others: (stream: ByteStream) => void;
  /** Default: over TCP. */
  readonly listen?: Listen | undefined;
}

/** Listens for the door of our own protocol, and passes on what is for others. */
export function sharePort({ others, listen = listenTcp, ...bounds }: SharedPortOptions): Listen {
  return async (address, events) => {
    const pending = new PendingConnections(bounds);
    const accept = (stream: ByteStream): void => {
      const place = pending.take(stream);
      if (place === undefined) return;
      peek(stream, HEAD_BYTES, (head) => {
        place.release();
        if (isText(head)) others(stream);
        else events.accept(stream);
      });
    };
    const listener = await listen(address, { accept, failed: (error) => events.failed(error) });
    return {
      address: listener.address,
      async close() {
        const closed = listener.close();
        pending.close();
        await closed;
      },
    };
  };
}

function isText(head: Uint8Array): boolean {
  if (head.length < HEAD_BYTES) return false;
  for (let i = 0; i < 3; i++) if (head[i]! < FIRST_LETTER || head[i]! > LAST_LETTER) return false;
  return true;
}
