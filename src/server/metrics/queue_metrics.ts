/**
 * The depth, lag and attempts of each queue, as the leader reports them.
 *
 * Invariants:
 * - A scrape returns the figures of the last count, and starts the next. An unscraped node counts nothing.
 * - Counting takes at most a tenth of the time, and covers the first `MAX_QUEUES` queues by name.
 * - Attempts are current, and cover as many of the queues that workers have called. A queue that its workers
 *   keep empty has no keys, so the count does not find it.
 */

import type { QueueFigures, UnreadableQueue } from '../../api/queue_figures.ts';
import { queueOfPrefix } from '../../api/queue_names.ts';
import { ServiceChannel } from '../../api/service_channel.ts';
import { createStore } from '../../client/store.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Metrics } from '../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../foundation/ports.ts';
import { TurnShare } from '../../foundation/turns.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { QueueActivity } from '../../node/queues/activity.ts';

const MAX_QUEUES = 100;
const MAX_NAME_LENGTH = 100;
const PAUSE_FACTOR = 9;

const STATES = ['ready', 'delayed', 'active', 'dead'] as const;

type Counted = QueueFigures | UnreadableQueue;

async function countQueues(node: KvorumNode, ports: Ports): Promise<Counted[]> {
  const [{ queueNames }, { figuresOrProblemOf }, { queueView }] = await Promise.all([
    import('../../layers/queue/reads.ts'),
    import('../../api/queue_figures.ts'),
    import('../../api/queue_view.ts'),
  ]);
  const { limits } = node.parts.replication.config;
  const channel = queueView(new ServiceChannel(node.service), new TurnShare(ports));
  const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
  const figures: Counted[] = [];
  for (const name of (await queueNames(store, MAX_QUEUES)).names)
    if (name.length <= MAX_NAME_LENGTH) figures.push(await figuresOrProblemOf(store, name));
  return figures;
}

function activitiesOf(node: KvorumNode): { readonly queue: string; readonly activity: QueueActivity }[] {
  return [...node.parts.queues.activities]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([prefix, activity]) => {
      const queue = queueOfPrefix(Buffer.from(prefix, 'latin1'));
      return queue === undefined || queue.length > MAX_NAME_LENGTH ? [] : [{ queue, activity }];
    })
    .slice(0, MAX_QUEUES);
}

export function addQueueMetrics(metrics: Metrics, node: KvorumNode, ports: Ports, logger: Logger): void {
  const { clock } = ports;
  let figures: readonly Counted[] = [];
  let nextCountMs = 0;
  const count = async (): Promise<void> => {
    const startMs = clock.monotonicMs();
    nextCountMs = Number.POSITIVE_INFINITY;
    figures = await countQueues(node, ports).catch((error: unknown) => {
      if (!node.parts.replication.health.facts.isStopping)
        logger.warn('the queues could not be counted', { error });
      return [];
    });
    nextCountMs = clock.monotonicMs() + PAUSE_FACTOR * (clock.monotonicMs() - startMs);
  };
  const counted = metrics.perScrape(() => {
    if (node.parts.replication.raft.role !== 'leader') figures = [];
    else if (clock.monotonicMs() >= nextCountMs) void count();
    return figures;
  });
  const queues = (): QueueFigures[] => counted().flatMap((one) => ('problem' in one ? [] : one));
  metrics.gauge('kvorum_queue_unreadable', '1 while damaged keys keep a queue from being counted.', () =>
    counted().map((one) => ({ labels: { queue: one.name }, value: Number('problem' in one) })),
  );
  metrics.gauge('kvorum_queue_jobs', 'Jobs of a queue, by state.', () =>
    queues().flatMap((one) =>
      STATES.map((state) => ({ labels: { queue: one.name, state }, value: one[state] })),
    ),
  );
  metrics.gauge(
    'kvorum_queue_oldest_job_seconds',
    "How long a queue's oldest ready job or overdue run has waited.",
    () => queues().map(({ name: queue, lagMs }) => ({ labels: { queue }, value: lagMs / 1_000 })),
  );
  metrics.gauge('kvorum_queue_paused', '1 while a queue is paused.', () =>
    queues().map(({ name: queue, paused }) => ({ labels: { queue }, value: Number(paused) })),
  );
  metrics.gauge('kvorum_queue_overdue_schedules', 'Schedules of a queue whose next run is due.', () =>
    queues().map(({ name: queue, overdueSchedules }) => ({ labels: { queue }, value: overdueSchedules })),
  );
  const activities = metrics.perScrape(() => activitiesOf(node));
  metrics.counter('kvorum_queue_attempts_total', 'Attempts that have ended, by result: done or failed.', () =>
    activities().flatMap(({ queue, activity }) =>
      Object.entries(activity.attempts).map(([result, value]) => ({ labels: { queue, result }, value })),
    ),
  );
  metrics.histogram('kvorum_queue_wait_seconds', 'Time from when a job is ready until its claim.', () =>
    activities().map(({ queue, activity }) => ({ labels: { queue }, value: activity.waits })),
  );
  metrics.histogram(
    'kvorum_queue_run_seconds',
    'Time from a claim until the attempt is done or failed.',
    () => activities().map(({ queue, activity }) => ({ labels: { queue }, value: activity.runs })),
  );
}
