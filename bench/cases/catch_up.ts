/**
 * Measures how a follower catches up under full load. Three node processes take synced puts of 1 KiB to
 * random keys and keep leases of 2 s alive, while one follower is killed and later restarted.
 *
 *   node build/bench/cases/catch_up.js [--away SECONDS] [--limit SECONDS] [--keys N] [--callers N]
 *       [--progress]
 *
 * The nodes take their settings from the environment. The follower is caught up once it has applied what the
 * leader had committed one poll earlier. Exits with 1 if it is not level within the limit or a lease is lost.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { connect } from 'kvorum';
import { connectAdmin } from '../../src/client/cluster/admin.ts';
import type { KeptLease } from '../../src/client/types/lease_types.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { messageOf } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { cleanUpAtExit, eventually, makeDirectory } from '../harness/processes.ts';
import { benchCluster } from '../peers/kvorum_cluster.ts';

const NODES = 3;
const NODE_OPTIONS = { args: ['--log-level', 'info', '--etcd-listen', 'none', '--durability', 'fsync'] };
const TIMEOUT_MS = 30_000;
const POLL_MS = 500;
/** The length of the load before the follower is killed, and after it is caught up. */
const MARGIN_MS = 10_000;
const LEASES = 8;
const LEASE_TTL_MS = 2_000;

const { values: flags } = parseArgs({
  options: {
    away: { type: 'string', default: '60' },
    limit: { type: 'string', default: '300' },
    keys: { type: 'string', default: '2000000' },
    callers: { type: 'string', default: '256' },
    progress: { type: 'boolean', default: false },
  },
});

for (const name of ['away', 'limit', 'keys', 'callers'] as const)
  if (!(Number(flags[name]) > 0)) throw new Error(`--${name} is ${flags[name]}, allowed: a number above 0`);

cleanUpAtExit();
const cluster = await benchCluster(NODES, makeDirectory());
const { endpoints } = cluster;
const totals = { puts: 0, failedPuts: 0, lostLeases: 0 };
let longestWaitMs = 0;

function progress(line: string): void {
  if (flags.progress) console.error(`${new Date().toISOString().slice(11, 23)} ${line}`);
}

async function write(store: Store): Promise<never> {
  const value = randomBytes(1024);
  const keys = Number(flags.keys);
  for (;;) {
    const startedMs = performance.now();
    try {
      await store.put(`key/${Math.floor(Math.random() * keys)}`, value);
      totals.puts++;
    } catch (error) {
      totals.failedPuts++;
      progress(`a put failed: ${messageOf(error)}`);
    }
    longestWaitMs = Math.max(longestWaitMs, performance.now() - startedMs);
  }
}

/** Keeps a lease alive, and replaces it when it is lost. */
async function holdLease(store: Store): Promise<never> {
  const take = async (): Promise<KeptLease> =>
    store.leases.keepAlive((await store.leases.grant({ ttlMs: LEASE_TTL_MS })).id);
  for (;;) {
    const { id, signal } = await eventually(TIMEOUT_MS, take);
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener('abort', resolve));
    totals.lostLeases++;
    progress(`lost lease ${id}: ${messageOf(signal.reason)}`);
  }
}

/** Polls the nodes until `isOver`, and prints the figures of that time. */
async function phase(name: string, isOver: (nodes: NodeStatus[], ms: number) => boolean): Promise<void> {
  const before = { ...totals };
  const startedMs = performance.now();
  let longestMs = 0;
  for (let over = false; !over;) {
    const { puts } = totals;
    const polledMs = performance.now();
    await sleep(POLL_MS);
    const nodes = await admin.clusterStatus({ timeoutMs: 2_000 }).catch((error: unknown) => {
      progress(`no status: ${messageOf(error)}`);
      return [];
    });
    const rate = ((totals.puts - puts) / (performance.now() - polledMs)).toFixed(1);
    const applied = nodes.map(({ id, appliedIndex }) => `${id}:${appliedIndex}`).join(' ');
    progress(`${name}: ${rate} K/s, wait ${longestWaitMs.toFixed(0)} ms, applied ${applied}`);
    longestMs = Math.max(longestMs, longestWaitMs);
    longestWaitMs = 0;
    over = isOver(nodes, performance.now() - startedMs);
  }
  const seconds = (performance.now() - startedMs) / 1_000;
  console.log(
    `${name.padEnd(12)} ${seconds.toFixed(1)} s, ${((totals.puts - before.puts) / seconds).toFixed(0)} puts/s, ` +
      `longest wait ${longestMs.toFixed(0)} ms, ${totals.failedPuts - before.failedPuts} puts failed, ` +
      `${totals.lostLeases - before.lostLeases} leases lost`,
  );
}

function logLines(pattern: RegExp): string[] {
  return cluster.members.flatMap(({ node }) => node!.log().split('\n')).filter((line) => pattern.test(line));
}

await cluster.startAll(() => NODE_OPTIONS);
const admin = connectAdmin({ endpoints, ports: realPorts() });
const followerId = await eventually(TIMEOUT_MS, async () => {
  const nodes = await admin.clusterStatus({ timeoutMs: 2_000 });
  if (nodes.length < NODES || nodes.some(({ leader }) => leader === 0)) throw new Error('no leader');
  return nodes.find(({ role }) => role === 'follower')!.id;
});
const store = await connect({ endpoints, timeoutMs: TIMEOUT_MS });
for (let i = 0; i < LEASES; i++) void holdLease(store);
for (let i = 0; i < Number(flags.callers); i++) void write(store);

await phase('before', (_nodes, ms) => ms >= MARGIN_MS);
cluster.member(followerId).node!.child.kill('SIGKILL');
await phase('away', (_nodes, ms) => ms >= Number(flags.away) * 1_000);
await cluster.start(followerId, NODE_OPTIONS);
let isCaughtUp = false;
let committed = Number.POSITIVE_INFINITY;
await phase('catching up', (nodes, ms) => {
  isCaughtUp = nodes.some(({ id, appliedIndex }) => id === followerId && appliedIndex >= committed);
  committed = nodes.find(({ role }) => role === 'leader')?.commitIndex ?? Number.POSITIVE_INFINITY;
  return isCaughtUp || ms >= Number(flags.limit) * 1_000;
});
if (isCaughtUp) await phase('level', (_nodes, ms) => ms >= MARGIN_MS);

for (const line of logLines(/snapshot|"msg":"role"|catch/).sort()) progress(line);
const count = (pattern: RegExp): number => logLines(pattern).length;
console.log(
  `${isCaughtUp ? 'level' : 'NOT level'}; snapshots: ${count(/created a snapshot/)} created, ` +
    `${count(/installed a snapshot/)} installed; ${count(/"role":"leader"/) - 1} leader changes; ` +
    `${totals.lostLeases} leases lost`,
);
process.exit(isCaughtUp && totals.lostLeases === 0 ? 0 : 1);
