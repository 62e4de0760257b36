/**
 * The depth of each queue and the wait of its oldest job, as the leader reports them.
 *
 * Invariants:
 * - A scrape returns the figures of the last count, and starts the next. An unscraped node counts nothing.
 * - Counting takes at most a tenth of the time, and covers the first `MAX_QUEUES` queues by name.
 */

import { ServiceChannel } from '../../api/service_channel.ts';
import { createStore } from '../../client/store.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Metrics } from '../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { QueueLength } from '../../layers/queue/types.ts';
import type { KvorumNode } from '../../node/node.ts';

const MAX_QUEUES = 100;
const MAX_NAME_LENGTH = 100;
const PAUSE_FACTOR = 9;

interface QueueFigures {
  readonly queue: string;
  readonly length: QueueLength;
  readonly lagMs: number;
  readonly isPaused: boolean;
}

async function countQueues(node: KvorumNode, ports: Ports): Promise<QueueFigures[]> {
  const [{ queue }, { queueNames }] = await Promise.all([
    import('../../layers/queue.ts'),
    import('../../layers/queue/reads.ts'),
  ]);
  const { limits } = node.parts.replication.config;
  const channel = new ServiceChannel(node.service);
  const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
  const figures: QueueFigures[] = [];
  for (const name of (await queueNames(store, MAX_QUEUES)).names) {
    if (name.length > MAX_NAME_LENGTH) continue;
    const jobs = queue(store, name);
    const [length, lagMs, isPaused] = await Promise.all([jobs.length(), jobs.lagMs(), jobs.isPaused()]);
    figures.push({ queue: name, length, lagMs, isPaused });
  }
  return figures;
}

export function addQueueMetrics(metrics: Metrics, node: KvorumNode, ports: Ports, logger: Logger): void {
  const { clock } = ports;
  let figures: readonly QueueFigures[] = [];
  let nextCountMs = 0;
  const count = async (): Promise<void> => {
    const startMs = clock.monotonicMs();
    nextCountMs = Number.POSITIVE_INFINITY;
    figures = await countQueues(node, ports).catch((error: unknown) => {
      if (!node.parts.replication.closed) logger.warn('the queues could not be counted', { error });
      return [];
    });
    nextCountMs = clock.monotonicMs() + PAUSE_FACTOR * (clock.monotonicMs() - startMs);
  };
  const queues = metrics.perScrape(() => {
    if (node.parts.replication.raft.role !== 'leader') figures = [];
    else if (clock.monotonicMs() >= nextCountMs) void count();
    return figures;
  });
  metrics.gauge('kvorum_queue_jobs', 'Jobs of a queue, by state.', () =>
    queues().flatMap(({ queue, length }) =>
      Object.entries(length).map(([state, value]) => ({ labels: { queue, state }, value })),
    ),
  );
  metrics.gauge('kvorum_queue_oldest_job_seconds', "How long a queue's oldest ready job has waited.", () =>
    queues().map(({ queue, lagMs }) => ({ labels: { queue }, value: lagMs / 1_000 })),
  );
  metrics.gauge('kvorum_queue_paused', '1 while a queue is paused.', () =>
    queues().map(({ queue, isPaused }) => ({ labels: { queue }, value: Number(isPaused) })),
  );
}
