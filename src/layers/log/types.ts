/** The public types of `kvorum/log`. */
import type { AnyTransaction } from '../../client/internals.ts';

/** The options of `log`. */
export interface LogOptions {
  /** How long an entry is kept, whether or not it was read. It may be `Infinity`. */
  readonly keepMs: number;
}
/** A value of a log, with its place in it. */
export interface LogEntry<T> {
  /** Positions sort as their entries do. */
  readonly position: string;
  readonly value: T;
}
/** The options of `Log.read`. */
export interface LogReadOptions {
  /** The position of the last entry that the caller has. If it is omitted or null, begins with the oldest. */
  readonly after?: string | null | undefined;
  /** From 1 to 1,000, by default 100. Large entries come in smaller pages, so read until one is empty. */
  readonly limit?: number | undefined;
}
/** The options of `Log.follow`. */
export interface LogFollowOptions extends Pick<LogReadOptions, 'after'> {
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
}
/** The options of `Log.consume`. */
export interface ConsumeOptions {
  /**
   * Receives the errors of the handler and of the store, and COMPACTED with `details.missed` if entries have
   * expired unread. Default: a process warning.
   */
  readonly onError?: ((error: unknown) => void) | undefined;
}
/** Handles a log's entries until it is closed. `Log.consume` returns one. */
export interface LogConsumer extends AsyncDisposable {
  /**
   * Waits for the running batch, and lets another process take over. If the store closes first, that process
   * waits ten seconds.
   */
  close(): Promise<void>;
}
/**
 * Handles a batch of entries. Its writes to `tx` commit with the consumer's position. `tx.join(store)` has
 * the store's types. On a log at its quota, the handler may run in two processes at once.
 */
export type LogHandler<T> = (entries: LogEntry<T>[], tx: AnyTransaction) => unknown;

/** An append-only log. Its entries have the order of their commits, and then of their calls. */
export interface Log<T> {
  append(value: T): Promise<void>;
  /** Returns an `append` that takes effect if and when the transaction commits. */
  in(tx: AnyTransaction): { append(value: T): void };
  /** @throws KvError COMPACTED if the entry `after` has expired */
  read(options?: LogReadOptions): Promise<LogEntry<T>[]>;
  /**
   * Yields the stored entries, and then each new one. Ends without an error when the signal aborts or the
   * store closes.
   * @throws KvError COMPACTED if the entry `after` has expired, or entries expire before they are yielded
   */
  follow(options?: LogFollowOptions): AsyncIterable<LogEntry<T>>;
  /**
   * Runs `handler` for batches of up to 100 entries, from the oldest, in one process at a time for each name.
   * A batch that throws is repeated after a second, without end.
   */
  consume(name: string, handler: LogHandler<T>, options?: ConsumeOptions): LogConsumer;
  /** Returns how many entries the consumer has yet to handle. */
  lag(name: string): Promise<number>;
}
