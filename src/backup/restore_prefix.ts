/**
 * Restores the keys under a prefix of a running cluster to an earlier point (prefix_changes.ts). Acts as an
 * ordinary client, using transactions and the user's permissions.
 *
 * Invariants:
 * - A key is written only if it is unchanged since the comparison. Concurrent writes are preserved and
 *   counted.
 * - Keys outside the prefix are not touched.
 * - Running an interrupted restore again completes it.
 */
import type { Store, TxnOperation } from '../client/types/store_types.ts';
import { KvError } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';
import {
  type ChangeKind,
  changesOf,
  type KeyChange,
  type PastEntry,
  type RestoreMode,
  shouldRevert,
} from './prefix_changes.ts';

const MAX_OPERATIONS = 100;
const MAX_BYTES = 512 * 1024;
const MAX_EXAMPLE_KEYS = 5;

export interface PrefixRestoreOptions {
  readonly store: Store;
  /** Must show the store time, which expiry times refer to. */
  readonly clock: Pick<Clock, 'wallMs'>;
  readonly prefix: string | Uint8Array;
  /** Yields the keys under the prefix at the restore point, in order. Called once per pass. */
  readonly past: () => AsyncIterable<PastEntry>;
  readonly mode: RestoreMode;
}

export interface PrefixDifference {
  readonly counts: Readonly<Record<ChangeKind, number>>;
  /** The first few keys of each kind. */
  readonly examples: Readonly<Record<ChangeKind, readonly Uint8Array[]>>;
}

export interface PrefixRestoreResult {
  readonly restored: number;
  readonly deleted: number;
  /** The number of keys left alone because another client wrote them during the restore. */
  readonly skipped: number;
  /** The revision of the last write, or 0 if nothing was written. */
  readonly revision: number;
}

/** Summarizes the changes since the restore point without writing anything. */
export async function prefixDifference(options: PrefixRestoreOptions): Promise<PrefixDifference> {
  const counts = { missing: 0, changed: 0, added: 0, ended: 0, outlived: 0, contender: 0, same: 0 };
  const examples: Record<ChangeKind, Uint8Array[]> = {
    missing: [],
    changed: [],
    added: [],
    ended: [],
    outlived: [],
    contender: [],
    same: [],
  };
  for await (const { kind, key } of findChanges(options)) {
    counts[kind]++;
    if (examples[kind].length < MAX_EXAMPLE_KEYS) examples[kind].push(key);
  }
  return { counts, examples };
}

/**
 * Reverts the changes that `mode` selects.
 * @throws KvError if a write fails. Earlier writes remain, and the next call restores the rest.
 */
export async function restorePrefix(
  options: PrefixRestoreOptions,
  onProgress: (done: number) => void = () => undefined,
): Promise<PrefixRestoreResult> {
  const writer = new ChangeWriter(options);
  for await (const change of findChanges(options)) {
    if (!shouldRevert(change.kind, options.mode)) continue;
    await writer.add(change);
    onProgress(writer.result.restored + writer.result.deleted);
  }
  await writer.flush();
  return writer.result;
}

function findChanges({
  store,
  clock,
  prefix,
  past,
}: PrefixRestoreOptions): AsyncGenerator<KeyChange, void, undefined> {
  const leases = new Map<bigint, boolean>();
  return changesOf({
    past: past(),
    present: store.scan({ prefix }),
    nowMs: () => clock.wallMs(),
    hasLease: async (id) => {
      let exists = leases.get(id);
      if (exists === undefined) {
        exists = (await store.leases.timeToLive(id)) !== undefined;
        // Bound the cache. Keys usually share a few leases, and otherwise some are simply looked up again.
        if (leases.size >= MAX_CACHED_LEASES) leases.clear();
        leases.set(id, exists);
      }
      return exists;
    },
  });
}

const MAX_CACHED_LEASES = 10_000;

class ChangeWriter {
  readonly #options: PrefixRestoreOptions;
  #pending: KeyChange[] = [];
  #bytes = 0;
  #result = { restored: 0, deleted: 0, skipped: 0, revision: 0 };

  constructor(options: PrefixRestoreOptions) {
    this.#options = options;
  }

  get result(): PrefixRestoreResult {
    return this.#result;
  }

  async add(change: KeyChange): Promise<void> {
    const bytes = change.key.length + (change.past?.value.length ?? 0);
    if (this.#pending.length >= MAX_OPERATIONS || this.#bytes + bytes > MAX_BYTES) await this.flush();
    this.#pending.push(change);
    this.#bytes += bytes;
  }

  async flush(): Promise<void> {
    const undos = this.#pending;
    this.#pending = [];
    this.#bytes = 0;
    if (undos.length === 0 || (await this.#write(undos))) return;
    // A key in the batch changed concurrently. Retry each key separately.
    for (const undo of undos) if (!(await this.#write([undo]))) this.#result.skipped++;
  }

  /** Returns false and writes nothing if a key has changed or a lease has ended. */
  async #write(undos: readonly KeyChange[]): Promise<boolean> {
    const nowMs = this.#options.clock.wallMs();
    const request = {
      compare: undos.map(({ key, present }) => ({ key, modRevision: present?.modRevision ?? 0 })),
      then: undos.map((change) => undoOperation(change, nowMs)),
    };
    const response = await this.#options.store.txn(request).catch((error: unknown) => {
      if (error instanceof KvError && error.code === 'LEASE_NOT_FOUND') return undefined;
      throw error;
    });
    if (response?.succeeded !== true) return false;
    const deleted = undos.filter(isDeletion).length;
    this.#result = {
      ...this.#result,
      restored: this.#result.restored + undos.length - deleted,
      deleted: this.#result.deleted + deleted,
      revision: response.revision,
    };
    return true;
  }
}

const isDeletion = ({ kind }: KeyChange): boolean => kind === 'added' || kind === 'outlived';

function undoOperation(change: KeyChange, nowMs: number): TxnOperation {
  const { key, past } = change;
  if (past === undefined || isDeletion(change)) return { type: 'delete', key };
  const { value, lease, expiresAtMs } = past;
  const ttlMs = expiresAtMs === undefined ? undefined : Math.max(1, expiresAtMs - nowMs);
  return { type: 'put', key, value, lease, ttlMs };
}
