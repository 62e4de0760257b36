/** The metrics of an archiver, which the command and a member with `backup` serve. */
import type { Metrics } from '../../foundation/observability/metrics/registry.ts';
import type { Archiver } from './archiver.ts';

export type ArchiverView = Pick<Archiver, 'state' | 'progress' | 'problem' | 'damageCount'>;

export function addArchiverMetrics(metrics: Metrics, view: () => ArchiverView, nowMs: () => number): void {
  const ofProgress = (
    name: string,
    help: string,
    read: (progress: NonNullable<ArchiverView['progress']>) => number,
  ): void =>
    metrics.gauge(name, help, () => {
      const { progress } = view();
      return progress && read(progress);
    });
  metrics.gauge('kvorum_backup_active', '1 if this archiver is active, 0 if it is on standby.', () =>
    Number(view().state === 'archiving'),
  );
  metrics.gauge('kvorum_backup_failing', '1 if the archiver is failing; see its log for the cause.', () =>
    Number(view().problem !== ''),
  );
  metrics.counter(
    'kvorum_backup_damage_total',
    'Number of times an archive object was found missing or corrupt.',
    () => view().damageCount,
  );
  ofProgress(
    'kvorum_backup_lag_seconds',
    'Backup lag: all writes older than this are archived.',
    ({ confirmedMs }) => (confirmedMs === 0 ? Number.NaN : Math.max(0, nowMs() - confirmedMs) / 1_000),
  );
  ofProgress(
    'kvorum_backup_lag_entries',
    'Log entries that are not archived yet.',
    ({ clusterIndex, index }) => clusterIndex - index,
  );
  ofProgress(
    'kvorum_backup_waiting_bytes',
    'Bytes of fetched log waiting to be archived.',
    ({ waitingBytes }) => waitingBytes,
  );
  ofProgress(
    'kvorum_backup_gaps',
    "Number of gaps in the archive's restorable time range.",
    ({ gaps = 0 }) => gaps,
  );
}
