/** Metrics for the client ports: connections, traffic, rejections and response memory. */

import type { ClientTraffic } from '../../../api/client_traffic.ts';
import type { RejectionLog } from '../../../api/connection_limits.ts';
import type { RequestBudget } from '../../../api/request_budget.ts';
import type { ResponseBudget } from '../../../api/response_budget.ts';
import type { Metrics, Sample } from '../../../foundation/observability/metrics/registry.ts';

export interface ClientMetricSources {
  readonly traffic: ClientTraffic;
  readonly responseBudget: ResponseBudget;
  readonly requests: RequestBudget;
  readonly bounds: RejectionLog;
}

export function addClientMetrics(metrics: Metrics, sources: ClientMetricSources): void {
  const { traffic, responseBudget, requests, bounds } = sources;
  const protocols = Object.entries(traffic.protocols);
  const byProtocol = (read: (one: (typeof protocols)[number][1]) => number): Sample<number>[] =>
    protocols.map(([protocol, one]) => ({ labels: { protocol }, value: read(one) }));
  metrics.gauge('kvorum_connections', 'Connections of clients, by protocol.', () =>
    byProtocol(({ open }) => open.size),
  );
  metrics.counter('kvorum_connections_accepted_total', 'Connections that clients have opened.', () =>
    byProtocol(({ accepted }) => accepted),
  );
  metrics.counter('kvorum_client_received_bytes_total', 'Bytes from clients.', () =>
    byProtocol(({ receivedBytes }) => receivedBytes),
  );
  metrics.counter('kvorum_client_sent_bytes_total', 'Bytes to clients.', () =>
    byProtocol(({ sentBytes }) => sentBytes),
  );
  metrics.counter(
    'kvorum_client_refusals_total',
    'How often a connection or a stream of a client was refused, by what refused it.',
    () => Object.entries(bounds.counts).map(([limit, value]) => ({ labels: { limit }, value })),
  );
  metrics.gauge(
    'kvorum_requests_held_bytes',
    'Memory of requests that are arriving, and of large ones that are running.',
    () => requests.heldBytes,
  );
  metrics.gauge(
    'kvorum_answers_held_bytes',
    'Memory of answers that are being made or that clients have not read yet.',
    () => responseBudget.heldBytes,
  );
  metrics.gauge(
    'kvorum_reads_waiting_for_memory',
    'Reads that wait for memory for their answers.',
    () => responseBudget.waitingReads,
  );
}
