/**
 * Replicated per-prefix quotas: byte and key limits, and current usage.
 *
 * After a quota is set, the leader counts the usage at that revision in the background and proposes the
 * result. Meanwhile this table tracks the changes since that revision. When the count arrives, the table adds
 * the two and starts enforcing the quota.
 *
 * Usage counts the user keys and values of live keys, not their history.
 *
 * Invariants:
 * - Quotas are unique and sorted by prefix.
 * - After the count, `bytes` and `keys` exactly match the live keys under the prefix.
 * - During the count, they are deltas since `countingFrom`, which is never a compacted revision.
 * - A write that does not increase usage is never rejected.
 * - The state depends only on the commands.
 */

import type { QuotaLimits, Refusal } from './model/command.ts';
import { PrefixIndex } from './prefix_index.ts';

/** Affects the replicated state, so it must be equal on all nodes. */
export const MAX_QUOTAS = 1_000;

/** A quota as it appears in snapshots and listings. */
export interface QuotaState extends QuotaLimits {
  /** A stored key, including the keyspace byte. */
  readonly prefix: Uint8Array;
  /**
   * The revision at which usage must still be counted, or 0 once it is counted. Until then, `bytes` and
   * `keys` are deltas since that revision and may be negative.
   */
  readonly countingFrom: number;
  readonly bytes: number;
  readonly keys: number;
}

interface Quota extends QuotaState {
  maxBytes: number;
  maxKeys: number;
  maxRequestsPerSecond: number;
  countingFrom: number;
  bytes: number;
  keys: number;
  parent: Quota | undefined;
}

export class QuotaTable {
  /** Is told of each write below a quota, with what it has added. It must not throw, or keep the key. */
  onUsage: ((quota: QuotaState, key: Uint8Array, bytes: number, keys: number) => void) | undefined;
  private index = new PrefixIndex<Quota>([]);

  /** Whether any quota exists. If not, callers can skip all quota checks. */
  get active(): boolean {
    return this.index.entries.length > 0;
  }
  /**
   * The quotas sorted by prefix. Read them synchronously, because usage is updated in place. The array is
   * replaced whenever a quota is set or removed.
   */
  get list(): readonly QuotaState[] {
    return this.index.entries;
  }

  /**
   * Creates a quota, or updates its limits and keeps its usage. `revision` is the store's current revision.
   */
  set(prefix: Uint8Array, limits: QuotaLimits, revision: number): Refusal | undefined {
    const { maxBytes, maxKeys, maxRequestsPerSecond } = limits;
    const { entries } = this.index;
    const existing = this.index.find(prefix);
    if (existing === undefined) {
      if (entries.length >= MAX_QUOTAS)
        return { code: 'OVERLOADED', message: `too many quotas: the limit is ${MAX_QUOTAS}` };
      const usage = { countingFrom: revision, bytes: 0, keys: 0 };
      const limited = { prefix: new Uint8Array(prefix), maxBytes, maxKeys, maxRequestsPerSecond };
      this.index = new PrefixIndex([...entries, { ...limited, ...usage, parent: undefined }]);
      return undefined;
    }
    existing.maxBytes = maxBytes;
    existing.maxKeys = maxKeys;
    existing.maxRequestsPerSecond = maxRequestsPerSecond;
    // Replace the array, because callers detect changes by its identity.
    this.index = new PrefixIndex(entries);
    return undefined;
  }

  remove(prefix: Uint8Array): Refusal | undefined {
    const existing = this.index.find(prefix);
    if (existing === undefined)
      return { code: 'NOT_FOUND', message: `there is no quota for ${formatPrefix(prefix)}` };
    this.index = new PrefixIndex(this.index.entries.filter((quota) => quota !== existing));
    return undefined;
  }

  /**
   * Applies the leader's usage count. Ignored unless the quota is waiting for a count at exactly `revision`.
   */
  applyCount(prefix: Uint8Array, revision: number, bytes: number, keys: number): void {
    const quota = this.index.find(prefix);
    if (quota === undefined || quota.countingFrom !== revision) return;
    quota.countingFrom = 0;
    quota.bytes += bytes;
    quota.keys += keys;
  }

