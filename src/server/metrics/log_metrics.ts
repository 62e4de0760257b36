/**
 * The lag of the consumers of `kvorum/log`, as the leader counts it (leader_count.ts).
 *
 * Invariants:
 * - The count covers all logs, but a scrape sees at most `MAX_NAMED` consumers and one value for the others.
 * - A scrape names only the logs that its caller may read. The others share a series without labels, which
 *   has their largest values, so that an alert fires for them too.
 */
import { parsedBytesOf } from '../../api/rest/routing/heap_share.ts';
import { ServiceChannel } from '../../api/service_channel.ts';
import { encodeTuple } from '../../client/requests/tuples.ts';
import { createStore } from '../../client/store.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Labels, MetricsRegistry } from '../../foundation/observability/metrics/registry.ts';
import type { Ports } from '../../foundation/ports.ts';
import { bytesBelow } from '../../foundation/tuple_layout.ts';
import { nextTurn, TurnShare } from '../../foundation/turns.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { Identity } from '../../service/identity.ts';
import { leaderCount } from './leader_count.ts';

const MAX_NAMED = 100;
const MAX_NAME_LENGTH = 100;
const NAMES_PER_PAGE = 20;
/** Enough for some 40,000 consumers of one log. */
const MAX_PARSED_BYTES = 8 * 1024 * 1024;
/** Bounds the heap. Further consumers report their lag, but no stall. */
const MAX_FOLLOWED = 50_000;

interface Lag {
  readonly entries: number;
  readonly stalledMs: number;
}
interface Count {
  readonly named: (Lag & { readonly labels: Readonly<Record<'log' | 'consumer', string>> })[];
  rest: Lag | undefined;
  unreadable: number;
  /** When a count first saw each consumer with a lag at its present position. */
  readonly sinceMs: Map<string, number>;
}

const largest = (a: Lag | undefined, b: Lag): Lag => ({
  entries: Math.max(a?.entries ?? 0, b.entries),
  stalledMs: Math.max(a?.stalledMs ?? 0, b.stalledMs),
});

async function countLogs(node: KvorumNode, ports: Ports, last: Count | undefined): Promise<Count> {
  const [{ layerNames }, { figuresIfConsumed, logFiguresOrProblemOf }, { logChannel }] = await Promise.all([
    import('../../layers/layer_names.ts'),
    import('../../api/log_figures.ts'),
    import('../../api/log_channel.ts'),
  ]);
  let parsedBytes = 0;
  const channel = logChannel(new ServiceChannel(node.service), new TurnShare(ports), (value) => {
    parsedBytes += parsedBytesOf(value);
    if (parsedBytes > MAX_PARSED_BYTES)
      throw new KvError('REQUEST_TOO_LARGE', 'the log is too large to count');
  });
  const { limits } = node.parts.replication.config;
  const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
  const count: Count = { named: [], rest: undefined, unreadable: 0, sinceMs: new Map() };
  const add = (log: string, consumer: string, position: string, entries: number): void => {
    const [place, nowMs] = [JSON.stringify([log, consumer, position]), ports.clock.monotonicMs()];
    const sinceMs = (entries > 0 ? last?.sinceMs.get(place) : undefined) ?? nowMs;
    if (entries > 0 && count.sinceMs.size < MAX_FOLLOWED) count.sinceMs.set(place, sinceMs);
    const lag = { entries, stalledMs: nowMs - sinceMs };
    if (count.named.length < MAX_NAMED && Math.max(log.length, consumer.length) <= MAX_NAME_LENGTH)
      count.named.push({ ...lag, labels: { log, consumer } });
    else count.rest = largest(count.rest, lag);
  };
  for (let cursor: string | undefined = ''; cursor !== undefined;) {
    parsedBytes = 0;
    const page = await layerNames('log', store, NAMES_PER_PAGE, cursor);
    for (const log of page.names) {
      parsedBytes = 0;
      const figures = await logFiguresOrProblemOf(store, log, figuresIfConsumed);
      if (figures !== undefined && 'problem' in figures) count.unreadable++;
      else for (const { name, position, lag } of figures?.consumers ?? []) add(log, name, position, lag);
      await nextTurn(ports.timers);
    }
    cursor = page.cursor;
  }
  return count;
}

export function addLogMetrics(
  metrics: MetricsRegistry<Identity>,
  node: KvorumNode,
  ports: Ports,
  logger: Logger,
): void {
  const lastCount = leaderCount<Count>('logs', { node, ports, logger }, (last) =>
    countLogs(node, ports, last),
  );
  const counted = metrics.perScrape((viewer) => {
    const count = lastCount();
    const series: (Lag & { readonly labels: Labels })[] = [];
    let rest = count?.rest;
    for (const one of count?.named ?? []) {
      const { start: key, end } = bytesBelow(storedKey(encodeTuple(['log', one.labels.log])));
      if (node.service.mayAccess(viewer, { key, end })) series.push(one);
      else rest = largest(rest, one);
    }
    if (rest !== undefined) series.push({ ...rest, labels: {} });
    return { series, unreadable: count?.unreadable };
  });
  metrics.gauge(
    'kvorum_log_consumer_lag_entries',
    'Entries that a consumer of a log has yet to handle.',
    () => counted().series.map(({ labels, entries }) => ({ labels, value: entries })),
  );
  metrics.gauge(
    'kvorum_log_consumer_stalled_seconds',
    'How long a consumer with a lag has handled no entry.',
    () => counted().series.map(({ labels, stalledMs }) => ({ labels, value: Math.round(stalledMs) / 1_000 })),
  );
  metrics.gauge(
    'kvorum_logs_unreadable',
    'Logs whose damaged keys keep their consumers from being counted.',
    () => {
      const { unreadable } = counted();
      return unreadable === undefined ? [] : [{ labels: {}, value: unreadable }];
    },
  );
}
