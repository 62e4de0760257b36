/** What Kubernetes asks of etcd's protocol: counts, and pages of a list with the count of its rest. */
import { randomBytes } from 'node:crypto';
import { median } from '../../harness/latency.ts';
import { loadCount, makeValues } from '../../harness/load.ts';
import { cpuTimeMs } from '../../harness/processes.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { EtcdClient } from '../../peers/etcd_client.ts';
import { startEtcd } from '../../peers/etcd_cluster.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';

const MAX_KEYS = 40_000;
const VALUE_BYTES = 4_000;
const PAGE_KEYS = 500;
const LOADERS = 64;
const COUNTS = 20;
const END = Buffer.from('/registry/pods0');
const keyOf = (n: number): Buffer => Buffer.from(`/registry/pods/${String(n).padStart(8, '0')}`);

/** Returns the number of calls that it made. */
type Case = (client: EtcdClient, keys: number, round: number) => Promise<number>;

const CASES: Readonly<Record<string, Case>> = {
  async 'page of a list'(client, keys) {
    let start = keyOf(0);
    let revision = 0;
    for (let read = 0; read < keys; read += PAGE_KEYS) {
      const page = await client.range({ start, end: END, limit: PAGE_KEYS, revision });
      checkCount(page.count, keys - read);
      revision ||= page.revision;
      start = Buffer.concat([keyOf(read + PAGE_KEYS - 1), Buffer.of(0)]);
    }
    return Math.ceil(keys / PAGE_KEYS);
  },
  async 'count after a write'(client, keys) {
    for (let n = 0; n < COUNTS; n++) {
      await client.put(keyOf(n), randomBytes(VALUE_BYTES));
      checkCount((await client.range({ start: keyOf(0), end: END, countOnly: true })).count, keys);
    }
    return COUNTS;
  },
  async 'count of a new range'(client, keys, round) {
    for (let n = round * COUNTS + 1; n <= (round + 1) * COUNTS; n++)
      checkCount(
        (await client.range({ start: keyOf(n), end: END, countOnly: true })).count,
        Math.max(0, keys - n),
      );
    return COUNTS;
  },
};

function checkCount(count: number, expected: number): void {
  if (count !== expected) throw new Error(`the range has ${count} keys instead of ${expected}`);
}

export async function measureLists(emit: Emit, options: BenchOptions): Promise<void> {
  const keys = Math.min(MAX_KEYS, options.keys);
  const values = makeValues(randomBytes, VALUE_BYTES);
  const cleanUps: (() => Promise<void>)[] = [];
  const peers: { name: string; client: EtcdClient; pids: readonly number[] }[] = [];
  const add = async (name: string, url: string, pids: readonly number[]): Promise<void> => {
    const client = await EtcdClient.connect([url]);
    cleanUps.push(() => client.close());
    await loadCount(LOADERS, keys, (n) => client.put(keyOf(n), values[n % values.length]!));
    peers.push({ name, client, pids });
  };
  try {
    const kvorum = await startKvorum(options);
    cleanUps.push(kvorum.stop);
    await add('kvorum', kvorum.etcdUrls[0]!, kvorum.pids);
    const etcd = options.etcd ? await startEtcd(options) : undefined;
    if (etcd !== undefined) {
      cleanUps.push(etcd.stop);
      await add('etcd', etcd.urls[0]!, etcd.pids);
    }
    for (const [name, run] of Object.entries(CASES)) {
      const samples = peers.map(() => ({ cpuMs: [] as number[], rates: [] as number[] }));
      for (let round = 0; round < options.rounds; round++) {
        for (const [i, { client, pids }] of peers.entries()) {
          const usedMs = (): number => pids.reduce((sum, pid) => sum + cpuTimeMs(pid), 0);
          const [startedMs, beforeMs] = [performance.now(), usedMs()];
          const calls = await run(client, keys, round);
          samples[i]!.cpuMs.push((usedMs() - beforeMs) / calls);
          samples[i]!.rates.push((calls * 1_000) / (performance.now() - startedMs));
        }
      }
      for (const [i, { cpuMs, rates }] of samples.entries()) {
        const note = `${keys} keys of ${VALUE_BYTES} B, three nodes`;
        emit({ peer: peers[i]!.name, case: name, opsPerSecond: median(rates), cpuMs: median(cpuMs), note });
      }
    }
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}