  /** Restarts pending counts at the current `revision` if compaction has removed the revision they need. */
  onCompacted(compactRevision: number, revision: number): void {
    for (const quota of this.index.entries) {
      if (quota.countingFrom === 0 || quota.countingFrom >= compactRevision) continue;
      quota.countingFrom = revision;
      quota.bytes = 0;
      quota.keys = 0;
    }
  }

  /** Adds the usage change of a write or delete to every quota that covers `key`. */
  addUsage(key: Uint8Array, bytes: number, keys: number): void {
    for (let quota = this.index.longestMatch(key); quota !== undefined; quota = quota.parent) {
      quota.bytes += bytes;
      quota.keys += keys;
      this.onUsage?.(quota, key, bytes, keys);
    }
  }

  covers(key: Uint8Array): boolean {
    return this.index.longestMatch(key) !== undefined;
  }

  /**
   * Returns a refusal if adding `bytes` and `keys` would exceed a quota that covers `key`, otherwise
   * undefined.
   */
  checkWrite(key: Uint8Array, bytes: number, keys: number): Refusal | undefined {
    for (let quota = this.index.longestMatch(key); quota !== undefined; quota = quota.parent) {
      const refusal = checkQuota(quota, bytes, keys);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }

  /** Returns an accumulator for checking all writes of a multi-key command together. */
  growth(): QuotaGrowth {
    return new QuotaGrowth(this.index);
  }

  capture(): QuotaState[] {
    return this.index.entries.map(({ parent: _, ...quota }) => quota);
  }

  restore(quotas: readonly QuotaState[]): void {
    this.index = new PrefixIndex(quotas.map((quota) => ({ ...quota, parent: undefined })));
  }
}

/**
 * Accumulates a command's usage change per quota.
 * REQUIRES: no quota is set or removed while it is in use.
 */
export class QuotaGrowth {
  private readonly index: PrefixIndex<Quota>;
  private readonly sums = new Map<Quota, { bytes: number; keys: number }>();

  constructor(index: PrefixIndex<Quota>) {
    this.index = index;
  }

  add(key: Uint8Array, bytes: number, keys: number): void {
    for (let quota = this.index.longestMatch(key); quota !== undefined; quota = quota.parent) {
      const sum = this.sums.get(quota);
      if (sum === undefined) {
        this.sums.set(quota, { bytes, keys });
      } else {
        sum.bytes += bytes;
        sum.keys += keys;
      }
    }
  }

  /** Returns a refusal if the accumulated change exceeds a quota, otherwise undefined. */
  refusal(): Refusal | undefined {
    for (const [quota, { bytes, keys }] of this.sums) {
      const refusal = checkQuota(quota, bytes, keys);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }
}

/** Returns the quota usage of a key and its value, excluding the keyspace byte. */
export function quotaBytes(storedKey: Uint8Array, valueLength: number): number {
  return storedKey.length - 1 + valueLength;
}

function checkQuota(quota: Quota, bytes: number, keys: number): Refusal | undefined {
  if (quota.countingFrom !== 0) return undefined;
  const { maxBytes, maxKeys, prefix } = quota;
  if (maxBytes > 0 && bytes > 0 && quota.bytes + bytes > maxBytes) {
    return quotaExceeded(prefix, `${maxBytes} bytes`, `${quota.bytes} are used, ${bytes} would be added`);
  }
  if (maxKeys > 0 && keys > 0 && quota.keys + keys > maxKeys) {
    return quotaExceeded(prefix, `${maxKeys} keys`, `${quota.keys} exist, ${keys} would be added`);
  }
  return undefined;
}

function quotaExceeded(prefix: Uint8Array, allowed: string, usageText: string): Refusal {
  const message = `the quota of ${formatPrefix(prefix)} allows ${allowed}: ${usageText}`;
  return { code: 'QUOTA_EXCEEDED', message };
}

const MAX_DISPLAY_BYTES = 64;

/** Formats a prefix for messages. Escapes bytes other than plain ASCII and truncates long prefixes. */
export function formatPrefix(stored: Uint8Array): string {
  let text = '';
  for (const byte of stored.subarray(1, 1 + MAX_DISPLAY_BYTES)) {
    const plain = byte >= 0x20 && byte < 0x7f && byte !== 0x22 && byte !== 0x5c;
    text += plain ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, '0')}`;
  }
  return stored.length > 1 + MAX_DISPLAY_BYTES ? `"${text}"...` : `"${text}"`;
}
