/**
 * Tracks a client's known nodes, its connections to them, and the current leader.
 *
 * Invariants:
 * - Endpoints configured by the caller are never forgotten.
 * - At most `MAX_LEARNED` discovered endpoints are kept. Only former members are evicted.
 * - Each endpoint has at most one connection. It reconnects with jittered exponential backoff, up to
 *   `MAX_PAUSE_MS`.
 * - Former members are disconnected. They are dialed only if no other node responds, because the membership
 *   may be stale.
 * - No connection is used or authenticated until a majority of the configured endpoints agrees on the cluster
 *   (known_cluster.ts). If too few respond in time, a majority of those that did decides.
 * - A node that reports no leader or lags is picked only if no other can be.
 * - A connection whose node announced its shutdown is swept until its last call ends.
 */

import { type ErrorCode, KvError } from '../../foundation/errors.ts';
import { backoffMs, withJitter } from '../../foundation/pacing/backoff.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Dial } from '../../foundation/streams/byte_stream.ts';
import type { CompactionRules } from '../../kv/compaction.ts';
import { memberHintsOf } from '../../service/member_hints.ts';
import { asKvError } from '../../wire/error_codec.ts';
import type { Lineage } from '../../wire/messages/lineage.ts';
import type { MemberInfo, MembersResponse } from '../../wire/messages/messages.ts';
import { outageHint } from '../retries/retry_policy.ts';
import type { ClientCredentials } from './credentials.ts';
import { type ClusterClaim, disputeOf, KnownCluster, majorityClaim } from './known_cluster.ts';
import { isAvoided, leaveLaggingNodes } from './lagging_nodes.ts';
import { openConnection, type TcpConnection } from './tcp_connection.ts';

const HOST_PORT = /^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+):\d{1,5}$/;
const MAX_CONFIGURED = 256;
const MAX_LEARNED = 16;
const FIRST_PAUSE_MS = 50;
const MAX_PAUSE_MS = 2_000;
/** A node counts as gone after this many failed attempts. Until then it may still be starting. */
const FAILURES_UNTIL_GONE = 6;
/** How long the first endpoint's cluster waits for endpoints that neither respond nor refuse. */
const MAX_VOTE_MS = 1_000;
/** How often all nodes are asked for their leader: while that is in doubt, and otherwise. */
const MIN_SURVEY_MS = 250;
const SURVEY_MS = 10_000;
/** Connection errors that retrying cannot fix. */
const PERMANENT: ReadonlySet<ErrorCode> = new Set([
  ...(['UNSUPPORTED_VERSION', 'CLUSTER_MISMATCH', 'AUTH_FAILED', 'UNSUPPORTED'] as const),
]);

interface Endpoint {
  readonly address: string;
  /** True if the caller configured this address. It may be an alias for one or more members. */
  readonly given: boolean;
  /** True if the node is missing from the latest membership. */
  former: boolean;
  connection: TcpConnection | undefined;
  connecting: boolean;
  /** The number of consecutive failed attempts. */
  failures: number;
  nextTryMs: number;
  lastError: KvError | undefined;
  /** What the node said about itself, if it belongs to another cluster. */
  stranger: ClusterClaim | undefined;
}

/** Returns the address to dial for a member, or an empty string if it has none. */
export type AddressOf = (member: Pick<MemberInfo, 'id' | 'clientAddress'>) => string;

export interface EndpointsOptions {
  readonly addresses: readonly string[];
  /** Maps a member to the address to dial. Defaults to its client address. */
  readonly addressOf?: AddressOf | undefined;
  readonly ports: Ports;
  readonly dial: Dial | undefined;
  readonly connectTimeoutMs: number;
  readonly name: string;
  readonly history?: CompactionRules | undefined;
  /** Authenticates each connection. Undefined for an anonymous client. */
  readonly credentials: ClientCredentials | undefined;
  /** Called when a connection opens, closes or makes progress, or when the leader changes. */
  changed(): void;
  /** Called when the known leader or membership may be stale. */
  onStaleMembers(): void;
}

