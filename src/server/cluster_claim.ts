/**
 * Checks that a data directory belongs to the cluster that `founders` or `join` names.
 *
 * Both options apply only to an empty directory. A node that has run alone would therefore stay a cluster of
 * its own, with its own locks and keys.
 *
 * | the node                    | starts                                               |
 * | --------------------------- | ---------------------------------------------------- |
 * | has peers                   | always, because a named address may have a new owner |
 * | has had peers, and is alone | unless a named address answers for another cluster   |
 * | has never had a peer        | only if the options name no node but itself          |
 *
 * If the other cluster appears later, a node that is alone keeps serving, but is not ready.
 */

import { localHosts, resolveHost } from '../../transports/server_addresses.ts';
import { ClusterClient } from '../client/cluster/cluster_client.ts';
import { resolveTransport } from '../client/connect.ts';
import { KvError } from '../foundation/errors.ts';
import { type Logger, weighty } from '../foundation/observability/logger.ts';
import { backoffMs } from '../foundation/pacing/backoff.ts';
import type { Ports, TimerHandle } from '../foundation/ports.ts';
import { isAddress } from '../foundation/settings/config.ts';
import { isSameAddress, isWildcard, parseAddress } from '../foundation/streams/address.ts';
import { spelled } from '../foundation/wording/spelling.ts';
import type { KvorumNode } from '../node/node.ts';
import { hasNoPeers } from '../raft/configuration.ts';
import type { Configuration } from '../raft/types.ts';
import type { Founders } from './founders.ts';
import type { JoinOptions } from './join.ts';

const ASK_TIMEOUT_MS = 1_000;
const FIRST_RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;

interface ClusterClaimOptions {
  readonly path: string;
  readonly founders?: Founders | undefined;
  readonly join?: string | readonly string[] | undefined;
  readonly joinAs?: JoinOptions['joinAs'];
  readonly logger: Logger;
}

export class ClusterClaim {
  readonly #node: KvorumNode;
  readonly #options: ClusterClaimOptions;
  readonly #ports: Ports;
  readonly #ownAddresses: readonly string[];
  /** The client addresses of the other nodes that the options name. */
  #named: readonly string[];
  /** Says which named address has answered for another cluster. */
  #otherCluster: string | undefined;
  #hasWarned = false;
  readonly #clients = new Set<ClusterClient>();
  #timer: TimerHandle | undefined;
  #isStopped = false;

  /** @param ownAddresses This node's client addresses. */
  constructor(node: KvorumNode, options: ClusterClaimOptions, ownAddresses: readonly string[], ports: Ports) {
    this.#node = node;
    this.#options = options;
    this.#ports = ports;
    this.#ownAddresses = ownAddresses;
    const { join, founders } = options;
    const listed = founders === undefined || founders.members.length === 1 ? [] : founders.members;
    const named = join === undefined ? listed.map(({ clientAddress }) => clientAddress) : [join].flat();
    // This node's own record may be out of date.
    const peers = this.#configuration.members.filter(({ id }) => id !== node.identity.nodeId);
    const known = [...ownAddresses, ...peers.map(({ clientAddress }) => clientAddress)];
    // An unset variable gives a `join` of '' or null, which names no node.
    this.#named = named.filter((address) => address && !known.some((one) => isSameAddress(one, address)));
  }

