/**
 * The memtable's read path, usable from the writer thread or any thread that shares the memory.
 *
 * Keys are opaque bytes. A handle is the address of a version, or 0 for none, so point reads need no
 * allocation.
 *
 * Invariants:
 * - Reads write only to their own thread's scratch slot (docs/internals/formats/memtable.md).
 * - Returned views are valid until the memtable is reset.
 * - While another thread writes, only reads at a published revision are consistent. The counters may reflect
 *   a partial write.
 */

import {
  compareKeys,
  compareRecords,
  FLAG_TOMBSTONE,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
  type VersionsRequest,
  withLength,
} from '../../foundation/record.ts';
import { BATCH_ENTRIES, type MemtableMemory } from './memtable_memory.ts';

export class MemtableReads {
  protected readonly mem: MemtableMemory;

  constructor(mem: MemtableMemory) {
    this.mem = mem;
  }

  get recordCount(): number {
    return this.mem.recordCount;
  }
  get keyCount(): number {
    return this.mem.keyCount;
  }
  get dataBytes(): number {
    return this.mem.dataBytes;
  }
  /** 0 when empty. */
  get largestRevision(): number {
    return this.mem.largestRevision;
  }
  /** 0 when empty. */
  get smallestRevision(): number {
    return this.mem.smallestRevision;
  }

  /** Returns the handle of a key's newest version, which may be a tombstone, or 0 if there is none. */
  find(key: Uint8Array): number {
    return this.mem.stage(key) ? this.mem.ensureViews(this.mem.wasm.find(key.length)) : 0;
  }

  /** Like `find`, but for the newest version at or below `revision`. */
  findAt(key: Uint8Array, revision: number): number {
    return this.mem.stage(key) ? this.mem.findAt(key.length, revision) : 0;
  }

  /** Returns a zero-copy view of a handle's value. */
  valueView(handle: number): Uint8Array {
    return this.mem.valueView(handle);
  }

  /** Returns a copy of a handle's value. Small copies share an ArrayBuffer. */
  valueCopy(handle: number): Uint8Array {
    return this.mem.valueCopy(handle);
  }

  modRevision(handle: number): number {
    return this.mem.modRevision(handle);
  }
  createRevision(handle: number): number {
    return this.mem.createRevision(handle);
  }
  /** The `version` field of a handle's record: how often the key was put since its creation. */
  versionCount(handle: number): number {
    return this.mem.version(handle);
  }
  lease(handle: number): bigint {
    return this.mem.lease(handle);
  }
  expiresAtMs(handle: number): number {
    return this.mem.expiresAtMs(handle);
  }
  isTombstone(handle: number): boolean {
    return (this.mem.flags(handle) & FLAG_TOMBSTONE) !== 0;
  }

  /** Returns a handle's record. Its value is a view into the memtable. */
  recordOf(key: Uint8Array, handle: number): StoredRecord {
    return this.mem.record(key, handle, false);
  }

  /** Returns true if the memtable has any version of the key, even a tombstone. */
  has(key: Uint8Array): boolean {
    return this.find(key) !== 0;
  }

  /** Returns a view of a key's newest value, or undefined if the key is absent or deleted. */
  getView(key: Uint8Array): Uint8Array | undefined {
    const handle = this.find(key);
    return handle === 0 || this.isTombstone(handle) ? undefined : this.mem.valueView(handle);
  }

  /** Like `getView`, but returns a copy. */
  getCopy(key: Uint8Array): Uint8Array | undefined {
    const handle = this.find(key);
    return handle === 0 || this.isTombstone(handle) ? undefined : this.valueCopy(handle);
  }

  /** Returns a key's newest version, which may be a tombstone. The record reuses the caller's `key` array. */
  latest(key: Uint8Array): StoredRecord | undefined {
    const handle = this.find(key);
    return handle === 0 ? undefined : this.mem.record(key, handle, false);
  }

