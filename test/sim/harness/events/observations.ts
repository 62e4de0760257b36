/**
 * Plain-data records of what clients did and observed. They are the input of the checkers in this folder.
 *
 * Every operation is a list of steps. A put has one, and a transaction has several plus a second list for its
 * else branch. Keys and values are strings. The checkers require unique values, each put by exactly one step.
 * Revisions come from the store. Times are milliseconds on one shared clock: the simulator's, or the
 * recording process's monotonic clock.
 *
 * Invariants:
 * - An `ok` operation carries its response's revision and one result for each step of the executed branch.
 * - `fail` means that the operation definitely did not happen. `info` means that the outcome is unknown.
 */
import { stringParts } from '../../../../src/foundation/encoding/tuple_layout.ts';
import type { ModelTxn, ModelTxnResult } from './reference_txn.ts';

/**
 * The key prefix for lock and election queues. The recipes write these keys, and contention_check.ts checks
 * them.
 */
export const LOCK_QUEUE_PREFIX = 'c/';
/** The key prefix for counters, which counter_check.ts checks. */
export const COUNTER_PREFIX = 'i/';
/** The key prefix for puts whose order load/ordered_writes.ts checks. */
export const ORDER_PREFIX = 'o/';
/** The key prefix for transactions, collections and queues, which application_check.ts checks. */
export const APPLICATION_PREFIX = 'y/';
/** The tuple `['queue']` below it. */
export const QUEUES_PREFIX = APPLICATION_PREFIX + stringParts(['queue']);

/** Returns true if the key's values do not come from recorded puts. */
export function hasOwnChecker(key: string): boolean {
  return [LOCK_QUEUE_PREFIX, COUNTER_PREFIX, ORDER_PREFIX, APPLICATION_PREFIX].some((one) =>
    key.startsWith(one),
  );
}

/**
 * `ok`: the operation took effect. `fail`: it definitely did not. `info`: unknown, and it may still take
 * effect later.
 */
export type Outcome = 'ok' | 'fail' | 'info';

/** An administrative change that runs concurrently with the client workload. */
export interface Change {
  readonly invokedMs: number;
  /** Infinity until the response arrives. */
  settledMs: number;
  outcome: Outcome;
}

export type Step =
  | {
      readonly type: 'put';
      readonly key: string;
      readonly value: string;
      readonly ttlMs: number;
      /** The decimal id of the lease to attach the key to, if any. */
      readonly lease?: string | undefined;
    }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'deleteRange'; readonly start: string; readonly end: string }
  | { readonly type: 'touch'; readonly key: string; readonly ttlMs: number }
  | { readonly type: 'get'; readonly key: string }
  | {
      readonly type: 'scan';
      readonly start: string;
      readonly end: string;
      /** The maximum number of entries, or 0 for no limit. */
      readonly limit: number;
      readonly reverse: boolean;
      /** Read with one `range` call, instead of page by page. */
      readonly atOnce?: boolean | undefined;
    }
  | { readonly type: 'grant'; readonly ttlMs: number }
  | { readonly type: 'revoke'; readonly lease: string }
  | { readonly type: 'keepAlive'; readonly lease: string }
  | { readonly type: 'look'; readonly lease: string }
  | { readonly type: 'compact'; readonly revision: number };

/** An entry returned by a read. */
export interface EntrySeen {
  readonly key: string;
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  /** The expiry in milliseconds on the store's wall clock, or 0 if the key does not expire. */
  readonly expiresAtMs: number;
  /** The attached lease, or '0' for none. Omitted if the read did not report it. */
  readonly lease?: string | undefined;
}

export type StepResult =
  | { readonly type: 'put' }
  | { readonly type: 'delete'; readonly deleted: number }
  | { readonly type: 'touch'; readonly found: boolean }
  | { readonly type: 'get'; readonly entry: EntrySeen | undefined }
  | { readonly type: 'scan'; readonly entries: readonly EntrySeen[] }
  /** The result of a grant or keep-alive. A `ttlMs` of 0 means that the lease does not exist. */
  | { readonly type: 'lease'; readonly lease: string; readonly ttlMs: number }
  /** The result of a TTL query. A `remainingMs` of -1 means that the lease does not exist. */
  | { readonly type: 'look'; readonly lease: string; readonly remainingMs: number }
  | { readonly type: 'done' };

/**
 * An equality test on one property of a key. A missing key fails every value comparison, and its numeric
 * properties are 0.
 */
export type CompareStep =
  | { readonly key: string; readonly value: string }
  | { readonly key: string; readonly modRevision: number }
  | { readonly key: string; readonly version: number }
  | { readonly key: string; readonly exists: boolean };

export type Level = 'linearizable' | 'sequential' | 'eventual';

/** `nested` and `range` calls are described by `NestedCall`. The other kinds need only their steps. */
type CallKind =
  | 'get'
  | 'scan'
  | 'put'
  | 'delete'
  | 'touch'
  | 'batch'
  | 'txn'
  | 'nested'
  | 'range'
  | 'leaseGrant'
  | 'leaseRevoke'
  | 'leaseKeepAlive'
  | 'leaseLook'
  | 'compact';
