/**
 * A node's audit log. Queues records synchronously and writes them in batches in the background.
 *
 * Invariants:
 * - `add` never blocks or throws.
 * - A failed write is retried every second. Meanwhile records wait in a bounded queue.
 * - Records that overflow the queue are counted, and the count is written to the log (record_queue.ts).
 * - Queued records are on disk when `close` resolves, unless the disk fails or takes longer than
 *   `CLOSE_TIMEOUT_MS`.
 */
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { AuditSettings } from '../../foundation/settings/config_schema.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import type { RecordSink } from './audit_middleware.ts';
import type { HeadSigner } from './chain.ts';
import { headText } from './chain.ts';
import { LogWriter } from './log_writer.ts';
import { RecordQueue } from './record_queue.ts';

/** Kept short so that queued records are freed while still in the garbage collector's young generation. */
const WRITE_INTERVAL_MS = 20;
const SYNC_INTERVAL_MS = 1_000;
const RETRY_MS = 1_000;
const CLOSE_TIMEOUT_MS = 5_000;
/**
 * How often the chain head is written to the server log. An operator who stores that log elsewhere can detect
 * a truncated audit log.
 */
const HEAD_LOG_INTERVAL_MS = 3_600_000;

export interface AuditLogOptions {
  readonly directory: string;
  readonly settings: AuditSettings;
  readonly disk: Disk;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly signer?: Pick<HeadSigner, 'keyName' | 'sign'> | undefined;
}

/** Call counts since the log was opened, and the current backlog. */
interface AuditStats {
  readonly recorded: number;
  readonly omitted: number;
  readonly refused: number;
  readonly waitingBytes: number;
  readonly isFailing: boolean;
}

export class AuditLog implements RecordSink {
  readonly #options: AuditLogOptions;
  readonly #queue: RecordQueue;
  readonly #writer: LogWriter;
  readonly #counts = { recorded: 0, omitted: 0, refused: 0 };
  #timer: TimerHandle | undefined;
  /** True while a write is scheduled or running, so `add` need not schedule one. */
  #writeScheduled = false;
  #running: Promise<void> | undefined;
  #isFailing = false;
  #isClosing = false;
  #syncedMs = 0;
  #headLoggedMs = Number.NEGATIVE_INFINITY;

