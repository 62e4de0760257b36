/**
 * Performance targets (bars), and their evaluation against the results of one run.
 *
 * A target compares one result with a fixed number, with another result of the same run, or with the best of
 * the measured peers. Ratios within a run cancel out differences between machines. A target whose results
 * were not measured has no verdict.
 */
import type { BenchResult } from './result.ts';

type Metric =
  | 'opsPerSecond'
  | 'p50Us'
  | 'p95Us'
  | 'p99Us'
  | 'rssMb'
  | 'mbPerSecond'
  | 'gcPercent'
  | 'bytesPerKey'
  | 'cpuPercent'
  | 'cpuMs'
  | 'serverCpuMs'
  | 'clientRssMb'
  | 'longestWaitMs'
  | 'bytesPerByte'
  | 'diskRatio';
interface ResultKey {
  readonly peer: string;
  readonly case: string;
}
export interface Bar {
  readonly of: ResultKey;
  /** The baseline that `of` is divided by. If absent, the target is an absolute value. */
  readonly over?: ResultKey | readonly ResultKey[];
  readonly metric: Metric;
  readonly is: 'at least' | 'at most';
  readonly required: number;
}

const kvorum = (name: string): ResultKey => ({ peer: 'kvorum', case: name });
const etcd = (name: string): ResultKey => ({ peer: 'etcd', case: name });

function speedupOverEtcd(name: string, required: number): Bar {
  return { of: kvorum(name), over: etcd(name), metric: 'opsPerSecond', is: 'at least', required };
}

function over(name: string, peer: string, required: number): Bar {
  return { of: kvorum(name), over: { peer, case: name }, metric: 'opsPerSecond', is: 'at least', required };
}

function speedupOverBest(name: string, required: number): Bar {
  const engines = ['lmdb', 'classic-level', 'level-rocksdb'].map((peer) => ({ peer, case: name }));
  return { of: kvorum(name), over: engines, metric: 'opsPerSecond', is: 'at least', required };
}

function noMoreThan(name: string, peer: string, metric: Metric): Bar {
  return { of: kvorum(name), over: { peer, case: name }, metric, is: 'at most', required: 1 };
}

function minRate(name: string, required: number): Bar {
  return { of: kvorum(name), metric: 'opsPerSecond', is: 'at least', required };
}

function atMost(name: string, metric: Metric, required: number): Bar {
  return { of: kvorum(name), metric, is: 'at most', required };
}

const imported = (rows: number, format = 'jsonl'): string =>
  `command import of ${rows} rows of ${format} into a server`;

/** Guards against regressions: each is about a quarter below a measured ratio. */
const GUARDS: readonly Bar[] = [
  over('embedded scan', 'lmdb', 1.65),
  over('embedded load sorted', 'lmdb', 0.55),
  speedupOverEtcd('cluster put 1', 0.69),
  speedupOverEtcd('cluster put 256', 2.9),
  over('cluster put 256', 'ceiling', 0.26),
  speedupOverEtcd('cluster get linearizable 256', 4.4),
  over('program import', 'floor', 0.33),
  over('command get', 'floor', 0.27),
  over('ycsb E range, 100 B', 'lmdb', 0.8),
  over('ycsb E range, 1024 B', 'lmdb', 0.85),
  over('first key, 100 B', 'lmdb', 0.36),
  over('last ten, 100 B', 'lmdb', 0.38),
  over('queue after 1000000 jobs, 100 B', 'lmdb', 0.7),
  over('counter 16 clients', 'redis', 0.26),
  over('server get 64', 'redis', 0.68),
  over('server put 64', 'redis', 0.4),
];

/** A goal of the two main cases of `steady` counts as reached at this share of it. */
const REACHED = 0.9;
/** The release that reads are compared with. */
export const EARLIER_RELEASE = '0.8.0';

function readsBesideRelease(size: string): Bar[] {
  const named = (name: string): string => `aged ${name}, ${size}`;
  const reads = [
    'count',
    'count of a list',
    'keys only',
    'hot gets',
    'later gets',
    'range of 10',
    'range of 100',
    'scan',
  ];
  return [
    ...reads.map((name) => over(named(name), EARLIER_RELEASE, 0.95)),
    { ...noMoreThan(named('scan'), EARLIER_RELEASE, 'rssMb'), required: 1.1 },
  ];
}

const STEADY: readonly Bar[] = [
  over('steady grow', 'level-rocksdb', 1.5 * REACHED),
  atMost('steady grow', 'bytesPerByte', 3 / REACHED),
  noMoreThan('steady grow', 'level-rocksdb', 'longestWaitMs'),
  over('steady overwrite', 'level-rocksdb', 1.2 * REACHED),
  atMost('steady overwrite', 'bytesPerByte', 2.6 / REACHED),
  noMoreThan('steady overwrite', 'level-rocksdb', 'longestWaitMs'),
  atMost('steady overwrite-large', 'bytesPerByte', 4.5),
  atMost('steady overwrite-large', 'diskRatio', 1.5),
  over('steady grow100', 'level-rocksdb', 1.1),
  atMost('steady grow100', 'bytesPerByte', 4),
  over('steady grow100', EARLIER_RELEASE, 0.95),
  speedupOverEtcd('steady three-nodes', 5),
  noMoreThan('steady fixed-rate', 'etcd', 'p99Us'),
  over('steady overwrite-10m', 'level-rocksdb', 1.5),
  over('steady overwrite-1m', 'level-rocksdb', 1.2),
  atMost('steady overwrite-1m', 'rssMb', 500),
  atMost('steady ttl', 'rssMb', 500),
];

