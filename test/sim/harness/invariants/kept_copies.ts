/**
 * Checks that every committed entry stays recoverable from the disks of a majority of the voters.
 *
 * A disk holds an entry in its log or in its tree. Raft puts each committed entry on a majority, so only a
 * step that deletes data can break the rule: a log cut beyond the tree, an emptied tree, or the deletion of a
 * tree that was set aside. The check runs at each such step (docs/internals/discarding.md).
 *
 * Invariants:
 * - Injected damage takes no entry from a node here. Only what the node deletes itself does.
 * - A node may not know the newest voters. So a majority of any voter list suffices, from the node's own on.
 */
import type { NodeId } from '../../../../src/raft/types.ts';
import type { Report } from './violation.ts';

/** What a running node has on its disk. */
export interface Holdings {
  /** The last entry in the tree, or 0. */
  readonly treeIndex: number;
  /** The last entry that was cut from the log, or 0. */
  readonly cutIndex: number;
  /** The last entry in the log. It may be uncommitted, which can hide a violation but not cause one. */
  readonly lastIndex: number;
  /** The voters of its applied configuration. */
  readonly voters: readonly NodeId[];
}

interface Copy {
  /** The last entry that the node has ever held. */
  reachedIndex: number;
  /** The entries that are neither in the tree nor in the log, whatever the cause. */
  gap: Gap | undefined;
  /** Whether the node itself has deleted the entries of the gap. */
  isGivenUp: boolean;
  voters: readonly NodeId[];
}

/** An inclusive range of entries. */
interface Gap {
  readonly first: number;
  readonly last: number;
}

export class KeptCopies {
  readonly #report: Report;
  readonly #copies = new Map<NodeId, Copy>();
  /** Every applied voter list, in the order of its first appearance. */
  readonly #voterLists: (readonly NodeId[])[] = [];

  constructor(report: Report) {
    this.#report = report;
  }

  /**
   * Records what a node has when it starts.
   * @param isEmptied Whether the node has emptied its tree, possibly just before it crashed.
   */
  opened(id: NodeId, holdings: Holdings, isEmptied: boolean): void {
    const copy = this.#update(id, holdings);
    if (isEmptied) this.#giveUp(id, copy, 'emptied its tree');
  }

  /** Records what a running node has. A gap that opens now is the node's own doing. */
  observe(id: NodeId, holdings: Holdings): void {
    const hadGap = this.#copies.get(id)?.gap !== undefined;
    const copy = this.#update(id, holdings);
    if (!hadGap) this.#giveUp(id, copy, holdings.treeIndex === 0 ? 'emptied its tree' : 'cut its log');
  }

  /** Records that a node deletes a tree that it has set aside. */
  deletesDamagedTree(id: NodeId): void {
    const copy = this.#copies.get(id);
    if (copy !== undefined) this.#giveUp(id, copy, 'deleted its damaged tree');
  }

  #positionOf(voters: readonly NodeId[]): number {
    return this.#voterLists.findIndex((list) => list.join() === voters.join());
  }

  #update(id: NodeId, { treeIndex, cutIndex, lastIndex, voters }: Holdings): Copy {
    const copy = this.#copies.get(id) ?? { reachedIndex: 0, gap: undefined, isGivenUp: false, voters: [] };
    this.#copies.set(id, copy);
    copy.reachedIndex = Math.max(copy.reachedIndex, treeIndex, lastIndex);
    copy.gap = cutIndex > treeIndex ? { first: treeIndex + 1, last: cutIndex } : undefined;
    if (copy.gap === undefined) copy.isGivenUp = false;
    if (voters !== copy.voters && this.#positionOf(voters) < 0) this.#voterLists.push(voters);
    copy.voters = voters;
    return copy;
  }

  #giveUp(id: NodeId, copy: Copy, step: string): void {
    const { gap } = copy;
    if (gap === undefined || copy.isGivenUp) return;
    copy.isGivenUp = true;
    const lists = this.#voterLists.slice(Math.max(0, this.#positionOf(copy.voters)));
    // The number of holders falls only where a node's entries end, or where its gap begins.
    const edges = [...this.#copies.values()].flatMap((one) => [one.reachedIndex + 1, one.gap?.first ?? 0]);
    for (const index of edges.filter((edge) => edge >= gap.first && edge <= gap.last).sort((a, b) => a - b)) {
      const holdersIn = (voters: readonly NodeId[]): NodeId[] =>
        voters.filter((voter) => this.#holds(voter, index));
      if (lists.some((voters) => holdersIn(voters).length > voters.length / 2)) continue;
      const holders = holdersIn(copy.voters);
      const message = `node ${id} ${step} and gave up entries ${gap.first} to ${gap.last}: of the voters ${copy.voters.join(', ')}, only [${holders.join(', ')}] still hold entry ${index}`;
      this.#report('copies on a majority', id, message, { index, holders, ...gap });
      return;
    }
  }

  #holds(id: NodeId, index: number): boolean {
    const copy = this.#copies.get(id);
    if (copy === undefined || index > copy.reachedIndex) return false;
    const { gap, isGivenUp } = copy;
    return !(isGivenUp && gap !== undefined && index >= gap.first && index <= gap.last);
  }
}
