/**
 * Encodes what a node knows of continuous backups in the `metrics` of its status. Both are absent if no
 * backup has asked the node lately.
 *
 *     backup_archived_index    the log is archived at least up to this entry
 *     backup_silent_seconds    time since the last request
 *
 * Invariant: the metrics report the worst backup, so a healthy backup never hides a stuck one.
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

interface BackupProgress {
  readonly archived: number;
  readonly silentMs: number;
}

export function backupMetrics(backups: readonly BackupProgress[]): Record<string, number> {
  if (backups.length === 0) return {};
  return {
    backup_archived_index: Math.min(...backups.map(({ archived }) => archived)),
    backup_silent_seconds: Math.round(Math.max(...backups.map(({ silentMs }) => silentMs))) / 1_000,
  };
}

/** A backup asks the members in turn, so the newest report counts. */
export function backupProgressOf(nodes: readonly NodeStatus[]): BackupProgress | undefined {
  const reports = nodes.flatMap(({ metrics }) => {
    const { backup_archived_index: archived, backup_silent_seconds: seconds = 0 } = metrics;
    return archived === undefined ? [] : { archived, silentMs: seconds * 1_000 };
  });
  return reports.toSorted((a, b) => a.silentMs - b.silentMs)[0];
}
