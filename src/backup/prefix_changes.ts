/**
 * Compares the current keys under a prefix with their state at a restore point.
 *
 * Missing keys are restored. Changed and added keys are left alone unless `mode` says otherwise, because
 * those writes may be intentional.
 *
 * A key's TTL and lease are part of its state. A version whose TTL or lease has ended since is not restored,
 * because a lock without its lease would be held forever.
 *
 * Invariant: both sides are streamed in key order, one page at a time. Only the keys being compared are
 * retained.
 */

import { isContenderKey } from '../client/recipes/lock_queue.ts';
import type { KeyEntry } from '../client/types/store_types.ts';
import { compareKeys } from '../foundation/record.ts';

/** A restored TTL ends later than the original by the latency of its write. */
const EXPIRY_TOLERANCE_MS = 1_000;

export type PastEntry = Pick<KeyEntry, 'key' | 'value' | 'lease' | 'expiresAtMs'>;

/**
 * Which changes a restore reverts:
 * - `missing`: restores only deleted keys.
 * - `replace`: also resets changed keys to their old value, TTL and lease.
 * - `exact`: also deletes keys that would not exist without the writes since the restore point.
 */
export type RestoreMode = 'missing' | 'replace' | 'exact';

export type ChangeKind =
  /** The key was deleted after the restore point. */
  | 'missing'
  /** The key now has a different value, TTL or lease. */
  | 'changed'
  /** The key did not exist at the restore point. */
  | 'added'
  /** The key is gone, and its TTL or lease has ended anyway. */
  | 'ended'
  /** The key was rewritten, and its old TTL or lease has ended. */
  | 'outlived'
  /** The key is or was an entry of a lock or an election, which only its contender may write. */
  | 'contender'
  | 'same';

export interface KeyChange {
  readonly kind: ChangeKind;
  readonly key: Uint8Array;
  readonly past: PastEntry | undefined;
  readonly present: KeyEntry | undefined;
}

export interface ChangesOptions {
  readonly past: AsyncIterable<PastEntry>;
  readonly present: AsyncIterable<KeyEntry>;
  /** Returns the store time, which expiry times refer to. */
  readonly nowMs: () => number;
  /** Returns whether a lease still exists. */
  readonly hasLease: (id: bigint) => Promise<boolean>;
}

export async function* changesOf(options: ChangesOptions): AsyncGenerator<KeyChange, void, undefined> {
  const past = options.past[Symbol.asyncIterator]();
  const present = options.present[Symbol.asyncIterator]();
  try {
    let [then, now] = [await past.next(), await present.next()];
    while (then.done !== true || now.done !== true) {
      const order =
        then.done === true ? 1 : now.done === true ? -1 : compareKeys(then.value.key, now.value.key);
      const before = order <= 0 && then.done !== true ? then.value : undefined;
      const after = order >= 0 && now.done !== true ? now.value : undefined;
      yield await changeOf(options, before, after);
      if (before !== undefined) then = await past.next();
      if (after !== undefined) now = await present.next();
    }
  } finally {
    await past.return?.();
    await present.return?.();
  }
}

async function changeOf(
  options: ChangesOptions,
  past: PastEntry | undefined,
  present: KeyEntry | undefined,
): Promise<KeyChange> {
  const key = (past ?? present)!.key;
  if (isContenderKey(key, past?.lease) || isContenderKey(key, present?.lease))
    return { kind: 'contender', key, past, present };
  if (past === undefined) return { kind: 'added', key, past, present };
  if (present === undefined)
    return { kind: (await hasExpired(options, past)) ? 'ended' : 'missing', key, past, present };
  if (isSame(past, present)) return { kind: 'same', key, past, present };
  return { kind: (await hasExpired(options, past)) ? 'outlived' : 'changed', key, past, present };
}

function isSame(past: PastEntry, present: KeyEntry): boolean {
  return (
    past.lease === present.lease &&
    Math.abs((past.expiresAtMs ?? 0) - (present.expiresAtMs ?? 0)) <= EXPIRY_TOLERANCE_MS &&
    Buffer.compare(past.value, present.value) === 0
  );
}

async function hasExpired({ nowMs, hasLease }: ChangesOptions, past: PastEntry): Promise<boolean> {
  if (past.expiresAtMs !== undefined && past.expiresAtMs <= nowMs()) return true;
  return past.lease !== undefined && !(await hasLease(past.lease));
}

/** Returns whether `mode` reverts this kind of change. */
export function shouldRevert(kind: ChangeKind, mode: RestoreMode): boolean {
  if (kind === 'missing') return true;
  if (kind === 'changed') return mode !== 'missing';
  return (kind === 'added' || kind === 'outlived') && mode === 'exact';
}
