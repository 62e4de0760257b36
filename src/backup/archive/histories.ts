/**
 * Decides which generations of an archive belong together. Does no I/O.
 *
 * Invariant: generations are related only on evidence: they share a marked term, or one was restored or
 * recovered from the other. An equal cluster id is no evidence, because it can follow from flags.
 */
import { sharesPast } from '../../wire/messages/lineage.ts';
import { GENERATIONS, LEASES, partsFolder } from './archive_format.ts';
import { type ArchivedGeneration, type Coverage, hasMarkedParent } from './coverage.ts';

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

function descendsFrom(child: ArchivedGeneration, generation: ArchivedGeneration): boolean {
  const { parent } = child.lineage;
  if (parent?.mark !== '') return hasMarkedParent(child, generation);
  const mark = generation.lineage.terms.find(({ term }) => term === parent.term)?.mark ?? '';
  return mark === '' && parent.clusterId === generation.clusterId && parent.index <= generation.end.index;
}

/** Says that a generation cannot be restored, and how to drop it. The lease names the newest one too. */
export function noSnapshotText(generation: ArchivedGeneration, all: readonly ArchivedGeneration[]): string {
  const [objects, parts] = [`${GENERATIONS}${generation.name}/`, partsFolder(generation.name)];
  const remedy =
    generation === all.at(-1)
      ? `stop the archivers and delete ${objects}, ${parts} and ${LEASES}`
      : `delete ${objects} and ${parts}`;
  return `no usable snapshot; if the generation is not needed, ${remedy}`;
}

export function describeGeneration({ number, clusterId, beganMs, end }: ArchivedGeneration): string {
  const [from, to] = [beganMs, end.timeMs].map((timeMs) => new Date(timeMs).toISOString());
  return `generation ${number} (cluster ${clusterId}, ${from} to ${to}, up to revision ${end.revision})`;
}
