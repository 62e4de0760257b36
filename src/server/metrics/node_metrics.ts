/** Node-level metrics: health, storage use, and state such as watches, leases, sessions and quotas. */

import type { Metrics, Sample } from '../../foundation/observability/metrics/registry.ts';
import type { AlarmType } from '../../kv/model/command.ts';
import type { NodeParts } from '../../node/node.ts';
import type { TlsCredentials } from '../../security/tls/tls_credentials.ts';
import { conditionOf, PARTS, STATES } from '../../service/condition.ts';
import { DISK_WAIT_METRIC } from '../../service/member_metrics.ts';
import { hasUnfinishedImport } from '../../service/unfinished_import.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const ALARM_TYPES: readonly AlarmType[] = ['nospace', 'corrupt'];

/** Registers the metrics derived from `NodeStatus`. */
export function addStatusMetrics(metrics: Metrics, status: () => NodeStatus): void {
  metrics.gauge('kvorum_up', 'Always 1 while the node is up.', () => 1);
  metrics.gauge('kvorum_build_info', '1, with the version of Kvorum as a label.', () => [
    { labels: { version: status().version }, value: 1 },
  ]);
  metrics.gauge(
    'kvorum_healthy',
    '0 while the node is full, stalled, damaged, slow or behind, or once it is removed; otherwise 1.',
    () => Number(status().health === 'ok'),
  );
  metrics.gauge('kvorum_disk_stalled', "1 while the node's disk does not answer.", () =>
    Number(conditionOf(status()).pace === 'stalled'),
  );
  metrics.gauge('kvorum_condition', "1 for the current state of each part of the node's condition.", () => {
    const condition = conditionOf(status());
    return PARTS.flatMap((part) =>
      STATES[part].map((state) => ({ labels: { part, state }, value: Number(condition[part] === state) })),
    );
  });
  metrics.gauge(
    'kvorum_disk_wait_seconds',
    'How long the node has been waiting for its disk.',
    () => status().metrics[DISK_WAIT_METRIC] ?? 0,
  );
  metrics.gauge(
    'kvorum_import_unfinished',
    '1 while the cluster rejects writes because an import from etcd is unfinished.',
    () => Number(hasUnfinishedImport(status())),
  );
  metrics.gauge('kvorum_uptime_seconds', 'Time since the node started.', () => status().uptimeMs / 1_000);
  metrics.gauge(
    'kvorum_revision',
    'Revision of the newest change that is applied here.',
    () => status().revision,
  );
  metrics.gauge(
    'kvorum_compact_revision',
    'Compaction revision; earlier history may be unavailable.',
    () => status().compactRevision,
  );
  metrics.gauge('kvorum_data_bytes', 'Bytes of tables, memtables and log.', () => status().dataBytes);
  metrics.gauge('kvorum_alarms', 'Active alarms of the cluster, by type.', () =>
    ALARM_TYPES.map((type) => ({
      labels: { type },
      value: status().alarms.filter((alarm) => alarm.type === type).length,
    })),
  );
}

export function addStateMetrics(
  metrics: Metrics,
  { storage, watches, checks, replication, caches }: NodeParts,
): void {
  const { stateMachine } = storage;
  metrics.counter(
    'kvorum_hash_ranges_confirmed_total',
    'Key ranges whose hash a peer has confirmed.',
    () => checks.hashes.confirmedRanges,
  );
  metrics.gauge(
    'kvorum_clock_offset_seconds',
    'Store clock minus wall clock. Beyond 2 seconds either way, the node rejects point-in-time reads.',
    () => replication.clockCheck.status.offsetMs / 1_000,
  );
  metrics.gauge(
    'kvorum_disk_free_bytes',
    'Free disk space for the data directory.',
    () => replication.health.facts.space?.freeBytes,
  );
  metrics.gauge(
    'kvorum_disk_reserve_in_use',
    '1 while the node uses its reserved disk space because the disk is full.',
    () => Number(replication.health.condition.space === 'full'),
  );
  metrics.gauge('kvorum_watches', 'Open watches.', () => watches.count);
  metrics.gauge(
    'kvorum_watches_behind',
    'Lagging watches that are catching up from history.',
    () => watches.laggingCount,
  );
  metrics.gauge(
    'kvorum_watch_queued_bytes',
    'Bytes of events not yet consumed by watchers.',
    () => watches.queuedBytes,
  );
  metrics.gauge(
    'kvorum_storage_version_cache_bytes',
    'Memory for the version numbers of overwritten keys.',
    () => stateMachine.versionCache.sizeBytes,
  );
  metrics.gauge('kvorum_leases', 'Leases.', () => stateMachine.leases.size);
  metrics.gauge(
    'kvorum_sessions',
    'Sessions of clients that are kept for exactly-once retries.',
    () => stateMachine.sessionCount,
  );
  metrics.counter('kvorum_cache_evictions_total', 'Cache entries evicted by this node.', caches.evictions);
  metrics.gauge('kvorum_quotas', 'Prefixes with a quota.', () => stateMachine.quotas.list.length);
  metrics.gauge('kvorum_quota_highest_use_ratio', 'Highest usage ratio of any quota; 1 is full.', () =>
    highestUsageRatio(stateMachine.quotas.list),
  );
}

interface QuotaWithUsage {
  readonly maxBytes: number;
  readonly maxKeys: number;
  readonly bytes: number;
  readonly keys: number;
  readonly countingFrom: number;
}

/**
 * Returns the highest usage ratio of any quota, or undefined if no quota with a limit has been counted yet.
 */
export function highestUsageRatio(quotas: readonly QuotaWithUsage[]): number | undefined {
  let highest: number | undefined;
  for (const { maxBytes, maxKeys, bytes, keys, countingFrom } of quotas) {
    if (countingFrom !== 0 || (maxBytes === 0 && maxKeys === 0)) continue;
    const use = Math.max(maxBytes === 0 ? 0 : bytes / maxBytes, maxKeys === 0 ? 0 : keys / maxKeys);
    highest = Math.max(highest ?? 0, use);
  }
  return highest;
}

/** @param sources The certificates, keyed by the value of the `use` label. */
export function addCertificateMetrics(
  metrics: Metrics,
  sources: Readonly<Record<string, TlsCredentials | undefined>>,
): void {
  metrics.gauge(
    'kvorum_certificate_expiry_time_seconds',
    'Earliest expiry of the certificate chain, CAs and revocation lists, in seconds since 1970.',
    () =>
      Object.entries(sources).flatMap(([use, credentials]): Sample<number>[] => {
        const earliest = credentials?.material.expiries[0];
        return earliest === undefined ? [] : [{ labels: { use }, value: earliest.untilMs / 1_000 }];
      }),
  );
}
