/**
 * Tells a leader whether its own links are slow, or those of the whole cluster. It cannot find that out by
 * itself, because its questions wait in the same queues as its entries.
 *
 * A follower whose reads are slow times small queries to the leader. If those are slow too, it measures its
 * links to the other voters with ever larger queries, and adds the result to the next small ones.
 *
 *     query := { link: COMPLAINT } | { link: PADDING }      answer := { link: true }      (status_queries.ts)
 *
 * Invariant: a follower sends its padded probes only once for each period of slow reads.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { NodeId } from '../../raft/types.ts';
import { encodeJson } from '../../wire/peer_codec.ts';
import { SLOW_MS } from '../condition/assess.ts';
import type { Complaint } from '../condition/facts.ts';
import { type PeerRpc, parsePeerJson } from '../peers/peer_rpc.ts';
import { askPeer } from '../peers/status_queries.ts';
import type { Uses } from '../replication/replicator.ts';

const TIMEOUT_MS = 30_000;
const FRESH_MS = 3_000;
/** Of these last trips, a third must be slow, which one pause does not cause. */
const TRIPS = 20;
/** A period ends after this long without a slow read. */
const FORGET_MS = 10_000;
/** The last is larger than the burst that a rate limit lets pass. */
const PROBE_BYTES = [4, 16, 64, 256, 1024].map((kib) => kib * 1024);

const querySchema = lazy(() => {
  const amount = z.number().min(0);
  const complaint = {
    id: amount,
    priority: amount,
    tripMs: amount,
    probeMs: amount,
    probeBytes: amount.min(1),
  };
  return z.object({ link: z.union([z.string(), z.object(complaint)]) });
});

/** A time in which this follower's reads are slow. */
interface Period {
  readonly leader: NodeId;
  slowAtMs: number;
  /** The last queries to the leader, oldest first. */
  trips: { readonly atMs: number; tookMs?: number }[];
  /** Undefined before the measurement, and null while it runs. */
  probe?: Pick<Complaint, 'probeMs' | 'probeBytes'> | null;
}

type Host = Uses<'health' | 'raft'>;

export class LinkCheck {
  readonly #host: Host;
  readonly #rpc: PeerRpc;
  readonly #complaints = new Map<NodeId, { readonly atMs: number; readonly complaint: Complaint }>();
  #period: Period | undefined;

  constructor(host: Host, rpc: PeerRpc) {
    this.#host = host;
    this.#rpc = rpc;
  }

  /** Returns what a follower has recently said about its link to this node. */
  complaintOf(id: NodeId): Complaint | undefined {
    const { atMs = 0, complaint } = this.#complaints.get(id) ?? {};
    return this.#host.clock.monotonicMs() - atMs < FRESH_MS ? complaint : undefined;
  }

  async answer(body: Uint8Array): Promise<Uint8Array> {
    const { link } = parsePeerJson(querySchema(), body);
    if (typeof link !== 'string' && this.#host.health.facts.peers.some(({ id }) => id === link.id))
      this.#complaints.set(link.id, { atMs: this.#host.clock.monotonicMs(), complaint: link });
    return encodeJson({ link: true });
  }

  /** Call it five times a second. */
  run(): void {
    const { raft, health, clock } = this.#host;
    const { leader, id } = raft;
    const { priority, mostDelayMs, readMs } = health.facts;
    const nowMs = clock.monotonicMs();
    const { leader: before, slowAtMs = 0 } = this.#period ?? {};
    // Heartbeats wait in the queue too, so a follower may no longer know the leader that it complains to.
    if (nowMs - slowAtMs > FORGET_MS || (leader !== 0 && leader !== before)) this.#period = undefined;
    if (readMs >= SLOW_MS && leader !== 0 && leader !== id)
      this.#period = Object.assign(this.#period ?? { leader, trips: [] }, { slowAtMs: nowMs });
    const period = this.#period;
    if (period === undefined || !health.policy.mayLead) return;
    // A trip that is still under way counts for its time so far.
    const times = period.trips.map(({ atMs, tookMs = nowMs - atMs }) => tookMs);
    const tripMs = times.reduce((sum, ms) => sum + ms / TRIPS, 0);
    const leastMs = Math.max(SLOW_MS, 8 * mostDelayMs);
    const isSlow = tripMs >= leastMs && times.filter((ms) => ms >= leastMs).length > TRIPS / 3;
    if (isSlow && period.probe === undefined) void this.#measure(period, tripMs);
    const trip: Period['trips'][number] = { atMs: nowMs };
    period.trips = [...period.trips.slice(1 - TRIPS), trip];
    const link = isSlow && period.probe ? { id, priority, tripMs, ...period.probe } : '';
    void this.#ask(period.leader, link).then((isAnswered) => {
      trip.tookMs = isAnswered ? clock.monotonicMs() - nowMs : 0;
    });
  }

  /** Times how long the other voters of a majority take to receive a probe, as they would an entry. */
  async #measure(period: Period, tripMs: number): Promise<void> {
    const { raft, health, clock } = this.#host;
    const { voters } = health.facts.configuration;
    const others = voters.filter((id) => id !== period.leader && id !== raft.id);
    period.probe = null;
    for (const probeBytes of PROBE_BYTES) {
      const startMs = clock.monotonicMs();
      const time = async (id: NodeId): Promise<number> =>
        (await this.#ask(id, '.'.repeat(probeBytes))) ? clock.monotonicMs() - startMs : TIMEOUT_MS;
      const times = (await Promise.all(others.map(time))).sort((a, b) => a - b);
      const probeMs = times[Math.floor(voters.length / 2) - 1] ?? TIMEOUT_MS;
      if (probeMs < tripMs / 4 && probeBytes !== PROBE_BYTES.at(-1)) continue;
      period.probe = { probeMs, probeBytes };
      return;
    }
  }

  /** An older release answers too, with an error. */
  #ask(peer: NodeId, link: string | (Complaint & { id: NodeId })): Promise<boolean> {
    return askPeer(this.#rpc, peer, { link }, z.unknown(), TIMEOUT_MS).then(
      () => true,
      (error: unknown) => {
        if (!(error instanceof KvError)) this.#host.logger.warn('failed to time a link', { peer, error });
        return false;
      },
    );
  }
}
