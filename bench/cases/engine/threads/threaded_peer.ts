/**
 * The interface that a peer implements to be measured from several worker threads. Register new peers in
 * `THREADED_PEERS`.
 *
 * The main thread calls `openOwner` and loads the keys. It sends the result of `handle` to each worker, which
 * passes it to `openInWorker`.
 */
import type { Transferable } from 'node:worker_threads';
import type { Dataset } from '../data.ts';
import type { ReadValue } from '../timed_run.ts';

export const MAX_THREADS = 8;

export interface ThreadHandle {
  readonly message: unknown;
  /** The transfer list for `message`. */
  readonly transfer?: readonly Transferable[];
}

export interface ThreadOwner {
  readonly note: string;
  /** Writes the key at a position. */
  put(n: number): unknown;
  /** Returns the handle with which worker `index` (from 0) opens the store. */
  handle(index: number): Promise<ThreadHandle>;
  close(): Promise<void>;
}

/** A worker's view of the store. Results are awaited only if they are promises. */
export interface WorkerStore {
  get(key: Uint8Array): ReadValue | Promise<ReadValue>;
  /** Completes when the write is acknowledged or added to the window of in-flight writes. */
  put(key: Uint8Array, value: Uint8Array): unknown;
  /** Resolves when all writes are acknowledged. Required if `put` uses a write window. */
  drain?(): Promise<void>;
  close(): unknown;
}

export interface ThreadedPeer {
  openOwner(directory: string, data: Dataset): Promise<ThreadOwner>;
  openInWorker(message: unknown): Promise<WorkerStore>;
}
