/**
 * Sends reads to all fit nodes, or to the nearest (`connect({ reads })`).
 *
 * A read that takes unusually long is hedged: it is also sent to another node, and the first response wins.
 * Only a node that loses such a race is left out, so a read that is slow on every node excludes none.
 *
 * Invariants:
 * - The choice of a node never affects a read's guarantees. Every node enforces the request's level.
 * - Without a fit node, a read prefers the leader.
 * - A read has at most `MAX_COPIES` calls in flight. They share one deadline, and none outlives the read.
 */

import type { KvError } from '../../foundation/errors.ts';
import { PendingMap } from '../../foundation/maps/pending_map.ts';
import { failureForCaller } from '../../foundation/process/caller_stack.ts';
import type { ChannelOptions } from '../types/channel.ts';
import type { CallRequest, PendingCall, Route } from './call.ts';
import type { ClusterClient } from './cluster_client.ts';
import { isAvoided } from './lagging_nodes.ts';
import { isNodeFault, type ProbeOf, ReadNodes, type Revisioned } from './read_nodes.ts';
import type { TcpConnection } from './tcp_connection.ts';

/** Which nodes serve a client's reads. */
export type ReadRouting = 'leader' | 'spread' | 'nearest';

const MAX_COPIES = 3;
const MIN_HEDGE_MS = 100;
/** A read is hedged after this many times the usual latency, so that load alone does not cause more load. */
const HEDGE_FACTOR = 4;
/** The weight of one read in the usual latency. */
const SMOOTHING = 1 / 16;

export interface RoutedRequest<T> extends CallRequest<T> {
  readonly probe: ProbeOf;
}

interface Read<T extends Revisioned> {
  readonly id: number;
  readonly request: RoutedRequest<T>;
  readonly options: ChannelOptions;
  readonly copies: Copy[];
  resolve(response: T | Promise<T>): void;
}

export class ReadRouter {
  readonly #cluster: ClusterClient;
  readonly #nodes: ReadNodes;
  readonly #policy: Policy;
  readonly #reads = new PendingMap<number, Read<Revisioned>>();
  #lastId = 0;
  #usualMs = 0;

  constructor(cluster: ClusterClient, routing: Exclude<ReadRouting, 'leader'>) {
    this.#cluster = cluster;
    this.#nodes = new ReadNodes(cluster);
    this.#policy = { cluster, nodes: this.#nodes, choice: routing === 'spread' ? 'leastBusy' : 'nearest' };
    cluster.onSweep = (nowMs) => this.#sweep(nowMs);
  }

  read<T extends Revisioned>(request: RoutedRequest<T>, options: ChannelOptions): Promise<T> {
    return new Promise((resolve) => {
      const read: Read<T> = { id: ++this.#lastId, request, options, copies: [], resolve };
      this.#reads.set(read.id, read);
      this.#send(read, options);
    });
  }

  #send<T extends Revisioned>(read: Read<T>, options: ChannelOptions): void {
    const copy = new Copy(this.#policy, read.copies);
    read.copies.push(copy);
    this.#cluster.call(read.request, options, copy).then(
      (response) => {
        if (!this.#end(read)) return;
        const nowMs = this.#cluster.ports.clock.monotonicMs();
        this.#usualMs += (nowMs - copy.sentMs - this.#usualMs) * SMOOTHING;
        for (const { connection, sentMs } of read.copies)
          if (connection !== undefined && connection !== copy.connection && sentMs < copy.sentMs)
            this.#nodes.exclude(connection);
        this.#nodes.answered(response, read.request, nowMs);
        read.resolve(response);
      },
      (error: KvError) => {
        // A hedge that is turned away, as by a rate limit, must not fail a read that may still succeed.
        const mayStillSucceed = error.retryable && read.copies.some(({ call }) => call?.settled === false);
        copy.connection = undefined;
        if (!mayStillSucceed && this.#end(read)) read.resolve(failureForCaller(error));
      },
    );
  }

  /** Returns false if the read has already ended. */
  #end(read: Read<Revisioned>): boolean {
    if (!this.#reads.delete(read.id)) return false;
    for (const { call } of read.copies) call?.abort();
    return true;
  }

  #sweep(nowMs: number): void {
    this.#nodes.update();
    const overdueMs = nowMs - Math.max(MIN_HEDGE_MS, HEDGE_FACTOR * this.#usualMs);
    for (const read of this.#reads.values()) {
      const { call, connection, sentMs } = read.copies.at(-1)!;
      if (call === undefined || connection === undefined || sentMs > overdueMs) continue;
      if (read.copies.length >= MAX_COPIES || nowMs >= call.deadlineMs) continue;
      if (this.#cluster.endpoints.usable.some((other) => other.hasSpace && isUntried(other, read.copies)))
        this.#send(read, { ...read.options, timeoutMs: call.deadlineMs - nowMs });
    }
  }
}

interface Policy {
  readonly cluster: ClusterClient;
  readonly nodes: ReadNodes;
  readonly choice: 'leastBusy' | 'nearest';
}

const isUntried = ({ welcome }: TcpConnection, copies: readonly Copy[]): boolean =>
  copies.every(({ connection }) => connection?.welcome.nodeId !== welcome.nodeId);

/** One of a read's calls. */
class Copy implements Route {
  call: PendingCall | undefined;
  /** Where the current attempt is in flight. */
  connection: TcpConnection | undefined;
  sentMs = 0;
  readonly #policy: Policy;
  readonly #copies: readonly Copy[];
  #isOnFitNode = false;

  constructor(policy: Policy, copies: readonly Copy[]) {
    this.#policy = policy;
    this.#copies = copies;
  }

  pick({ avoid }: PendingCall, nowMs: number): TcpConnection | undefined {
    const { cluster, nodes, choice } = this.#policy;
    const { endpoints } = cluster;
    const isWanted = (one: TcpConnection): boolean => one !== avoid && isUntried(one, this.#copies);
    let picked = nodes[choice]((one) => isWanted(one) && !isAvoided(one));
    this.#isOnFitNode = picked !== undefined;
    if (picked === undefined) {
      picked = endpoints.pick(true, avoid);
      if (picked !== undefined && !isUntried(picked, this.#copies))
        picked = endpoints.usable.find((one) => one.hasSpace && isWanted(one)) ?? picked;
    }
    this.connection = picked;
    this.sentMs = nowMs;
    return picked;
  }

  retries(_call: PendingCall, error: KvError, byDefault: boolean): boolean {
    const { connection } = this;
    this.connection = undefined;
    if (connection === undefined || !isNodeFault(error)) return byDefault;
    // A revision that does not exist is the caller's mistake.
    if (error.code !== 'FUTURE_REVISION' || byDefault) this.#policy.nodes.exclude(connection);
    return byDefault || (error.code === 'CORRUPT' && this.#isOnFitNode);
  }
}
