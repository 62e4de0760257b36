/**
 * Chooses the entries of one cache that were written longest ago. A write keeps no index for that.
 *
 * A hand goes round the keys, and takes those that were in the oldest quarter at its last round. It also
 * passes the tombstones that history keeps, and those of a small, busy cache outnumber its entries by far. So
 * the leader lists such a cache's writes in memory, and needs no hand once the list has every entry.
 *
 * Invariants:
 * - Every victim lies below the prefix of the cache's entries, as a tuple.
 * - None of this is replicated state: a new leader begins with an empty list.
 */

import { bytesBelow } from '../../foundation/encoding/tuple_layout.ts';
import { LinkedMap } from '../../foundation/maps/linked_map.ts';
import { keyAfter, type ScanPage, type ScanRequest, valueLengthOf } from '../../foundation/record.ts';
import type { DeleteOp } from '../../kv/model/command.ts';
import { type QuotaState, quotaBytes } from '../../kv/quotas.ts';
import type { CacheBound } from '../../layer_rules/cache_keys.ts';

const [MAX_KEYS, MAX_KEY_BYTES] = [1_000, 256 * 1024];
const [MIN_PAGE_KEYS, PAGE_KEYS] = [16, 2_000];
const SAMPLE_KEYS = 1_000;
const OLD_SHARE = 1 / 4;
/** The heap that a listed key takes beside its bytes. */
const LISTED_BYTES = 128;

export type Scan = (request: Pick<ScanRequest, 'start' | 'end' | 'limit' | 'maxBytes'>) => Promise<ScanPage>;

/** The victims of one command, and what they leave of the cache. */
export class Batch {
  readonly deletes: DeleteOp[] = [];
  readonly #bound: CacheBound;
  #bytes: number;
  #keys: number;
  #keyBytes = 0;

  constructor({ bytes, keys }: QuotaState, bound: CacheBound) {
    [this.#bytes, this.#keys, this.#bound] = [bytes, keys, bound];
  }

  /** The share of the cache that must still go, or at most 0. */
  get excess(): number {
    const { maxBytes, maxKeys } = this.#bound;
    return Math.max(maxBytes && 1 - maxBytes / this.#bytes, maxKeys && 1 - maxKeys / this.#keys);
  }

  get wantsMore(): boolean {
    return this.deletes.length < MAX_KEYS && this.#keyBytes < MAX_KEY_BYTES && this.excess > 0;
  }

  add(key: Uint8Array, bytes: number): void {
    this.deletes.push({ type: 'delete', key, end: undefined, prevKv: false });
    this.#keyBytes += key.length;
    this.#bytes = Math.max(0, this.#bytes - bytes);
    this.#keys--;
  }
}

export class Victims {
  readonly #usage: QuotaState;
  readonly #range: ReturnType<typeof bytesBelow>;
  /** The sizes of entries, by the rest of their keys after the prefix, in the order of their writes. */
  readonly #written = new LinkedMap<string, number>();
  #hand: Uint8Array;
  /** The hand takes the entries that were written up to this revision. */
  #oldUpTo = 0;
  /** The revisions of some entries that have stayed in this round, and how many have. */
  #sample: number[] = [];
  #stayed = 0;

  /** @param usage The cache's quota, which is updated in place. */
  constructor(usage: QuotaState) {
    this.#usage = usage;
    this.#range = bytesBelow(usage.prefix);
    this.#hand = this.#range.start;
  }

  /** Notes a write, given by what it adds to the quota. The list may take about `roomBytes`. */
  note(key: Uint8Array, bytes: number, keys: number, roomBytes: number): void {
    const [written, usage] = [this.#written, this.#usage];
    const from = usage.prefix.length;
    if (usage.keys * (key.length - from + LISTED_BYTES) > roomBytes) {
      if (written.size > 0) written.clear();
      return;
    }
    // The quota counts by bytes, so it also has the prefix itself, and parts that only begin like its last.
    if ((key[from] ?? 0xff) === 0xff) return;
    const name: string = Buffer.prototype.latin1Slice.call(key, from, key.length);
    if (keys < 0) written.delete(name);
    else if (keys > 0) written.set(name, bytes);
    else written.setNewest(name, (written.get(name) ?? Math.max(0, usage.bytes / usage.keys || 0)) + bytes);
  }

  /** Fills the batch. Returns false if the cache has no entry to give. */
  async choose(batch: Batch, scan: Scan): Promise<boolean> {
    const [written, { prefix, keys }] = [this.#written, this.#usage];
    if (written.size < keys) return this.#moveHand(batch, scan);
    for (let oldest = written.oldest; oldest && batch.wantsMore; oldest = written.oldest) {
      const key = Buffer.allocUnsafe(prefix.length + oldest.key.length);
      key.set(prefix);
      key.write(oldest.key, prefix.length, 'latin1');
      batch.add(key, oldest.value);
      written.delete(oldest.key);
    }
    return batch.deletes.length > 0;
  }

  async #moveHand(batch: Batch, scan: Scan): Promise<boolean> {
    const [{ start, end }, { keys }] = [this.#range, this.#usage];
    const wanted = this.#oldUpTo === 0 ? PAGE_KEYS : Math.ceil((batch.excess * keys) / OLD_SHARE);
    const limit = Math.min(PAGE_KEYS, wanted + MIN_PAGE_KEYS);
    const { records, more } = await scan({ start: this.#hand, end, limit, maxBytes: 4 * MAX_KEY_BYTES });
    if (records.length === 0 && this.#hand === start) return false;
    const stride = Math.ceil(keys / SAMPLE_KEYS);
    let passed = 0;
    for (; passed < records.length && batch.wantsMore; passed++) {
      const record = records[passed]!;
      if (record.modRevision <= this.#oldUpTo)
        batch.add(record.key, quotaBytes(record.key, valueLengthOf(record)));
      else if (this.#stayed++ % stride === 0) this.#sample.push(record.modRevision);
    }
    if (more || passed < records.length) {
      this.#hand = keyAfter(records[passed - 1]!.key);
      return true;
    }
    // If more than a quarter must go, one round does the work of several.
    const at = Math.floor((this.#sample.length - 1) * Math.max(OLD_SHARE, batch.excess));
    this.#oldUpTo = this.#sample.sort((a, b) => a - b)[at] ?? 0;
    [this.#hand, this.#sample, this.#stayed] = [start, [], 0];
    return true;
  }
}
