/**
 * Hashes a key range between two revisions, to detect divergence between nodes, like etcd's HashKV. Two
 * members that call `hashRange` with the same range, revision and compact revision must get the same hash.
 *
 * For each key, the hash covers the versions above the compact revision, and the newest one at or below it
 * unless that is a tombstone. Versions that LSM compaction may drop are excluded, so the hash does not depend
 * on a node's compaction progress.
 *
 *     hash    := SHA-256 over the versions in record order
 *     version := keyBytes:u32 valueBytes:u32 modRevision:u64 createRevision:u64 version:u64
 *                subRevision:u32 flags:u32 lease:u64 expiresAtMs:u64 key value      little-endian
 *
 * Invariants:
 * - The scan holds one page in memory and yields between pages.
 * - The scan fails if the store is compacted past the given compact revision meanwhile.
 */
import { createHash, type Hash } from 'node:crypto';
import { KvError } from '../../../foundation/errors.ts';
import type { ByteSemaphore } from '../../../foundation/pacing/byte_semaphore.ts';
import { nextTurn } from '../../../foundation/pacing/turns.ts';
import type { Timers } from '../../../foundation/ports.ts';
import {
  compareKeys,
  FLAG_TOMBSTONE,
  type KeyRange,
  keyAfter,
  type StoredRecord,
} from '../../../foundation/record.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import type { Engine } from '../../../storage/engine/engine_port.ts';

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;
const HEADER_BYTES = 56;
const TWO_32 = 0x1_0000_0000;

export interface KeyHashOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly timers: Timers;
  /** Called before each page. Throws to abort the scan. */
  readonly check: () => void;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /**
   * Limits how many concurrent hashes hold a page at once, because a page may contain several values of the
   * maximum size.
   */
  readonly pages?: ByteSemaphore;
}

interface HashedRange extends KeyRange {
  readonly revision: number;
  readonly compactRevision: number;
}

/**
 * Hashes a range, or as many of its first keys as fit into `maxPages` pages. `next` is the key at which the
 * rest begins.
 * REQUIRES: `compactRevision` <= `revision` <= the store's revision. If `maxPages` is set, `compactRevision`
 * must equal `revision`.
 * @throws KvError CORRUPT, or COMPACTED if the store is compacted past `compactRevision` before or during the
 * scan
 */
export async function hashRange(
  options: KeyHashOptions,
  { start, end, revision, compactRevision }: HashedRange,
  maxPages = Number.POSITIVE_INFINITY,
): Promise<{ readonly hash: string; readonly versions: number; readonly next?: Uint8Array }> {
  const { engine, stateMachine, timers, check } = options;
  const walk = new VersionHasher(compactRevision);
  let after: { key: Uint8Array; modRevision: number } | undefined;
  /** Hashes the next page of versions. Returns where to continue, or undefined after the last page. */
  const hashPage = async (): Promise<typeof after> => {
    for (let wait = options.pendingInstall(); wait !== undefined; wait = options.pendingInstall()) await wait;
    check();
    const page = await engine.versions(
      {
        start,
        end,
        after,
        minRevision: 0,
        maxRevision: revision,
        limit: PAGE_RECORDS,
        maxBytes: PAGE_BYTES,
      },
      compactRevision,
    );
    // The records point into the engine's memory, and are valid only until the next await.
    walk.add(page.records);
    // Fail if the store has been compacted past the hash's compact revision meanwhile. The page just read may
    // then lack versions that the hash must cover.
    if (stateMachine.compactRevision > compactRevision)
      throw compactedError(compactRevision, stateMachine.compactRevision);
    const last = page.records.at(-1);
    if (!page.more || last === undefined) return undefined;
    // A key's versions come newest first, and of those at or below the compact revision, only the newest is
    // hashed. If the page ends at or below the compact revision, the key's remaining versions are not needed.
    // Skip them by starting the next page after revision 1 of that key.
    const modRevision = last.modRevision <= compactRevision ? 1 : last.modRevision;
    return { key: new Uint8Array(last.key), modRevision };
  };
  for (let pages = 1; ; pages++) {
    after = await (options.pages?.run(1, hashPage) ?? hashPage());
    if (after === undefined) return walk.finish();
    if (pages >= maxPages) return { ...walk.finish(), next: keyAfter(after.key) };
    await nextTurn(timers);
  }
}

function compactedError(requested: number, compactRevision: number): KvError {
  const message = `cannot hash history from revision ${requested}: revisions below ${compactRevision} have been compacted`;
  return new KvError('COMPACTED', message, { details: { compactRevision } });
}

class VersionHasher {
  readonly #compactRevision: number;
  readonly #hash: Hash = createHash('sha256');
  readonly #header = new Uint8Array(HEADER_BYTES);
  readonly #view = new DataView(this.#header.buffer);
  /**
   * The key whose newest version at or below the compact revision was seen most recently. Any further
   * versions of this key are older, and are left out of the hash.
   */
  #doneKey: Uint8Array | undefined;
  #versions = 0;

  constructor(compactRevision: number) {
    this.#compactRevision = compactRevision;
  }

  add(records: readonly StoredRecord[]): void {
    for (const record of records) {
      if (record.modRevision <= this.#compactRevision) {
        if (this.#doneKey !== undefined && compareKeys(this.#doneKey, record.key) === 0) continue;
        this.#doneKey = new Uint8Array(record.key);
        if ((record.flags & FLAG_TOMBSTONE) !== 0) continue;
      }
      this.#addOne(record);
    }
  }

  finish(): { hash: string; versions: number } {
    return { hash: this.#hash.digest('hex'), versions: this.#versions };
  }

  #addOne(record: StoredRecord): void {
    const view = this.#view;
    view.setUint32(0, record.key.length, true);
    view.setUint32(4, record.value.length, true);
    this.#u64(8, record.modRevision);
    this.#u64(16, record.createRevision);
    this.#u64(24, record.version);
    view.setUint32(32, record.subRevision, true);
    view.setUint32(36, record.flags, true);
    view.setBigInt64(40, BigInt.asIntN(64, record.lease), true);
    this.#u64(48, record.expiresAtMs);
    this.#hash.update(this.#header).update(record.key).update(record.value);
    this.#versions++;
  }

  #u64(at: number, value: number): void {
    this.#view.setUint32(at, value % TWO_32, true);
    this.#view.setUint32(at + 4, Math.floor(value / TWO_32), true);
  }
}
