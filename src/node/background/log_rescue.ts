/**
 * Saves the data of a node whose log another program has emptied in place, as `truncate` and logrotate's
 * `copytruncate` do. Appends to such a file still succeed, but the next start cannot read it.
 *
 * The memtables hold every applied entry that the tree lacks. So the node starts a new segment, flushes them
 * and drops the old segments. Followers, replicas and backups that needed those continue from a snapshot.
 *
 * Invariant: if that is impossible, the node fails.
 */
import { KvError, messageOf } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import type { Uses } from '../replication/replicator.ts';
import type { Housekeeping } from './housekeeping.ts';

const CHECK_MS = 1_000;
/** How long a member waits for the entries of the old segments to be committed and applied. */
const COMMIT_MS = 5_000;

type Host = Uses<'applier' | 'engine' | 'fail' | 'leadsAlone' | 'log' | 'timers' | 'waiters'>;

export class LogRescue {
  /** Why the data could not be saved. */
  failure: KvError | undefined;
  readonly #host: Host;
  readonly #housekeeping: Housekeeping;
  readonly #mayFlush: () => boolean;
  #timer: TimerHandle | undefined;
  #running: Promise<void> | undefined;
  #isStopping = false;

  constructor(host: Host, housekeeping: Housekeeping, mayFlush: () => boolean) {
    this.#host = host;
    this.#housekeeping = housekeeping;
    this.#mayFlush = mayFlush;
  }

  /** Uses a timer of its own, because an idle node runs its other jobs less often. */
  start(): void {
    if (this.#host.log.hasRealFiles) this.#timer = this.#host.timers.every(CHECK_MS, () => this.run());
  }

  stop(): void {
    this.#isStopping = true;
    this.#timer?.cancel();
  }

  /** Never rejects. */
  run(): Promise<void> {
    this.#running ??= this.#rescue()
      .catch((cause: unknown) => {
        const message = `the log was truncated or cannot be read, and its entries could not be saved: ${messageOf(cause)}`;
        this.failure = new KvError('STORAGE_FAILED', message, { cause });
        this.#host.fail(this.failure);
      })
      .finally(() => {
        this.#running = undefined;
      });
    return this.#running;
  }

  async #rescue(): Promise<void> {
    const { log, applier, engine, waiters, clock, logger } = this.#host;
    while (this.#mayFlush()) {
      const file = log.findTruncated();
      if (file === undefined) return;
      const message = `another program has truncated ${file}, which holds data: exclude the directory from log cleanups`;
      logger.warn(message, weighty('KVORUM_DATA_AT_RISK'));
      const sequence = await log.seal();
      const lastIndex = (): number => (sequence === undefined ? 0 : log.lastIndexBefore(sequence));
      const commitMs = this.#host.leadsAlone() ? Number.POSITIVE_INFINITY : COMMIT_MS;
      await this.#until(() => applier.appliedIndex >= lastIndex(), clock.monotonicMs() + commitMs);
      if (!this.#mayFlush()) return;
      let isSettled = false;
      const flush = engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
      void Promise.allSettled([flush]).then(() => {
        isSettled = true;
        waiters.check();
      });
      await this.#until(() => isSettled, Number.POSITIVE_INFINITY);
      if (!this.#mayFlush()) return;
      await flush;
      if (sequence === undefined) throw new KvError('NO_SPACE', 'no disk space for a new log segment');
      await this.#housekeeping.cut(lastIndex());
    }
  }

  /** Waits for disk space too, unless the node is stopping. Ends early if the node must not flush. */
  async #until(isDone: () => boolean, deadlineMs: number): Promise<void> {
    const { waiters, engine } = this.#host;
    const isOver = (): boolean => isDone() || !this.#mayFlush();
    const timeoutError = (): KvError => new KvError('TIMEOUT', 'the last entries were not committed');
    await waiters.until(() => isOver() || (this.#isStopping && engine.noSpace), deadlineMs, timeoutError);
    if (!isOver()) throw new KvError('NO_SPACE', 'no disk space to flush the memtables');
  }
}
