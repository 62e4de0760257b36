/**
 * Decides whether the log and the memtables have space for the next entry, and whether a write should wait
 * for space or fail.
 *
 * proposals.ts asks `stopsWrites` before it builds an entry, and keeps the commands queued while that is
 * true, for example while flushes are behind. On a full disk it stays true for at most `FULL_DISK_WAIT_MS`.
 * The commands then reach `hasSpace`, and fail with NO_SPACE if the disk is still full.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import { DiskBudget, type DiskBudgetOptions } from './disk_budget.ts';
import type { Health } from './health.ts';

/**
 * How long writes wait for space on a full disk before they fail with NO_SPACE. The wait gives the node a
 * chance to free space. So it is longer than the log's retry interval, and longer than a node with nothing to
 * free takes to declare its disk full.
 */
export const FULL_DISK_WAIT_MS = 3_000;
/** An upper bound on the size of an entry excluding its commands. */
const ENTRY_OVERHEAD_BYTES = 64 * 1024;

interface LogRoomOptions extends DiskBudgetOptions, Pick<NodeStorage, 'engine'> {
  readonly config: Config;
  readonly clock: Clock;
  readonly health: Health;
}

export class LogRoom {
  readonly budget: DiskBudget;
  /** The number of writes that wait for `budget` to admit them. */
  waitingWrites = 0;
  readonly #options: LogRoomOptions;
  /** When proposals began to wait for space on a full disk. Undefined once there is space again. */
  #fullSinceMs: number | undefined;

  constructor(options: LogRoomOptions) {
    this.#options = options;
    this.budget = new DiskBudget(options);
  }

  /** Whether the log or a flush has run out of space. */
  get isFull(): boolean {
    return this.#options.log.diskFull || this.#options.engine.noSpace;
  }

  /**
   * Whether writes must wait because a flush has run out of disk space. There is one exception: while the
   * node is freeing space, writes continue as long as the memtables can take them. The node then admits only
   * writes that help to free space, such as deletes.
   */
  get #awaitsFlush(): boolean {
    const { engine, health } = this.#options;
    return engine.noSpace && (engine.behind || !health.policy.freesSpace);
  }

  /**
   * The error for a write that is still waiting for disk space shortly (`REPLY_MS`) before its deadline. It
   * fails that early so that the client gets NO_SPACE instead of its own timeout.
   */
  readonly timeoutError = (): KvError =>
    this.spaceError('the disk is full, and the write timed out while the store was freeing space; try again');

  /**
   * Whether the log has space for `bytes` more, and writes need not wait for a flush that has run out of
   * space. Also records the answer in the node's facts (`hasRefusedWrite`), which determine its health.
   */
  hasSpace(bytes: number): boolean {
    const { log, health } = this.#options;
    const hasSpace = log.hasSpace(bytes) && !this.#awaitsFlush;
    if (hasSpace === health.facts.hasRefusedWrite) health.note({ hasRefusedWrite: !hasSpace });
    if (hasSpace) this.#fullSinceMs = undefined;
    return hasSpace;
  }

  /**
   * Returns true if the queued proposals must wait, either for a flush or for space in the log. On a full
   * disk it returns true for at most `FULL_DISK_WAIT_MS`, after which the proposals fail.
   * @param writesNoKeys True for proposals that add nothing to a memtable, such as lease renewals. They need
   * not wait for flushes while the engine has room for an extra memtable.
   */
  stopsWrites(queuedBytes: number, writesNoKeys = false): boolean {
    const { config, clock, log, engine, health } = this.#options;
    const largestEntry = Math.max(config.raft.maxAppendBytes, config.limits.maxCommandBytes);
    const bytes = Math.min(queuedBytes, largestEntry) + ENTRY_OVERHEAD_BYTES;
    const awaitsEngine = engine.behind && !engine.noSpace && !(writesNoKeys && engine.hasHeadroom);
    if (awaitsEngine || (!log.diskFull && !log.hasSpace(bytes))) return true;
    if (
      !(health.policy.expectsRoom || health.policy.growingWrites === 'wait') ||
      !(this.#awaitsFlush || (log.diskFull && !log.hasSpace(bytes)))
    )
      return false;
    // The disk is full, but a merge or a log truncation may soon free space, so let the proposals wait. If
    // the disk is still full after `FULL_DISK_WAIT_MS`, they go ahead and fail with NO_SPACE.
    const nowMs = clock.monotonicMs();
    this.#fullSinceMs ??= nowMs;
    return nowMs - this.#fullSinceMs < FULL_DISK_WAIT_MS;
  }

  /**
   * Returns the NO_SPACE error for a write, with the message `onFullDisk`. If the engine has run out of
   * memory for tables instead of disk space, the message says that.
   */
  spaceError(onFullDisk: string): KvError {
    const cause = this.#options.engine.memoryShortage;
    if (cause === undefined) return new KvError('NO_SPACE', onFullDisk);
    const message = `the memory for tables is exhausted, so writes are rejected: ${cause.message}`;
    return new KvError('NO_SPACE', message, { cause });
  }
}