const AGED: readonly Bar[] = [
  over('aged overwrite, 1024 B', 'lmdb', 2),
  over('aged first gets, 1024 B', 'lmdb', 0.7),
  over('aged later gets, 1024 B', 'lmdb', 1.1),
  over('aged seek, 1024 B', 'lmdb', 0.8),
  over('aged adapted range of 10, 1024 B', 'lmdb', 1.2),
  over('aged adapted range of 100, 1024 B', 'lmdb', 1.5),
  over('aged range of 10, 1024 B', 'lmdb', 1.2),
  ...readsBesideRelease('1024 B'),
  ...readsBesideRelease('100 B'),
];

export const BARS: readonly Bar[] = [
  ...GUARDS,
  ...STEADY,
  ...AGED,
  over('transaction', 'by hand', 0.7),
  over('mirror get', 'js-map', 0.36),
  over('jobs', 'bullmq', 0.55),
  over('job pickup', 'bullmq', 0.6),
  { of: kvorum('jobs later'), over: kvorum('jobs'), metric: 'opsPerSecond', is: 'at least', required: 0.75 },
  {
    of: kvorum('job beside many blocked groups'),
    over: { peer: 'ten groups', case: 'job beside many blocked groups' },
    metric: 'opsPerSecond',
    is: 'at least',
    required: 1 / 1.5,
  },
  noMoreThan('page of a list', 'etcd', 'cpuMs'),
  ...[
    ...['memtable put', 'memtable hit', 'memtable miss'],
    ...['skiplist insert', 'skiplist seek', 'skiplist scan'],
    ...['bloom build', 'bloom hit', 'bloom miss'],
  ].map((name) => over(`${name} 1000000`, 'javascript', 2)),
  over('embedded put os', 'floor', 0.8),
  over('embedded get 100k', 'floor', 0.6),
  minRate('embedded put os', 200_000),
  atMost('embedded put os', 'p95Us', 15),
  atMost('embedded put os', 'gcPercent', 2),
  over('embedded put os', 'lmdb', 3),
  over('embedded put os', 'badger memory', 1),
  minRate('embedded get 100k', 500_000),
  atMost('embedded get 100k', 'p95Us', 3),
  atMost('embedded get 100k', 'gcPercent', 2),
  over('embedded get 100k', 'lmdb', 2),
  noMoreThan('embedded get 100k', 'lmdb', 'p95Us'),
  speedupOverBest('embedded batch10', 2),
  minRate('embedded batch10', 250_000),
  minRate('embedded put fsync 256', 60_000),
  speedupOverBest('embedded get 1m', 1.5),
  noMoreThan('embedded get 1m', 'lmdb', 'rssMb'),
  // The public API costs one promise per key, so the bloom filter target uses the engine's own rate.
  minRate('engine get absent', 3_000_000),
  speedupOverBest('embedded overwrite', 2),
  atMost('embedded overwrite', 'p99Us', 1_000),
  minRate('embedded mixed 8 threads', 300_000),
  over('embedded mixed 8 threads', 'lmdb', 1.2),
  over('embedded get 1 thread', 'lmdb', 1.3),
  {
    of: kvorum('embedded get 2 threads'),
    over: kvorum('embedded get 1 thread'),
    metric: 'opsPerSecond',
    is: 'at least',
    required: 1.7,
  },
  atMost('memtable overhead', 'bytesPerKey', 100),
  speedupOverEtcd('cluster get linearizable 1', 1),
  noMoreThan('cluster get linearizable 256', 'etcd', 'rssMb'),
  // A transaction of 100 puts may take at most ten times as long as a single put.
  {
    of: kvorum('cluster txn of 100 puts 1'),
    over: kvorum('cluster put 1'),
    metric: 'opsPerSecond',
    is: 'at least',
    required: 0.1,
  },
  speedupOverEtcd('grpc put 256', 3),
  speedupOverEtcd('grpc get linearizable 256', 4),
  {
    of: kvorum('watchers 10000'),
    over: kvorum('watchers 10000 first half'),
    metric: 'rssMb',
    is: 'at most',
    required: 1.1,
  },
  atMost('leases 100000', 'cpuPercent', 30),
  noMoreThan('cluster put 256', 'etcd', 'p99Us'),
  noMoreThan('cluster get linearizable 256', 'etcd', 'p99Us'),
  over('nats request 256', 'nats echo', 0.7),
  over('put 256 three nodes', 'kvorum tcp', 0.4),
  over('put 256 three nodes', 'jetstream', 1),
  {
    ...over('put 256 three nodes', 'jetstream', 1),
    of: { peer: 'kvorum request', case: 'put 256 three nodes' },
  },
  over('rest get of 1 KiB, by 256', 'node:http', 0.6),
  over('rest put of 1 KiB, by 256', 'node:http', 0.6),
  over('operate put 256', 'kvorum plain', 0.9),
  over('operate get linearizable 256', 'kvorum plain', 0.9),
  over('tls, three nodes, put of 1 KiB, by 256', 'kvorum plain', 0.75),
  over('tls, three nodes, get of 1 KiB, by 256', 'kvorum plain', 0.75),
  atMost('tls handshake', 'cpuMs', 5),
  atMost('tls handshake', 'serverCpuMs', 5),
  { ...noMoreThan('tls handshake', 'node:tls', 'cpuMs'), required: 1.25 },
  { of: kvorum('memory 1M x 10'), metric: 'rssMb', is: 'at most', required: 1_024 },
  {
    of: kvorum('memory sustained minute'),
    over: kvorum('memory sustained at 20 s'),
    metric: 'rssMb',
    is: 'at most',
    required: 1.1,
  },
  ...['jsonl', 'csv'].map(
    (format): Bar => ({ ...over(imported(500_000), 'by batch', 0.5), of: kvorum(imported(500_000, format)) }),
  ),
  {
    of: kvorum(imported(500_000)),
    over: kvorum(imported(125_000)),
    metric: 'clientRssMb',
    is: 'at most',
    required: 1.25,
  },
];

