/** The public interface of a transport. It is frozen: programs implement it. */
import type { Duplex } from 'node:stream';

/**
 * One node's means to open byte streams to its peers, and to accept theirs. The node adds framing, checksums,
 * the handshake, timeouts, limits and reconnects. A stream's `end` or `destroy` must reach the other side.
 *
 * A stream delivers bytes in order and once, cut in any way, and `end` arrives after the last bytes. The node
 * writes at most 64 KiB at a time, and waits for the write's callback. Its log names an accepted stream by
 * the property `remoteAddress`, if there is one.
 *
 * When a connection fails, the node reconnects within 100 ms, for as long as it fails. It closes a connection
 * that changes, loses, repeats or reorders bytes before it uses them. It also reconnects after 3 s without a
 * handshake, or 5 s without data. An exception in the transport's own timer or event handler is beyond the
 * node's reach, and ends the process as usual.
 */
export interface PeerTransport {
  /**
   * Where peers reach this node, as `SCHEME://...` without spaces or commas. The transport dials every
   * address with the same scheme.
   * It has up to 256 ASCII characters and a lowercase scheme. `tcp`, `nats`, `http`, `https` and `plain` are
   * reserved, so a wrapper around `tcpTransport` or `natsTransport` must translate addresses.
   */
  readonly address: string;
  /**
   * Resolves once connections are accepted, and passes each one to `accept`. It may be called again after its
   * listener has closed, as a joining node does. If it fails or takes over 30 s, the node fails to start with
   * UNAVAILABLE.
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
  /**
   * Stops accepting connections, and frees the address. A returned promise is awaited; after a failure or
   * 3 s, the node logs a warning and stops anyway. It then destroys all its streams.
   */
  close(): unknown;
}
