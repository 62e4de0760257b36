/**
 * Renders `/metrics` for its caller, whose login decides which queues it names (queue_metrics.ts).
 *
 * Invariant: a scrape never fails for its login, because alerts need it most when a login is impossible, as
 * without a leader. It is then served as to a caller without a login.
 */
import type { HttpHead } from '../../api/http/exchange.ts';
import { callOptionsOf } from '../../api/rest/sign_in.ts';
import { KvError } from '../../foundation/errors.ts';
import { type MetricsRegistry, prometheusText } from '../../foundation/observability/metrics/registry.ts';
import { callerOf } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';

const LOGIN_TIMEOUT_MS = 1_000;

export async function scrape(
  service: Service,
  metrics: MetricsRegistry<Identity>,
  request: HttpHead,
): Promise<string> {
  return prometheusText(metrics.collect(await scraperOf(service, request)));
}

async function scraperOf(service: Service, request: HttpHead): Promise<Identity | undefined> {
  const { leader, nodeId } = service.summary();
  // Only the leader reports queues, so other nodes save the cost of a password's hash.
  if (leader !== nodeId || !service.auth.isEnforced()) return undefined;
  const caller = callerOf('rest', request.remote);
  try {
    const call = { caller, request: request.context, timeoutMs: LOGIN_TIMEOUT_MS };
    return (await callOptionsOf(service, request, call)).identity;
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    return undefined;
  }
}
