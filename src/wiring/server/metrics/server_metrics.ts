/** Assembles a server's metrics from all modules. docs/metrics.md lists them. */

import { CallMetrics } from '../../../foundation/observability/call_metrics.ts';
import type { Logger } from '../../../foundation/observability/logger.ts';
import { MetricsRegistry } from '../../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { KvorumNode } from '../../../node/node.ts';
import type { ServerSecurity } from '../security/server_security.ts';
import { addEtcdMetrics } from './etcd_metrics.ts';
import { addMemberMetrics } from './member_metrics.ts';
import { addCertificateMetrics, addStateMetrics, addStatusMetrics } from './node_metrics.ts';
import { addProcessMetrics } from './process_metrics.ts';
import { addPeerMetrics, addRaftMetrics } from './raft_metrics.ts';
import { addStorageMetrics } from './storage_metrics.ts';

export interface ServerMetrics {
  /** Other components register their families here. */
  readonly registry: MetricsRegistry;
  /** Middleware to install in the service pipeline. */
  readonly calls: CallMetrics;
  close(): void;
}

export interface ServerMetricsOptions {
  readonly node: KvorumNode;
  readonly guards: ServerSecurity;
  readonly ports: Ports;
  readonly logger: Logger;
}

export function serverMetrics({ node, guards, ports, logger }: ServerMetricsOptions): ServerMetrics {
  const registry = new MetricsRegistry((metric, error) =>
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
  addEtcdMetrics(registry, parts);
  const close = addProcessMetrics(registry, ports);
  return { registry, calls, close };
}
