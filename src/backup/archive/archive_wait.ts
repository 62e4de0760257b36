/**
 * Waits for another process's archiver. A store that closes uses it to learn when its writes are restorable.
 *
 * An archiver buffers entries for `logEveryMs`. So the waiter writes the index that it needs to `WANTED`, and
 * the lease's holder flushes once it has fetched that entry. The object is only a hint: if it is lost or
 * overwritten, the wait takes longer.
 *
 * Invariant: only the archive's objects prove that a goal is reached, never what a holder reports.
 */
import * as z from 'zod';
import type { Clock } from '../../foundation/ports.ts';
import { EMPTY_LINEAGE, findFork, type Lineage } from '../../wire/messages/lineage.ts';
import { WANTED } from './archive_format.ts';
import { readArchiveStatus } from './archive_lease.ts';
import { readArchive } from './archive_reader.ts';
import { type ArchiveTarget, encodeChecked, readChecked } from './archive_target.ts';

const POLL_MS = 200;

const wantedSchema = z.object({ index: z.number() });

/** Returns the index that a waiter has last asked for, or 0. */
export async function readWantedIndex(target: ArchiveTarget): Promise<number> {
  const wanted = await readChecked(target, WANTED, wantedSchema);
  return typeof wanted === 'string' ? 0 : wanted.index;
}

/** The state that a restore must reach. */
export interface ArchiveGoal {
  readonly clusterId: string;
  readonly index: number;
  /** For a write whose index is unknown. */
  readonly revision?: number;
  /** Tells this history from another with the same cluster id. */
  readonly lineage?: Lineage;
}

export class ArchiveWait {
  /** When the archive last came closer to the goal, on the monotonic clock. */
  progressAtMs = 0;
  /** When the lease expires, or 0 once its holder has renewed it. */
  expiresAtMs = 0;
  readonly #target: ArchiveTarget;
  readonly #goal: ArchiveGoal;
  readonly #clock: Clock;
  #pollAtMs = 0;
  /** The lease as last read. */
  #lease: string | undefined;
  #archivedIndex = 0;

  constructor(target: ArchiveTarget, goal: ArchiveGoal, clock: Clock) {
    this.#target = target;
    this.#goal = goal;
    this.#clock = clock;
  }

  /**
   * Returns whether the goal is restorable, and otherwise asks the holder for it. It may be called often.
   * @throws KvError of the target
   */
  async isReached(): Promise<boolean> {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs < this.#pollAtMs) return false;
    this.#pollAtMs = nowMs + POLL_MS;
    // A holder rewrites its lease after each segment and snapshot, which saves most listings.
    const status = await readArchiveStatus(this.#target);
    const lease = JSON.stringify(status ?? null);
    if (lease === this.#lease) return false;
    this.expiresAtMs = this.#lease === undefined ? nowMs + (status?.ttlMs ?? 0) : 0;
    this.#lease = lease;

    const { clusterId, index, revision = 0, lineage = EMPTY_LINEAGE } = this.#goal;
    const newest = (await readArchive(this.#target)).coverage.generations.at(-1);
    if (newest?.clusterId !== clusterId || findFork(newest.lineage, lineage) !== undefined) return false;
    const restorable = newest.ranges.at(-1)?.to ?? { index: 0, revision: 0 };
    if (restorable.index >= index && restorable.revision >= revision) return true;
    // A log without a snapshot waits for one, which takes as long as the store is large.
    const awaitsSnapshot = restorable.index < newest.end.index && status?.progress?.problem === '';
    if (awaitsSnapshot || restorable.index > this.#archivedIndex) this.progressAtMs = nowMs;
    this.#archivedIndex = restorable.index;
    if (status?.released === false) await this.#target.put(WANTED, encodeChecked({ index }));
    return false;
  }
}
