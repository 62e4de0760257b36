/**
 * Lets followers find out whether the leader's network links are slower than their own, so that such a leader
 * can give up its leadership. The leader cannot measure that itself, because its queries wait in the same
 * queues as its entries.
 *
 * A follower whose reads are slow times small queries to the leader. If those round trips are slow too, it
 * probes its links to the other voters with ever larger, padded queries. It then adds both timings to its
 * next queries to the leader, as a `Complaint`. The leader gives up its leadership if a quorum of followers
 * has much faster links (assess.ts).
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
/**
 * How many recent round-trip times to the leader a follower keeps. The follower reports its link as slow only
 * if more than a third of this many trips were slow, so that a single pause causes no report.
 */
const TRIPS = 20;
/**
 * A follower stops timing its link to the leader, and forgets the results, after this long without a slow
 * read.
 */
const FORGET_MS = 10_000;
/**
 * The sizes of the padded queries with which a follower times its links to the other voters. The largest
 * exceeds the burst that a network's rate limit lets through.
 */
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

/**
 * A period in which this follower's linearizable reads are slow. During it, the follower times its network
 * links to find out whether the leader's link is the cause. This object holds the timings.
 */
interface Period {
  readonly leader: NodeId;
  slowAtMs: number;
  /**
   * The latest queries that time the link to the leader, oldest first. `tookMs` is missing while a query
   * awaits its answer.
   */
  trips: { readonly atMs: number; tookMs?: number }[];
  /**
   * How fast this follower can send to the voters other than the leader. Undefined before that measurement
   * starts, and null while it runs.
   */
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

  /**
   * Returns a follower's report that its network link to this leader is slow, or undefined if it has sent
   * none within `FRESH_MS`.
   */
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

  /**
   * On a follower whose reads are slow, times a query to the leader, and tells the leader if the link is
   * slow. Call it five times a second.
   */
  run(): void {
    const { raft, health, clock } = this.#host;
    const { leader, id } = raft;
    const { priority, mostDelayMs, readMs } = health.facts;
    const nowMs = clock.monotonicMs();
    const { leader: before, slowAtMs = 0 } = this.#period ?? {};
    // Discard the link timings when reads have been fast for a while or another node leads, but not while no
    // leader is known. A slow link delays heartbeats too, so this follower may have timed out on a leader
    // that still leads and must be told about the link.
    if (nowMs - slowAtMs > FORGET_MS || (leader !== 0 && leader !== before)) this.#period = undefined;
    if (readMs >= SLOW_MS && leader !== 0 && leader !== id)
      this.#period = Object.assign(this.#period ?? { leader, trips: [] }, { slowAtMs: nowMs });
    const period = this.#period;
    if (period === undefined || !health.policy.mayLead) return;
    // A query to the leader that is still unanswered counts with the time that it has taken so far.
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

  /**
   * Measures how fast this node, if it led, could replicate to a majority that excludes the current leader.
   * It sends the other voters ever larger queries. It stops when a query takes at least a quarter of `tripMs`
   * (the round trip to the leader), or after the largest query.
   */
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

  /**
   * Sends a peer one query that times the link, and resolves with whether the peer answered. `link` is
   * padding, or a report of a slow link to the leader. An older release does not know the query, but its
   * reply is still good for timing.
   */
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
