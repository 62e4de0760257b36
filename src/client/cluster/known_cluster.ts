/**
 * The cluster that a client is bound to, and how it is chosen among endpoints that disagree
 * (docs/internals/decisions/0023_a_history_has_an_identity.md).
 *
 * Invariants:
 * - A client is bound once. It never moves to another cluster or history, because its sessions, watches and
 *   revisions mean nothing there.
 * - A node that has not reached the newest known term is not used, because it cannot show that it belongs to
 *   the history.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Welcome } from '../../wire/client/client_codec.ts';
import { findFork, type Lineage, mergeLineages } from '../../wire/messages/lineage.ts';

/** What a node says about its cluster. */
export type ClusterClaim = Pick<Welcome, 'nodeId' | 'clusterId' | 'lineage'>;

function agree(one: ClusterClaim, other: ClusterClaim): boolean {
  return one.clusterId === other.clusterId && findFork(one.lineage, other.lineage) === undefined;
}

/** Returns a claim with which more than half of `total` nodes agree. */
export function majorityClaim(claims: readonly ClusterClaim[], total: number): ClusterClaim | undefined {
  // A node without terms agrees with every history, so it must not speak for the majority.
  return claims
    .toSorted((a, b) => newestTerm(b.lineage) - newestTerm(a.lineage))
    .find((claim) => claims.filter((other) => agree(claim, other)).length > total / 2);
}

/** Returns the error for one of several endpoints that disagree without a majority. */
export function disputeOf({ clusterId, lineage }: ClusterClaim): KvError {
  const mark = lineage.terms.at(-1)?.mark;
  const message = `the node belongs to cluster ${clusterId}${mark ? `, history ${mark}` : ''}, and no majority of the endpoints agrees`;
  return new KvError('CLUSTER_MISMATCH', message);
}

function newestTerm(lineage: Lineage): number {
  return lineage.terms.at(-1)?.term ?? 0;
}

export class KnownCluster {
  readonly #clusterId: string;
  #lineage: Lineage;
  readonly #nodes = new Set<number>();

  constructor({ clusterId, lineage }: ClusterClaim) {
    this.#clusterId = clusterId;
    this.#lineage = lineage;
  }

  /** Learns from a node of this cluster. Returns CLUSTER_MISMATCH for a node of another one. */
  learn(claim: ClusterClaim): KvError | undefined {
    const { nodeId, clusterId, lineage } = claim;
    if (clusterId !== this.#clusterId) {
      const message = `the node belongs to cluster ${clusterId}, but the other nodes belong to ${this.#clusterId}`;
      return new KvError('CLUSTER_MISMATCH', message);
    }
    const fork = findFork(this.#lineage, lineage);
    if (fork !== undefined) {
      const message = `the node's history of cluster ${clusterId} diverges at or before entry ${fork}: the cluster was bootstrapped again or rolled back to a copy; reconnect to use it`;
      return new KvError('CLUSTER_MISMATCH', message);
    }
    this.#lineage = mergeLineages(this.#lineage, lineage);
    this.#nodes.add(nodeId);
    return undefined;
  }

  /** Returns UNAVAILABLE for a node that cannot show yet that it belongs to this history. */
  checkCaughtUp({ lineage }: ClusterClaim): KvError | undefined {
    const [reached, known] = [newestTerm(lineage), newestTerm(this.#lineage)];
    if (reached >= known) return undefined;
    return new KvError(
      'UNAVAILABLE',
      `the node is stale: it has applied term ${reached}, but the cluster has reached term ${known}`,
    );
  }

  /** Whether more of `strangers` agree on another cluster than this one has shown nodes. */
  isOutvotedBy(strangers: readonly ClusterClaim[]): boolean {
    return strangers.some((claim) => {
      const nodes = strangers.filter((other) => agree(claim, other)).map(({ nodeId }) => nodeId);
      return new Set(nodes).size > this.#nodes.size;
    });
  }
}
