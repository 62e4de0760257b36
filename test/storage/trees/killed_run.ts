/**
 * A soak test of an embedded store on the real disk, run outside CI. A child process loads it, overwrites it
 * and deletes half of it, and is killed along the way. In the end, every value must equal a model's.
 *
 *     node build/test/storage/trees/killed_run.js --gigabytes 10 --kills 20 --path DIR
 *
 * The writes are a function of their batch's number, which each batch stores too. So the model is a replay,
 * and a restart must find at least the last batch that was acknowledged. DIR must not exist, and is removed
 * after a run without faults.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { open, type Store } from '../../../src/index.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { verifyTree } from '../../../src/storage/tables/verify_tree.ts';
import { seeded } from '../../support/seeded.ts';
import { problemOf, writeValue } from './checksummed_values.ts';

const GIB = 2 ** 30;
const VALUE_BYTES = 1024;
const BATCH_KEYS = 500;
/** A prime above any number of keys, so that its multiples visit each key once. */
const STRIDE = 179_424_673;
const PROGRESS_KEY = 'progress';
const RANDOM_GETS = 200_000;
/** The store is idle when its size has not changed for this long. */
const IDLE_MS = 15_000;

const { values: flags } = parseArgs({
  options: {
    gigabytes: { type: 'string', default: '1' },
    kills: { type: 'string', default: '20' },
    path: { type: 'string' },
    child: { type: 'boolean', default: false },
  },
});
const { path } = flags;
if (path === undefined) throw new Error('give a new directory with --path');
/** A pass of this many batches has as many writes as there are keys. */
const passBatches = 2 * Math.ceil((Number(flags.gigabytes) * GIB) / VALUE_BYTES / BATCH_KEYS / 2);
const keyCount = passBatches * BATCH_KEYS;
const lastBatch = 2.5 * passBatches;

const keyOf = (id: number): string => `key${String(id).padStart(10, '0')}`;
const isDelete = (batch: number): boolean => batch > 2 * passBatches;
const openStore = (): Promise<Store> => open({ path, config: { node: { historyRevisions: 200 } } });

/** The first pass writes every key, the second random ones, and the last half pass deletes every other. */
function idsOf(batch: number): number[] {
  const isRandom = batch > passBatches && !isDelete(batch);
  const first = isRandom ? Math.floor(seeded(batch)() * keyCount) : ((batch - 1) % passBatches) * BATCH_KEYS;
  const stride = isRandom ? 1 + (batch % Math.floor(keyCount / BATCH_KEYS)) : STRIDE % keyCount;
  return Array.from({ length: BATCH_KEYS }, (_, at) => ((first + at) * stride) % keyCount);
}

async function writeBatches(): Promise<void> {
  const store = await openStore();
  const done = Number(Buffer.from((await store.get(PROGRESS_KEY)) ?? []));
  process.send!({ found: done });
  for (let batch = done + 1; batch <= lastBatch; batch++) {
    const writes = idsOf(batch).map((id) => {
      if (isDelete(batch)) return { type: 'delete', key: keyOf(id) } as const;
      const value = new Uint8Array(VALUE_BYTES);
      writeValue(value, id, batch);
      return { type: 'put', key: keyOf(id), value } as const;
    });
    await store.batch([...writes, { type: 'put', key: PROGRESS_KEY, value: String(batch) }]);
    process.send!({ acknowledged: batch });
    if (batch % (passBatches / 2) === 0) report(`after batch ${batch} of ${lastBatch}`);
  }
  await store.close();
  process.disconnect!();
}

function diskBytes(): number {
  return readdirSync(path!, { recursive: true, encoding: 'utf8' }).reduce(
    (sum, name) => sum + (statSync(join(path!, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}

function report(when: string): void {
  const [disk, memory] = [diskBytes(), process.memoryUsage.rss()].map((bytes) => (bytes / GIB).toFixed(2));
  console.log(
    `${when}: ${disk} GiB on disk, ${memory} GiB resident, ${readdirSync('/dev/fd').length} open files`,
  );
}

/** Runs children until all batches are written. Returns the faults. */
async function writeWithKills(): Promise<string[]> {
  const random = seeded(1);
  const kills = Number(flags.kills);
  const faults: string[] = [];
  let acknowledged = 0;
  for (let life = 1; life <= kills + 1; life++) {
    const killAt = life > kills ? Number.POSITIVE_INFINITY : ((life - random()) * lastBatch) / (kills + 1);
    const child = fork(fileURLToPath(import.meta.url), [...process.argv.slice(2), '--child']);
    child.on('message', (message: { found?: number; acknowledged?: number }) => {
      if ((message.found ?? acknowledged) < acknowledged)
        faults.push(`batch ${acknowledged} was acknowledged, but a restart found ${message.found}`);
      acknowledged = message.acknowledged ?? acknowledged;
      if (acknowledged >= killAt) child.kill('SIGKILL');
    });
    const [code, signal] = await once(child, 'close');
    if (life > kills ? code !== 0 : signal !== 'SIGKILL') throw new Error(`the writer ended with ${code}`);
  }
  console.log(`killed ${kills} times`);
  return faults;
}

async function compactAndCompare(): Promise<string[]> {
  const versions = new Uint32Array(keyCount);
  for (let batch = 1; batch <= lastBatch; batch++)
    for (const id of idsOf(batch)) versions[id] = isDelete(batch) ? 0 : batch;
  const live = versions.reduce((count, version) => count + Number(version !== 0), 0);
  await using store = await openStore();
  await store.maintenance.compact((await store.put(PROGRESS_KEY, 'end')).revision, { physical: true });
  for (let before = -1; before !== diskBytes(); await sleep(IDLE_MS)) before = diskBytes();
  report(`compacted to ${live} keys, ${((live * VALUE_BYTES) / GIB).toFixed(2)} GiB of values`);
  const faults: string[] = [];
  const compare = (id: number, value: Uint8Array | undefined): void => {
    const version = versions[id]!;
    const isRight =
      value === undefined ? version === 0 : value.length === VALUE_BYTES && !problemOf(value, id, version);
    if (!isRight && faults.length < 10) faults.push(`key ${id} is not that of batch ${version}`);
  };
  let scanned = 0;
  for await (const { key, value } of store.scan({ prefix: 'key' })) {
    compare(Number(Buffer.from(key).toString('latin1', 3)), value);
    scanned++;
  }
  if (scanned !== live) faults.push(`the scan found ${scanned} keys instead of ${live}`);
  const random = seeded(2);
  for (let left = RANDOM_GETS; left > 0; left--) {
    const id = Math.floor(random() * keyCount);
    compare(id, await store.get(keyOf(id)));
  }
  report(`compared ${scanned} scanned values and ${RANDOM_GETS} gets`);
  return faults;
}

if (flags.child) await writeBatches();
else {
  mkdirSync(path);
  const faults = [...(await writeWithKills()), ...(await compactAndCompare())];
  for (const { file, problem } of (await verifyTree(new NodeDisk(), `${path}/tree`)).damages)
    faults.push(`${file}: ${problem}`);
  for (const fault of faults) console.log(`FAULT ${fault}`);
  console.log(`${faults.length} faults`);
  if (faults.length > 0) process.exitCode = 1;
  else rmSync(path, { recursive: true });
}