export interface Verdict {
  readonly text: string;
  readonly value: number;
  readonly met: boolean;
}

function find(results: readonly BenchResult[], which: ResultKey, metric: Metric): number | undefined {
  return results.find((result) => result.peer === which.peer && result.case === which.case)?.[metric];
}

function formatNumber(value: number): string {
  if (value >= 100) return Math.round(value).toLocaleString('en-US');
  return value.toFixed(2);
}

/** Returns the largest measured baseline of a target, or 1 for an absolute target. */
function findBaseline(
  bar: Bar,
  results: readonly BenchResult[],
): { readonly value: number; readonly name: string } | undefined {
  if (bar.over === undefined) return { value: 1, name: '' };
  const candidates = 'peer' in bar.over ? [bar.over] : bar.over;
  const measured = candidates.flatMap((which) => {
    const value = find(results, which, bar.metric);
    return value === undefined ? [] : [{ value, which }];
  });
  if (measured.length === 0) return undefined;
  const { value, which } = measured.reduce((best, next) => (next.value > best.value ? next : best));
  const otherCase = which.case === bar.of.case ? '' : ` "${which.case}"`;
  const peers = measured.map(({ which: { peer } }) => peer).join(', ');
  const best = candidates.length > 1 ? ` (best of ${peers})` : '';
  return { value, name: ` / ${which.peer}${otherCase}${best}` };
}

/** Evaluates a target. Returns undefined if this run did not measure the results it needs. */
export function evaluateBar(bar: Bar, results: readonly BenchResult[]): Verdict | undefined {
  const numerator = find(results, bar.of, bar.metric);
  const over = findBaseline(bar, results);
  if (numerator === undefined || over === undefined) return undefined;
  const value = numerator / over.value;
  const met = bar.is === 'at least' ? value >= bar.required : value <= bar.required;
  const unit = bar.over === undefined ? ` ${UNITS[bar.metric]}` : 'x';
  const label = `${bar.of.case}: ${bar.of.peer}${over.name}, ${METRIC_LABELS[bar.metric]}`;
  const wanted = `${bar.is} ${formatNumber(bar.required)}${unit}`;
  return { text: `${label}: ${formatNumber(value)}${unit} (wanted: ${wanted})`, value, met };
}

const UNITS: Readonly<Record<Metric, string>> = {
  opsPerSecond: 'ops/s',
  p50Us: 'us',
  p95Us: 'us',
  p99Us: 'us',
  rssMb: 'MiB',
  mbPerSecond: 'MB/s',
  gcPercent: '%',
  cpuPercent: '% of a core',
  cpuMs: 'ms',
  serverCpuMs: 'ms',
  clientRssMb: 'MiB',
  bytesPerKey: 'B',
  longestWaitMs: 'ms',
  bytesPerByte: 'B',
  diskRatio: 'times',
};
const METRIC_LABELS: Readonly<Record<Metric, string>> = {
  opsPerSecond: 'throughput',
  p50Us: 'median',
  p95Us: 'p95',
  p99Us: 'p99',
  rssMb: 'memory',
  mbPerSecond: 'throughput',
  gcPercent: 'garbage collection',
  cpuPercent: 'processor time',
  cpuMs: 'processor time',
  serverCpuMs: "the server's processor time",
  clientRssMb: "the client's memory",
  bytesPerKey: 'memory beyond key and value, for a key',
  longestWaitMs: 'longest wait',
  bytesPerByte: 'written for each byte put',
  diskRatio: 'disk beside live data and history',
};
