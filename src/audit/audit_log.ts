/**
 * A node's audit log. Queues records synchronously and writes them in batches in the background.
 *
 * Invariants:
 * - `add` never blocks or throws.
 * - A failed write is retried every second. Meanwhile records wait in a bounded queue.
 * - Records that overflow the queue are counted, and the count is written to the log (record_queue.ts).
 * - Queued records are on disk when `close` resolves, unless the disk fails or takes longer than
 *   `CLOSE_LIMIT_MS`.
 */
import { KvError, messageOf } from '../errors.ts';
import type { Logger } from '../observability/logger.ts';
import type { Ports, TimerHandle } from '../ports.ts';
import type { AuditSettings } from '../settings/audit_settings.ts';
import { type Disk, DiskError } from '../storage/disk/disk.ts';
import type { RecordSink } from './audit_middleware.ts';
import { headText } from './chain.ts';
import type { HeadSigner } from './head_keys.ts';
import { LogWriter, MAX_UNSIGNED_MS } from './log_writer.ts';
import { RecordQueue } from './record_queue.ts';

/** Kept short so that queued records are freed while still in the garbage collector's young generation. */
const WRITE_INTERVAL_MS = 20;
const SYNC_INTERVAL_MS = 1_000;
const RETRY_MS = 1_000;
const CLOSE_LIMIT_MS = 5_000;
/**
 * How often the chain head is written to the server log. An operator who stores that log elsewhere can detect
 * a truncated audit log.
 */
const TOLD_INTERVAL_MS = 3_600_000;

export interface AuditLogOptions {
  readonly directory: string;
  readonly settings: AuditSettings;
  readonly disk: Disk;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly signer?: HeadSigner | undefined;
}

/** Call counts since the log was opened, and the current backlog. */
export interface AuditStats {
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
  #isAwake = false;
  #running: Promise<void> | undefined;
  #isFailing = false;
  #isEnding = false;
  #syncedMs = 0;
  #toldMs = Number.NEGATIVE_INFINITY;

  private constructor(options: AuditLogOptions) {
    const { settings, ports, logger } = options;
    this.#options = options;
    this.#queue = new RecordQueue(settings.bufferBytes);
    this.#writer = new LogWriter({
      ...options,
      clock: ports.clock,
      queue: this.#queue,
      signer: options.signer,
      onKept: (name, error) => logger.warn(`the audit log could not remove ${name}`, { error }),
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
      log.#tellHead();
    } catch (error) {
      const problem = startProblem(error, options.directory);
      if (problem !== undefined) {
        await log.#writer.close();
        throw problem;
      }
      log.#fails(error);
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
    this.#wake();
  }

  refused(operation: string): void {
    this.#queue.refused(operation, this.#options.ports.clock.wallMs());
    this.#counts.refused++;
    this.#wake();
  }

  get stats(): AuditStats {
    return { ...this.#counts, waitingBytes: this.#queue.bytes, isFailing: this.#isFailing };
  }

  /** Writes and signs the queued records, then unlocks the directory. Does not throw. */
  async close(): Promise<void> {
    const { ports, logger } = this.#options;
    let limit: TimerHandle | undefined;
    const isLate = new Promise<boolean>((resolve) => {
      limit = ports.timers.after(CLOSE_LIMIT_MS, () => resolve(true));
    });
    const isOver = this.#finish().then(() => false);
    if (await Promise.race([isOver, isLate])) this.#sayLost('the disk does not answer');
    limit?.cancel();
    logger.debug('the audit log is closed');
  }

  async #finish(): Promise<void> {
    this.#isEnding = true;
    this.#isAwake = true;
    this.#timer?.cancel();
    await this.#running;
    try {
      while (await this.#writer.step(true));
      await this.#writer.sync();
      this.#tellHead();
    } catch (error) {
      this.#sayLost(messageOf(error));
    }
    await this.#writer
      .close()
      .catch((error) => this.#options.logger.warn('the audit log was not closed', { error }));
  }

  #sayLost(why: string): void {
    const { logger } = this.#options;
    logger.error('the last records of the audit log are lost', { why });
  }

  #wake(): void {
    if (this.#isAwake) return;
    this.#isAwake = true;
    this.#after(this.#isFailing ? RETRY_MS : WRITE_INTERVAL_MS);
  }

  #after(delayMs: number): void {
    this.#timer?.cancel();
    this.#timer = this.#options.ports.timers.after(delayMs, () => {
      this.#timer = undefined;
      this.#isAwake = true;
      this.#running = this.#work();
    });
  }

  /** Does not throw. */
  async #work(): Promise<void> {
    const { clock } = this.#options.ports;
    try {
      while (await this.#writer.step());
      if (clock.monotonicMs() - this.#syncedMs >= SYNC_INTERVAL_MS) {
        this.#syncedMs = clock.monotonicMs();
        await this.#writer.sync();
      }
      this.#works();
    } catch (error) {
      this.#fails(error);
    }
    if (this.#isEnding) return;
    this.#isAwake = false;
    if (this.#isFailing) this.#wake();
    else if (!this.#queue.isEmpty) this.#wake();
    else if (this.#writer.isUnsynced) this.#after(SYNC_INTERVAL_MS);
    else if (this.#writer.isUnsigned) this.#after(MAX_UNSIGNED_MS);
  }

  #works(): void {
    if (this.#isFailing) this.#options.logger.info('the audit log can be written again');
    this.#isFailing = false;
    if (clockOf(this.#options) - this.#toldMs >= TOLD_INTERVAL_MS) this.#tellHead();
  }

  #fails(error: unknown): void {
    if (!this.#isFailing)
      this.#options.logger.error('the audit log cannot be written; its records wait', { error });
    this.#isFailing = true;
    this.#wake();
  }

  #tellHead(): void {
    this.#toldMs = clockOf(this.#options);
    if (this.#writer.head.sequence === 0) return;
    this.#options.logger.info('head of the audit log', { head: headText(this.#writer.head) });
  }
}

const clockOf = ({ ports }: AuditLogOptions): number => ports.clock.monotonicMs();

/**
 * Returns the error to throw if the operator must intervene, or undefined if the failure may be transient.
 */
function startProblem(error: unknown, directory: string): Error | undefined {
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
