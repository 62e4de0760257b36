/**
 * Checks what lock and election clients observed against the history of their queue keys.
 *
 * A contender's key is `NAME/LEASE`. The key with the lowest create revision holds the lock or leadership,
 * and that revision is its fencing token.
 *
 * Checks:
 * - Turn: a holder or an observed leader has no predecessor in the queue when it is reported.
 * - Order: tokens are unique, and a request made after another's acquisition gets a greater token. No write
 *   follows a write with a greater token.
 * - Loss: a holder is notified within one TTL of its key's deletion. With correct clocks, this happens before
 *   the next acquisition.
 * - Leaders: observers see leaders in token order and values in revision order, without duplicates. A query
 *   returns a leader that existed during the call.
 *
 * nested_check.ts verifies that writes with a stale token fail their comparison on the queue key.
 *
 * Invariant: the checker uses only the time bounds that `RevisionTimeBounds` guarantees, and reports nothing
 * where the history is incomplete.
 */
import type { EventHistory } from '../events/event_history.ts';
import {
  type OperationRecord,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';
import { RevisionTimeBounds } from '../events/revision_time_bounds.ts';

/**
 * One period of holding a lock or leadership, as its holder observed it. Times are on the recorder's clock.
 */
export interface HoldSeen {
  /** The name of the lock or election. */
  readonly line: string;
  readonly client: string;
  readonly ttlMs: number;
  readonly askedMs: number;
  readonly toldMs: number;
  readonly key: string;
  readonly fence: number;
  /** When the holder was notified of the loss, began to release, or terminated, whichever came first. */
  endMs: number;
}

export interface LeaderSeen {
  readonly key: string;
  readonly value: string;
  readonly fence: number;
  readonly revision: number;
  readonly toldMs: number;
}

/** One query for the current leader, with its result. */
export interface LeaderQuery {
  readonly line: string;
  readonly askedMs: number;
  readonly toldMs: number;
  readonly leader: LeaderSeen | undefined;
}

/** The leaders that one observer received, in order. */
export interface LeadersSeen {
  readonly line: string;
  readonly client: string;
  readonly leaders: LeaderSeen[];
}

export interface ContentionRecord {
  readonly holds: readonly HoldSeen[];
  readonly looks: readonly LeaderQuery[];
  readonly observers: readonly LeadersSeen[];
  /** Maps each value to the fencing token that guarded its write. */
  readonly fences: ReadonlyMap<string, number>;
}

interface ContentionFindings {
  readonly violations: readonly Violation[];
  /** How many acquisitions and leader observations were checked against the history. */
  readonly judged: number;
}

/** A contender's key in a lock queue. */
interface QueueEntry {
  readonly key: string;
  readonly fence: number;
  /** The revision that deleted the key, or the first revision at which its state is unknown. */
  readonly end: number;
  /** True if the key's deletion was observed. */
  readonly gone: boolean;
}

const TOLERANCE_MS = 1;

/** @param clocksCorrect True if all node clocks were always correct. */
export function checkContention(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  history: EventHistory,
  record: ContentionRecord,
  clocksCorrect: boolean,
): ContentionFindings {
  return new ContentionCheck(new RevisionTimeBounds(operations, watchers), history, record).run(
    clocksCorrect,
  );
}

class ContentionCheck {
  readonly #timeBounds: RevisionTimeBounds;
  readonly #history: EventHistory;
  readonly #record: ContentionRecord;
  readonly #violations = new Violations('contention');
  readonly #entriesByQueue = new Map<string, readonly QueueEntry[]>();
  #checked = 0;

  constructor(timeBounds: RevisionTimeBounds, history: EventHistory, record: ContentionRecord) {
    this.#timeBounds = timeBounds;
    this.#history = history;
    this.#record = record;
  }

  run(clocksCorrect: boolean): ContentionFindings {
    const { holds, looks, observers } = this.#record;
    for (const hold of holds) {
      this.#checkFirstInQueue(hold.line, hold, `${hold.client} was given ${hold.line}`);
      this.#checkLoss(hold);
    }
    for (const queue of new Set(holds.map((hold) => hold.line))) {
      const own = holds.filter((hold) => hold.line === queue);
      this.#checkTokens(own);
      if (clocksCorrect) this.#checkMutualExclusion(own);
    }
    for (const query of looks) this.#checkLeaderQuery(query);
    for (const observer of observers) this.#checkObserver(observer);
    this.#checkWrites();
    return { violations: this.#violations.list, judged: this.#checked };
  }

  /** Checks that no predecessor was still queued when the acquisition was reported. */
  #checkFirstInQueue(
    queue: string,
    { key, fence, toldMs }: Pick<LeaderSeen, 'key' | 'fence' | 'toldMs'>,
    what: string,
  ): void {
    const details = { line: queue, key, fence, toldMs };
    const entries = this.#entriesOf(queue);
    const own = entries.find((entry) => entry.key === key && entry.fence === fence);
    if (own === undefined) {
      if (this.#history.covers(fence, fence))
        this.#violations.add(`${what} by ${key} of revision ${fence}, which no client wrote`, details);
      return;
    }
    this.#checked++;
    const predecessor = entries.find(
      (entry) => entry.fence < fence && entry.end > fence && this.#stillQueuedAt(entry, toldMs),
    );
    if (predecessor !== undefined)
      this.#violations.add(
        `${what} with token ${fence} while ${predecessor.key} of token ${predecessor.fence} was ahead in the queue`,
        {
          ...details,
          front: predecessor.fence,
          frontEnd: predecessor.end,
        },
      );
  }

  #checkLoss({ line, client, key, fence, ttlMs, toldMs, endMs }: HoldSeen): void {
    const entry = this.#entriesOf(line).find((one) => one.key === key && one.fence === fence);
    if (entry === undefined || !entry.gone) return;
    const lastMs = Math.max(toldMs, this.#timeBounds.notAfter(entry.end)) + ttlMs + TOLERANCE_MS;
    if (endMs <= lastMs) return;
    this.#violations.add(
      `${client} was not told for ${Math.round(endMs - lastMs + ttlMs)} ms that it had lost ${line}`,
      {
        line,
        fence,
        goneAt: entry.end,
      },
    );
  }

  #checkTokens(holds: readonly HoldSeen[]): void {
    for (const first of holds) {
      for (const second of holds) {
        if (first === second) continue;
        const after = first.toldMs < second.askedMs;
        if (first.fence !== second.fence && !(after && first.fence > second.fence)) continue;
        this.#violations.add(
          `${second.client} has token ${second.fence} of ${second.line}, ${first.client} had ${first.fence} before`,
          { line: first.line, first: first.fence, second: second.fence },
        );
      }
    }
  }

  /** Checks mutual exclusion: each hold ended before the next holder was notified. */
  #checkMutualExclusion(holds: readonly HoldSeen[]): void {
    let last: HoldSeen | undefined;
    for (const hold of [...holds].sort((a, b) => a.toldMs - b.toldMs)) {
      if (last !== undefined && hold.toldMs + TOLERANCE_MS < last.endMs)
        this.#violations.add(
          `${hold.client} was given ${hold.line} with token ${hold.fence}, and ${last.client} still had it with token ${last.fence}`,
          { line: hold.line, toldMs: hold.toldMs, untilMs: last.endMs },
        );
      if (last === undefined || hold.endMs > last.endMs) last = hold;
    }
  }

  #checkLeaderQuery({ line, leader, askedMs, toldMs }: LeaderQuery): void {
    const entries = this.#entriesOf(line);
    if (leader === undefined) {
      const queued = entries.find(
        (entry) => this.#timeBounds.notAfter(entry.fence) < askedMs && this.#stillQueuedAt(entry, toldMs),
      );
      if (queued !== undefined)
        this.#violations.add(
          `${line} was reported to have no leader, but ${queued.key} of token ${queued.fence} was queued`,
          {
            line,
            askedMs,
            toldMs,
          },
        );
      return;
    }
    this.#checkLeader(line, leader, `a client was shown the leader of ${line}`);
    const entry = entries.find(({ key, fence }) => key === leader.key && fence === leader.fence);
    if (entry?.gone === true && this.#timeBounds.notAfter(entry.end) < askedMs)
      this.#violations.add(
        `${leader.key} was reported as the leader of ${line}, but was deleted before the request`,
        {
          line,
          fence: leader.fence,
          askedMs,
        },
      );
  }

  #checkObserver({ line, client, leaders }: LeadersSeen): void {
    let before: LeaderSeen | undefined;
    for (const leader of leaders) {
      this.#checkLeader(line, leader, `${client} was shown the leader of ${line}`);
      const inOrder =
        before === undefined ||
        leader.fence > before.fence ||
        (leader.fence === before.fence && leader.revision > before.revision);
      if (!inOrder)
        this.#violations.add(
          `${client} was shown the leader of ${line} of token ${leader.fence} at revision ${leader.revision} after that of token ${before?.fence} at ${before?.revision}`,
          { line, client },
        );
      before = leader;
    }
  }

  /** Checks that an observed leader was first in the queue and had published the reported value. */
  #checkLeader(queue: string, leader: LeaderSeen, what: string): void {
    this.#checkFirstInQueue(queue, leader, what);
    const { key, value, revision, fence } = leader;
    const published = this.#history.byKey.get(key)?.find((version) => version.revision === revision);
    if (
      published === undefined
        ? !this.#history.covers(revision, revision)
        : published.type === 'put' && published.value === value
    )
      return;
    this.#violations.add(`${what}: "${value}" at revision ${revision}, which it had not proclaimed`, {
      line: queue,
      key,
      fence,
    });
  }

  /** Checks that the fencing tokens of the writes to each key never decrease. */
  #checkWrites(): void {
    const { fences } = this.#record;
    for (const [key, versions] of this.#history.byKey) {
      let greatest = 0;
      for (const { value, revision } of versions) {
        const fence = value === undefined ? undefined : fences.get(value);
        if (fence === undefined) continue;
        if (fence < greatest)
          this.#violations.add(
            `${key} was written at revision ${revision} under token ${fence}, after ${greatest}`,
            {
              key,
              revision,
            },
          );
        greatest = Math.max(greatest, fence);
      }
    }
  }

  /**
   * Returns whether a queue entry definitely still existed at `atMs`.
   * REQUIRES: the entry was created before `atMs`.
   */
  #stillQueuedAt({ end }: QueueEntry, atMs: number): boolean {
    return this.#timeBounds.notBefore(end) > atMs;
  }

  #entriesOf(queue: string): readonly QueueEntry[] {
    let entries = this.#entriesByQueue.get(queue);
    if (entries === undefined) {
      entries = this.#collectEntries(`${queue}/`);
      this.#entriesByQueue.set(queue, entries);
    }
    return entries;
  }

  #collectEntries(prefix: string): QueueEntry[] {
    const entries: QueueEntry[] = [];
    for (const [key, versions] of this.#history.byKey) {
      if (!key.startsWith(prefix)) continue;
      for (const { type, revision, createRevision } of versions) {
        if (type !== 'put' || createRevision !== revision) continue;
        const end = versions.find((later) => later.type === 'delete' && later.revision > revision)?.revision;
        const gone = end !== undefined && this.#history.covers(revision, end);
        entries.push({ key, fence: revision, end: gone ? end : this.#knownUntil(revision) + 1, gone });
      }
    }
    return entries;
  }

  /** Returns the end of the fully known range of revisions that starts at `revision`. */
  #knownUntil(revision: number): number {
    return (
      this.#history.coverage.find(({ from, to }) => from <= revision && revision <= to)?.to ?? revision - 1
    );
  }
}
