/**
 * How the keys of a prefix differ from what they were at a moment, key by key.
 *
 * Keys that are missing now come back. Keys that have changed since, or did not exist then, stay as they are unless `mode` says otherwise: somebody may have written them on purpose.
 *
 * Keys that would have ended meanwhile do not come back: those that expired, and those of a lease that is gone. A lock without its lease would be held for ever.
 *
 * Invariant: both sides are read in key order and a page at a time; nothing is held but the keys compared.
 */
import type { KeyEntry } from '../client/types/store_types.ts';
import { compareKeys } from '../record.ts';

export type PastEntry = Pick<KeyEntry, 'key' | 'value' | 'lease' | 'expiresAtMs'>;

/**
 * `missing`: only keys that are missing now come back. `replace`: and keys that have changed since get their old value. `exact`: and keys that did not exist then are deleted.
 */
export type RestoreMode = 'missing' | 'replace' | 'exact';

export type ChangeKind =
  /** Gone now. */
  | 'missing'
  /** Has another value now. */
  | 'changed'
  /** Did not exist then. */
  | 'added'
  /** Gone now, and would have ended anyway. */
  | 'ended'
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
  readonly nowMs: number;
  /** Whether a lease is still there. */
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
  if (past === undefined) return { kind: 'added', key, past, present };
  if (present === undefined)
    return { kind: (await hasEnded(options, past)) ? 'ended' : 'missing', key, past, present };
  const isSame = Buffer.compare(past.value, present.value) === 0;
  return { kind: isSame ? 'same' : 'changed', key, past, present };
}

async function hasEnded({ nowMs, hasLease }: ChangesOptions, past: PastEntry): Promise<boolean> {
  if (past.expiresAtMs !== undefined && past.expiresAtMs <= nowMs) return true;
  return past.lease !== undefined && !(await hasLease(past.lease));
}

/** Whether a change is undone. */
export function isUndone(kind: ChangeKind, mode: RestoreMode): boolean {
  if (kind === 'missing') return true;
  return (kind === 'changed' && mode !== 'missing') || (kind === 'added' && mode === 'exact');
}
