/**
 * Writes the records of an import to a store, in transactions that fit its limits.
 *
 * Invariants:
 * - One write is in flight while the next is prepared. The result is that of writing record by record, and
 *   the finished records are always the first `counts.records` of the source.
 * - Without `overwrite`, every put is conditional on its key's absence, so a concurrent writer loses nothing
 *   and a repeated import only adds what is missing.
 */
import { internalsOf } from '../client/internals.ts';
import { checkKey, keyText, storedPrefixOf } from '../client/requests/key_range.ts';
import { checkValue } from '../client/requests/operations.ts';
import type { Key, Store, Value } from '../client/types/store_types.ts';
import { tryDecodeUtf8 } from '../foundation/byte_views.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import type { TransferRecord } from './records.ts';

export interface WriteOptions {
  /** Precedes every key. */
  readonly prefix?: Key | undefined;
  readonly overwrite?: boolean | undefined;
  /** Checks and counts, but writes nothing. */
  readonly dryRun?: boolean | undefined;
  /** The number of records to pass over, which an earlier import has finished. */
  readonly skip?: number | undefined;
  /** Returns the time on the clock of the records' expiry. Called only for records that have one. */
  nowMs(): Promise<number>;
  onProgress(counts: WriteCounts): void;
}

export interface WriteCounts {
  /** The finished records, including the skipped ones. */
  records: number;
  written: number;
  /** Not written, because the key has this value already. */
  unchanged: number;
  /** The key has another value, which stays. With `overwrite`, only a dry run counts these. */
  differing: number;
  expired: number;
  skipped: number;
}

const MAX_BATCH_RECORDS = 4_096;
const MAX_BATCH_BYTES = 1024 * 1024;
/** More than the encoding of a put and a comparison adds to their keys and value. */
const OVERHEAD_BYTES = 64;
/** Bounds the memory for existing values, whose size is unknown. */
const READS_IN_FLIGHT = 64;

const bytesOf = (data: Key | Value): Uint8Array => (typeof data === 'string' ? Buffer.from(data) : data);
const isSame = (a: Value, b: Value): boolean => Buffer.compare(bytesOf(a), bytesOf(b)) === 0;

/** Equal keys have equal names. No key that is text contains a lone surrogate. */
const nameOf = (key: Key): string =>
  typeof key === 'string' ? key : (tryDecodeUtf8(key) ?? `\ud800${Buffer.from(key).toString('latin1')}`);

export class RecordWriter {
  readonly counts: WriteCounts = {
    records: 0,
    written: 0,
    unchanged: 0,
    differing: 0,
    expired: 0,
    skipped: 0,
  };
  /** The first key of the import, with the prefix. */
  firstKey: Uint8Array | undefined;
  private readonly store: Store;
  private readonly options: WriteOptions;
  private inFlight: Promise<void> = Promise.resolve();
  /** Existing keys come in runs, and a write that fails on one has still gone through the log. */
  private readsFirst = false;

  constructor(store: Store, options: WriteOptions) {
    this.store = store;
    this.options = options;
  }

  /**
   * Returns or throws only when no write is in flight, so that `counts` is final.
   * @throws KvError of the source or the store, or for a record that exceeds the store's limits
   */
  async write(groups: AsyncIterable<readonly TransferRecord[]>): Promise<void> {
    try {
      for await (const group of groups) await this.writeGroup(group);
      const { skip = 0 } = this.options;
      if (this.counts.skipped < skip)
        throw invalidArgument(`--skip is ${skip}, but there are only ${this.counts.skipped} records`);
    } finally {
      await this.inFlight;
    }
  }

  private async writeGroup(group: readonly TransferRecord[]): Promise<void> {
    const { maxKeyBytes, maxValueBytes, maxTxnOperations } = internalsOf(this.store).limits;
    const maxRecords = Math.min(MAX_BATCH_RECORDS, maxTxnOperations);
    // The settings guarantee that a command of this size is accepted.
    const maxBytes = Math.min(MAX_BATCH_BYTES, maxKeyBytes + maxValueBytes);
    const skipped = Math.min(group.length, Math.max(0, (this.options.skip ?? 0) - this.counts.skipped));
    this.counts.records += skipped;
    this.counts.skipped += skipped;
    let batch: TransferRecord[] = [];
    let batchBytes = 0;
    try {
      for (let at = skipped; at < group.length; at++) {
        const record = this.checked(group[at]!, maxKeyBytes, maxValueBytes);
        const sizeBytes =
          2 * Buffer.byteLength(record.key) + Buffer.byteLength(record.value) + OVERHEAD_BYTES;
        if (batch.length === maxRecords || batchBytes + sizeBytes > maxBytes) {
          await this.send(batch);
          [batch, batchBytes] = [[], 0];
        }
        batch.push(record);
        batchBytes += sizeBytes;
      }
    } finally {
      await this.send(batch);
    }
  }

