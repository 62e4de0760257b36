/**
 * The interface that a benchmarked engine implements: its fastest form of single puts and gets, batches, a
 * scan and a bulk load.
 *
 * Invariant: for every peer, `get` and `scan` return values that are copied out of the engine.
 */
import type { Dataset } from '../../cases/engine/data.ts';
import type { Operation } from '../../cases/engine/timed_run.ts';

export const PEER_NAMES = ['kvorum', 'lmdb', 'classic-level', 'level-rocksdb', 'js-map', 'floor'] as const;
export type PeerName = (typeof PEER_NAMES)[number];

/** Entries per batch in a sorted load, for Kvorum and the `floor` baseline. */
export const LOAD_BATCH = 200;

/** `os` acknowledges a write once the operating system has it, `fsync` once it is on disk. */
export type Durability = 'os' | 'fsync';

/** One way to perform a put. If a peer has several, the benchmark reports the fastest. */
export interface PutMode {
  readonly note: string;
  readonly operation: Operation;
}

export interface ScanTotals {
  readonly entries: number;
  readonly bytes: number;
}

/** An open store with the operations on `data`. `n` is a position in `data.keys`. */
export interface EngineStore {
  readonly puts: readonly PutMode[];
  /** Reads and checks the key at a position. */
  readonly get: Operation;
  readonly getNote: string;
  /** Returns an operation that looks up a key of `absent` and throws if it exists. */
  getAbsent(absent: Dataset): Operation;
  /** Writes the keys at positions n * size to (n + 1) * size - 1 as one atomic batch. */
  batch(size: number): Operation;
  readonly batchNote: string;
  /** Reads everything in key order. */
  scan(): Promise<ScanTotals>;
  /** Writes all of `sorted` in key order, as fast as the interface allows. */
  load(sorted: Dataset): Promise<void>;
  readonly loadNote: string;
  close(): Promise<void>;
}

export type OpenPeer = (directory: string, durability: Durability, data: Dataset) => Promise<EngineStore>;

export function assertAbsent(value: Uint8Array | undefined): void {
  if (value !== undefined) throw new Error(`an absent key reads ${value.length} B`);
}

/** Runs `count` asynchronous tasks with bounded concurrency. */
export async function inFlight(
  count: number,
  inFlight: number,
  work: (i: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await work(next++);
  };
  await Promise.all(Array.from({ length: inFlight }, caller));
}
