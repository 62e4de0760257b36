/**
 * The program that callgrind runs: `workload.js LIBRARY DIRECTORY GROUP`. It uses only the public API, so
 * that it can load other versions.
 */
import { randomBytes } from 'node:crypto';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import type * as Log from 'kvorum/log';
import type * as Queue from 'kvorum/queue';
import { freePorts } from '../harness/processes.ts';
import { PLANTED } from './protocol.ts';
import { installSteppedTime } from './stepped_time.ts';
import { type Case, count, PASSES, type Step } from './windows.ts';

const KEYS = 20_000;
const CALLERS = 32;
const START_TIMEOUT_MS = 30_000;
const SETTLE_MS = 2_000;
const VALUE = new Uint8Array(100).map((_, at) => (at * at) >>> 3);
/** A value of this size lies in a value table, apart from its key. */
const LARGE_VALUE = randomBytes(1024);
const UNCACHED_GETS = 200;
const MOVED_KEYS = 10_000;

const [library = '', directory = '', group = ''] = process.argv.slice(2);
installSteppedTime();
const load = (name: string) => import(new URL(name, pathToFileURL(library)).href);
const { open, connect, silentLogger, startServer }: typeof Kvorum = await import(pathToFileURL(library).href);

/** Scatters the numbers over the key space. The keys are built ahead, so that no window pays for that. */
const keysOf = (count: number): string[] =>
  Array.from({ length: count }, (_, n) => ['user', 1e10 + (Math.imul(n, 0x9e3779b1) >>> 0)].join(''));
const putOf = (key: string) => ({ type: 'put', key, value: VALUE }) as const;

function check(holds: boolean): void {
  if (!holds) throw new Error('a read gave a wrong result');
}

const openStore = (name: string) =>
  open({ path: join(directory, name), keys: 'utf8', config: { storage: { durability: 'os' } } });

/** A snapshot flushes the memtable. */
async function flush(store: Pick<Kvorum.EmbeddedStore, 'snapshot'>): Promise<void> {
  for await (const _ of (await store.snapshot()).chunks);
}

/** Flushes the large values, and spreads the others over three sorted runs and the log. Not counted. */
async function prepare(): Promise<void> {
  const large = await openStore('large');
  // These values are too few to raise the feature level, which decides the version of tables. An append does.
  const { log }: typeof Log = await load('log.js');
  await log(large, 'level', { keepMs: Number.POSITIVE_INFINITY }).append(0);
  for (const key of keysOf(PASSES * UNCACHED_GETS)) await large.put(key, LARGE_VALUE);
  await flush(large);
  await large.close();
  const store = await openStore('reads');
  const keys = keysOf(KEYS);
  for (let quarter = 0; quarter < 4; quarter++) {
    if (quarter > 0) await flush(store);
    await store.batch(keys.slice((quarter * KEYS) / 4, ((quarter + 1) * KEYS) / 4).map(putOf));
  }
  // The store stays open, because `close` would flush the last quarter too in some versions.
}

async function countEmbedded(): Promise<void> {
  const keys = keysOf(120_000);
  const keyAt = (n: number): string => keys[(n * 7_919) % KEYS]!;
  const [reads, writes] = [await openStore('reads'), await openStore('writes')];
  const get: Step = async (n) => check((await reads.get(keyAt(n)))?.length === VALUE.length);
  const large = await openStore('large');
  let largeRead = 0;
  // Each value is read once, so no cache can hold it.
  const getUncached: Step = async () =>
    check((await large.get(keys[largeRead++]!))?.length === LARGE_VALUE.length);
  const range =
    (limit: number): Step =>
    async (n) => {
      const start = keyAt(n);
      check((await reads.range({ start, end: 'uses', limit })).entries[0]?.key === start);
    };
  let written = 0;
  const put: Step = () => writes.put(keys[written++]!, VALUE);
  const batch: Step = () => {
    written += 10;
    return writes.batch(keys.slice(written - 10, written).map(putOf));
  };
  // The memtable sorts new keys when a range needs them, or thousands at a time.
  const finish = () => writes.range({ limit: 1 });
  const getRecent: Step = async (n) =>
    check((await writes.get(keys[written - 1 - (n % 500)]!))?.length === VALUE.length);
  await count(directory, [
    { name: 'put', step: put, steps: 500, stepMs: 0.01, finish },
    { name: PLANTED, step: put, steps: 550, operations: 500, stepMs: 0.01, finish },
    { name: 'batch of 10', step: batch, steps: 150, stepMs: 0.04, finish },
    { name: 'get of a recent put', step: getRecent, steps: 1_000, stepMs: 0.001 },
    { name: 'get', step: get, steps: 1_000, stepMs: 0.002 },
    { name: 'uncached get of 1 KiB', step: getUncached, steps: UNCACHED_GETS, stepMs: 0.005 },
    { name: 'seek', step: range(1), steps: 300, stepMs: 0.02 },
    { name: 'range of 10', step: range(10), steps: 150, stepMs: 0.03 },
  ]);
}

