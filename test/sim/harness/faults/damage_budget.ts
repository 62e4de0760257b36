/**
 * Limits injected disk damage, so that no committed entry loses more copies than the cluster is guaranteed to
 * tolerate.
 *
 * With 2f + 1 or 2f + 2 voters, every acknowledged write survives data loss on f of them. An entry may exist
 * on any bare quorum, so the budget counts nodes, not entries: at most f voters are damaged at a time. A node
 * counts as damaged until it is repaired from a peer, or is removed and its replacement has caught up.
 *
 * Some faults do not count and may hit all nodes at once: a power cut that loses unsynced data, a failed
 * write or sync that stops a node, and a full disk. Learners may always be damaged. A single-node cluster has
 * f = 0; separate tests check that it detects damage and never serves it.
 */
import type { NodeId } from '../../../../src/raft/types.ts';

/** The recovery state of a damaged node. */
type DamageState =
  /** The disk is corrupt. The node has not noticed yet, or is repairing itself from a peer. */
  | 'damaged'
  /** The log lost acknowledged entries, which the node must detect at startup. */
  | 'shortened'
  /** Its directory is empty, or an old copy: the node must never vote again. */
  | 'forgotten'
  /** It has refused to start: it must be removed from the cluster and replaced. */
  | 'refused';

export class DamageBudget {
  readonly #damaged = new Map<NodeId, DamageState>();
  /** The sequence number of the latest damage to each node. */
  readonly #last = new Map<NodeId, number>();
  #count = 0;

  /** The nodes that currently count against the budget, by id. */
  get damaged(): ReadonlyMap<NodeId, DamageState> {
    return this.#damaged;
  }

  /** How many voters may be damaged at once. */
  static allowance(voters: number): number {
    return Math.max(0, Math.floor((voters - 1) / 2));
  }

  /**
   * Returns the reason why a node may not be damaged now, or undefined if it may.
   * @param quorums The voters of each configuration that is active or may become active.
   */
  refusal(id: NodeId, quorums: readonly (readonly NodeId[])[]): string | undefined {
    if (this.#damaged.has(id)) return undefined;
    for (const voters of quorums) {
      if (!voters.includes(id)) continue;
      const allowance = DamageBudget.allowance(voters.length);
      const used = [...this.#damaged.keys()].filter((other) => voters.includes(other));
      if (used.length < allowance) continue;
      if (allowance === 0) return `${voters.length} voters have no copy to spare`;
      return `${allowance} of ${voters.length} voters may be damaged at once, and node ${used.join(', ')} is already`;
    }
    return undefined;
  }

  /**
   * Records damage to a node, keeping its most severe state. Returns the damage's sequence number.
   * REQUIRES: `refusal` returned undefined.
   */
  damage(id: NodeId, state: 'damaged' | 'shortened' | 'forgotten' = 'damaged'): number {
    const before = this.#damaged.get(id);
    if (before === undefined || before === 'damaged') this.#damaged.set(id, state);
    this.#last.set(id, ++this.#count);
    return this.#count;
  }

  /** The nodes that have permanently lost Raft state and must be replaced. */
  get forgotten(): NodeId[] {
    return [...this.#damaged].filter(([, state]) => isLost(state)).map(([id]) => id);
  }

  isForgotten(id: NodeId): boolean {
    return isLost(this.#damaged.get(id));
  }

  /** Records that the node refused to start because of its damage. */
  refused(id: NodeId): void {
    this.#damaged.set(id, 'refused');
  }

  /** The sequence number of the latest damage to any node. */
  get count(): number {
    return this.#count;
  }

  /**
   * Records that the node was repaired, or replaced by a member that has caught up. Has no effect if the node
   * was damaged again after sequence number `upTo`.
   */
  restored(id: NodeId, upTo = this.#count): void {
    if ((this.#last.get(id) ?? 0) <= upTo) this.#damaged.delete(id);
  }

  isDamaged(id: NodeId): boolean {
    return this.#damaged.has(id);
  }
}

function isLost(state: DamageState | undefined): boolean {
  return state === 'shortened' || state === 'forgotten';
}
