/**
 * The two calls behind `kvorum reclaim`, which erases history from all files
 * (docs/internals/decisions/0039_a_reclaim_is_polled.md). A reclaim may take hours, so the client drives it
 * by polling.
 *
 * The client calls `begin` once. It changes the replicated state, for example by compacting, and returns a
 * random run number and a log index. The client then calls `poll` for each member, through any node, until
 * that member has cleaned its directory (reclaim_job.ts).
 *
 * Invariants:
 * - A reclaim logs only commands that every release understands.
 * - Nothing is stored about a run. A member starts a job when a poll names a run that it does not know, also
 *   after a restart.
 * - A node runs one job at a time, and a job continues if the client stops polling.
 */

import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { lazy } from '../../../foundation/lazy.ts';
import { INTERNAL_IDENTITY } from '../../../service/identity.ts';
import { type CallOptions, throwIfFailed } from '../../../service/service.ts';
import { SerialLock } from '../../../storage/serial_lock.ts';
import {
  COPY_TYPES,
  NO_PROGRESS,
  RECLAIM_SCOPES,
  RECLAIM_STEPS,
  type ReclaimPlan,
  type ReclaimPoll,
  type ReclaimScope,
  type ReclaimStatus,
} from '../../../wire/client/reclaim_codec.ts';
import { encodeCommand } from '../../../wire/commands/command_codec.ts';
import { encodeJson } from '../../../wire/peer_codec.ts';
import type { LeaderDuties } from '../../background/leader_duties.ts';
import { type PeerRpc, parsePeerJson } from '../../peers/peer_rpc.ts';
import { askPeer } from '../../peers/status_queries.ts';
import type { Uses } from '../../replication/replicator.ts';
import { awaitExpiry, canExpire } from './expired_keys.ts';
import { type JobParts, ReclaimJob, waitUpTo } from './reclaim_job.ts';

const POLL_MS = 1_000;
const PEER_TIMEOUT_MS = 3_000;
/**
 * Write sessions cache results for retries, and those may contain keys or values that a reclaim must erase.
 * The reclaim waits this long before it closes such sessions. An active client acknowledges its results
 * within that time, which removes them from the cache, so its session stays open.
 */
const ACKNOWLEDGE_MS = 1_000;
const CLOSES_AT_ONCE = 256;
const MAX_JOBS = 32;
const RUN_BYTES = 6;

const count = lazy(() => z.number().int().min(0));
const querySchema = lazy(() =>
  z.object({
    reclaim: z.object({ member: count(), scope: z.enum(RECLAIM_SCOPES), run: count(), index: count() }),
  }),
);
const answerSchema = lazy(() =>
  z.object({
    reclaim: z.object({
      step: z.enum(RECLAIM_STEPS),
      doneBytes: count(),
      leftBytes: count(),
      beforeBytes: count(),
      afterBytes: count(),
      problem: z.string(),
      copies: z.array(z.enum(COPY_TYPES)),
    }),
  }),
);

type Host = Uses<
  | 'applier'
  | 'engine'
  | 'health'
  | 'leadsAlone'
  | 'log'
  | 'pendingInstall'
  | 'raft'
  | 'snapshots'
  | 'stateMachine'
  | 'storage'
  | 'waiters'
>;

interface ReclaimParts extends JobParts {
  readonly rpc: PeerRpc;
  readonly duties: Pick<LeaderDuties, 'expireAllDue'>;
  readonly barrier: (call?: CallOptions) => Promise<void>;
}

export class ReclaimService {
  readonly #replicator: Host;
  readonly #parts: ReclaimParts;
  /** The running, queued and recently finished jobs, oldest first. */
  readonly #jobs = new Map<string, ReclaimJob>();
  readonly #jobLock = new SerialLock();

  constructor(replicator: Host, parts: ReclaimParts) {
    this.#replicator = replicator;
    this.#parts = parts;
  }

  /** @throws KvError ALARM_CORRUPT, IMPORT_UNFINISHED, or as a write */
  async begin(scope: ReclaimScope, call?: CallOptions): Promise<ReclaimPlan> {
    const { stateMachine, applier, ports } = this.#replicator;
    const run = ports.random.bytes(RUN_BYTES).reduce((number, byte) => number * 256 + byte, 0);
    if (scope === 'space') return { run, index: 0, compactRevision: stateMachine.compactRevision };
    await this.#parts.barrier(call);
    if (stateMachine.imports.running !== undefined)
      throw new KvError('IMPORT_UNFINISHED', 'cannot reclaim space during an import from etcd');
    if (stateMachine.alarms.has('corrupt'))
      throw new KvError('ALARM_CORRUPT', 'cannot reclaim space while the alarm CORRUPT is active');
    if (scope === 'all') await this.#dropHistory(call);
    const { compactRevision } = stateMachine;
    await this.#dropResults(call);
    return { run, index: applier.appliedIndex, compactRevision };
  }

