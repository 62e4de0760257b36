/**
 * The verdicts on the results of one run. A row is ahead of a peer or behind it, without any allowance.
 *
 * `standings` compares the rate of every row. `BARS` adds other figures, comparisons between two cases, and
 * fixed targets. A figure that the run did not measure has no verdict.
 */
import type { BenchResult } from './result.ts';
import { EARLIER_RELEASE } from './versions.ts';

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
  /** Another result, or a fixed target. */
  readonly over: ResultKey | number;
  readonly metric: Metric;
}

const kvorum = (name: string): ResultKey => ({ peer: 'kvorum', case: name });

function beside(name: string, peer: string, metric: Metric = 'opsPerSecond'): Bar {
  return { of: kvorum(name), over: { peer, case: name }, metric };
}

function besideCase(name: string, other: string, metric: Metric = 'opsPerSecond'): Bar {
  return { of: kvorum(name), over: kvorum(other), metric };
}

function target(name: string, metric: Metric, over: number): Bar {
  return { of: kvorum(name), over, metric };
}

const imported = (rows: number, format = 'jsonl'): string =>
  `command import of ${rows} rows of ${format} into a server`;

const STEADY: readonly Bar[] = [
  target('steady grow', 'bytesPerByte', 3),
  beside('steady grow', 'level-rocksdb', 'longestWaitMs'),
  target('steady overwrite', 'bytesPerByte', 2.6),
  beside('steady overwrite', 'level-rocksdb', 'longestWaitMs'),
  target('steady overwrite-large', 'bytesPerByte', 4.5),
  target('steady overwrite-large', 'diskRatio', 1.5),
  target('steady grow100', 'bytesPerByte', 4),
  beside('steady fixed-rate', 'etcd', 'p99Us'),
  target('steady overwrite-1m', 'rssMb', 500),
  target('steady ttl', 'rssMb', 500),
];

const ENGINE: readonly Bar[] = [
  target('embedded put os', 'opsPerSecond', 200_000),
  target('embedded put os', 'p95Us', 15),
  target('embedded put os', 'gcPercent', 2),
  ...['embedded first get 100k', 'embedded repeated get 100k'].flatMap((name) => [
    target(name, 'opsPerSecond', 500_000),
    target(name, 'p95Us', 3),
    target(name, 'gcPercent', 2),
    beside(name, 'lmdb', 'p95Us'),
  ]),
  target('embedded batch10', 'opsPerSecond', 250_000),
  target('embedded put fsync 256', 'opsPerSecond', 60_000),
  beside('embedded get 1m', 'lmdb', 'rssMb'),
  // The public API costs one promise per key, so the bloom filter target uses the engine's own rate.
  target('engine get absent', 'opsPerSecond', 3_000_000),
  target('embedded overwrite', 'p99Us', 1_000),
  target('embedded mixed 8 threads', 'opsPerSecond', 300_000),
  besideCase('embedded get 2 threads', 'embedded get 1 thread'),
  target('memtable overhead', 'bytesPerKey', 100),
];

/** The table of `breadth` leaves out these baselines. */
const BREADTH: readonly Bar[] = [
  beside('program import', 'floor'),
  beside('command get', 'floor'),
  beside('rest get of 1 KiB, by 256', 'node:http'),
  beside('rest put of 1 KiB, by 256', 'node:http'),
  beside('tls, three nodes, put of 1 KiB, by 256', 'kvorum plain'),
  beside('tls, three nodes, get of 1 KiB, by 256', 'kvorum plain'),
  target('tls handshake', 'cpuMs', 5),
  target('tls handshake', 'serverCpuMs', 5),
  beside('tls handshake', 'node:tls', 'cpuMs'),
  ...['jsonl', 'csv'].map(
    (format): Bar => ({ ...beside(imported(500_000), 'by batch'), of: kvorum(imported(500_000, format)) }),
  ),
  besideCase(imported(500_000), imported(125_000), 'clientRssMb'),
];

export const BARS: readonly Bar[] = [
  ...STEADY,
  ...ENGINE,
  ...BREADTH,
  ...['1024 B', '100 B'].map((size) => beside(`aged scan, ${size}`, EARLIER_RELEASE, 'rssMb')),
  besideCase('one node, jobs later', 'one node, plain jobs'),
  ...['embedded', 'one node'].map((place) => besideCase(`${place}, rate limit`, `${place}, increment`)),
  beside('page of a list', 'etcd', 'cpuMs'),
  beside('cluster put 256', 'etcd', 'p99Us'),
  beside('cluster get linearizable 256', 'etcd', 'p99Us'),
  beside('cluster get linearizable 256', 'etcd', 'rssMb'),
  besideCase('cluster txn of 100 puts 1', 'cluster put 1'),
  besideCase('watchers 10000', 'watchers 10000 first half', 'rssMb'),
  target('leases 100000', 'cpuPercent', 30),
  {
    ...beside('put 256 three nodes', 'jetstream'),
    of: { peer: 'kvorum request', case: 'put 256 three nodes' },
  },
  target('memory 1M x 10', 'rssMb', 1_024),
  besideCase('memory sustained minute', 'memory sustained at 20 s', 'rssMb'),
];

function find(results: readonly BenchResult[], which: ResultKey, metric: Metric): number | undefined {
  return results.find((result) => result.peer === which.peer && result.case === which.case)?.[metric];
}

function formatNumber(value: number): string {
  if (value >= 100) return Math.round(value).toLocaleString('en-US');
  return value.toFixed(2);
}

const isBetter = (metric: Metric, value: number, other: number): boolean =>
  metric === 'opsPerSecond' || metric === 'mbPerSecond' ? value > other : value < other;

function standing(metric: Metric, value: number, peer: string, other: number): string {
  return `${isBetter(metric, value, other) ? 'ahead of' : 'behind'} ${peer} (${formatNumber(value / other)}x)`;
}

/** Returns a line for each of Kvorum's rates that has peers. */
export function standings(results: readonly BenchResult[]): string[] {
  const rated = results.filter(({ opsPerSecond }) => opsPerSecond !== undefined);
  return rated.flatMap((own) => {
    if (own.peer !== 'kvorum') return [];
    const verdicts = rated
      .filter((other) => other.case === own.case && other.peer !== own.peer)
      .map((other) => standing('opsPerSecond', own.opsPerSecond!, other.peer, other.opsPerSecond!));
    return verdicts.length === 0 ? [] : `${own.case}: ${verdicts.join(', ')}`;
  });
}

/** Returns the verdict as a line, or undefined if this run did not measure the results that it needs. */
export function evaluateBar({ of, over, metric }: Bar, results: readonly BenchResult[]): string | undefined {
  const value = find(results, of, metric);
  const other = typeof over === 'number' ? over : find(results, over, metric);
  if (value === undefined || other === undefined) return undefined;
  const label = `${of.case}, ${METRIC_LABELS[metric]} of ${of.peer}`;
  if (typeof over === 'number') {
    const verdict = isBetter(metric, over, value) ? 'misses' : 'meets';
    return `${label}: ${formatNumber(value)} ${UNITS[metric]}, ${verdict} the target of ${formatNumber(over)}`;
  }
  // Two cases of one system do different work, so neither is ahead.
  if (over.peer === of.peer) return `${label}: ${formatNumber(value / other)}x that of "${over.case}"`;
  return `${label}: ${standing(metric, value, over.peer, other)}`;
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