  /** Call it before the node listens. @throws KvError CONFIG_INVALID if the node must not start */
  async check(): Promise<void> {
    if (this.#named.length === 0 || !this.#isAlone) return;
    if (this.#neverHadPeers) {
      const areOwn = await Promise.all(this.#named.map((one) => isOneOf(one, this.#ownAddresses)));
      if (!areOwn.includes(false)) return;
    } else {
      await this.#ask();
      if (this.#otherCluster === undefined) return;
    }
    const found = `${this.#options.path} holds a store that has run alone, and would not be replicated`;
    throw new KvError('CONFIG_INVALID', `${found}: ${this.#cause}; ${this.#remedy}`);
  }

  /** The reason why this node is not ready, or undefined if it is. */
  get problem(): string | undefined {
    if (this.#otherCluster === undefined || !this.#isAlone) return undefined;
    return `this node is standalone, and its data is not replicated: ${this.#cause}`;
  }

  /** Begins to watch the named addresses. REQUIRES: this node accepts clients. */
  async start(): Promise<void> {
    if (this.#named.length > 0 && (this.#options.join !== undefined || this.#isAlone))
      void this.#askRepeatedly(0);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    for (const client of this.#clients) client.close();
  }

  get #configuration(): Configuration {
    return this.#node.parts.replication.raft.status().configuration;
  }

  get #isAlone(): boolean {
    return hasNoPeers(this.#configuration, this.#node.identity.nodeId);
  }

  /** Every member takes an id. A node that has joined or was recovered may itself have the highest. */
  get #neverHadPeers(): boolean {
    const { nodeId, configuration: first } = this.#node.identity;
    const wasRecovered = nodeId > 1 && this.#node.service.lineage().parent !== undefined;
    return this.#configuration.lastId === nodeId && hasNoPeers(first, nodeId) && !wasRecovered;
  }

  get #cause(): string {
    const rule =
      this.#options.join === undefined
        ? `${spelled('founders', '--cluster')} only bootstraps new clusters`
        : `${spelled('join', '--join')} requires an empty directory`;
    return this.#otherCluster === undefined ? rule : `${rule}, and ${this.#otherCluster}`;
  }

  get #remedy(): string {
    return this.#options.join === undefined
      ? `start it without ${spelled('founders', '--id and --cluster')}, and the other nodes with ${spelled('join', '--join')} and empty directories`
      : `start it with an empty directory to join, or without ${spelled('join', '--join')} to keep this store`;
  }

  /** Asks again and again while this node is alone. Never rejects. */
  async #askRepeatedly(round: number): Promise<void> {
    await this.#ask();
    if (this.#isStopped) return;
    if (this.#otherCluster !== undefined && !this.#hasWarned) {
      this.#hasWarned = true;
      const message =
        this.problem ?? `this node stays in cluster ${this.#node.identity.clusterId}: ${this.#cause}`;
      this.#options.logger.warn(message, weighty('KVORUM_SPLIT_CLUSTER', { correctWith: this.#remedy }));
    }
    if (this.#named.length === 0 || !this.#isAlone) return;
    const delayMs = backoffMs(FIRST_RETRY_MS, MAX_RETRY_MS, round);
    this.#timer = this.#ports.timers.after(delayMs, () => void this.#askRepeatedly(round + 1));
  }

  async #ask(): Promise<void> {
    const answers = await Promise.all(
      this.#named.map(async (address) => ({ address, id: await this.#clusterAt(address) })),
    );
    const others = answers.filter(({ id }) => id !== this.#node.identity.clusterId);
    this.#named = others.map(({ address }) => address);
    const foreign = others.find(({ id }) => id !== undefined);
    // The node is ready again once the other cluster is gone.
    this.#otherCluster = foreign && `the node at ${foreign.address} belongs to cluster ${foreign.id}`;
  }

  /** Returns the cluster id from a node's handshake, which needs neither a leader nor a login. */
  async #clusterAt(address: string): Promise<string | undefined> {
    const { joinAs, logger } = this.#options;
    const ports = this.#ports;
    let client: ClusterClient | undefined;
    try {
      const route = await resolveTransport({ endpoints: [address], tls: joinAs?.tls });
      if (this.#isStopped) return undefined;
      client = new ClusterClient({ ...route, ports, name: 'kvorum-admin' });
      this.#clients.add(client);
      return (await client.firstWelcome(ports.clock.monotonicMs() + ASK_TIMEOUT_MS)).clusterId;
    } catch (error) {
      logger.debug('cannot ask a node for its cluster', { address, error });
      return undefined;
    } finally {
      client?.close();
      if (client !== undefined) this.#clients.delete(client);
    }
  }
}

/** Whether `address` is another name for one of this machine's `own` addresses. */
async function isOneOf(address: string, own: readonly string[]): Promise<boolean> {
  if (!isAddress(address)) return false;
  const { host, port } = parseAddress(address);
  const hosts = await resolveHost(host);
  for (const one of own.filter((one) => isAddress(one) && parseAddress(one).port === port)) {
    const ownHosts = isWildcard(one) ? localHosts() : await resolveHost(parseAddress(one).host);
    if (ownHosts.some((ip) => hosts.includes(ip))) return true;
  }
  return false;
}
