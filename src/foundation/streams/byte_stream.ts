/**
 * The socket abstraction of the client protocol: byte streams, dialing and listening. net_streams.ts
 * implements it over TCP, and the simulator implements it in virtual time.
 */

/** A connection. `net.Socket` satisfies this interface. */
export interface ByteStream {
  /** Bytes written but not yet flushed. At 0, the caller may reuse the buffers it passed to `write`. */
  readonly writableLength: number;
  readonly destroyed: boolean;
  /** Totals for the connection's lifetime, if the implementation counts them. */
  readonly bytesRead?: number | undefined;
  readonly bytesWritten?: number | undefined;
  /** The peer's address without the port, or undefined if unknown. */
  readonly remoteAddress?: string | undefined;
  /** The local address that the peer connected to, without the port. */
  readonly localAddress?: string | undefined;
  /** Common name of the peer's certificate, verified by the TLS handshake. Undefined if it presented none. */
  readonly certificateName?: string | undefined;
  /** Whether the connection uses TLS. */
  readonly encrypted?: boolean | undefined;
  /** How much may gather in this process while reading is paused. A socket leaves that to the kernel. */
  readonly pausedBytes?: number | undefined;
  on(event: 'data', listener: (chunk: Uint8Array) => void): unknown;
  on(event: 'error', listener: (error: Error) => void): unknown;
  /**
   * `drain`: all writes are flushed. `end`: the peer has finished sending. `close`: no more events follow.
   */
  on(event: 'drain' | 'end' | 'close', listener: () => void): unknown;
  write(bytes: Uint8Array): unknown;
  /** Half-closes the connection after pending writes. Calls `onFlushed` once they are flushed. */
  end(onFlushed?: () => void): unknown;
  destroy(): unknown;
  /** Stops reading until `resume`. */
  pause(): unknown;
  resume(): unknown;
}

/**
 * Starts connecting to HOST:PORT and buffers writes until connected. A failure emits `error`, then `close`.
 */
export type Dial = (address: string) => ByteStream;

export interface StreamListener {
  /** The bound HOST:PORT, with the assigned port if port 0 was requested. */
  readonly address: string;
  /** Stops accepting connections. Resolves when all accepted connections have closed. */
  close(): Promise<void>;
}

export interface ListenEvents<Stream = ByteStream> {
  accept(stream: Stream): void;
  /** Called if the listener fails after it has started. */
  failed(error: Error): void;
}

/** Listens on HOST:PORT. Rejects with KvError UNAVAILABLE on failure. */
export type Listen = (address: string, events: ListenEvents) => Promise<StreamListener>;

interface EventArguments {
  data: [chunk: Uint8Array];
  error: [error: Error];
  /** The connection is established. */
  connect: [];
  drain: [];
  end: [];
  close: [];
}
type Listener = (argument: unknown) => void;

/** A minimal event emitter for byte streams that are not sockets. Listeners run in registration order. */
export abstract class StreamEvents {
  readonly #listeners = new Map<keyof EventArguments, Listener[]>();

  on(event: 'data', listener: (chunk: Uint8Array) => void): void;
  on(event: 'error', listener: (error: Error) => void): void;
  on(event: 'connect' | 'drain' | 'end' | 'close', listener: () => void): void;
  on(event: keyof EventArguments, listener: (argument: never) => void): void {
    // The cast is safe: the overloads above match each listener type to its event.
    this.#listeners.getOrInsert(event, []).push(listener as Listener);
  }

  protected emit<Event extends keyof EventArguments>(
    event: Event,
    ...[argument]: EventArguments[Event]
  ): void {
    for (const listener of this.#listeners.get(event) ?? []) listener(argument);
  }
}
