/**
 * Decides which generations of an archive belong together. Does no I/O.
 *
 * Invariant: generations are related only on evidence: they share a marked term, or one was restored or
 * recovered from the other. An equal cluster id is no evidence, because it can follow from flags.
 */
import { sharesPast } from '../../wire/messages/lineage.ts';
import type { ArchivedGeneration, Coverage } from './coverage.ts';

/** Groups the generations that hold data by relation. Both the groups and their members are oldest first. */
export function historiesOf({ generations }: Coverage): ArchivedGeneration[][] {
  let groups: ArchivedGeneration[][] = [];
  for (const generation of generations) {
    const { lineage } = generation;
    const parents = groups.filter((group) => group.some((other) => descendsFrom(generation, other)));
    const related = groups.filter(
      (group) =>
        // A parent without a mark can fit several histories, which must not be joined through it.
        (parents.length === 1 && parents[0] === group) ||
        group.some((other) => sharesPast(lineage, other.lineage) || hasMarkedParent(other, generation)),
    );
    const joined = [...related.flat(), generation].sort((one, other) => one.number - other.number);
    groups = [...groups.filter((group) => !related.includes(group)), joined];
  }
  // A pruned generation still links its parent to its children.
  return groups.map((group) => group.filter(({ isPruned }) => !isPruned)).filter(({ length }) => length > 0);
}

/** Returns whether `later` was restored or recovered from the last state of `generation`. */
export function continues(later: ArchivedGeneration, generation: ArchivedGeneration): boolean {
  const { index = -1, revision = -1 } = later.lineage.parent ?? {};
  const { end, lineage } = generation;
  const isLastTerm = later.lineage.parent?.mark === lineage.terms.at(-1)?.mark;
  return hasMarkedParent(later, generation) && isLastTerm && index >= end.index && revision >= end.revision;
}

function hasMarkedParent(child: ArchivedGeneration, { lineage }: ArchivedGeneration): boolean {
  return lineage.terms.some(({ mark }) => mark !== '' && mark === child.lineage.parent?.mark);
}

function descendsFrom(child: ArchivedGeneration, generation: ArchivedGeneration): boolean {
  const { parent } = child.lineage;
  if (parent?.mark !== '') return hasMarkedParent(child, generation);
  const mark = generation.lineage.terms.find(({ term }) => term === parent.term)?.mark ?? '';
  return mark === '' && parent.clusterId === generation.clusterId && parent.index <= generation.end.index;
}

export function describeGeneration({ number, clusterId, beganMs, end }: ArchivedGeneration): string {
  const [from, to] = [beganMs, end.timeMs].map((timeMs) => new Date(timeMs).toISOString());
  return `generation ${number} (cluster ${clusterId}, ${from} to ${to}, up to revision ${end.revision})`;
}
