/**
 * Reports an unfinished import from etcd in the `metrics` of a node's status, which every release decodes.
 *
 *     import_unfinished    1 while the node rejects writes for an import, and otherwise absent
 *
 * Invariant: the node's own `health` stays `ok`, because probes use it and the importer must reach the node.
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

const NOTE =
  'an import from etcd is unfinished, so the cluster rejects writes: let kvorum import end, or run it again; if etcd is gone, run kvorum import --finish';

export const importMetrics = (isUnfinished: boolean): Record<string, number> =>
  isUnfinished ? { import_unfinished: 1 } : {};

export const hasUnfinishedImport = ({ metrics }: NodeStatus): boolean => metrics['import_unfinished'] === 1;

/** Returns the health to show to an operator: `ok`, or the error code that blocks writes. */
export const shownHealthOf = (node: NodeStatus): string =>
  node.health === 'ok' && hasUnfinishedImport(node) ? 'IMPORT_UNFINISHED' : node.health;

/** Returns a warning with its remedy, or nothing. The node that has applied the most decides. */
export function importNotes(nodes: readonly NodeStatus[]): string[] {
  const [newest] = nodes.toSorted((a, b) => b.appliedIndex - a.appliedIndex);
  return newest !== undefined && hasUnfinishedImport(newest) ? [NOTE] : [];
}
