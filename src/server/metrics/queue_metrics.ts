/**
 * The depth, lag and attempts of each queue, as the leader reports them.
 *
 * Invariants:
 * - A scrape returns the figures of the last count, and starts the next. An unscraped node counts nothing.
 * - Counting takes at most a tenth of the time, and covers every queue. view_queues.ts finds those in views.
 * - Attempts are current, and cover the queues that workers have called. A queue that its workers keep empty
 *   has no keys, so the count does not find it.
 * - A scrape names the first `MAX_NAMED_QUEUES` queues that its caller may read. The others share a series
 *   without the label `queue`. It is paused only if all of them are, and otherwise has the lag of those that
 *   are not, so an alert on the lag of a queue that is not paused fires for it too.
 */

import { ServiceChannel } from '../../api/service_channel.ts';
import { keyText } from '../../client/requests/key_range.ts';
import { createStore } from '../../client/store.ts';
import type { Store } from '../../client/types/store_types.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { Histogram } from '../../foundation/observability/metrics/instruments.ts';
import type { Labels, MetricsRegistry, Sample } from '../../foundation/observability/metrics/registry.ts';
import { TurnShare } from '../../foundation/pacing/turns.ts';
import type { Ports } from '../../foundation/ports.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import type { QueueFigures, UnreadableQueue } from '../../layers/queue/reports/queue_figures.ts';
import { nameOfQueue, type QueueName } from '../../layers/queue/reports/queue_names.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { QueueActivity } from '../../node/queues/activity.ts';
import type { Identity } from '../../service/identity.ts';
import { leaderCount } from './leader_count.ts';
import { rangeOf, ViewQueues } from './view_queues.ts';

const MAX_NAMED_QUEUES = 100;
const MAX_NAME_LENGTH = 100;

const STATES = ['ready', 'delayed', 'active', 'dead'] as const;
const RESULTS = ['done', 'failed', 'cancelled'] as const;

type Counted = QueueName & (QueueFigures | UnreadableQueue);

interface NamedActivity extends QueueName {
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

async function countQueues(node: KvorumNode, ports: Ports, inViews: ViewQueues): Promise<Counted[]> {
  const [{ queueNames }, { figuresOrProblemOf }, { queueView }] = await Promise.all([
    import('../../layers/queue/reads.ts'),
    import('../../layers/queue/reports/queue_figures.ts'),
    import('../../layers/queue/reports/queue_view.ts'),
  ]);
  const { limits } = node.parts.replication.config;
  const share = new TurnShare(ports);
  const storeOf = (view?: Uint8Array): Store => {
    const channel = queueView(new ServiceChannel(node.service), share, undefined, view?.length);
    const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
    return view === undefined ? store : store.withPrefix(view);
  };
  const store = storeOf();
  const figures: Counted[] = [];
  for (const name of (await queueNames(store, Number.POSITIVE_INFINITY)).names)
    figures.push(await figuresOrProblemOf(store, name));
  for (const { name, view } of await inViews.find(store, node.parts.queues.activities.keys()))
    figures.push({ ...(await figuresOrProblemOf(storeOf(view), name)), view });
  return figures;
}

/** In the order of the count: those in views come last. */
function activitiesOf(node: KvorumNode): NamedActivity[] {
  return [...node.parts.queues.activities]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([prefix, activity]) => {
      const queue = nameOfQueue(Buffer.from(prefix, 'latin1'));
      return queue === undefined ? [] : [{ ...queue, activity }];
    })
    .sort((a, b) => Number(a.view !== undefined) - Number(b.view !== undefined));
}

const labelsOf = ({ name, view }: QueueName): Labels =>
  view === undefined ? { queue: name } : { queue: name, view: keyText(storedKey(view)) };

export function addQueueMetrics(
  metrics: MetricsRegistry<Identity>,
  node: KvorumNode,
  ports: Ports,
  logger: Logger,
): void {
  const inViews = new ViewQueues();
  const lastCount = leaderCount('queues', { node, ports, logger }, () => countQueues(node, ports, inViews));
  /** Groups the queues into series: one for each queue that gets a name, and one for the others. */
  const seriesOf = <Queue extends QueueName>(viewer: Identity | undefined, all: readonly Queue[]) => {
    const series: Series<Queue>[] = [];
    const others: Queue[] = [];
    const mayName = (queue: Queue): boolean => {
      if (Math.max(queue.name.length, queue.view?.length ?? 0) > MAX_NAME_LENGTH) return false;
      const { start: key, end } = rangeOf(queue);
      return node.service.mayAccess(viewer, { key, end });
    };
    for (const queue of all)
      if (series.length < MAX_NAMED_QUEUES && mayName(queue))
        series.push({ labels: labelsOf(queue), queues: [queue] });
      else others.push(queue);
    return others.length === 0 ? series : [...series, { labels: {}, queues: others }];
  };
  const counted = metrics.perScrape((viewer) => {
    const figures = lastCount() ?? [];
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
        return lagging.reduce((longest, { lagMs }) => Math.max(longest, lagMs), 0) / 1_000;
      }),
  );
  metrics.gauge('kvorum_queue_paused', '1 while a queue is paused.', () =>
    samplesOf(counted().readable, (queues) => Number(arePaused(queues))),
  );
  metrics.gauge('kvorum_queue_overdue_schedules', 'Schedules of a queue whose next run is due.', () =>
    samplesOf(counted().readable, (queues) => sumOf(queues, (one) => one.overdueSchedules)),
  );
  const activities = metrics.perScrape((viewer) => seriesOf(viewer, activitiesOf(node)));
  metrics.counter(
    'kvorum_queue_attempts_total',
    'Attempts that have ended, by result: done, failed or cancelled.',
    () =>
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
