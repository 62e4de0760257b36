/**
 * The publish/subscribe interface that Kvorum needs. nats_bus.ts implements it over a NATS connection, and
 * the simulator implements it in virtual time.
 *
 * Messages are ordered per sender and subject. Any message may be lost, and those sent during a disconnect
 * always are. A caller that needs a response must retry. While a bus moves to another server, messages may
 * overtake each other, and those outside queue groups may arrive twice.
 */

interface BusHeaders {
  /** Status code. 0 means no error. */
  readonly code: number;
  keys(): string[];
  /** Returns a header by its case-sensitive name, or '' if it is absent. */
  get(name: string): string;
}

export interface BusMessage {
  readonly subject: string;
  /** The subject for the reply. */
  readonly reply?: string | undefined;
  /** Owned by the receiver. */
  readonly data: Uint8Array;
  readonly headers?: BusHeaders | undefined;
}

export interface PublishOptions {
  readonly reply?: string | undefined;
  readonly headers?: Readonly<Record<string, string>> | undefined;
}

export interface BusSubscription {
  /** Unsubscribes immediately, dropping in-flight messages. */
  close(): void;
  /** Unsubscribes after all in-flight messages are received. */
  drain(): Promise<void>;
}

export interface Bus {
  /** False while disconnected from the server. Messages published then are lost. */
  readonly connected: boolean;
  /** The reason for the disconnect, if known. */
  readonly problem: string | undefined;
  /** HOST:PORT of the server in use, if known. */
  readonly server?: string | undefined;
  /** Maximum size of a message's data. It leaves space for headers. */
  readonly maxPayloadBytes: number;
  /**
   * Publishes a message, and never throws: one that exceeds `maxPayloadBytes` is lost. The bus owns `data`
   * until the next event loop turn.
   */
  publish(subject: string, data: Uint8Array, options?: PublishOptions): void;
  /** Resolves when the server has read all earlier messages or the connection is lost. */
  flush(): Promise<void>;
  /**
   * Subscribes until closed, across reconnects. Each message reaches only one subscriber of a `queue` group.
   */
  subscribe(subject: string, receive: (message: BusMessage) => void, queue?: string): BusSubscription;
  /** Calls `listener` whenever `connected` changes. Returns a function that removes the listener. */
  onChange(listener: (connected: boolean) => void): () => void;
  /** Reconnects to another server, if it knows one. */
  moveOn?(): void;
  close(): Promise<void>;
}

/** Returns the error message for a disconnected bus. */
export function disconnectedMessage({ problem }: Bus): string {
  return `no connection to a NATS server${problem === undefined ? '' : `: ${problem}`}`;
}

const NO_RESPONDERS = 503;

/**
 * Whether this is the server's "no responders" status, sent to a request's `reply` subject when the request
 * has no subscriber.
 */
export function isNoResponders(message: BusMessage): boolean {
  try {
    return message.data.length === 0 && message.headers?.code === NO_RESPONDERS;
  } catch {
    // The library parses headers on first use. Malformed ones come from a client, not from the server.
    return false;
  }
}