const READS: ReadonlySet<CallKind> = new Set(['get', 'scan', 'range', 'leaseKeepAlive', 'leaseLook']);

/**
 * A nested transaction, or a range read with options, which is recorded as the only operation in `success`.
 */
export interface NestedCall {
  readonly asked: ModelTxn;
  answer: ModelTxnResult | undefined;
}

export interface OperationRecord {
  /** Unique within a history. */
  readonly id: number;
  readonly client: string;
  readonly kind: CallKind;
  readonly invokedMs: number;
  /** Infinity while the operation is pending. */
  settledMs: number;
  outcome: Outcome;
  errorCode: string | undefined;
  /**
   * The response's revision: the store's after a write, or the serving node's for a read. 0 if there was no
   * response.
   */
  revision: number;
  /** The write ids that the operation was sent with, as "session/sequence". */
  readonly writeIds: string[];
  readonly compares: readonly CompareStep[];
  readonly steps: readonly Step[];
  readonly elseSteps: readonly Step[];
  /** True if the success branch ran. Always true for operations other than transactions. */
  succeeded: boolean;
  /** The writes that a completed nested transaction executed. Its `steps` list the writes of all branches. */
  taken?: readonly Step[] | undefined;
  readonly nested?: NestedCall | undefined;
  results: readonly StepResult[];
  /** For reads, the consistency level. */
  readonly level: Level;
  /** For reads, the requested revision, or 0 for the latest. */
  readonly atRevision: number;
  /** For reads, the highest revision that the client had seen at invocation. */
  readonly seenRevision: number;
}

export interface EventSeen {
  readonly revision: number;
  readonly key: string;
  readonly type: 'put' | 'delete';
  /** Empty for a delete. */
  readonly value: string;
  readonly createRevision: number;
  readonly version: number;
  /** The modRevision of the replaced entry, if the event included it. */
  readonly previousRevision?: number | undefined;
}

/**
 * A batch delivered to a watcher. It holds the events of whole revisions, or is empty and reports progress up
 * to `revision`.
 */
export interface BatchSeen {
  readonly atMs: number;
  readonly revision: number;
  readonly events: EventSeen[];
  /** The batch's full event count, if known. It exceeds `events.length` if the consumer stopped partway. */
  readonly size?: number | undefined;
}

export interface WatcherRecord {
  readonly name: string;
  /** The inclusive start of the watched range. */
  readonly start: string;
  /** The exclusive end of the watched range, or undefined if it is unbounded. */
  readonly end: string | undefined;
  /** The first requested revision, or 0 for future changes only. */
  readonly fromRevision: number;
  readonly openedMs: number;
  /**
   * The highest revision that the client had seen when it opened the watch. A watch of future changes need
   * not deliver events up to it.
   */
  readonly seenRevision: number;
  readonly batches: BatchSeen[];
  /**
   * The event types that the watcher filtered out. A filtered watcher does not give full coverage of its
   * revisions.
   */
  readonly filters?: { readonly noPut: boolean; readonly noDelete: boolean } | undefined;
  /**
   * How the watch ended, or undefined while it runs. `cancelled` means that the watcher stopped it. `silent`
   * means that it ended unexpectedly without an error.
   */
  ended:
    | {
        readonly atMs: number;
        readonly how: 'cancelled' | 'error' | 'silent';
        readonly code: string;
        /** The compaction revision reported by a COMPACTED error, or 0 if none was reported. */
        readonly compactRevision: number;
      }
    | undefined;
}

/** What a check found wrong in a run's client history, as `runSeed` returns it in `violations`. */
export interface Violation {
  readonly check: string;
  readonly message: string;
  readonly details: Readonly<Record<string, string | number | boolean>>;
}

/** Enough violations to show a pattern. A broken run could produce thousands. */
export const MAX_VIOLATIONS = 20;

/** Collects violations up to MAX_VIOLATIONS. */
export class Violations {
  readonly list: Violation[] = [];
  private readonly check: string;

  constructor(check: string) {
    this.check = check;
  }

  add(message: string, details: Violation['details'] = {}): void {
    if (this.list.length < MAX_VIOLATIONS) this.list.push({ check: this.check, message, details });
  }
}

/** Returns the steps that the operation executed, or would execute if it has no response. */
export function takenSteps(operation: OperationRecord): readonly Step[] {
  return operation.taken ?? (operation.succeeded ? operation.steps : operation.elseSteps);
}

/**
 * Returns whether an operation modified any key and therefore created a revision.
 * REQUIRES: the outcome is `ok`.
 */
export function hasWrites(operation: OperationRecord): boolean {
  for (const result of operation.results) {
    if (result.type === 'put') return true;
    if (result.type === 'delete' && result.deleted > 0) return true;
    if (result.type === 'touch' && result.found) return true;
  }
  return false;
}

/** Returns whether this kind of operation can write keys and therefore takes part in the revision order. */
export function isWrite(operation: OperationRecord): boolean {
  return !READS.has(operation.kind);
}

export function inRange(key: string, start: string, end: string | undefined): boolean {
  return key >= start && (end === undefined || key < end);
}
