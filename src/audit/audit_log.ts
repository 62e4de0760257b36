/**
 * The audit log of a node: takes records at once, and writes them in the background, many at a time.
 *
 * Invariants: `add` never waits and never throws; a disk that refuses is asked again every second, and meanwhile records wait in a queue with a bound; what found no room there is counted, and the log
 * says so itself (record_queue.ts); the last records are on disk when `close` resolves, unless the disk refuses or takes more than CLOSE_LIMIT_MS.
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

/** Short, so that waiting records are still young garbage when they are written. */
const WRITE_INTERVAL_MS = 20;
const SYNC_INTERVAL_MS = 1_000;
const RETRY_MS = 1_000;
const CLOSE_LIMIT_MS = 5_000;
/** How often the node's own log names the head: whoever keeps that elsewhere can tell whether the end of this one was cut off. */
const TOLD_INTERVAL_MS = 3_600_000;

export interface AuditLogOptions {
  readonly directory: string;
  readonly settings: AuditSettings;
  readonly disk: Disk;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly signer?: HeadSigner | undefined;
}

/** Calls since the log was opened, and what waits now. */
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
  /** The timer is the one that writes, or the work is under way: `add` need not wake anybody. */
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
   * Goes on where the last record in the folder ends. A disk that is full or fails does not keep the log from being opened: it is written later.
   * @throws KvError LOCKED, CONFIG_INVALID (the folder may not be written), CORRUPT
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
    // The other half is for calls that are under way.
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

  /** Writes and signs what waits, and gives the folder back. Does not throw. */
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

/** What nobody but the operator can put right; undefined: it may pass. */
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