  /**
   * Returns the newest version at or below `revision`, which may be a tombstone. The record reuses the
   * caller's `key` array.
   */
  at(key: Uint8Array, revision: number, copiesValue = false): StoredRecord | undefined {
    const handle = this.findAt(key, revision);
    if (handle === 0) return undefined;
    return this.mem.recordWith(key, copiesValue ? this.valueCopy(handle) : this.valueView(handle), handle);
  }

  /**
   * Returns each key's newest version at or below the requested revision. Records are views, and `more` is
   * exact.
   */
  scan(request: ScanRequest): ScanPage {
    const { start, end, revision, reverse, meter } = request;
    if (end !== undefined && compareKeys(start, end) >= 0) return { records: [], more: false };
    const { mem } = this;
    const first = !reverse ? this.seek(start) : end === undefined ? mem.wasm.last() : this.seekBefore(end);
    const bound = reverse ? start : end;
    const stop = bound === undefined ? -1 : mem.stageBound(bound);
    const page = this.collect(request, first, stop);
    if (meter !== undefined && meter.isForMemory !== true) {
      // Other members, and this one after a restart, may find these keys in a table. A table also reads the
      // record at the range's end.
      const bytes = mem.wasm.weigh(first, stop, revision, reverse ? 1 : 0, page.records.length);
      meter.charge(0, bytes + (end === undefined ? 0 : (this.getView(end)?.length ?? 0)));
    }
    return page;
  }

  private collect(request: ScanRequest, first: number, stop: number): ScanPage {
    const records: StoredRecord[] = [];
    const { revision, limit, maxBytes, keysOnly } = request;
    const lengths = keysOnly && request.lengths === true;
    const { mem } = this;
    const { wasm } = mem;
    const reverse = request.reverse ? 1 : 0;
    const tombstones = request.tombstones === true ? 1 : 0;
    let node = first;
    let bytes = 0;
    while (node !== 0 && records.length < limit && bytes < maxBytes) {
      // `collect` has no byte limit, so start with a small batch in case `maxBytes` is reached early.
      const wanted = Math.min(limit - records.length, records.length === 0 ? 16 : BATCH_ENTRIES);
      const found = mem.ensureViews(wasm.collect(node, stop, revision, reverse, tombstones, wanted));
      node = wasm.cursorNode();
      for (let i = 0; i < found; i++) {
        const record = mem.record(mem.keyView(mem.batchNode(i)), mem.batchVersion(i), keysOnly);
        records.push(
          lengths ? withLength(record, record.key, mem.valueView(mem.batchVersion(i)).length) : record,
        );
        bytes += record.key.length + record.value.length;
        if (bytes >= maxBytes && i + 1 < found) return { records, more: true };
      }
    }
    const more = node !== 0 && wasm.collect(node, stop, revision, reverse, tombstones, 1) > 0;
    return { records, more };
  }

  /**
   * Returns the versions in a key range, in record order. Records are views, and `more` is exact.
   * REQUIRES: no other thread is writing.
   */
  versions(request: VersionsRequest): ScanPage {
    const records: StoredRecord[] = [];
    const { start, end, after, minRevision, maxRevision, limit, maxBytes } = request;
    if (end !== undefined && Buffer.compare(start, end) >= 0) return { records, more: false };
    const { mem } = this;
    const { wasm } = mem;
    const stop = end === undefined ? 0 : this.seek(end);
    let node: number;
    let version = 0;
    if (after === undefined || Buffer.compare(after.key, start) < 0) {
      node = this.seek(start);
    } else if (end !== undefined && Buffer.compare(after.key, end) >= 0) {
      return { records, more: false };
    } else {
      const keyLength = mem.stageBound(after.key);
      version = wasm.findAt(keyLength, after.modRevision - 1);
      node = version === 0 ? wasm.seek(keyLength, 1) : wasm.nodeOf(keyLength);
    }
    const recent = this.recentVersions(request, node, stop);
    if (recent !== undefined) return recent;
    let bytes = 0;
    while (node !== 0 && records.length < limit && bytes < maxBytes) {
      const wanted = Math.min(limit - records.length, records.length === 0 ? 16 : BATCH_ENTRIES);
      const found = mem.ensureViews(wasm.collectAll(node, version, stop, minRevision, maxRevision, wanted));
      node = wasm.cursorNode();
      version = wasm.cursorVersion();
      for (let i = 0; i < found; i++) {
        const record = mem.record(mem.keyView(mem.batchNode(i)), mem.batchVersion(i), false);
        records.push(record);
        bytes += record.key.length + record.value.length;
        if (bytes >= maxBytes && i + 1 < found) return { records, more: true };
      }
    }
    const more = node !== 0 && wasm.collectAll(node, version, stop, minRevision, maxRevision, 1) > 0;
    return { records, more };
  }

