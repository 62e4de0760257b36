/**
 * Tracks which nodes are fit to serve reads, and how far away they are.
 *
 * A probe is a read of one key that the caller has just read, so it needs no further permission. An unfit
 * node gets a linearizable probe, which it can answer only if it reaches the leader and has caught up. A fit
 * node gets a sequential probe for a revision of a second ago, which takes it one round trip unless it lags.
 *
 * Invariants:
 * - A node is unfit until it has answered a probe, so no caller's read is spent on finding that out.
 * - A node has at most one probe in flight, and a client that does not read sends none.
 * - A node counts once, under however many addresses it is connected.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ReadLevel } from '../../wire/messages/messages.ts';
import { isRetryableElsewhere } from '../retries/retry_policy.ts';
import type { CallRequest, Route } from './call.ts';
import type { ClusterClient } from './cluster_client.ts';
import type { TcpConnection } from './tcp_connection.ts';

/** The interval between a node's probes, and their timeout. */
const PROBE_MS = 1_000;
/** A node that passes probes but fails reads is left out for twice as long each time, up to this. */
const MAX_EXCLUSION_MS = 16_000;
/** The distance is the least of this many round trips, because queues and pauses only add to them. */
const ROUND_TRIPS = 3;
/** The nearest node is replaced only by one that is clearly nearer, so that its caches stay useful. */
const NEARER_FACTOR = 0.8;

export interface Revisioned {
  readonly revision: number;
}
export type ProbeOf = (level: ReadLevel, minRevision: number) => CallRequest<Revisioned>;

interface ReadNode {
  readonly connection: TcpConnection;
  isFit: boolean;
  roundTripsMs: number[];
  distanceMs: number;
  /** Infinite while a probe is in flight. */
  nextProbeMs: number;
  /** The newest revision that was known at the last probe. */
  dueRevision: number;
  exclusionMs: number;
  excludedUntilMs: number;
}

/** Whether an error says something about the node, as opposed to the request. */
export const isNodeFault = (error: KvError): boolean =>
  isRetryableElsewhere(error, 'revision') || error.code === 'CORRUPT';

export class ReadNodes {
  readonly #cluster: ClusterClient;
  #nodes: ReadNode[] = [];
  #nearest: ReadNode | undefined;
  #next = 0;
  #newestRevision = 0;

  constructor(cluster: ClusterClient) {
    this.#cluster = cluster;
  }

  /** Follows the client's connections. */
  update(): void {
    this.#nodes = this.#nodes.filter(({ connection }) => connection.usable);
    for (const connection of this.#cluster.endpoints.usable) {
      if (this.#nodeOf(connection) !== undefined) continue;
      this.#nodes.push({
        connection,
        isFit: false,
        roundTripsMs: [],
        distanceMs: Number.POSITIVE_INFINITY,
        nextProbeMs: 0,
        dueRevision: 0,
        exclusionMs: 0,
        excludedUntilMs: Number.NEGATIVE_INFINITY,
      });
    }
  }

  /**
   * Picks the fit node with the fewest calls in flight, so that a slow node gets fewer. Ties are broken
   * round-robin.
   */
  leastBusy(isWanted: (connection: TcpConnection) => boolean): TcpConnection | undefined {
    const nodes = this.#nodes;
    const first = this.#next;
    let best: TcpConnection | undefined;
    for (let i = 0; i < nodes.length; i++) {
      const at = (first + i) % nodes.length;
      const { connection, isFit } = nodes[at]!;
      if (!isFit || !connection.hasSpace || !isWanted(connection)) continue;
      if (best !== undefined && best.pendingCalls <= connection.pendingCalls) continue;
      best = connection;
      this.#next = at + 1;
    }
    return best;
  }

  nearest(isWanted: (connection: TcpConnection) => boolean): TcpConnection | undefined {
    let best: ReadNode | undefined;
    let bestMs = Number.POSITIVE_INFINITY;
    for (const node of this.#nodes) {
      const distanceMs = node.distanceMs * (node === this.#nearest ? NEARER_FACTOR : 1);
      if (!node.isFit || distanceMs >= bestMs || !node.connection.hasSpace) continue;
      if (!isWanted(node.connection)) continue;
      best = node;
      bestMs = distanceMs;
    }
    this.#nearest = best;
    return best?.connection;
  }

  /** Leaves out a node that has failed a read, or that another node has overtaken. */
  exclude(connection: TcpConnection): void {
    const node = this.#nodeOf(connection);
    if (node === undefined || !node.isFit) return;
    const nowMs = this.#cluster.ports.clock.monotonicMs();
    const isRelapse = nowMs - node.excludedUntilMs < MAX_EXCLUSION_MS;
    node.isFit = false;
    node.exclusionMs = isRelapse ? Math.min(MAX_EXCLUSION_MS, 2 * node.exclusionMs) : PROBE_MS;
    node.excludedUntilMs = nowMs + node.exclusionMs;
  }

  /** Notes a successful read, and sends the probes that are due. */
  answered({ revision }: Revisioned, request: { readonly probe: ProbeOf }, nowMs: number): void {
    this.#newestRevision = Math.max(this.#newestRevision, revision);
    for (const node of this.#nodes)
      if (nowMs >= node.nextProbeMs && nowMs >= node.excludedUntilMs) void this.#probe(node, request);
  }

  #nodeOf({ welcome }: TcpConnection): ReadNode | undefined {
    return this.#nodes.find(({ connection }) => connection.welcome.nodeId === welcome.nodeId);
  }

  async #probe(node: ReadNode, request: { readonly probe: ProbeOf }): Promise<void> {
    const { clock } = this.#cluster.ports;
    const { dueRevision, excludedUntilMs } = node;
    node.nextProbeMs = Number.POSITIVE_INFINITY;
    node.dueRevision = this.#newestRevision;
    try {
      if (!node.isFit) await this.#ask(node, request.probe('linearizable', 0));
      const tookMs = await this.#ask(node, request.probe('sequential', dueRevision));
      node.roundTripsMs = [tookMs, ...node.roundTripsMs].slice(0, ROUND_TRIPS);
      node.distanceMs = Math.min(...node.roundTripsMs);
      // A read may have failed meanwhile.
      node.isFit = node.excludedUntilMs === excludedUntilMs;
    } catch (error) {
      // Other errors, such as a rate limit or a revoked permission, say nothing about the node.
      if (error instanceof KvError && isNodeFault(error)) node.isFit = false;
    }
    node.nextProbeMs = clock.monotonicMs() + PROBE_MS;
  }

  /** Returns the round trip of a request, without its time in the client's queue. */
  async #ask({ connection }: ReadNode, request: CallRequest<Revisioned>): Promise<number> {
    const cluster = this.#cluster;
    let sentMs = 0;
    const route: Route = {
      pick(call, nowMs) {
        sentMs = nowMs;
        if (connection.hasSpace) return connection;
        // Waiting for this node would hold up the calls that are queued behind the probe.
        call.abort();
        return undefined;
      },
      retries: (call) => call.reauthentication !== undefined,
    };
    const { revision } = await cluster.call(request, { timeoutMs: PROBE_MS }, route);
    this.#newestRevision = Math.max(this.#newestRevision, revision);
    return cluster.ports.clock.monotonicMs() - sentMs;
  }
}
