/**
 * Measures monitoring overhead. One three-node cluster writes an audit log and serves metric scrapes and
 * health probes every second. The baseline cluster does neither.
 *
 * Both share the client process, keys, values and concurrency, and are measured alternately.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { MANY_CALLERS } from './cluster.ts';
import { type KvorumCluster, startKvorum } from './kvorum_cluster.ts';
import { makeKeys, makeValues, type Operation } from './load.ts';
import type { BenchOptions, Emit } from './result.ts';
import { compareInTurns } from './turns.ts';

const KEYS = 10_000;
const ASKED_EVERY_MS = 1_000;
const PAGES = ['/metrics', '/livez', '/readyz'];
const keys = makeKeys(KEYS);
const values = makeValues(randomBytes);

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const plain = await startKvorum(options, { name: 'unwatched' });
  const watched = await startKvorum(options, {
    name: 'watched',
    flagsOf: (id) => ['--audit-dir', join(options.directory, `watched-audit-${id}`)],
  }).catch(async (error: unknown) => {
    await plain.stop();
    throw error;
  });
  const looking = setInterval(() => void look(watched.options.endpoints), ASKED_EVERY_MS);
  try {
    const note = '1 KiB values, three nodes, fsync; with an audit log, scrapes and probes, and without';
    const put =
      ({ store }: KvorumCluster): Operation =>
      (n) =>
        store.put(keys[n % KEYS]!, values[n % values.length]!);
    await compareInTurns(emit, options, 'writes', `operate put ${MANY_CALLERS}`, note, [
      ['kvorum', put(watched)],
      ['kvorum plain', put(plain)],
    ]);
    const get =
      ({ store }: KvorumCluster): Operation =>
      (n) =>
        store.get(keys[n % KEYS]!);
    await compareInTurns(emit, options, 'reads', `operate get linearizable ${MANY_CALLERS}`, note, [
      ['kvorum', get(watched)],
      ['kvorum plain', get(plain)],
    ]);
  } finally {
    clearInterval(looking);
    await Promise.all([plain.stop(), watched.stop()]);
  }
}

async function look(endpoints: readonly string[]): Promise<void> {
  for (const endpoint of endpoints)
    for (const page of PAGES) {
      const answer = await fetch(`http://${endpoint}${page}`);
      if (!answer.ok) throw new Error(`${endpoint}${page} answers ${answer.status}`);
      await answer.arrayBuffer();
    }
}
