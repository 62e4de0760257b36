/**
 * Writes queued audit records to files: numbers and chains them, signs heads, rotates files and removes old
 * ones.
 *
 * The writer works in steps. On a disk error a step throws without changing state, and the next call retries
 * it. No record is lost or written twice.
 *
 * Invariants:
 * - A directory has one writer.
 * - Each record is chained once, in queue order.
 * - With a signing key, at most `MAX_UNSIGNED_RECORDS` records follow a signed head, and they span at most
 *   `MAX_UNSIGNED_MS`.
 * - A file is removed only after the record of its removal is on disk.
 * - Each write is preceded by a check that the file is in place and has its size. Otherwise the chain
 *   continues in a new file, so that verification reports what is missing.
 */

import { hash } from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { AuditSettings } from '../../foundation/settings/config_schema.ts';
import { DAY_MS } from '../../foundation/wording/durations.ts';
import { type Disk, DiskError, type DiskFile } from '../../storage/disk/disk.ts';
import { jsonText } from './audit_text.ts';
import type { HeadSigner } from './chain.ts';
import { type ChainedRecord, chainedLine, FIRST_HASH, headText } from './chain.ts';
import { fileName, type LogFile, listFileNumbers, readFirstRecord, readTail } from './log_files.ts';
import type { QueuedRecord, RecordQueue } from './record_queue.ts';

export const MAX_UNSIGNED_RECORDS = 1_000;
export const MAX_UNSIGNED_MS = 60_000;
/** How much text is hashed in one step, about a millisecond of work. */
const BATCH_CHARACTERS = 128 * 1024;
const TORN_TEXT_LENGTH = 1_000;
const FORMAT = 1;
/** Files that are lost more often than this count as a disk failure, which bounds the number of new files. */
const MIN_LOSS_INTERVAL_MS = 1_000;

export interface LogWriterOptions {
  readonly disk: Disk;
  readonly directory: string;
  readonly settings: Pick<AuditSettings, 'fileSizeBytes' | 'maxFiles' | 'maxDays' | 'maxTotalBytes'>;
  readonly clock: Clock;
  readonly queue: RecordQueue;
  readonly signer: Pick<HeadSigner, 'keyName' | 'sign'> | undefined;
  /** Called when an old file cannot be removed. The writer retries at the next rotation. */
  readonly onRemoveFailed: (name: string, error: unknown) => void;
  /** Called when another program has removed, renamed, replaced or resized the current file. */
  readonly onFileLost: (name: string) => void;
}

type RotationReason = 'start' | 'size' | 'day' | 'sync failed' | 'file lost';

export class LogWriter {
  readonly #options: LogWriterOptions;
  #lock: { release(): Promise<void> } | undefined;
  #isOpen = false;
  /** The completed files, oldest first. */
  #closedFiles: LogFile[] = [];
  #file: DiskFile | undefined;
  #number = 1;
  #reason: RotationReason = 'start';
  #firstRecord: Pick<LogFile, 'sequence' | 'timeMs'> = { sequence: 1, timeMs: 0 };
  #endBytes = 0;
  /** True until the current file gets its first queued record. Rotating before that would be pointless. */
  #isFresh = false;
  #head: ChainedRecord = { sequence: 0, hash: FIRST_HASH };
  /** The last record of the last complete write. */
  #writtenHead = this.#head;
  #unwritten: Buffer | undefined;
  /** The records taken from the queue, until they are written. */
  #batch: readonly QueuedRecord[] = [];
  /** True while a failed write may have left bytes after `#endBytes`. */
  #isWriting = false;
  #lostMs = Number.NEGATIVE_INFINITY;
  /** True if the directory may be a different one than the one that is locked. */
  #mustRelock = false;
  #torn: Buffer | undefined;
  /** Set after reopening a log. The previous process's records are signed before new ones are added. */
  #isResuming = false;
  #unsynced = false;
  #unsigned = 0;
  #unsignedSinceMs = 0;
  #retentionDue = false;
  /**
   * Caches the formatted timestamp. Many records share one, and formatting it costs as much as the rest of a
   * line.
   */
  #formattedMs = Number.NaN;
  #formattedTime = '';
  #removing = false;

