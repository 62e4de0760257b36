/** The public interface of a transport. It is frozen: programs implement it. */
import type { Duplex } from 'node:stream';

/**
 * One node's means to open byte streams to its peers, and to accept theirs. The node adds framing, checksums,
 * the handshake, timeouts, limits and reconnects. A stream's `end` or `destroy` must reach the other side.
 */
export interface PeerTransport {
  /**
   * Where peers reach this node, as `SCHEME://...` without spaces or commas. The transport dials every
   * address with the same scheme.
   */
  readonly address: string;
  /**
   * Resolves once connections are accepted, and passes each one to `accept`. It may be called again after its
   * listener has closed.
   */
  listen(accept: (stream: Duplex) => void): Promise<PeerListener>;
  /**
   * Opens a connection, and is called only while the transport listens. To report a failure, throw, reject,
   * or destroy the stream.
   * @param signal Aborts if the node gives up before it has the stream.
   */
  dial(address: string, signal: AbortSignal): Duplex | Promise<Duplex>;
}

/** What `PeerTransport.listen` returns, with which a node stops listening. */
export interface PeerListener {
  /** Stops accepting connections, and frees the address. A returned promise is awaited. */
  close(): unknown;
}
