/**
 * The depth, lag and attempts of each queue, as the leader reports them.
 *
 * Invariants:
 * - A scrape returns the figures of the last count, and starts the next. An unscraped node counts nothing.
 * - Counting takes at most a tenth of the time, and covers the first `MAX_QUEUES` queues by name.
 * - Attempts are current, and cover as many of the queues that workers have called. A queue that its workers
 *   keep empty has no keys, so the count does not find it.
 * - A scrape names only the queues that its caller may read. The others share a series without the label
 *   `queue`. It is paused only if all of them are, and otherwise has the lag of those that are not, so an
 *   alert on the lag of a queue that is not paused fires for it too.
 */

import type { QueueFigures, UnreadableQueue } from '../../api/queue_figures.ts';
import { prefixOfQueue, queueOfPrefix } from '../../api/queue_names.ts';
import { ServiceChannel } from '../../api/service_channel.ts';
import { createStore } from '../../client/store.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { Histogram } from '../../foundation/observability/metrics/instruments.ts';
import type { Labels, MetricsRegistry, Sample } from '../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../foundation/ports.ts';
import { TurnShare } from '../../foundation/turns.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { QueueActivity } from '../../node/queues/activity.ts';
import type { Identity } from '../../service/identity.ts';
import { QueueKeys } from '../../wire/queue/job_keys.ts';

const MAX_QUEUES = 100;
const MAX_NAME_LENGTH = 100;
const PAUSE_FACTOR = 9;

const STATES = ['ready', 'delayed', 'active', 'dead'] as const;
const RESULTS = ['done', 'failed'] as const;

type Counted = QueueFigures | UnreadableQueue;

interface NamedActivity {
  readonly name: string;
  readonly activity: QueueActivity;
}

interface Series<Queue> {
  readonly labels: Labels;
  /** Never empty. */
  readonly queues: readonly Queue[];
}

const samplesOf = <Queue, Value>(
  series: readonly Series<Queue>[],
  read: (queues: readonly Queue[]) => Value,
): Sample<Value>[] => series.map(({ labels, queues }) => ({ labels, value: read(queues) }));

const sumOf = <Queue>(queues: readonly Queue[], read: (queue: Queue) => number): number =>
  queues.reduce((sum, queue) => sum + read(queue), 0);

const arePaused = (queues: readonly QueueFigures[]): boolean => queues.every(({ paused }) => paused);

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

function activitiesOf(node: KvorumNode): NamedActivity[] {
  return [...node.parts.queues.activities]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([prefix, activity]) => {
      const name = queueOfPrefix(Buffer.from(prefix, 'latin1'));
      return name === undefined || name.length > MAX_NAME_LENGTH ? [] : [{ name, activity }];
    })
    .slice(0, MAX_QUEUES);
}

export function addQueueMetrics(
  metrics: MetricsRegistry<Identity>,
  node: KvorumNode,
  ports: Ports,
  logger: Logger,
): void {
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
  /** Groups the queues into series: one for each queue that the viewer may read, and one for the others. */
  const seriesOf = <Queue extends { name: string }>(viewer: Identity | undefined, all: readonly Queue[]) => {
    const isNamed = (name: string): boolean => {
      const { start: key, end } = new QueueKeys(prefixOfQueue(name)).all;
      return node.service.mayAccess(viewer, { key, end });
    };
    const groups = Map.groupBy(all, ({ name }) => (isNamed(name) ? name : undefined));
    return Array.from(
      groups,
      ([queue, queues]): Series<Queue> => ({ labels: queue === undefined ? {} : { queue }, queues }),
    );
  };
  const counted = metrics.perScrape((viewer) => {
    if (node.parts.replication.raft.role !== 'leader') figures = [];
    else if (clock.monotonicMs() >= nextCountMs) void count();
    const readable = figures.flatMap((one) => ('problem' in one ? [] : one));
    return { all: seriesOf(viewer, figures), readable: seriesOf(viewer, readable) };
  });
  metrics.gauge('kvorum_queue_unreadable', '1 while damaged keys keep a queue from being counted.', () =>
    samplesOf(counted().all, (queues) => Number(queues.some((one) => 'problem' in one))),
  );
  metrics.gauge('kvorum_queue_jobs', 'Jobs of a queue, by state.', () =>
    counted().readable.flatMap(({ labels, queues }) =>
      STATES.map((state) => ({ labels: { ...labels, state }, value: sumOf(queues, (one) => one[state]) })),
    ),
  );
  metrics.gauge(
    'kvorum_queue_oldest_job_seconds',
    "How long a queue's oldest ready job or overdue run has waited.",
    () =>
      samplesOf(counted().readable, (queues) => {
        const lagging = arePaused(queues) ? queues : queues.filter(({ paused }) => !paused);
        return Math.max(...lagging.map(({ lagMs }) => lagMs)) / 1_000;
      }),
  );
  metrics.gauge('kvorum_queue_paused', '1 while a queue is paused.', () =>
    samplesOf(counted().readable, (queues) => Number(arePaused(queues))),
  );
  metrics.gauge('kvorum_queue_overdue_schedules', 'Schedules of a queue whose next run is due.', () =>
    samplesOf(counted().readable, (queues) => sumOf(queues, (one) => one.overdueSchedules)),
  );
  const activities = metrics.perScrape((viewer) => seriesOf(viewer, activitiesOf(node)));
  metrics.counter('kvorum_queue_attempts_total', 'Attempts that have ended, by result: done or failed.', () =>
    activities().flatMap(({ labels, queues }) =>
      RESULTS.map((result) => ({
        labels: { ...labels, result },
        value: sumOf(queues, ({ activity }) => activity.attempts[result]),
      })),
    ),
  );
  metrics.histogram('kvorum_queue_wait_seconds', 'Time from when a job is ready until its claim.', () =>
    samplesOf(activities(), (queues) => Histogram.sumOf(queues.map(({ activity }) => activity.waits))),
  );
  metrics.histogram(
    'kvorum_queue_run_seconds',
    'Time from a claim until the attempt is done or failed.',
    () => samplesOf(activities(), (queues) => Histogram.sumOf(queues.map(({ activity }) => activity.runs))),
  );
}