/** These have a process of their own, so that their commands do not change the code of the plain calls. */
async function countLayers(): Promise<void> {
  const { queue }: typeof Queue = await load('queue.js');
  const { log }: typeof Log = await load('log.js');
  const jobs = queue<number>(await openStore('jobs'), 'jobs');
  const events = log<number>(await openStore('log'), 'events', { keepMs: 3_600_000 });
  const job: Step = async (n) => {
    await jobs.enqueue(n);
    const claimed = await jobs.claim({ waitMs: START_TIMEOUT_MS });
    check(claimed?.payload === n);
    await claimed!.ack();
  };
  await count(directory, [
    { name: 'job', step: job, steps: 50, stepMs: 0.2 },
    { name: 'append', step: (n) => events.append(n), steps: 150, stepMs: 0.05 },
  ]);
}

/** Fills a store for each case with rows like those of a table. Not counted. */
async function prepareTransfer(): Promise<void> {
  const rows = keysOf(MOVED_KEYS).map((key) => ({
    ...putOf(key),
    value: JSON.stringify({ id: key, name: key.repeat(3), note: key.repeat(7) }),
  }));
  for (const name of ['snapshot', 'export']) {
    await using store = await openStore(name);
    await store.batch(rows);
    await flush(store);
  }
}

/** Runs a command in this process, and drops its output, which the gate would take for a window. */
async function runCommand(n: number, ...words: string[]): Promise<void> {
  const { write } = process.stdout;
  process.argv = [process.execPath, 'kvorum', ...words];
  process.stdout.write = () => true;
  await load(`cli/main.js?run=${n}`).finally(() => Object.assign(process.stdout, { write }));
  check(!process.exitCode);
}

/** An operation is one key. Only the command exports, so that case includes opening and closing the store. */
async function countTransfer(): Promise<void> {
  const store = await openStore('snapshot');
  const snapshot: Step = async (n) => {
    // Otherwise the last snapshot would still be valid.
    await store.put('changed', `${n}`);
    let bytes = 0;
    for await (const chunk of (await store.snapshot()).chunks) bytes += chunk.length;
    check(bytes > MOVED_KEYS * VALUE.length);
  };
  const exportAll: Step = async (n) => {
    const file = join(directory, 'export.jsonl');
    await runCommand(n, 'export', file, '--data', join(directory, 'export'));
    check(statSync(file).size > MOVED_KEYS * VALUE.length);
  };
  const whole = { steps: 1, operations: MOVED_KEYS, stepMs: 20 };
  await count(
    directory,
    [
      { name: 'key of a snapshot', step: snapshot, ...whole },
      { name: 'key of an export', step: exportAll, ...whole },
    ],
    1 / 4,
  );
}

/** The three nodes and the client share this process, and talk over TCP. */
async function countCluster(): Promise<void> {
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const members = [1, 2, 3].map((id) => ({
    id,
    peerAddress: addresses[id - 1]!,
    clientAddress: addresses[id + 2]!,
  }));
  const servers = await Promise.all(
    members.map(({ id, peerAddress, clientAddress }) =>
      startServer({
        path: join(directory, `node-${id}`),
        founders: { id, members },
        logger: { ...silentLogger, error: (message, fields) => console.error(message, fields) },
        config: { server: { peerListen: peerAddress, clientListen: clientAddress } },
      }),
    ),
  );
  await servers[0]!.whenLed(START_TIMEOUT_MS);
  const store = await connect({ endpoints: addresses.slice(3) });
  // The first write and the seconds after it have messages of their own.
  await store.put('first', VALUE);
  await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
  const keys = keysOf(KEYS);
  let written = 0;
  const put: Step = () => store.put(keys[written++]!, VALUE);
  const get: Step = async (n) => check((await store.get(keys[n % written]!))?.length === VALUE.length);
  const together = (name: string, step: Step, steps: number): Case => ({
    name: `three nodes: ${name} by ${CALLERS}`,
    step: (n) => Promise.all(Array.from({ length: CALLERS }, (_, at) => step(n * CALLERS + at))),
    steps,
    operations: steps * CALLERS,
    stepMs: 0.5,
  });
  await count(directory, [
    { name: 'three nodes: put', step: put, steps: 50, stepMs: 0.1 },
    together('put', put, 10),
    { name: 'three nodes: get', step: get, steps: 75, stepMs: 0.1 },
    together('get', get, 12),
  ]);
}

const main = {
  prepare,
  prepareTransfer,
  embedded: countEmbedded,
  layers: countLayers,
  transfer: countTransfer,
  cluster: countCluster,
}[group];
if (main === undefined) throw new Error(`no group ${group}`);
await main();
process.exit();
