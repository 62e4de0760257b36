/**
 * The lag of the consumers of `kvorum/log`, as the leader counts it (leader_count.ts).
 *
 * Invariants:
 * - The count covers all logs. view_queues.ts finds those in views.
 * - A scrape names the first `MAX_NAMED` consumers of the logs that its caller may read. The others share a
 *   series without labels, which has their largest values, so that an alert fires for them too.
 */

import { parsedBytesOf } from '../../api/rest/routing/heap_share.ts';
import { ServiceChannel } from '../../api/service_channel.ts';
import { keyText } from '../../client/requests/key_range.ts';
import { encodeTuple } from '../../client/requests/tuples.ts';
import { createStore } from '../../client/store.ts';
import { bytesBelow, STRING_TAG, stringParts } from '../../foundation/encoding/tuple_layout.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Labels, MetricsRegistry } from '../../foundation/observability/metrics/registry.ts';
import { nextTurn, TurnShare } from '../../foundation/pacing/turns.ts';
import type { Ports } from '../../foundation/ports.ts';
import { storedKey, userKey } from '../../kv/model/keyspace.ts';
import { LOG_KEYS, logOf } from '../../layer_rules/log/log_keys.ts';
import type { Range } from '../../layer_rules/queue/job_keys.ts';
import type { QueueName } from '../../layers/queue/reports/queue_names.ts';
import type { KvorumNode } from '../../node/node.ts';
import type { Identity } from '../../service/identity.ts';
import { leaderCount } from './leader_count.ts';
import { ViewQueues } from './view_queues.ts';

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
interface CountedLog extends QueueName {
  readonly range: Range;
  readonly consumers: readonly (Lag & { readonly name: string })[];
}
interface Count {
  readonly logs: CountedLog[];
  /** Of the consumers beyond `MAX_FOLLOWED`. */
  rest: Lag | undefined;
  unreadable: number;
  /** When a count first saw each consumer with a lag at its present position. */
  readonly sinceMs: Map<string, number>;
}

const LOG_START = stringParts(['log']) + STRING_TAG;

const rangeOf = ({ name, view = Buffer.of() }: QueueName): Range =>
  bytesBelow(storedKey(Buffer.concat([view, encodeTuple(['log', name])])));

function ofKey(stored: Uint8Array): QueueName | undefined {
  const prefix = logOf(stored, LOG_KEYS);
  if (prefix === undefined) return undefined;
  const at = prefix.lastIndexOf(LOG_START);
  const name = Buffer.from(prefix.slice(at + LOG_START.length, -1), 'latin1').toString();
  const view = Buffer.from(userKey(stored.subarray(0, at)));
  return { name, view: view.length > 0 ? view : undefined };
}

const largest = (a: Lag | undefined, b: Lag): Lag => ({
  entries: Math.max(a?.entries ?? 0, b.entries),
  stalledMs: Math.max(a?.stalledMs ?? 0, b.stalledMs),
});

async function countLogs(
  node: KvorumNode,
  ports: Ports,
  inViews: ViewQueues,
  last: Count | undefined,
): Promise<Count> {
  const [{ layerNames }, { figuresIfConsumed, logFiguresOrProblemOf }, { logChannel }] = await Promise.all([
    import('../../layers/layer_names.ts'),
    import('../../api/log_figures.ts'),
    import('../../api/log_channel.ts'),
  ]);
  let parsedBytes = 0;
  const channel = logChannel(new ServiceChannel(node.service), new TurnShare(ports), (value) => {
    if (value.length === 0) return;
    parsedBytes += parsedBytesOf(value);
    if (parsedBytes > MAX_PARSED_BYTES)
      throw new KvError('REQUEST_TOO_LARGE', 'the log is too large to count');
  });
  const { limits } = node.parts.replication.config;
  const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
  const count: Count = { logs: [], rest: undefined, unreadable: 0, sinceMs: new Map() };
  let followed = 0;
  const add = async (log: QueueName): Promise<void> => {
    await nextTurn(ports.timers);
    parsedBytes = 0;
    const figures = await logFiguresOrProblemOf(
      log.view ? store.withPrefix(log.view) : store,
      log.name,
      figuresIfConsumed,
    );
    if (figures === undefined) return;
    if ('problem' in figures) return void count.unreadable++;
    const [range, nowMs] = [rangeOf(log), ports.clock.monotonicMs()];
    followed += figures.consumers.length;
    const consumers = figures.consumers.map(({ name, position, lag: entries }) => {
      if (entries === 0 || followed > MAX_FOLLOWED) return { name, entries, stalledMs: 0 };
      const place = JSON.stringify([Buffer.from(range.start).toString('latin1'), name, position]);
      const sinceMs = last?.sinceMs.get(place) ?? nowMs;
      count.sinceMs.set(place, sinceMs);
      return { name, entries, stalledMs: nowMs - sinceMs };
    });
    if (followed <= MAX_FOLLOWED) count.logs.push({ ...log, range, consumers });
    else count.rest = consumers.reduce<Lag | undefined>(largest, count.rest);
  };
  for (let cursor: string | undefined = ''; cursor !== undefined;) {
    const page = await layerNames('log', store, NAMES_PER_PAGE, cursor);
    for (const name of page.names) await add({ name });
    cursor = page.cursor;
  }
  for (const log of await inViews.find(store, [])) await add(log);
  return count;
}

export function addLogMetrics(
  metrics: MetricsRegistry<Identity>,
  node: KvorumNode,
  ports: Ports,
  logger: Logger,
): void {
  const inViews = new ViewQueues({ ofKey, rangeOf });
  const lastCount = leaderCount<Count>('logs', { node, ports, logger }, (last) =>
    countLogs(node, ports, inViews, last),
  );
  const counted = metrics.perScrape((viewer) => {
    const count = lastCount();
    const series: (Lag & { readonly labels: Labels })[] = [];
    let rest = count?.rest;
    for (const { name: log, view, range, consumers } of count?.logs ?? []) {
      const isNamed =
        series.length < MAX_NAMED &&
        Math.max(log.length, view?.length ?? 0) <= MAX_NAME_LENGTH &&
        node.service.mayAccess(viewer, { key: range.start, end: range.end });
      for (const { name: consumer, entries, stalledMs } of consumers)
        if (isNamed && series.length < MAX_NAMED && consumer.length <= MAX_NAME_LENGTH)
          series.push({
            entries,
            stalledMs,
            labels: { log, consumer, ...(view && { view: keyText(storedKey(view)) }) },
          });
        else rest = largest(rest, { entries, stalledMs });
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
