/**
 * Collects the rows of one flush into RocksDB batches of bounded size.
 *
 * `put` copies a record's bytes and keeps no reference to engine memory.
 */
import type { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { type LevelBatch, type LevelDatabase, rocksDbError } from './level_binding.ts';
import { encodeRowKey, encodeRowValue } from './row_codec.ts';

const BATCH_BYTES = 512 * 1024;
const BATCH_ROWS = 1024;
const SCRATCH_BYTES = 64 * 1024;

export class RowWriter {
  readonly #database: LevelDatabase;
  readonly #flushId: number;
  readonly #onKey: (key: Uint8Array) => void;
  /** One buffer serves all values, because the binding copies each row when it is added. */
  readonly #scratch = Buffer.allocUnsafe(SCRATCH_BYTES);
  #batch: LevelBatch;
  #batchBytes = 0;
  #batchRows = 0;
  #inFlight: Promise<void> = Promise.resolve();
  #failure: KvError | undefined;
  rows = 0;
  totalBytes = 0;

  /** @param onKey Called with each record's key before the record becomes readable. */
  constructor(database: LevelDatabase, flushId: number, onKey: (key: Uint8Array) => void) {
    this.#database = database;
    this.#flushId = flushId;
    this.#onKey = onKey;
    this.#batch = database.batch();
  }

  /** Adds a record. Returns true if the batch is full and should be written. */
  put(record: StoredRecord): boolean {
    this.#onKey(record.key);
    const key = encodeRowKey(record, this.#flushId);
    this.putRaw(key, encodeRowValue(record, key, this.#scratch));
    this.rows++;
    return this.#batchBytes >= BATCH_BYTES || this.#batchRows >= BATCH_ROWS;
  }

  putRaw(key: Buffer, value: Buffer): void {
    this.#batch.put(key, value);
    this.#batchBytes += key.length + value.length;
    this.#batchRows++;
    this.totalBytes += key.length + value.length;
  }

  /**
   * Writes the current batch atomically. Without `sync`, waits only for the previous write, so the caller can
   * fill the next batch meanwhile. With `sync`, waits until all batches are durable.
   * @throws KvError STORAGE_FAILED, including for an earlier write.
   */
  async write(sync: boolean): Promise<void> {
    const batch = this.#batch;
    this.#batch = this.#database.batch();
    this.#batchBytes = 0;
    this.#batchRows = 0;
    await this.settled();
    this.#inFlight = batch.write({ sync }).then(
      () => undefined,
      (error: unknown) => {
        this.#failure = rocksDbError(error, 'cannot write');
      },
    );
    if (sync) await this.settled();
  }

  /**
   * Waits for the write in flight.
   * @throws KvError STORAGE_FAILED if any write has failed.
   */
  async settled(): Promise<void> {
    await this.#inFlight;
    if (this.#failure !== undefined) throw this.#failure;
  }
}