  /** Returns the record with the prefix. */
  private checked(record: TransferRecord, maxKeyBytes: number, maxValueBytes: number): TransferRecord {
    const { prefix } = this.options;
    let { key } = record;
    try {
      checkKey(key, maxKeyBytes);
      checkValue(record.value, maxValueBytes);
      if (prefix !== undefined) {
        const isText = typeof prefix === 'string' && typeof key === 'string';
        key = isText ? `${prefix}${key}` : Buffer.concat([bytesOf(prefix), bytesOf(key)]);
        checkKey(key, maxKeyBytes);
      }
    } catch (error) {
      const { code, message, details } = error as KvError;
      const place = record.line === undefined ? `key ${keyText(storedPrefixOf(key))}` : `line ${record.line}`;
      throw new KvError(code, `${place}: ${message}`, { details });
    }
    this.firstKey ??= bytesOf(key);
    return key === record.key ? record : { key, value: record.value, expiresAtMs: record.expiresAtMs };
  }

  private async send(batch: readonly TransferRecord[]): Promise<void> {
    await this.inFlight;
    if (batch.length === 0) return;
    this.inFlight = this.writeBatch(batch);
    // The next `send`, or the end of `write`, reports the failure.
    this.inFlight.catch(() => undefined);
  }

  private async writeBatch(batch: readonly TransferRecord[]): Promise<void> {
    const { overwrite, dryRun } = this.options;
    const expires = batch.some(({ expiresAtMs }) => expiresAtMs !== undefined);
    const nowMs = expires ? await this.options.nowMs() : 0;
    const counts = { ...this.counts, records: this.counts.records + batch.length };
    const byKey = new Map<string, TransferRecord>();
    const repeated: TransferRecord[] = [];
    for (const record of batch) {
      const name = nameOf(record.key);
      if (record.expiresAtMs !== undefined && record.expiresAtMs <= nowMs) counts.expired++;
      else if (!byKey.has(name)) byKey.set(name, record);
      else if (!overwrite) repeated.push(record);
      else {
        byKey.set(name, record);
        counts.written++;
      }
    }
    let records = [...byKey.values()];
    const distinct = records.length;
    if (dryRun || this.readsFirst) records = await this.missingAmong(records, counts);
    while (!dryRun && !(await this.put(records, nowMs))) records = await this.missingAmong(records, counts);
    this.readsFirst = records.length < distinct;
    counts.written += overwrite ? distinct : records.length;
    // A repeated key is missing only in a dry run, or if it was deleted at once.
    const missing = await this.missingAmong(repeated, counts);
    counts[dryRun ? 'written' : 'differing'] += missing.length;
    this.options.onProgress(Object.assign(this.counts, counts));
  }

  /** Returns false, and writes nothing, if a key exists that must be kept. */
  private async put(records: readonly TransferRecord[], nowMs: number): Promise<boolean> {
    if (records.length === 0) return true;
    const then = records.map(({ key, value, expiresAtMs }) => {
      const ttlMs = expiresAtMs === undefined ? undefined : Math.ceil(expiresAtMs - nowMs);
      return { type: 'put', key, value, ttlMs } as const;
    });
    const compare = this.options.overwrite ? [] : records.map(({ key }) => ({ key, exists: false }));
    return (await this.store.txn({ compare, then })).succeeded;
  }

  /** Counts the others. A read also removes an expired key, which a comparison would still see. */
  private async missingAmong(
    records: readonly TransferRecord[],
    counts: WriteCounts,
  ): Promise<TransferRecord[]> {
    const missing: TransferRecord[] = [];
    for (let from = 0; from < records.length; from += READS_IN_FLIGHT) {
      const part = records.slice(from, from + READS_IN_FLIGHT);
      const values = await Promise.all(part.map(({ key }) => this.store.get(key)));
      part.forEach((record, at) => {
        const value = values[at];
        if (value === undefined) missing.push(record);
        else if (!isSame(value, record.value)) counts.differing++;
        else if (!this.options.overwrite) counts.unchanged++;
      });
    }
    return missing;
  }
}
