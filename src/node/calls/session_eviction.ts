/**
 * Lets the leader limit the memory and the number of write sessions. A session caches the results of a
 * client's writes, so that a retry is applied only once (kv/sessions.ts).
 *
 * The leader closes sessions when their results take too much heap, or when one user crowds out the others.
 * For example, if `limits.maxSessions` is reached and Bob opens a session, the leader closes the least
 * recently active session of the user who has the most. A client whose session is closed opens a new one.
 *
 * If large cached results exceed a share of its memory, the leader also drops the oldest of them. It does so
 * by acknowledging them on behalf of their clients. Cached results are costly because they are part of the
 * state machine's metadata, which every flush copies several times.
 *
 * Invariant: both kinds of eviction use ordinary commands, so members of every release apply them alike.
 */
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { Command } from '../../kv/model/command.ts';
import { MAX_SESSION_RESULTS } from '../../kv/model/limits.ts';
import type { SessionUsage } from '../../kv/sessions.ts';
import { heapShareBytes } from '../../storage/heap_account.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * When write sessions exceed a memory limit, the leader evicts until they are this fraction below the limit.
 * The margin keeps it from having to evict again at once.
 */
const FREED_SHARE = 0.1;
/**
 * Sessions cache the results of writes, to answer retries. The keys and values in those results may take this
 * share of `storage.memoryBytes`.
 */
const RESULTS_SHARE = 1 / 16;

type Host = Uses<'encodeAsCluster' | 'readyLoop' | 'stateMachine' | 'storage'>;

export class SessionEviction {
  readonly #replicator: Host;
  readonly #warnings: BoundedWarnings;
  readonly #maxHeapBytes: number;
  /** The sessions for which this leader has proposed a `closeSession` command that is not applied yet. */
  readonly #closing = new Set<number>();
  #isAcknowledging = false;

  constructor(replicator: Host, maxHeapBytes = heapShareBytes('sessions')) {
    this.#replicator = replicator;
    this.#warnings = new BoundedWarnings(replicator.logger, replicator.clock);
    this.#maxHeapBytes = maxHeapBytes;
  }

  /**
   * Closes sessions, or drops their cached results, if they exceed their limits on memory or number. Call it
   * before `command` is proposed.
   * REQUIRES: this node leads.
   */
  makeRoomFor(command: Command): void {
    const { stateMachine, config, storage } = this.#replicator;
    const { sessions } = stateMachine;
    if (sessions.heapBytes > this.#maxHeapBytes && this.#closing.size === 0) this.#freeMemory();
    const maxResultBytes = storage.memory.plan.memoryBytes * RESULTS_SHARE;
    if (sessions.resultBytes > maxResultBytes && !this.#isAcknowledging)
      this.#acknowledge(sessions.resultBytes - maxResultBytes * (1 - FREED_SHARE));
    if (command.type !== 'asUser' || command.command.type !== 'openSession') return;
    if (sessions.size >= config.limits.maxSessions) this.#freeSessionFor(command.user);
  }

  /**
   * Drops about `bytes` of the oldest write results that sessions cache for retries.
   *
   * A session drops a result when its client acknowledges it. So the leader proposes an empty transaction in
   * the client's session, and acknowledges the results in its `acknowledgedBelow`. The transaction's sequence
   * number is deliberately too far ahead. The state machine therefore drops the results but rejects the
   * transaction, which thus uses up none of the client's sequence numbers.
   */
  #acknowledge(bytes: number): void {
    const replicator = this.#replicator;
    const { stateMachine, readyLoop, logger } = replicator;
    const drops = stateMachine.sessions.oldestResults(bytes).map(({ session, sequence }) => {
      const id = { session, sequence: sequence + 1 + MAX_SESSION_RESULTS, acknowledgedBelow: sequence + 1 };
      const command = replicator.encodeAsCluster({ type: 'txn', id, compares: [], success: [], failure: [] });
      return readyLoop.propose(command, replicator.deadline());
    });
    this.#isAcknowledging = true;
    Promise.all(drops)
      .catch((error: unknown) => logger.debug('failed to drop the results of write sessions', { error }))
      .finally(() => {
        this.#isAcknowledging = false;
      });
  }

  /** Frees heap by closing sessions of at least average size, the least recently active first. */
  #freeMemory(): void {
    const { sessions } = this.#replicator.stateMachine;
    const average = sessions.heapBytes / sessions.size;
    let excess = sessions.heapBytes - this.#maxHeapBytes * (1 - FREED_SHARE);
    for (const { id, heapBytes } of oldestFirst(sessions.usage, (one) => one.heapBytes >= average)) {
      if (excess <= 0) return;
      excess -= heapBytes;
      this.#close(id, 'the results that sessions keep for retries take too much memory');
    }
  }

  /**
   * Makes room for a new session of `user` by closing the least recently active session of the user who has
   * the most. Does nothing unless that user has at least two more than `user`.
   */
  #freeSessionFor(user: string): void {
    const { auth, sessions } = this.#replicator.stateMachine;
    const byOwner = new Map<string, Set<number>>();
    for (const { session, user: owner } of auth.sessionOwners.capture())
      if (!this.#closing.has(session)) byOwner.set(owner, (byOwner.get(owner) ?? new Set()).add(session));
    const [largest] = [...byOwner].sort(([, a], [, b]) => b.size - a.size);
    if (largest === undefined || largest[1].size <= (byOwner.get(user)?.size ?? 0) + 1) return;
    const [owner, owned] = largest;
    const [oldest] = oldestFirst(sessions.usage, ({ id }) => owned.has(id));
    this.#close(oldest!.id, 'limits.maxSessions is reached, and this user has the most sessions', owner);
  }

  #close(session: number, reason: string, user?: string): void {
    const replicator = this.#replicator;
    this.#warnings.warn(`closed a write session: ${reason}`, { session, user });
    this.#closing.add(session);
    const bytes = replicator.encodeAsCluster({ type: 'closeSession', session });
    replicator.readyLoop
      .propose(bytes, replicator.deadline())
      .catch((error: unknown) =>
        replicator.logger.debug('failed to close a write session', { session, error }),
      )
      .finally(() => this.#closing.delete(session));
  }
}

function oldestFirst(all: Iterable<SessionUsage>, isWanted: (one: SessionUsage) => boolean): SessionUsage[] {
  return [...all].filter(isWanted).sort((a, b) => a.lastActiveMs - b.lastActiveMs);
}