  /** Serves `versions` from the ring of the newest records, unless a walk from `node` on is cheaper. */
  private recentVersions(request: VersionsRequest, node: number, stop: number): ScanPage | undefined {
    const { start, end, after, minRevision, maxRevision, limit, maxBytes } = request;
    const { mem } = this;
    const count = mem.ensureViews(mem.wasm.countRecent(node, stop, minRevision));
    if (count < 0) return undefined;
    const found: StoredRecord[] = [];
    for (let age = 0; age < count; age++) {
      const key = mem.keyView(mem.wasm.recentNode(age));
      if (compareKeys(key, start) < 0 || (end !== undefined && compareKeys(key, end) >= 0)) continue;
      const record = mem.record(key, mem.wasm.recentVersion(age), false);
      const isAfter =
        after === undefined || (compareKeys(key, after.key) || after.modRevision - record.modRevision) > 0;
      if (isAfter && record.modRevision <= maxRevision) found.push(record);
    }
    const records: StoredRecord[] = [];
    let bytes = 0;
    for (const record of found.sort(compareRecords)) {
      if (records.length >= limit || bytes >= maxBytes) break;
      records.push(record);
      bytes += record.key.length + record.value.length;
    }
    return { records, more: records.length < found.length };
  }

  /** Iterates over all versions in record order. Reads and puts are allowed between steps. */
  records(): IterableIterator<StoredRecord> {
    return new RecordIterator(this.mem);
  }

  private seek(bound: Uint8Array): number {
    return this.mem.wasm.seek(this.mem.stageBound(bound), 0);
  }

  private seekBefore(bound: Uint8Array): number {
    return this.mem.wasm.seekBefore(this.mem.stageBound(bound));
  }
}

/**
 * Walks all versions, a batch at a time. The batch is copied out, as any other read of the memtable
 * overwrites it.
 */
class RecordIterator implements IterableIterator<StoredRecord> {
  private readonly mem: MemtableMemory;
  private readonly batch = new Uint32Array(2 * BATCH_ENTRIES);
  private found = 0;
  private batchIndex = 0;
  private node: number;
  private version = 0;

  constructor(mem: MemtableMemory) {
    this.mem = mem;
    this.node = mem.wasm.first();
  }

  [Symbol.iterator](): this {
    return this;
  }

  next(): IteratorResult<StoredRecord, undefined> {
    if (this.batchIndex === this.found && !this.fill()) return { done: true, value: undefined };
    const entry = this.batchIndex++ * 2;
    const key = this.mem.keyView(this.batch[entry]!);
    return { done: false, value: this.mem.record(key, this.batch[entry + 1]!, false) };
  }

  private fill(): boolean {
    if (this.node === 0) return false;
    const { wasm } = this.mem;
    this.found = wasm.collectAll(this.node, this.version, 0, 0, Number.MAX_SAFE_INTEGER, BATCH_ENTRIES);
    this.batchIndex = 0;
    this.node = wasm.cursorNode();
    this.version = wasm.cursorVersion();
    this.batch.set(this.mem.batch());
    return this.found > 0;
  }
}