  constructor(options: LogWriterOptions) {
    this.#options = options;
  }

  /** The newest record that is written or about to be. */
  get head(): ChainedRecord {
    return this.#head;
  }
  get isUnsigned(): boolean {
    return this.#options.signer !== undefined && this.#unsigned > 0;
  }

  /**
   * Locks the directory and finds the end of the existing log.
   * @throws DiskError, KvError CORRUPT
   */
  async open(): Promise<void> {
    if (this.#isOpen) return;
    const { disk, directory } = this.#options;
    await disk.makeDirectory(directory);
    this.#lock ??= await disk.lock(directory);
    const files: LogFile[] = [];
    for (const number of await listFileNumbers(disk, directory)) {
      this.#number = number;
      const file = await readFirstRecord(disk, this.#path(number), number);
      if (file !== undefined) files.push(file);
    }
    const last = files.pop();
    this.#closedFiles = files;
    if (last !== undefined) await this.#reopenLastFile(last);
    this.#retentionDue = true;
    this.#isOpen = true;
  }

  async #reopenLastFile(last: LogFile): Promise<void> {
    const { disk } = this.#options;
    const { record, endBytes, torn } = await readTail(disk, this.#path(last.number));
    if (record === undefined)
      throw new KvError(
        'CORRUPT',
        `${this.#path(last.number)} is not an audit log: move its directory elsewhere`,
        {
          details: { reason: 'foreignAuditLog' },
        },
      );
    this.#head = record;
    this.#writtenHead = record;
    if (last.number < this.#number) {
      // The process crashed between creating a file and writing its first record. Start that file again.
      this.#closedFiles.push(last);
      return;
    }
    this.#file = await disk.open(this.#path(last.number), 'open');
    this.#firstRecord = last;
    this.#endBytes = endBytes;
    if (torn.length > 0) this.#torn = torn;
    this.#isResuming = true;
  }

  /**
   * Performs the next step. Returns false if there is nothing to do.
   * @param ending True if no more records will be queued.
   * @throws DiskError, KvError CORRUPT
   */
  async step(ending = false): Promise<boolean> {
    await this.open();
    const isIdle = this.#options.queue.isEmpty && this.#batch.length === 0;
    if ((isIdle || this.#unwritten !== undefined) && (await this.#isFileLost())) await this.#abandonFile();
    else if (this.#unwritten !== undefined) await this.#write(this.#unwritten);
    else if (this.#removing) await this.#removeOldest();
    else if (this.#file === undefined) await this.#startFile();
    else if (this.#isResuming) this.#resume();
    else if (this.#retentionDue) this.#applyRetention();
    else if (isIdle && this.#options.queue.isEmpty) return this.#signIfDue(ending);
    else await this.#chainNextBatch(this.#file);
    return true;
  }

  /**
   * Makes the written records durable.
   * @throws DiskError if the sync fails, in which case some records may be lost
   */
  async sync(): Promise<void> {
    if (this.#file === undefined || !this.#unsynced) return;
    try {
      await this.#file.sync();
      this.#unsynced = false;
    } catch (error) {
      // Switch to a new file, because a retried fsync would succeed even if the data was lost.
      await this.#rotate('sync failed');
      throw error;
    }
  }

  async close(): Promise<void> {
    await this.#file?.close();
    this.#file = undefined;
    const lock = this.#lock;
    this.#lock = undefined;
    await lock?.release();
  }

  async #isFileLost(): Promise<boolean> {
    if (this.#file?.sizeAtPath === undefined) return false;
    const sizeBytes = await this.#file.sizeAtPath();
    if (sizeBytes === undefined || sizeBytes < this.#endBytes) return true;
    return sizeBytes > this.#endBytes && !this.#isWriting && this.#torn === undefined;
  }

  /** Drops the unwritten lines. Their records are chained again, after the first record of the next file. */
  async #abandonFile(): Promise<void> {
    const { clock, onFileLost } = this.#options;
    const path = this.#path(this.#number);
    if (clock.monotonicMs() - this.#lostMs < MIN_LOSS_INTERVAL_MS)
      throw new DiskError('IO', path, `${path}: removed or changed right after it was created`);
    this.#lostMs = clock.monotonicMs();
    onFileLost(fileName(this.#number));
    this.#head = this.#writtenHead;
    this.#unwritten = undefined;
    this.#torn = undefined;
    this.#isResuming = false;
    this.#removing = false;
    this.#mustRelock = true;
    await this.#rotate('file lost');
  }

  /** Creates and locks the directory again, and skips the numbers of any files that appeared in it. */
  async #relock(): Promise<void> {
    const { disk, directory } = this.#options;
    this.#mustRelock = true;
    await this.close();
    await disk.makeDirectory(directory);
    this.#lock = await disk.lock(directory);
    this.#number = Math.max(this.#number, ((await listFileNumbers(disk, directory)).at(-1) ?? 0) + 1);
    this.#mustRelock = false;
  }

  async #write(bytes: Buffer): Promise<void> {
    const file = this.#file!;
    this.#isWriting = true;
    await file.write([bytes], this.#endBytes);
    const endBytes = this.#endBytes + bytes.length;
    if (this.#torn !== undefined && file.sizeBytes() > endBytes) await file.truncate(endBytes);
    this.#torn = undefined;
    this.#endBytes = endBytes;
    this.#isWriting = false;
    this.#unwritten = undefined;
    this.#writtenHead = this.#head;
    if (!this.#isFresh) this.#batch = [];
    this.#unsynced = true;
  }

  #resume(): void {
    this.#isResuming = false;
    const head = this.#options.signer === undefined ? '' : this.#signedHead();
    const repair = this.#torn === undefined ? '' : this.#repairLine(this.#torn);
    if (head + repair !== '') this.#unwritten = Buffer.from(head + repair);
  }

  /** Chains the next batch of queued records, or rotates the file first if that is due. */
  async #chainNextBatch(file: DiskFile): Promise<void> {
    const { queue, clock, settings } = this.#options;
    const nowMs = clock.wallMs();
    const isFull = this.#endBytes >= settings.fileSizeBytes;
    if (!this.#isFresh && (isFull || dayOf(nowMs) > dayOf(this.#firstRecord.timeMs))) {
      if (this.isUnsigned) this.#unwritten = Buffer.from(this.#signedHead());
      else {
        await this.sync();
        if (this.#file === file) await this.#rotate(isFull ? 'size' : 'day');
      }
      return;
    }
    this.#isFresh = false;
    let lines = '';
    if (this.#batch.length === 0) this.#batch = queue.take(BATCH_CHARACTERS, nowMs);
    for (const { timeMs, fields } of this.#batch) {
      const signatureDue =
        this.#unsigned >= MAX_UNSIGNED_RECORDS || timeMs - this.#unsignedSinceMs > MAX_UNSIGNED_MS;
      if (this.isUnsigned && signatureDue) lines += this.#signedHead();
      lines += this.#chainRecord(fields, timeMs);
    }
    this.#unwritten = Buffer.from(lines);
  }

  async #rotate(reason: RotationReason): Promise<void> {
    const file = this.#file;
    this.#closedFiles.push({ ...this.#firstRecord, number: this.#number, sizeBytes: this.#endBytes });
    this.#number++;
    this.#reason = reason;
    this.#file = undefined;
    this.#unsynced = false;
    await file?.close();
  }

  async #startFile(): Promise<void> {
    const { disk, directory, clock } = this.#options;
    if (this.#mustRelock || !(await disk.exists(directory))) await this.#relock();
    const file = await disk.open(this.#path(this.#number), 'open');
    try {
      await file.truncate(0);
      await disk.syncDirectory(directory);
    } catch (error) {
      await file.close();
      throw error;
    }
    const timeMs = clock.wallMs();
    const { hash } = this.#head;
    const fields = `"event":"file","format":${FORMAT},"previous":"${hash}","reason":"${this.#reason}"`;
    this.#unwritten = Buffer.from(this.#chainRecord(fields, timeMs));
    this.#firstRecord = { sequence: this.#head.sequence, timeMs };
    this.#endBytes = 0;
    this.#file = file;
    this.#isFresh = true;
    this.#retentionDue = true;
  }

  #applyRetention(): void {
    const oldest = this.#closedFiles[0];
    this.#retentionDue = oldest !== undefined && this.#exceedsRetention();
    if (oldest === undefined || !this.#retentionDue) return;
    const until = (this.#closedFiles[1] ?? this.#firstRecord).sequence - 1;
    const fields = `"event":"removed","file":"${fileName(oldest.number)}","first":${oldest.sequence},"last":${until}`;
    const line = this.#chainRecord(fields, this.#options.clock.wallMs());
    this.#unwritten = Buffer.from(line + (this.isUnsigned ? this.#signedHead() : ''));
    this.#removing = true;
  }

  #exceedsRetention(): boolean {
    const { settings, clock } = this.#options;
    const { maxFiles, maxDays, maxTotalBytes } = settings;
    const totalBytes = this.#closedFiles.reduce((sum, { sizeBytes }) => sum + sizeBytes, this.#endBytes);
    const endedMs = (this.#closedFiles[1] ?? this.#firstRecord).timeMs;
    return (
      (maxFiles > 0 && this.#closedFiles.length + 1 > maxFiles) ||
      (maxTotalBytes > 0 && totalBytes > maxTotalBytes) ||
      (maxDays > 0 && clock.wallMs() - endedMs > maxDays * DAY_MS)
    );
  }

  async #removeOldest(): Promise<void> {
    const { disk, onRemoveFailed } = this.#options;
    const name = fileName(this.#closedFiles[0]!.number);
    this.#removing = false;
    // Sync the removal record first. Without it, the removal would look like tampering.
    await this.sync();
    try {
      const path = `${this.#options.directory}/${name}`;
      if (await disk.exists(path)) await disk.remove(path);
      this.#closedFiles.shift();
    } catch (error) {
      this.#retentionDue = false;
      onRemoveFailed(name, error);
    }
  }

  #signIfDue(ending: boolean): boolean {
    // A new log is signed at once, because a log without any signature does not verify.
    const isNew = this.#unsigned === this.#head.sequence;
    const isDue = isNew || this.#options.clock.wallMs() - this.#unsignedSinceMs >= MAX_UNSIGNED_MS;
    if (!this.isUnsigned || !(ending || isDue)) return false;
    this.#unwritten = Buffer.from(this.#signedHead());
    return true;
  }

  #chainRecord(fields: string, timeMs: number): string {
    const sequence = this.#head.sequence + 1;
    if (timeMs !== this.#formattedMs) {
      this.#formattedMs = timeMs;
      this.#formattedTime = new Date(timeMs).toISOString();
    }
    const text = `"time":"${this.#formattedTime}",${fields}`;
    const { line, hash } = chainedLine(sequence, text, this.#head.hash);
    this.#head = { sequence, hash };
    if (this.#unsigned++ === 0) this.#unsignedSinceMs = timeMs;
    return line;
  }

  #signedHead(): string {
    const { signer, clock } = this.#options;
    const signature = signer!.sign(this.#head);
    const fields = `"event":"head","head":"${headText(this.#head)}","key":"${signer!.keyName}","signature":"${signature}"`;
    const line = this.#chainRecord(fields, clock.wallMs());
    this.#unsigned = 0;
    return line;
  }

  /** Builds the record that replaces a torn tail and preserves its size, hash and first bytes. */
  #repairLine(torn: Buffer): string {
    const text = jsonText(torn.toString('utf8', 0, TORN_TEXT_LENGTH));
    const fields = `"event":"repaired","bytes":${torn.length},"sha256":"${hash('sha256', torn)}","text":${text}`;
    return this.#chainRecord(fields, this.#options.clock.wallMs());
  }

  #path(number: number): string {
    return `${this.#options.directory}/${fileName(number)}`;
  }
}

const dayOf = (timeMs: number): number => Math.floor(timeMs / DAY_MS);
