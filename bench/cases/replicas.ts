/** Replicas in the application: the speed of their reads under writes, and what they cost the leader. */
import type { ChildProcess } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { open } from 'kvorum';
import { connectAdmin } from '../../src/client/cluster/admin.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { LatencyHistogram } from '../harness/latency.ts';
import { loadRound, makeKeys, makeValues, type Round } from '../harness/load.ts';
import { cpuTimeMs, forkChild, rejectOnExit, stopChild } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { warmUpTurns } from '../harness/warm_up.ts';
import { type KvorumCluster, startKvorum } from '../peers/kvorum_cluster.ts';
import { takeTurns } from './applications/turns.ts';

const PROGRAM = fileURLToPath(new URL('./replicas_process.js', import.meta.url));
const KEY_COUNT = 10_000;
const PUTS_PER_SECOND = 2_000;
/** A replica follows the log only while the event loop turns. */
const GETS_PER_TURN = 1_000;
const WRITER = ['write', String(KEY_COUNT), String(PUTS_PER_SECOND)];
const SEQUENTIAL = { level: 'sequential' } as const;

type Start = (...args: string[]) => Promise<ChildProcess>;

/** Replicas join before the writes begin, so that they need not download a growing history. */
export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  await withCluster(options, (cluster, start) => measureGets(emit, options, cluster, start));
  await withCluster(options, async (cluster, start) => {
    const replicas = await Promise.all(
      [1, 2, 3, 4].map((n) => start('follow', join(options.directory, `r${n}`))),
    );
    await start(...WRITER);
    for (const count of [4, 1, 0]) {
      await Promise.all(replicas.splice(count).map(stopChild));
      await Promise.race([measureLeader(emit, options, cluster, count), rejectOnExit(replicas)]);
    }
  });
}

async function withCluster(
  options: BenchOptions,
  work: (cluster: KvorumCluster, start: Start) => Promise<void>,
): Promise<void> {
  const cluster = await startKvorum(options);
  const children: ChildProcess[] = [];
  try {
    await work(cluster, async (...args) => {
      const child = forkChild(PROGRAM, [cluster.options.endpoints.join(), ...args]);
      children.push(child);
      await Promise.race([once(child, 'message'), rejectOnExit([child])]);
      return child;
    });
  } finally {
    await Promise.all(children.map(stopChild));
    await cluster.stop();
  }
}

async function measureGets(
  emit: Emit,
  options: BenchOptions,
  cluster: KvorumCluster,
  start: Start,
): Promise<void> {
  const keys = makeKeys(KEY_COUNT);
  const values = makeValues(randomBytes);
  await using lone = await open({ path: join(options.directory, 'lone') });
  await Promise.all(keys.map((key, i) => lone.put(key, values[i % values.length]!)));
  await using replica = await open({
    path: join(options.directory, 'replica'),
    join: cluster.options.endpoints,
  });
  await start(...WRITER);
  // Waits for the writer's keys.
  await replica.get(keys[0]!, { timeoutMs: 60_000 });
  const round = async (get: (key: Uint8Array) => Promise<Uint8Array | undefined>): Promise<Round> => {
    const { opsPerSecond } = await loadRound(1, options.seconds, async (n) => {
      for (let i = 0; i < GETS_PER_TURN; i++)
        if ((await get(keys[(n * GETS_PER_TURN + i) % KEY_COUNT]!)) === undefined)
          throw new Error('a value is missing');
      await new Promise(setImmediate);
    });
    return { opsPerSecond: opsPerSecond * GETS_PER_TURN, latency: new LatencyHistogram() };
  };
  const turns = [
    ['replica', () => round((key) => replica.get(key, SEQUENTIAL))],
    ['embedded', () => round((key) => lone.get(key))],
  ] as const;
  await warmUpTurns('embedded', turns);
  const note = `${KEY_COUNT} keys; the replica applies ${PUTS_PER_SECOND} puts a second in the same process`;
  await takeTurns(emit, options.rounds, 'local get 1 KiB', note, turns);
}

async function measureLeader(
  emit: Emit,
  { seconds, rounds }: BenchOptions,
  cluster: KvorumCluster,
  replicas: number,
): Promise<void> {
  await using admin = connectAdmin({ endpoints: cluster.options.endpoints, ports: realPorts() });
  const sample = async () => {
    const leader = (await admin.clusterStatus()).find(({ role }) => role === 'leader');
    if (leader === undefined) throw new Error('the cluster has no leader');
    return { ...leader, cpuMs: cpuTimeMs(leader.pid), atMs: performance.now() };
  };
  await sleep(seconds * 1_000);
  const before = await sample();
  await sleep(seconds * rounds * 1_000);
  const after = await sample();
  if (after.term !== before.term) throw new Error('the leader changed during the measurement');
  const tookMs = after.atMs - before.atMs;
  emit({
    peer: 'kvorum',
    case: `leader, puts, replicas: ${replicas}`,
    opsPerSecond: ((after.revision - before.revision) * 1_000) / tookMs,
    cpuPercent: ((after.cpuMs - before.cpuMs) * 100) / tookMs,
  });
}
