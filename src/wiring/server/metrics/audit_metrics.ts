/** Metrics of the audit log (docs/audit.md). */

import type { Metrics } from '../../../foundation/observability/metrics/registry.ts';
import type { AuditLog } from '../../../security/audit/audit_log.ts';

export function addAuditMetrics(metrics: Metrics, log: AuditLog): void {
  metrics.counter('kvorum_audit_records_total', 'Records taken for the audit log.', () => log.stats.recorded);
  metrics.counter(
    'kvorum_audit_omitted_total',
    'Records that the audit log lacks because it had no room for them.',
    () => log.stats.omitted,
  );
  metrics.counter(
    'kvorum_audit_refused_calls_total',
    'Calls that were refused because the audit log could not record them.',
    () => log.stats.refused,
  );
  metrics.gauge(
    'kvorum_audit_waiting_bytes',
    'Bytes of records that wait to be written to the audit log.',
    () => log.stats.waitingBytes,
  );
  metrics.gauge('kvorum_audit_failing', '1 while the audit log cannot be written.', () =>
    Number(log.stats.isFailing),
  );
}