  private constructor(options: AuditLogOptions) {
    const { settings, ports, logger } = options;
    this.#options = options;
    this.#queue = new RecordQueue(settings.bufferBytes);
    this.#writer = new LogWriter({
      ...options,
      clock: ports.clock,
      queue: this.#queue,
      signer: options.signer,
      onRemoveFailed: (name, error) => logger.warn(`failed to remove audit log file ${name}`, { error }),
      onFileLost: (name) =>
        logger.error(`another program removed or changed ${name}; the audit log continues in a new file`),
    });
  }

  /**
   * Opens the log and resumes after its last record. A full or failing disk does not fail the call: the write
   * is retried later.
   * @throws KvError LOCKED, CONFIG_INVALID (the directory is not writable), CORRUPT
   */
  static async open(options: AuditLogOptions): Promise<AuditLog> {
    const log = new AuditLog(options);
    try {
      await log.#writer.open();
      log.#logHead();
    } catch (error) {
      const problem = fatalOpenError(error, options.directory);
      if (problem !== undefined) {
        await log.#writer.close();
        throw problem;
      }
      log.#onWriteError(error);
    }
    return log;
  }

  get accepts(): boolean {
    // Half of the buffer is reserved for calls in flight.
    return !this.#isFailing && this.#queue.bytes * 2 < this.#options.settings.bufferBytes;
  }

  add(operation: string, fields: string): void {
    if (this.#queue.add(operation, { timeMs: this.#options.ports.clock.wallMs(), fields }))
      this.#counts.recorded++;
    else this.#counts.omitted++;
    this.#scheduleWrite();
  }

  refused(operation: string): void {
    this.#queue.refused(operation, this.#options.ports.clock.wallMs());
    this.#counts.refused++;
    this.#scheduleWrite();
  }

  get stats(): AuditStats {
    return { ...this.#counts, waitingBytes: this.#queue.bytes, isFailing: this.#isFailing };
  }

  /** Writes and signs the queued records, then unlocks the directory. Does not throw. */
  async close(): Promise<void> {
    const { ports, logger } = this.#options;
    let limit: TimerHandle | undefined;
    const timedOut = new Promise<boolean>((resolve) => {
      limit = ports.timers.after(CLOSE_TIMEOUT_MS, () => resolve(true));
    });
    const finished = this.#finish().then(() => false);
    if (await Promise.race([finished, timedOut])) this.#logLostRecords('timed out waiting for the disk');
    limit?.cancel();
    logger.debug('the audit log is closed');
  }

  async #finish(): Promise<void> {
    this.#isClosing = true;
    this.#writeScheduled = true;
    this.#timer?.cancel();
    await this.#running;
    try {
      while (await this.#writer.step(true));
      await this.#writer.sync();
      this.#logHead();
    } catch (error) {
      this.#logLostRecords(messageOf(error));
    }
    await this.#writer
      .close()
      .catch((error) => this.#options.logger.warn('failed to close the audit log', { error }));
  }

  #logLostRecords(why: string): void {
    const { logger } = this.#options;
    logger.error('the last records of the audit log are lost', { why });
  }

  #scheduleWrite(): void {
    if (this.#writeScheduled) return;
    this.#writeScheduled = true;
    this.#setTimer(this.#isFailing ? RETRY_MS : WRITE_INTERVAL_MS);
  }

  #setTimer(delayMs: number): void {
    this.#timer?.cancel();
    this.#timer = this.#options.ports.timers.after(delayMs, () => {
      this.#timer = undefined;
      this.#writeScheduled = true;
      this.#running = this.#writeQueued();
    });
  }

  /** Does not throw. */
  async #writeQueued(): Promise<void> {
    const { clock } = this.#options.ports;
    try {
      while (await this.#writer.step());
      if (clock.monotonicMs() - this.#syncedMs >= SYNC_INTERVAL_MS) {
        this.#syncedMs = clock.monotonicMs();
        await this.#writer.sync();
      }
      this.#onWriteSuccess();
    } catch (error) {
      this.#onWriteError(error);
    }
    if (this.#isClosing) return;
    this.#writeScheduled = false;
    if (this.#isFailing || !this.#queue.isEmpty) this.#scheduleWrite();
    // An idle log still syncs, signs, and checks that its file is in place.
    else this.#setTimer(SYNC_INTERVAL_MS);
  }

  #onWriteSuccess(): void {
    if (this.#isFailing) this.#options.logger.info('the audit log can be written again');
    this.#isFailing = false;
    if (monotonicNow(this.#options) - this.#headLoggedMs >= HEAD_LOG_INTERVAL_MS) this.#logHead();
  }

  #onWriteError(error: unknown): void {
    if (!this.#isFailing)
      this.#options.logger.error('cannot write the audit log; records are queued', { error });
    this.#isFailing = true;
    this.#scheduleWrite();
  }

  #logHead(): void {
    this.#headLoggedMs = monotonicNow(this.#options);
    if (this.#writer.head.sequence === 0) return;
    this.#options.logger.info('current head of the audit log hash chain', {
      head: headText(this.#writer.head),
    });
  }
}

const monotonicNow = ({ ports }: AuditLogOptions): number => ports.clock.monotonicMs();

/**
 * Returns the error to throw if the operator must intervene, or undefined if the failure may be transient.
 */
function fatalOpenError(error: unknown, directory: string): Error | undefined {
  if (error instanceof KvError) return error;
  if (!(error instanceof DiskError)) return undefined;
  if (error.code === 'LOCKED')
    return new KvError('LOCKED', `the audit log in ${directory} belongs to another node: ${error.message}`, {
      cause: error,
    });
  if (['PERMISSION', 'EXISTS', 'NOT_FOUND'].includes(error.code))
    return new KvError('CONFIG_INVALID', `audit.directory cannot be used: ${error.message}`, {
      cause: error,
    });
  return undefined;
}
