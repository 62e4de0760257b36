/**
 * Reports a snapshot that does not fit in the `metrics` of a node's status, which every release decodes.
 *
 *     snapshot_needed_bytes     the disk space that the snapshot needs; absent unless the node lacks it
 *     snapshot_missing_bytes    how much of that the node cannot free by itself
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

export interface SnapshotShortage {
  readonly neededBytes: number;
  readonly missingBytes: number;
}

const mib = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)} MiB`;

export const describeShortage = ({ neededBytes, missingBytes }: SnapshotShortage): string =>
  `no disk space for a snapshot: it needs ${mib(neededBytes)}; free ${mib(missingBytes)} more, and the node catches up by itself`;

export const shortageMetrics = (shortage: SnapshotShortage | undefined): Record<string, number> =>
  shortage === undefined
    ? {}
    : { snapshot_needed_bytes: shortage.neededBytes, snapshot_missing_bytes: shortage.missingBytes };

/** Returns a warning with its remedy for each node that lacks the space. */
export function snapshotNotes(nodes: readonly NodeStatus[]): string[] {
  return nodes.flatMap(({ id, metrics }) => {
    const { snapshot_needed_bytes: neededBytes, snapshot_missing_bytes: missingBytes = 0 } = metrics;
    return neededBytes === undefined
      ? []
      : `node ${id} has ${describeShortage({ neededBytes, missingBytes })}`;
  });
}
