/**
 * Reports a snapshot that does not fit in the `metrics` of a node's status, which every release decodes.
 *
 *     snapshot_needed_bytes     the disk space that the snapshot needs; absent unless the node lacks it
 *     snapshot_missing_bytes    how much of that the node cannot free by itself
 *     snapshot_lacking_copies   how many more voters must have the node's data before it may delete its own;
 *                               absent unless that would make the space
 *
 * A status needs no login, so only the node's log names its data directory.
 */
import { oneLine } from '../foundation/observability/text_lines.ts';
import { shellQuote } from '../foundation/wording/shell_quote.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';

export interface SnapshotShortage {
  readonly neededBytes: number;
  readonly missingBytes: number;
  readonly lackingCopies?: number | undefined;
}

export const DISCARD_RISK =
  'until the transfer ends, the sender may have the only copy, so the data may be lost if its disk fails';

const mib = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)} MiB`;

export function describeShortage(shortage: SnapshotShortage, id: number, directory = 'DIR'): string {
  const { neededBytes, missingBytes, lackingCopies } = shortage;
  const voters = lackingCopies === 1 ? '1 more voter confirms' : `${lackingCopies} more voters confirm`;
  const remedy =
    lackingCopies === undefined
      ? 'free'
      : `the node keeps its data until ${voters} an intact copy: restore the other voters or free`;
  const problem = `no disk space for a snapshot: it needs ${mib(neededBytes)}; ${remedy} ${mib(missingBytes)} more, and the node catches up by itself`;
  if (lackingCopies === undefined) return problem;
  const command = `kvorum member discard-copy ${id} --data ${oneLine(shellQuote(directory))}`;
  return `${problem}. As a last resort, run \`${command}\` on its host to delete its data first; ${DISCARD_RISK}`;
}

export function shortageMetrics(shortage: SnapshotShortage | undefined): Record<string, number> {
  if (shortage === undefined) return {};
  const { neededBytes, missingBytes, lackingCopies } = shortage;
  const metrics = { snapshot_needed_bytes: neededBytes, snapshot_missing_bytes: missingBytes };
  if (lackingCopies === undefined) return metrics;
  return { ...metrics, snapshot_lacking_copies: lackingCopies };
}

/** Returns a warning with its remedy for each node that lacks the space. */
export function snapshotNotes(nodes: readonly NodeStatus[]): string[] {
  return nodes.flatMap(({ id, metrics }) => {
    const { snapshot_needed_bytes: neededBytes, snapshot_missing_bytes: missingBytes = 0 } = metrics;
    if (neededBytes === undefined) return [];
    const shortage = { neededBytes, missingBytes, lackingCopies: metrics['snapshot_lacking_copies'] };
    return `node ${id} has ${describeShortage(shortage, id)}`;
  });
}
