/**
 * Measures monitoring overhead. One three-node cluster writes an audit log and serves metric scrapes and
 * health probes every second. The baseline cluster does neither.
 *
 * Both share the client process, keys, values and concurrency, and are measured alternately.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { compareInterleaved } from '../harness/interleaved.ts';
import { makeKeys, makeValues, type Operation } from '../harness/load.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';
import { MANY_CALLERS } from './cluster.ts';

const KEYS = 10_000;
const SCRAPE_INTERVAL_MS = 1_000;
const SCRAPE_PATHS = ['/metrics', '/livez', '/readyz'];
const keys = makeKeys(KEYS);
const values = makeValues(randomBytes);

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const plain = await startKvorum(options);
  const monitored = await startKvorum(options, {
    flagsOf: (id) => ['--audit-dir', join(options.directory, `watched-audit-${id}`)],
  }).catch(async (error: unknown) => {
    await plain.stop();
    throw error;
  });
  const scrapes: Promise<void>[] = [];
  const scrapeTimer = setInterval(
    () => scrapes.push(scrape(monitored.options.endpoints)),
    SCRAPE_INTERVAL_MS,
  );
  try {
    const note = '1 KiB values, three nodes, fsync; with an audit log, scrapes and probes, and without';
    const put =
      ({ store }: KvorumCluster): Operation =>
      (n) =>
        store.put(keys[n % KEYS]!, values[n % values.length]!);
    await compareInterleaved(emit, options, 'writes', `operate put ${MANY_CALLERS}`, note, [
      ['kvorum', put(monitored)],
      ['kvorum plain', put(plain)],
    ]);
    const get =
      ({ store }: KvorumCluster): Operation =>
      (n) =>
        store.get(keys[n % KEYS]!);
    await compareInterleaved(emit, options, 'reads', `operate get linearizable ${MANY_CALLERS}`, note, [
      ['kvorum', get(monitored)],
      ['kvorum plain', get(plain)],
    ]);
  } finally {
    clearInterval(scrapeTimer);
    // A stopping node fails its readiness probe.
    await Promise.allSettled(scrapes);
    await Promise.all([plain.stop(), monitored.stop()]);
  }
}

async function scrape(endpoints: readonly string[]): Promise<void> {
  for (const endpoint of endpoints)
    for (const page of SCRAPE_PATHS) {
      const response = await fetch(`http://${endpoint}${page}`);
      if (!response.ok) throw new Error(`${endpoint}${page} answers ${response.status}`);
      await response.arrayBuffer();
    }
}