  async #dropHistory(call: CallOptions | undefined): Promise<void> {
    const { stateMachine } = this.#replicator;
    const { submitter, barrier } = this.#parts;
    await this.#dropExpired(call);
    const { revision, compactRevision } = stateMachine;
    // Skip the compaction if there is no new history. In particular, do not compact a store that was never
    // written to: an import from etcd accepts only an untouched store.
    if (revision <= Math.max(1, compactRevision)) return;
    const result = await submitter.submit(encodeCommand({ type: 'compact', revision }), call);
    if (result.type === 'failed' && result.code !== 'COMPACTED') throwIfFailed(result);
    await barrier(call);
  }

  async #dropExpired(call: CallOptions | undefined): Promise<void> {
    const { stateMachine, raft, health } = this.#replicator;
    const { duties, submitter, barrier } = this.#parts;
    if (this.#replicator.leadsAlone()) {
      await duties.expireAllDue(raft.term);
      // If this node's storage is corrupt, do not wait for the expired keys to be deleted, because the node
      // cannot delete keys that it cannot read. The reclaim still frees what it can, and reports the damaged
      // table.
      if (health.facts.isDamaged) return;
    }
    if (!(await canExpire(this.#replicator))) return;
    // Log a command that does nothing (closing session 0), so that the state machine gets a current timestamp
    // from the leader. Only the leader's clock decides which keys have expired.
    const asCluster = { identity: INTERNAL_IDENTITY, timeoutMs: call?.timeoutMs };
    throwIfFailed(await submitter.submitInternal({ type: 'closeSession', session: 0 }, asCluster));
    await barrier(call);
    await awaitExpiry(this.#replicator, stateMachine.timeMs);
  }

  /**
   * Closes the write sessions whose cached results contain keys or values, which a reclaim must erase too. A
   * retry in a closed session is rejected, so it is never applied twice.
   */
  async #dropResults(call: CallOptions | undefined): Promise<void> {
    const { sessions } = this.#replicator.stateMachine;
    const { submitter, barrier } = this.#parts;
    const writes = sessions.lastWritesWithData();
    await waitUpTo(this.#replicator, ACKNOWLEDGE_MS, () => !writes.some((id) => sessions.keeps(id)));
    const asCluster = { identity: INTERNAL_IDENTITY, timeoutMs: call?.timeoutMs };
    const close = async (session: number): Promise<unknown> =>
      throwIfFailed(await submitter.submitInternal({ type: 'closeSession', session }, asCluster));
    while (writes.length > 0) {
      const kept = writes.splice(0, CLOSES_AT_ONCE).filter((id) => sessions.keeps(id));
      await Promise.all(kept.map(({ session }) => close(session)));
    }
    await barrier(call);
  }

  /**
   * Returns the progress of the reclaim on one member, and starts that member's job if it has none for this
   * run. This is a long poll: it returns when the job has ended, or after `POLL_MS`.
   * @throws KvError OVERLOADED, UNAVAILABLE
   */
  async poll(request: ReclaimPoll): Promise<ReclaimStatus> {
    const { member } = request;
    if (member === this.#replicator.raft.id) return this.#pollHere(request);
    try {
      const query = { reclaim: request };
      return (await askPeer(this.#parts.rpc, member, query, answerSchema(), PEER_TIMEOUT_MS)).reclaim;
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      // The member could not be asked. Wait before reporting that, because the client polls again as soon as
      // it has an answer, and would poll in a busy loop.
      await waitUpTo(this.#replicator, POLL_MS, () => false);
      return { ...NO_PROGRESS, step: 'unreachable', problem: error.message };
    }
  }

  /** Answers a client's request for this node's reclaim progress, which a peer has authorized and relayed. */
  async answer(body: Uint8Array): Promise<Uint8Array> {
    return encodeJson({ reclaim: await this.#pollHere(parsePeerJson(querySchema(), body).reclaim) });
  }

  async #pollHere(request: ReclaimPoll): Promise<ReclaimStatus> {
    const job = this.#jobOf(request);
    await waitUpTo(this.#replicator, POLL_MS, () => job.hasEnded);
    // If the node is shutting down, fail the poll. The shutdown aborts the reclaim job, and the client must
    // not take the job for finished. Its next poll after the restart starts the job again.
    this.#replicator.checkOpen();
    const running = [...this.#jobs.values()].find(({ hasEnded }) => !hasEnded);
    const problem = job.hasEnded ? undefined : running?.stuckStep;
    return problem === undefined ? job.status : { ...job.status, step: 'ended', problem };
  }

  #jobOf(request: ReclaimPoll): ReclaimJob {
    const name = `${request.run} ${request.scope} ${request.index}`;
    const known = this.#jobs.get(name);
    if (known?.isOutdated === false) return known;
    this.#jobs.delete(name);
    for (const [other, { hasEnded }] of this.#jobs)
      if (hasEnded && this.#jobs.size >= MAX_JOBS) this.#jobs.delete(other);
    if (this.#jobs.size >= MAX_JOBS)
      throw new KvError('OVERLOADED', `${MAX_JOBS} reclaims are waiting on this node; try again`);
    const job = new ReclaimJob(this.#replicator, this.#parts, request);
    this.#jobs.set(name, job);
    void this.#jobLock.run(() => job.run());
    return job;
  }
}
