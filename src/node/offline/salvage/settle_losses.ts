/**
 * The last step of a salvage of damaged tables (salvaged_tree.ts). After the log replay (lossy_replay.ts),
 * the store may hold keys whose newest version is lost or unknown, and index rows and counts that no longer
 * match its keys.
 *
 * One pass over all records fixes that. It deletes those keys and lists them as lost. It derives the rows of
 * the lease and expiry indexes, and the counts of leases and quotas, from the keys that remain. For example,
 * if a leased key has lost its value, the key and its lease row are deleted, and the lease counts one key
 * fewer.
 *
 * An older key in a range of lost blocks survives only if the damaged table's filter proves that the table
 * had no version of it. A missing table has no filter, and may span all keys.
 *
 * Invariant: all writes of the pass share one new revision. Without a write, the revision does not advance.
 */
import {
  FLAG_TOMBSTONE,
  liveRecord,
  type RecordHeader,
  type StoredRecord,
} from '../../../foundation/record.ts';
import { expiryRowKey, parseExpiryRow } from '../../../kv/expiry.ts';
import { equalKeys, LEVEL_KEY, SPACE_USER } from '../../../kv/model/keyspace.ts';
import { keyOfLeaseRow, leaseRowKey } from '../../../kv/model/lease_rows.ts';
import { EMPTY_BYTES } from '../../../kv/model/limits.ts';
import { QuotaTable, quotaBytes } from '../../../kv/quotas.ts';
import { levelOfRecord } from '../../upgrade/features.ts';
import type { OfflineStore } from '../offline_store.ts';
import { isLost, type LossyReplay } from './lossy_replay.ts';
import type { LostKeys } from './lost_keys.ts';

const PAGE_BYTES = 256 * 1024;

export class Settlement {
  /**
   * The oldest revision that is safe to read. A read at an earlier revision could meet an old version of a
   * key whose value was lost to damage.
   */
  readableRevision = 0;
  hasWritten = false;
  readonly #store: OfflineStore;
  readonly #replay: LossyReplay;
  readonly #lost: LostKeys;
  readonly #revision: number;
  readonly #quotas = new QuotaTable();
  readonly #leaseKeys = new Map<bigint, number>();
  #sub = 0;

  constructor(store: OfflineStore, replay: LossyReplay, lost: LostKeys) {
    this.#store = store;
    this.#replay = replay;
    this.#lost = lost;
    this.#revision = store.revision + 1;
    const quotas = store.stateMachine.quotas.capture();
    this.#quotas.restore(quotas.map((quota) => ({ ...quota, countingFrom: 0, bytes: 0, keys: 0 })));
  }

  /**
   * Deletes the keys that damage has made untrustworthy, repairs the lease and expiry indexes, and counts the
   * usage of leases and quotas.
   * @param markedLevel The feature level that the marker file in `log/` names.
   */
  async run(markedLevel: number, hasGaps: boolean): Promise<void> {
    const store = this.#store;
    const { engine } = store;
    await store.checkpoint();
    for (const key of this.#replay.undecidedKeys)
      if (liveRecord(engine.header(key)) === undefined) this.#lost.addKey(key);
    const view = await engine.snapshot();
    try {
      let newer: StoredRecord | undefined;
      for (let page = await view.next(PAGE_BYTES); page.length > 0; page = await view.next(PAGE_BYTES)) {
        for (const record of page) {
          if (newer === undefined || !equalKeys(newer.key, record.key)) this.#settle(record);
          else if (isLost(record)) this.readableRevision = Math.max(this.readableRevision, newer.modRevision);
          newer = record;
        }
        await this.#lost.write();
        await store.afterDirectWrites();
      }
    } finally {
      view.release();
    }
    const level = liveRecord(engine.latest(LEVEL_KEY));
    // The cluster's feature level is stored under an internal key. If damage has destroyed that key, write it
    // again from the marker file in `log/`, which names the feature level too. The value is a varint that
    // fits in one byte.
    if (isLost(level) || (hasGaps && (level === undefined ? 0 : levelOfRecord(level)) < markedLevel))
      this.#write(LEVEL_KEY, Uint8Array.of(markedLevel));
    await this.#lost.write();
  }

  /** Gives the state machine the quota usage and each lease's key count, as `run` has counted them. */
  adoptCounts(): void {
    const { leases, quotas } = this.#store.stateMachine;
    quotas.restore(this.#quotas.capture());
    for (const id of leases.ids()) {
      const lease = leases.get(id)!;
      leases.adjustKeyCount(lease, (this.#leaseKeys.get(id) ?? 0) - lease.keys);
    }
  }

  /**
   * Decides whether a key survives the salvage, given its newest version, `record`. If that version is lost
   * or cannot be trusted, deletes the key and lists it as lost. A key that survives is counted towards its
   * quotas and its lease, and its missing rows in the lease and expiry indexes are written again.
   */
  #settle(record: StoredRecord): void {
    const { key, value, lease } = record;
    if (liveRecord(record) === undefined) return;
    if (key[0] !== SPACE_USER) this.#settleRow(key);
    else if (this.#isKept(record)) {
      this.#quotas.addUsage(key, quotaBytes(key, value.length), 1);
      if (lease !== 0n) this.#leaseKeys.set(lease, (this.#leaseKeys.get(lease) ?? 0) + 1);
      for (const row of this.#rowsOf(record))
        if (liveRecord(this.#store.engine.header(row)) === undefined) this.#write(row, EMPTY_BYTES);
    } else {
      this.#lost.addKey(key);
      this.#write(key, undefined);
    }
  }

  #settleRow(row: Uint8Array): void {
    const key = keyOfLeaseRow(row) ?? parseExpiryRow(row)?.key;
    if (key === undefined) return;
    const header = liveRecord(this.#store.engine.header(key));
    const rows = header !== undefined && this.#isKept(header) ? this.#rowsOf(header) : [];
    if (!rows.some((wanted) => equalKeys(wanted, row))) this.#write(row, undefined);
  }

  #isKept(header: RecordHeader): boolean {
    return !isLost(header) && !this.#replay.isUnknown(header.key, header);
  }

  #rowsOf(header: RecordHeader): Uint8Array[] {
    const { key, expiresAtMs } = header;
    const lease = this.#store.stateMachine.writer.leaseOf(header);
    const rows = lease === 0n ? [] : [leaseRowKey(lease, key)];
    return expiresAtMs === 0 ? rows : [...rows, expiryRowKey(expiresAtMs, key)];
  }

  /** Writes a key directly to the engine, or a tombstone if `value` is undefined. */
  #write(key: Uint8Array, value: Uint8Array | undefined): void {
    const { engine, stateMachine } = this.#store;
    const revision = this.#revision;
    stateMachine.writer.revision = revision;
    this.hasWritten = true;
    if (value === undefined) engine.put(key, EMPTY_BYTES, revision, 0, 0, this.#sub++, FLAG_TOMBSTONE, 0n, 0);
    else engine.put(key, value, revision, revision, 1, this.#sub++, 0, 0n, 0);
  }
}
