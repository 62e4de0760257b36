/** Assembles a server's metrics from all modules. docs/reference/metrics.md lists them. */

import { outcomeCode } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { Histogram } from '../../foundation/observability/metrics/instruments.ts';
import {
  type Metrics,
  MetricsRegistry,
  type Sample,
} from '../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { Identity } from '../../service/identity.ts';
import type { ServerSecurity } from '../security/server_security.ts';
import { addEtcdMetrics } from './etcd_metrics.ts';
import { addLogMetrics } from './log_metrics.ts';
import { addMemoryMetrics } from './memory_metrics.ts';
import { addCertificateMetrics, addStateMetrics, addStatusMetrics } from './node_metrics.ts';
import { addProcessMetrics } from './process_metrics.ts';
import { addQueueMetrics } from './queue_metrics.ts';
import { addMemberMetrics, addPeerMetrics, addRaftMetrics } from './raft_metrics.ts';
import { addStorageMetrics } from './storage_metrics.ts';

interface ServerMetrics {
  /** Other components register their families here. */
  readonly registry: MetricsRegistry<Identity>;
  /** Middleware to install in the service pipeline. */
  readonly calls: CallMetrics;
  close(): void;
}

export function serverMetrics(
  node: KvorumNode,
  guards: ServerSecurity,
  ports: Ports,
  logger: Logger,
): ServerMetrics {
  const registry = new MetricsRegistry<Identity>((metric, error) =>
    logger.warn('a metric could not be read', { metric, error }),
  );
  const { parts } = node;
  const calls = new CallMetrics();
  calls.addTo(registry);
  const status = registry.perScrape(() => node.service.status());
  addStatusMetrics(registry, status);
  addMemberMetrics(registry, status, () => node.service.knownMembers().map(({ id }) => id));
  addStateMetrics(registry, parts);
  addCertificateMetrics(registry, { clients: guards.tls.credentials, peers: guards.peerTls?.credentials });
  addRaftMetrics(registry, parts);
  addPeerMetrics(registry, parts);
  addStorageMetrics(registry, () => parts.storage.engine.stats());
  addMemoryMetrics(registry, parts.storage.memory);
  addEtcdMetrics(registry, parts);
  addQueueMetrics(registry, node, ports, logger);
  addLogMetrics(registry, node, ports, logger);
  const close = addProcessMetrics(registry, ports);
  return { registry, calls, close };
}

/** Histogram bucket bounds, in seconds. */
const BOUNDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

interface MethodStats {
  running: number;
  readonly seconds: Histogram;
  readonly codes: Map<string, number>;
}

/**
 * Middleware that measures service calls: counts by method and result code, durations, and calls in flight.
 *
 * Invariants:
 * - Label cardinality is bounded by the number of service methods and error codes.
 * - A write rejected by the state machine is counted under its rejection code.
 */
class CallMetrics {
  readonly #methods = new Map<string, MethodStats>();

  begin({ operation }: { readonly operation: string }): void {
    this.#statsFor(operation).running++;
  }

  end({ operation }: { readonly operation: string }, tookMs: number, error: unknown, answer: unknown): void {
    const method = this.#statsFor(operation);
    const code = outcomeCode(error, answer);
    method.running--;
    method.codes.set(code, (method.codes.get(code) ?? 0) + 1);
    method.seconds.observe(tookMs / 1_000);
  }

  addTo(metrics: Metrics): void {
    metrics.counter('kvorum_calls_total', 'Completed client calls, by error code or OK.', () =>
      this.#counts(),
    );
    metrics.gauge('kvorum_calls_running', 'Calls in progress.', () =>
      this.#samples((method) => method.running),
    );
    metrics.histogram('kvorum_call_duration_seconds', 'Latency of calls.', () =>
      this.#samples((method) => method.seconds),
    );
  }

  *#counts(): Generator<Sample<number>> {
    for (const [name, { codes }] of this.#methods)
      for (const [code, value] of codes) yield { labels: { method: name, code }, value };
  }

  *#samples<Value>(read: (method: MethodStats) => Value): Generator<Sample<Value>> {
    for (const [name, method] of this.#methods) yield { labels: { method: name }, value: read(method) };
  }

  #statsFor(operation: string): MethodStats {
    const known = this.#methods.get(operation);
    if (known !== undefined) return known;
    const fresh: MethodStats = { running: 0, seconds: new Histogram(BOUNDS), codes: new Map() };
    this.#methods.set(operation, fresh);
    return fresh;
  }
}
