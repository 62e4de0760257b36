/**
 * Measures the CPU and memory cost of many watchers and leases on one node.
 *
 * - Watchers: 10,000, one per key, under 1,000 puts per second. Every event must arrive exactly once.
 * - Leases: 100,000, each renewed three times per TTL.
 *
 * The server is one `kvorum serve` process with fsync, and its CPU time and memory are read from /proc. The
 * clients run in this process.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'kvorum';
import { LatencyHistogram } from '../harness/latency.ts';
import { residentMb } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';

const WATCHERS = 10_000;
const CONNECTIONS = 4;
const EVENTS_PER_SECOND = 1_000;
const LEASES = 100_000;
const LEASE_TTL_MS = 60_000;
const CONCURRENCY = 256;
/**
 * Only a major GC frees off-heap garbage, and here one runs about every 100 s. Each half of the run must
 * include one.
 */
const WATCH_SECONDS = 240;
const EVENT_TIMEOUT_MS = 30_000;
/** USER_HZ, the unit of CPU times in /proc. It is the same on every Linux platform that Node supports. */
const TICKS_PER_SECOND = 100;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const seconds = options.seconds * options.rounds;
  const cluster = await startKvorum(options, { count: 1 });
  try {
    await measureWatchers(cluster, Math.max(WATCH_SECONDS, seconds), emit);
    await measureLeases(cluster, seconds, emit);
  } finally {
    await cluster.stop();
  }
}

async function measureWatchers(cluster: KvorumCluster, seconds: number, emit: Emit): Promise<void> {
  const { pids, store } = cluster;
  const stopWatches = new AbortController();
  // Use several connections, because each allows at most 4,096 streams.
  const stores = await Promise.all(Array.from({ length: CONNECTIONS }, () => connect(cluster.options)));
  const seen = new Uint32Array(WATCHERS);
  const latency = new LatencyHistogram();
  const sentMs = new Float64Array(WATCHERS);
  const putCounts = new Uint32Array(WATCHERS);
  let badEvents = 0;
  const watch = async (i: number): Promise<void> => {
    for await (const { value } of stores[i % CONNECTIONS]!.watch({
      key: keyOf(i),
      fromRevision: 1,
      signal: stopWatches.signal,
    })) {
      // Values are per-key sequence numbers, which exposes lost, duplicated and reordered events.
      if (Number(Buffer.from(value ?? '').toString()) !== ++seen[i]!) badEvents++;
      latency.recordMs(performance.now() - sentMs[i]!);
    }
  };
  const watching = Promise.allSettled(Array.from({ length: WATCHERS }, (_, i) => watch(i)));
  // The watches start at revision 1, so they see these puts even if they open later.
  await forEachConcurrent(WATCHERS, async (i) => {
    sentMs[i] = performance.now();
    putCounts[i] = 1;
    await store.put(keyOf(i), '1');
  });
  await waitForEvents(seen, putCounts);
  const before = sampleUsage(pids);
  const startedMs = performance.now();
  let sent = 0;
  /** Peak RSS in each half of the run. */
  const peaksMb = [0, 0];
  let sampledMs = 0;
  const failures: unknown[] = [];
  while (performance.now() - startedMs < seconds * 1_000) {
    const elapsedMs = performance.now() - startedMs;
    if (elapsedMs - sampledMs >= 1_000) {
      sampledMs = elapsedMs;
      const half = elapsedMs < seconds * 500 ? 0 : 1;
      peaksMb[half] = Math.max(peaksMb[half]!, sampleUsage(pids).rssMb);
    }
    const due = ((performance.now() - startedMs) / 1_000) * EVENTS_PER_SECOND;
    for (; sent < due; sent++) {
      const i = sent % WATCHERS;
      sentMs[i] = performance.now();
      store.put(keyOf(i), String(++putCounts[i]!)).catch((error: unknown) => failures.push(error));
    }
    await sleep(2);
  }
  await waitForEvents(seen, putCounts);
  const after = sampleUsage(pids);
  if (badEvents > 0 || failures.length > 0)
    throw new Error(
      `${badEvents} events were lost, doubled or out of order; puts that failed: ${failures.length} ${failures[0]}`,
    );
  emit({
    peer: 'kvorum',
    case: `watchers ${WATCHERS} first half`,
    rssMb: peaksMb[0],
    note: 'the largest RSS in the first half of the same',
  });
  emit({
    peer: 'kvorum',
    case: `watchers ${WATCHERS}`,
    opsPerSecond: sent / after.sinceSeconds(before),
    p50Us: latency.percentileUs(0.5),
    p99Us: latency.percentileUs(0.99),
    cpuPercent: after.percentOfCore(before),
    rssMb: peaksMb[1],
    note: `one node, fsync: events, every one seen once, in ${seconds} s; the largest RSS in the second half; ${before.rssMb.toFixed(0)} MiB at the beginning, ${after.rssMb.toFixed(0)} at the end`,
  });
  stopWatches.abort();
  await watching;
  await Promise.all(stores.map((opened) => opened.close()));
}