export class Endpoints {
  readonly #options: EndpointsOptions;
  readonly #addressOf: AddressOf;
  readonly #endpoints = new Map<string, Endpoint>();
  /** Connections that accept no new calls but still have responses pending. */
  readonly #draining = new Set<TcpConnection>();
  /** Connections that have completed the handshake and are authenticating. */
  readonly #authenticating = new Set<TcpConnection>();
  #surveyedAtMs: number;
  #leaderId = 0;
  #leaderAddress: string | undefined;
  /** Connections that wait for the choice of the cluster. */
  readonly #undecided = new Map<Endpoint, TcpConnection>();
  #voteDeadlineMs = Number.POSITIVE_INFINITY;
  #cluster: KnownCluster | undefined;
  /** True if the endpoints disagree, and no majority supports this client's cluster. Permanent. */
  #isDisputed = false;
  /** How many of `endpoints` the caller configured. */
  #given = 0;
  #nextIndex = 0;
  #closed = false;

  constructor(options: EndpointsOptions) {
    this.#options = options;
    this.#surveyedAtMs = options.ports.clock.monotonicMs();
    this.#addressOf = options.addressOf ?? ((member) => member.clientAddress);
    if (options.addresses.length > MAX_CONFIGURED)
      throw new KvError(
        'INVALID_ARGUMENT',
        `too many endpoints: ${options.addresses.length}, allowed: at most ${MAX_CONFIGURED}`,
      );
    for (const address of options.addresses) {
      if (options.addressOf === undefined && !HOST_PORT.test(address)) {
        throw new KvError('INVALID_ARGUMENT', `the endpoint ${address} is not HOST:PORT`);
      }
      this.#add(address, true);
    }
    if (this.#endpoints.size === 0)
      throw new KvError('INVALID_ARGUMENT', 'connect needs at least one endpoint');
  }

  /** The connections that accept calls. */
  get usable(): TcpConnection[] {
    const usable: TcpConnection[] = [];
    for (const { connection } of this.#endpoints.values()) {
      if (connection?.usable) usable.push(connection);
    }
    return usable;
  }

  get leaderKnown(): boolean {
    return this.leader !== undefined;
  }

  /** The connection to the leader, or undefined if there is no usable one. */
  get leader(): TcpConnection | undefined {
    if (this.#leaderId === 0) return undefined;
    if (this.#leaderAddress !== undefined) {
      const connection = this.#endpoints.get(this.#leaderAddress)?.connection;
      if (connection?.usable) return connection;
    }
    for (const { connection } of this.#endpoints.values()) {
      if (connection?.usable && connection.welcome.nodeId === this.#leaderId) return connection;
    }
    return undefined;
  }

  /**
   * Picks the leader's connection if it is preferred and known. Otherwise round-robin among the fittest.
   * @param avoid Where the last attempt failed.
   */
  pick(preferLeader: boolean, avoid: TcpConnection | undefined): TcpConnection | undefined {
    if (preferLeader) {
      const { leader } = this;
      // Wait for a busy leader, which still responds sooner than any other node.
      if (leader !== undefined && leader !== avoid) return leader.hasSpace ? leader : undefined;
    }
    const { usable } = this;
    const first = this.#nextIndex;
    let best: TcpConnection | undefined;
    let bestRank = Number.POSITIVE_INFINITY;
    for (let i = 0; i < usable.length && bestRank > 0; i++) {
      const at = (first + i) % usable.length;
      const connection = usable[at]!;
      const rank = this.#rankOf(connection, avoid);
      if (!connection.hasSpace || rank >= bestRank) continue;
      best = connection;
      bestRank = rank;
      this.#nextIndex = at + 1;
    }
    return best;
  }

  /** Lower is fitter. Another attempt on the leader is better than one on a node that is avoided. */
  #rankOf(connection: TcpConnection, avoid: TcpConnection | undefined): number {
    if (connection === avoid) return connection === this.leader ? 1 : 4;
    if (!isAvoided(connection)) return 0;
    return connection.isLeaderless ? 3 : 2;
  }

  /** Asks all nodes for their leader. They answer at once, whereas a call waits on a node that is cut off. */
  survey(nowMs: number): void {
    if (nowMs - this.#surveyedAtMs < MIN_SURVEY_MS) return;
    this.#surveyedAtMs = nowMs;
    const { usable } = this;
    if (usable.length > 1) for (const connection of usable) connection.askForLeader();
  }

  #onLeaderReport(connection: TcpConnection, leader: number): void {
    const leads = leader === connection.welcome.nodeId;
    if (leads) this.#setLeader(leader);
    else if (connection.welcome.nodeId === this.#leaderId) this.forgetLeader();
    connection.isLeaderless = leader === 0;
  }

  outageHint(): string {
    return this.#endpoints.size > 1 ? outageHint(this.usable.some((one) => !one.isLeaderless)) : '';
  }

  /** Describes each endpoint's state for an error message. */
  explain(): string {
    const reasons = [...this.#endpoints.values()].map(({ address, connection, lastError }) => {
      if (connection?.usable) return `${address}: connected`;
      return `${address}: ${lastError === undefined ? 'connecting' : `${lastError.code} ${lastError.message}`}`;
    });
    return reasons.join('; ');
  }

  /** Joins the errors of the endpoints that failed with `code` into one, with the first one's details. */
  errorOf(code: ErrorCode): KvError {
    const failures = [...this.#endpoints.values()].flatMap(({ lastError }) =>
      lastError?.code === code ? lastError : [],
    );
    const message = [...new Set(failures.map((one) => one.message))].join('; ');
    return new KvError(code, message, { details: failures[0]?.details ?? {} });
  }

  /** The permanent error code that all endpoints failed with, or UNAVAILABLE otherwise. */
  get failureCode(): ErrorCode {
    if (this.isDifferentCluster) return 'CLUSTER_MISMATCH';
    const codes = new Set([...this.#endpoints.values()].map(({ lastError }) => lastError?.code));
    // Ignore nodes that are down, because they had no chance to return the same error.
    if (codes.has('AUTH_FAILED') || codes.has('UNSUPPORTED')) codes.delete('UNAVAILABLE');
    const [code] = codes;
    return codes.size === 1 && code !== undefined && PERMANENT.has(code) ? code : 'UNAVAILABLE';
  }

  /** True if the endpoints disagree, or only another cluster responds at them, as after a restore. */
  get isDifferentCluster(): boolean {
    if (this.#isDisputed) return true;
    const known = [...this.#endpoints.values()];
    return (
      known.some(({ lastError }) => lastError?.code === 'CLUSTER_MISMATCH') &&
      known.every(({ connection, failures }) => connection === undefined && failures >= FAILURES_UNTIL_GONE)
    );
  }

  /** True if no connection is usable and the failure is permanent. */
  get failedPermanently(): boolean {
    return this.usable.length === 0 && this.failureCode !== 'UNAVAILABLE';
  }

  /**
   * @param unanswered True if membership refreshes have long gone unanswered. Former members are then dialed
   * too.
   */
  sweep(nowMs: number, unanswered: boolean): void {
    for (const connection of this.#draining) {
      connection.sweep(nowMs);
      if (connection.ended) this.#draining.delete(connection);
    }
    for (const connection of this.#authenticating) connection.sweep(nowMs);
    this.#chooseCluster();
    const { usable } = this;
    const isInDoubt = !this.leaderKnown || usable.some((one) => one.isLeaderless);
    if (isInDoubt || nowMs - this.#surveyedAtMs >= SURVEY_MS) this.survey(nowMs);
    leaveLaggingNodes(usable, this.leader, () => this.#options.ports.clock.monotonicMs());
    const lost = unanswered || usable.length === 0;
    for (const endpoint of this.#endpoints.values()) {
      const { connection, connecting, former } = endpoint;
      connection?.sweep(nowMs);
      if (connection !== undefined || connecting || nowMs < endpoint.nextTryMs) continue;
      if (lost || !former) this.#connect(endpoint);
    }
  }

  /** Skips the backoff, for a caller who knows that a node is back. */
  redial(): void {
    if (this.failedPermanently) return;
    for (const endpoint of this.#endpoints.values())
      if (endpoint.connection === undefined && !endpoint.connecting) this.#connect(endpoint);
  }

  /** Applies the leader hint from a non-leader's error response. */
  applyLeaderHint(details: KvError['details']): void {
    const { leader, leaderAddress } = details;
    if (typeof leader === 'number') this.#setLeader(leader);
    if (typeof leaderAddress !== 'string' || leaderAddress === '') return;
    this.#leaderAddress = this.#addressOf({ id: this.#leaderId, clientAddress: leaderAddress });
    this.#add(this.#leaderAddress, false);
  }

  /** Dials the members that a node without a leader knows. Its list may be stale, so it removes none. */
  applyMemberHints(details: KvError['details']): void {
    for (const address of memberHintsOf(details).map(this.#addressOf))
      if (address !== '') this.#add(address, false);
  }

  forgetLeader(): void {
    this.#leaderId = 0;
    this.#leaderAddress = undefined;
  }

  /** Applies a membership response: connects to new members and disconnects from former ones. */
  updateMembers(response: MembersResponse): void {
    if (response.members.length === 0) return;
    const ids = new Set(response.members.map((member) => member.id));
    const current = new Set(response.members.map(this.#addressOf));
    for (const endpoint of this.#endpoints.values()) {
      const { address, given, connection } = endpoint;
      // A configured address may be an alias of a current member.
      const maybeAlias =
        given && (connection === undefined ? !endpoint.former : ids.has(connection.welcome.nodeId));
      endpoint.former = !current.has(address) && !maybeAlias;
      if (endpoint.former) connection?.close();
    }
    for (const address of current) if (address !== '') this.#add(address, false);
    this.#setLeader(response.leader);
    const leader = response.members.find((member) => member.id === response.leader);
    const address = leader === undefined ? '' : this.#addressOf(leader);
    if (address !== '') this.#leaderAddress = address;
    this.#options.changed();
  }

  /** Applies the lineage from a membership response. On a fork, closes the connection and returns false. */
  updateLineage(connection: TcpConnection, lineage: Lineage): boolean {
    const isOwn = this.#cluster?.learn({ ...connection.welcome, lineage }) === undefined;
    if (!isOwn) connection.close();
    return isOwn;
  }

  close(): void {
    this.#closed = true;
    for (const { connection } of this.#endpoints.values()) connection?.close();
    for (const connection of this.#draining) connection.close();
    for (const connection of [...this.#authenticating, ...this.#undecided.values()]) connection.close();
    this.#undecided.clear();
    this.#draining.clear();
    this.#endpoints.clear();
  }

  #setLeader(leader: number): void {
    if (leader === 0 || leader === this.#leaderId) return;
    this.#leaderId = leader;
    this.#leaderAddress = undefined;
  }

  #add(address: string, given: boolean): void {
    if (this.#closed || this.#endpoints.has(address)) return;
    if (given) this.#given++;
    else if (this.#endpoints.size - this.#given >= MAX_LEARNED && !this.#evictFormerMember()) return;
    const endpoint: Endpoint = {
      address,
      given,
      former: false,
      connection: undefined,
      connecting: false,
      failures: 0,
      nextTryMs: 0,
      lastError: undefined,
      stranger: undefined,
    };
    this.#endpoints.set(address, endpoint);
    this.#connect(endpoint);
  }

  /** Evicts the oldest discovered endpoint that is a former member. Returns false if there is none. */
  #evictFormerMember(): boolean {
    for (const { address, given, former, connection } of this.#endpoints.values()) {
      if (given || !former) continue;
      this.#endpoints.delete(address);
      connection?.close();
      return true;
    }
    return false;
  }

  #connect(endpoint: Endpoint): void {
    if (this.#isDisputed) return;
    endpoint.connecting = true;
    openConnection(endpoint.address, {
      ports: this.#options.ports,
      dial: this.#options.dial,
      timeoutMs: this.#options.connectTimeoutMs,
      name: this.#options.name,
      history: this.#options.history,
      closed: (connection, error) => this.#lost(endpoint, connection, error),
      leader: (connection, leader, unsolicited) => {
        const isNews = unsolicited || (leader !== 0 && leader !== this.#leaderId);
        if (endpoint.connection === connection) this.#onLeaderReport(connection, leader);
        if (isNews) this.#options.onStaleMembers();
      },
      progressed: () => this.#options.changed(),
    }).then(
      (connection) => this.#onHandshake(endpoint, connection),
      (error) => {
        this.#failed(endpoint, asKvError(error));
        this.#chooseCluster();
      },
    );
  }

  #onHandshake(endpoint: Endpoint, connection: TcpConnection): void {
    if (this.#closed || this.#isDisputed) {
      connection.close();
    } else if (this.#cluster === undefined) {
      const { ports, connectTimeoutMs } = this.#options;
      const deadlineMs = ports.clock.monotonicMs() + Math.min(MAX_VOTE_MS, connectTimeoutMs / 2);
      this.#voteDeadlineMs = Math.min(this.#voteDeadlineMs, deadlineMs);
      this.#undecided.set(endpoint, connection);
      this.#chooseCluster();
    } else {
      const { welcome } = connection;
      this.#admit(endpoint, connection, this.#cluster.learn(welcome) ?? this.#cluster.checkCaughtUp(welcome));
    }
  }

  /** Binds the client to a cluster as soon as the responses so far allow it. */
  #chooseCluster(): void {
    const responders = [...this.#undecided];
    if (responders.length === 0) return;
    const claims = responders.map(([, connection]) => connection.welcome);
    const isComplete =
      this.#options.ports.clock.monotonicMs() >= this.#voteDeadlineMs ||
      [...this.#endpoints.values()].every((one) => !one.connecting || this.#undecided.has(one));
    const chosen = majorityClaim(claims, isComplete ? claims.length : this.#given);
    if (chosen === undefined && !isComplete) return;
    this.#undecided.clear();
    if (chosen === undefined) this.#isDisputed = true;
    else this.#cluster = new KnownCluster(chosen);
    // Count all nodes of the chosen cluster before a stranger is weighed against them.
    const objections = claims.map((claim) => (this.#cluster ? this.#cluster.learn(claim) : disputeOf(claim)));
    for (const [i, [endpoint, connection]] of responders.entries())
      this.#admit(endpoint, connection, objections[i]);
  }

  #admit(endpoint: Endpoint, connection: TcpConnection, objection: KvError | undefined): void {
    endpoint.stranger = objection?.code === 'CLUSTER_MISMATCH' ? connection.welcome : undefined;
    if (objection === undefined) {
      this.#authenticate(endpoint, connection);
      return;
    }
    connection.close();
    const known = [...this.#endpoints.values()];
    if (this.#cluster?.isOutvotedBy(known.flatMap(({ given, stranger }) => (given && stranger) || []))) {
      this.#isDisputed = true;
      for (const other of known) other.connection?.close();
    }
    this.#failed(endpoint, objection);
  }

  /** Authenticates a connection before any call uses it. */
  #authenticate(endpoint: Endpoint, connection: TcpConnection): void {
    const { credentials } = this.#options;
    if (credentials === undefined || this.#closed || !connection.usable) {
      this.#connected(endpoint, connection);
      return;
    }
    this.#authenticating.add(connection);
    credentials.authenticate(connection).then(
      () => {
        this.#authenticating.delete(connection);
        this.#connected(endpoint, connection);
      },
      (error) => {
        this.#authenticating.delete(connection);
        connection.close();
        this.#failed(endpoint, asKvError(error));
      },
    );
  }

  #connected(endpoint: Endpoint, connection: TcpConnection): void {
    endpoint.connecting = false;
    if (this.#closed || this.#isDisputed || this.#endpoints.get(endpoint.address) !== endpoint) {
      connection.close();
      return;
    }
    // The connection closed in the same event loop turn as its handshake.
    if (!connection.usable) {
      this.#failed(endpoint, new KvError('UNAVAILABLE', 'the node closed the connection'));
      return;
    }
    endpoint.connection = connection;
    endpoint.failures = 0;
    endpoint.lastError = undefined;
    if (connection.welcome.leader === 0) this.#onLeaderReport(connection, 0);
    else if (this.#leaderId === 0) this.#setLeader(connection.welcome.leader);
    this.#options.onStaleMembers();
    this.#options.changed();
  }

  #failed(endpoint: Endpoint, error: KvError): void {
    endpoint.connecting = false;
    endpoint.lastError = error;
    const pauseMs = backoffMs(FIRST_PAUSE_MS, MAX_PAUSE_MS, endpoint.failures++);
    const { clock, random } = this.#options.ports;
    endpoint.nextTryMs = clock.monotonicMs() + withJitter(pauseMs, random);
    if (!this.#closed) this.#options.changed();
  }

  #lost(endpoint: Endpoint, connection: TcpConnection, error: KvError): void {
    if (endpoint.connection !== connection) return;
    if (this.leader === connection || connection.welcome.nodeId === this.#leaderId) this.forgetLeader();
    endpoint.connection = undefined;
    if (!connection.ended) this.#draining.add(connection);
    this.#failed(endpoint, error);
    if (!this.#closed) this.#options.onStaleMembers();
  }
}