async function measureLeases(cluster: KvorumCluster, seconds: number, emit: Emit): Promise<void> {
  const { store, pids } = cluster;
  const ids: bigint[] = [];
  await forEachConcurrent(LEASES, async () => {
    ids.push((await store.leases.grant({ ttlMs: LEASE_TTL_MS })).id);
  });
  let lost = 0;
  const keepAlives: Disposable[] = [];
  // Stagger the keep-alives over a third of the TTL, as with many independent clients.
  const startedMs = performance.now();
  await forEachConcurrent(LEASES, async (i) => {
    const dueMs = startedMs + ((LEASE_TTL_MS / 3) * i) / LEASES;
    if (dueMs > performance.now()) await sleep(dueMs - performance.now());
    const lease = await store.leases.keepAlive(ids[i]!);
    lease.signal.addEventListener('abort', () => lost++);
    keepAlives.push(lease);
  });
  const before = sampleUsage(pids);
  await sleep(Math.max(seconds * 1_000, LEASE_TTL_MS));
  const after = sampleUsage(pids);
  if (lost > 0) throw new Error(`${lost} of ${LEASES} leases ended although they were kept alive`);
  emit({
    peer: 'kvorum',
    case: `leases ${LEASES}`,
    opsPerSecond: LEASES / (LEASE_TTL_MS / 3 / 1_000),
    cpuPercent: after.percentOfCore(before),
    rssMb: after.rssMb,
    note: `one node, fsync: renewals of leases of ${LEASE_TTL_MS / 1_000} s; RSS grew by ${(after.rssMb - before.rssMb).toFixed(0)} MiB`,
  });
  for (const lease of keepAlives) lease[Symbol.dispose]();
}

const keyOf = (i: number): string => `watched/${String(i).padStart(6, '0')}`;

/** Runs `work` for 0 to `count` - 1 with bounded concurrency. */
async function forEachConcurrent(count: number, work: (i: number) => Promise<void>): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    for (let i = next++; i < count; i = next++) await work(i);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
}

async function waitForEvents(seen: Uint32Array, putCounts: Uint32Array): Promise<void> {
  const end = performance.now() + EVENT_TIMEOUT_MS;
  while (seen.some((count, i) => count < putCounts[i]!)) {
    if (performance.now() > end) throw new Error('events are missing');
    await sleep(10);
  }
}

class Usage {
  readonly atMs = performance.now();
  readonly cpuSeconds: number;
  readonly rssMb: number;

  constructor(cpuSeconds: number, rssMb: number) {
    this.cpuSeconds = cpuSeconds;
    this.rssMb = rssMb;
  }
  sinceSeconds(before: Usage): number {
    return (this.atMs - before.atMs) / 1_000;
  }
  percentOfCore(before: Usage): number {
    return (100 * (this.cpuSeconds - before.cpuSeconds)) / this.sinceSeconds(before);
  }
}

/**
 * Samples the cumulative CPU time and current RSS of the processes.
 * REQUIRES: /proc.
 */
function sampleUsage(pids: readonly number[]): Usage {
  let ticks = 0;
  for (const pid of pids) {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    ticks += Number(fields[11]) + Number(fields[12]);
  }
  return new Usage(ticks / TICKS_PER_SECOND, residentMb(pids) ?? Number.NaN);
}
