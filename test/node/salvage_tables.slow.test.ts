/** Tests salvaging a single node with a damaged table or value table, against the undamaged store. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import { allExpiryRows } from '../../src/kv/expiry.ts';
import { readIdentity } from '../../src/node/directory/identity.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { salvage as salvageDirectory } from '../../src/node/offline/salvage.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { FOOTER_BYTES } from '../../src/storage/tables/format/format.ts';
import { text } from '../support/bytes.ts';
import { failureIfAny, rejects } from '../support/outcomes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const PATH = 'node-1';
const TABLES = `${PATH}/tree/tables`;
const HOUR_MS = 3_600_000;
const NAMES = [...'abcdefgh'];
const CONFIG = parseConfig({ storage: { memtableSizeBytes: 1024 * 1024 } });

type Lost = { key?: string; start?: string; end?: string }[];

/** It fills a block. */
const large = (mark: string): string => `<${mark}>`.padEnd(5_000);

function flush({ node }: LabNode): Promise<void> {
  const { engine, applier } = node.parts.replication;
  return engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
}

/** Runs a node on a copy of `disk`, or on a new one, and returns its disk after a kill. */
async function run(
  disk: MemoryDisk | undefined,
  use: (node: LabNode) => Promise<unknown>,
  config: ConfigInput = {},
): Promise<MemoryDisk> {
  await using lab = ClusterLab.create(1, config, 1);
  if (disk !== undefined) lab.disks.set(1, disk.fork());
  await use(await lab.startNode(1));
  return lab.disks.get(1)!.fork();
}

/** Each key has an old and a new version, in two value tables. `write` is only in the log. */
function twoVersions(write?: (store: Store) => Promise<unknown>): Promise<MemoryDisk> {
  return run(undefined, async (node) => {
    const { store } = node;
    await store.maintenance.setQuota('', { maxKeys: 1_000 });
    const { id } = await store.leases.grant({ ttlMs: HOUR_MS });
    for (const age of ['old', 'new']) {
      for (const [at, name] of NAMES.entries())
        await store.put(name, large(`${age} ${name}`), at % 2 === 0 ? { lease: id } : { ttlMs: HOUR_MS });
      await flush(node);
    }
    await write?.(store);
    await store.put('tail', 'logged');
  });
}

async function find(disk: MemoryDisk, mark: string): Promise<{ file: string; at: number; bytes: Buffer }> {
  for (const name of await disk.list(TABLES)) {
    const bytes = Buffer.from(await disk.readFile(`${TABLES}/${name}`));
    const at = bytes.indexOf(`<${mark}>`);
    if (at >= 0) return { file: `${TABLES}/${name}`, at, bytes };
  }
  throw new Error(`no table holds ${mark}`);
}

async function withFlipped(whole: MemoryDisk, ...marks: string[]): Promise<MemoryDisk> {
  const disk = whole.fork();
  for (const mark of marks) {
    const { file, at } = await find(whole, mark);
    disk.damage(file, at, 1);
  }
  return disk;
}

/** Returns offsets in the filter, the index, the properties and the footer. */
function sectionsOf(bytes: Buffer): number[] {
  const footer = bytes.length - FOOTER_BYTES;
  return [...[0, 8, 16].map((at) => bytes.readUInt32LE(footer + at) + 9), footer];
}

async function salvage(disk: MemoryDisk): Promise<Lost> {
  const quiet = {
    onLogSalvaged: () => assert.unreachable('the log is sound'),
    onKeyRestarted: () => undefined,
  };
  const tree = await salvageDirectory({ disk, path: PATH, ports: testPorts, config: CONFIG, ...quiet });
  if (tree.state === 'unusable') throw tree.error;
  return listed(disk);
}

async function listed(disk: MemoryDisk): Promise<Lost> {
  assert.equal((await checkDirectory(disk, PATH, () => undefined)).damages, []);
  const name = (await disk.list(PATH)).findLast((one) => one.startsWith('lost-keys.before'));
  const lines = name === undefined ? [] : text(await disk.readFile(`${PATH}/${name}`))!.split('\n');
  return lines.slice(0, -1).map((line) => JSON.parse(line));
}

/** Also checks that a snapshot succeeds, and that leases, expiries and quotas match the keys. */
async function contentsOf(disk: MemoryDisk): Promise<Record<string, string>> {
  const contents: Record<string, string> = {};
  await run(disk, async ({ store, node }) => {
    const { entries, revision } = await store.range({ limit: 1_000 });
    for (const { key, value, lease, expiresAtMs } of entries)
      contents[text(key)!] = `${text(value)!.trim()} ${lease} ${expiresAtMs}`;
    const { stateMachine, engine } = node.parts.replication;
    const bytes = entries.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
    await until(() => stateMachine.quotas.list.every(({ countingFrom }) => countingFrom === 0), 'the count');
    for (const quota of stateMachine.quotas.list)
      assert.equal([quota.keys, quota.bytes], [entries.length, bytes]);
    const page = { revision, reverse: false, limit: 1_000, maxBytes: 1e6, keysOnly: true };
    const rows = await engine.scan({ ...allExpiryRows(), ...page });
    assert.is(rows.records.length, entries.filter(({ expiresAtMs }) => expiresAtMs).length);
    for await (const _ of (await store.snapshot()).chunks);
    for (const id of stateMachine.leases.ids()) {
      assert.is(stateMachine.leases.get(id)!.keys, entries.filter(({ lease }) => lease === id).length);
      await store.leases.revoke(id);
    }
    assert.is(
      (await store.range({ limit: 1_000 })).entries.length,
      entries.filter(({ lease }) => !lease).length,
    );
  });
  return contents;
}

async function assertLoses(whole: MemoryDisk, disk: MemoryDisk, keys: string): Promise<void> {
  assert.is(
    (await salvage(disk))
      .map(({ key }) => key ?? '')
      .sort()
      .join(''),
    keys,
  );
  const expected = await contentsOf(whole);
  for (const key of keys) delete expected[key];
  assert.equal(await contentsOf(disk), expected);
}

test('loses nothing when only the filter, index, properties or footer of any table is damaged', async () => {
  const whole = await twoVersions();
  const identity = await readIdentity(whole, PATH);
  for (const section of [0, 1, 2, 3]) {
    const disk = whole.fork();
    for (const name of await disk.list(TABLES)) {
      const file = `${TABLES}/${name}`;
      disk.damage(file, sectionsOf(Buffer.from(await disk.readFile(file)))[section]!, 1);
    }
    await (await disk.open(`${PATH}/history.counts`, 'open')).close();
    await assertLoses(whole, disk, '');
    assert.equal(await readIdentity(disk, PATH), identity);
    assert.not.ok(await disk.exists(`${PATH}/history.counts`));
  }
});

test('loses exactly the keys whose newest values are missing, cut off or flipped', async () => {
  const whole = await twoVersions();
  const { file, at, bytes } = await find(whole, 'new f');
  const [missing, cut, unindexed] = [whole.fork(), whole.fork(), await withFlipped(whole, 'new b', 'new c')];
  await missing.remove(file);
  await assertLoses(whole, missing, NAMES.join(''));
  cut.cutShort(file, at);
  await assertLoses(whole, cut, 'fgh');
  unindexed.damage(file, sectionsOf(bytes)[1]!, 1);
  await assertLoses(whole, unindexed, 'bc');
  const flipped = await withFlipped(whole, 'new a', 'new d', 'old e');
  await assertLoses(whole, flipped, 'ad');
  await run(flipped, async ({ store }) => {
    const revision = (await store.getEntry('tail'))!.modRevision;
    await rejects(store.get('a', { revision }), 'COMPACTED');
  });
  await assertLoses(flipped, await withFlipped(flipped, 'new c'), 'c');
});

test('keeps every key and the later history when only an old version is damaged', async () => {
  const whole = await twoVersions();
  const disk = await withFlipped(whole, 'old c');
  await assertLoses(whole, disk, '');
  await run(disk, async ({ store }) => {
    const revision = (await store.getEntry('c'))!.modRevision;
    assert.is(text(await store.get('d', { revision })), large('old d'));
    await rejects(store.get('c', { revision: revision - 1 }), 'COMPACTED');
  });
});

test('keeps the cluster id when the damaged version is compacted already', async () => {
  const whole = await twoVersions(async (store) =>
    store.maintenance.compact((await store.put('x', '')).revision),
  );
  const disk = await withFlipped(whole, 'old c');
  await assertLoses(whole, disk, '');
  assert.equal(await readIdentity(disk, PATH), await readIdentity(whole, PATH));
});

test('replays the log over a lost value, and loses only what depends on it', async () => {
  const then = [{ type: 'put', key: 'e', value: 'decided' }] as const;
  const cases: [string, (store: Store) => Promise<unknown>][] = [
    ['', (store) => store.txn({ then: [{ type: 'put', key: 'd', value: 'again', prevKv: true }] })],
    ['', (store) => store.txn({ then: [{ type: 'delete', key: 'd', prevKv: true }] })],
    ['d', (store) => store.touch('d', { ttlMs: 2 * HOUR_MS })],
    ['d', (store) => store.txn({ compare: [{ key: 'd', version: 2 }], then })],
    ['d', (store) => store.txn({ compare: [{ key: 'd', value: 'short' }], then })],
    ['de', (store) => store.txn({ compare: [{ key: 'd', value: large('new d') }], then })],
  ];
  for (const [lost, write] of cases) {
    const whole = await twoVersions(write);
    await assertLoses(whole, await withFlipped(whole, 'new d'), lost);
  }
});

test('deletes older versions under a damaged block of keys, but not those that its filter excludes', async () => {
  const whole = await run(undefined, async (node) => {
    for (const name of NAMES) await node.store.put(name, 'old');
    await flush(node);
    for (const name of 'bg') await node.store.put(name, `<new ${name}>`);
    await node.store.delete('d');
    await flush(node);
  });
  const disk = await withFlipped(whole, 'new b');
  await run(disk, async ({ store }) => {
    assert.match((await rejects(store.snapshot(), 'CORRUPT')).message, 'some from "b" to "g"');
  });
  await assertLoses(whole, disk, 'bdg');
  assert.equal((await listed(disk))[0], { start: 'b', end: 'g\0' });
});

test('rebuilds lost keys from their value table, or names them if a delete may be lost too', async () => {
  for (const deletes of [false, true]) {
    const whole = await run(undefined, async (node) => {
      await node.store.put('z', 'flushed first');
      await flush(node);
      for (const name of NAMES) await node.store.put(name, name.padEnd(600));
      if (deletes) await node.store.delete('d');
      await flush(node);
    });
    const disk = whole.fork();
    await disk.remove(`${TABLES}/${(await disk.list(TABLES)).at(-1)}`);
    await assertLoses(whole, disk, deletes ? NAMES.join('') : '');
  }
});

async function writeAtRandom(node: LabNode, random: () => number): Promise<void> {
  const { store } = node;
  const below = (count: number): number => Math.floor(random() * count);
  const anyKey = (): string => `k${100 + below(120)}`;
  await store.maintenance.setQuota('', { maxKeys: 1_000 });
  let { id: lease } = await store.leases.grant({ ttlMs: HOUR_MS });
  for (let step = 1; step <= 380; step++) {
    const [key, value] = [anyKey(), `${step}`.padEnd([5, 200, 700][below(3)]!)];
    const then = [{ type: 'put', key: anyKey(), value }] as const;
    const old = await store.getEntry(key);
    const writes = [
      () => store.delete(key),
      () => store.touch(key, { ttlMs: HOUR_MS }),
      () => store.put(key, value, { lease }),
      () => store.put(key, value, { ttlMs: HOUR_MS }),
      () => store.txn({ compare: [{ key, modRevision: (old?.modRevision ?? 0) + below(2) }], then }),
      () => store.txn({ compare: [{ key, version: 1 + below(2) }], then }),
      () => store.txn({ compare: [{ key, value: old?.value ?? '' }], then }),
    ];
    await (writes[below(10)]?.() ?? store.put(key, value));
    if (step % 100 === 0) await flush(node);
    if (step % 170 > 0) continue;
    await store.leases.revoke(lease);
    lease = (await store.leases.grant({ ttlMs: HOUR_MS })).id;
  }
}

test('keeps each key as it was or lists it, whatever is damaged', async () => {
  for (const [seed, compression] of (['none', 'lz4'] as const).entries()) {
    const random = seeded(seed + 1);
    const whole = await run(undefined, (node) => writeAtRandom(node, random), {
      storage: { compression, blockSizeBytes: 1024 },
    });
    const expected = await contentsOf(whole);
    for (const name of await whole.list(TABLES))
      for (const kind of ['remove', 'cut', 'flip', 'flip first']) {
        const [disk, file] = [whole.fork(), `${TABLES}/${name}`];
        const at = Math.floor(random() * (await disk.readFile(file)).length);
        if (kind === 'remove') await disk.remove(file);
        else if (kind === 'cut') disk.cutShort(file, at);
        else disk.damage(file, kind === 'flip' ? at : 0, 4);
        const lost = await salvage(disk);
        const found = await contentsOf(disk);
        for (const key of Object.keys({ ...expected, ...found })) {
          const what = `${key} after ${kind} of ${name} with ${compression}`;
          if (key in found) assert.is(found[key], expected[key], what);
          else
            assert.ok(
              lost.some((one) => one.key === key || (one.start! <= key && key < one.end!)),
              what,
            );
        }
        if (kind === 'flip') assert.ok(Object.keys(found).length > 0.6 * Object.keys(expected).length);
      }
  }
});

test('completes the swap of a tree after a crash at any disk operation, and a start', async () => {
  const whole = await twoVersions();
  const expected = await contentsOf(whole);
  const { file, bytes } = await find(whole, 'new a');
  whole.damage(file, bytes.length - 1, 1);
  for (let at = 1; ; at++) {
    let disk = whole.fork();
    disk.crashAt(at);
    if ((await failureIfAny(salvage(disk))) === undefined) break;
    disk.crash(LOSS_RULES[at % LOSS_RULES.length]!, seeded(at));
    if (!(await disk.exists(`${PATH}/tree`))) disk = await run(disk, async () => undefined);
    const failure = await failureIfAny(salvage(disk));
    if (failure !== undefined) assert.match(failure.message, 'nothing to salvage');
    assert.equal(await contentsOf(disk), expected, `operation ${at}`);
  }
});

test('leaves the tables unchanged until the disk has room for the damaged ones', async () => {
  const whole = await withFlipped(await twoVersions(), 'new c');
  if (await whole.exists(`${PATH}/reserve`)) await whole.remove(`${PATH}/reserve`);
  const names = await whole.list(PATH);
  for (let spareBytes = 0; ; spareBytes += 12_000) {
    const disk = whole.fork();
    disk.takeSpace(spareBytes);
    const failure = await failureIfAny(salvage(disk));
    if (failure === undefined) return assert.equal(await listed(disk), [{ key: 'c' }]);
    assert.ok(spareBytes < 200_000);
    assert.match(failure.message, 'it takes up to 1 MiB');
    assert.equal(await disk.list(PATH), names);
  }
});

test('names the keys and the remedy when a snapshot or a start meets damage', async () => {
  const disk = await withFlipped(await twoVersions(), 'new c', 'new f');
  await run(disk, async ({ store }) => {
    assert.match((await rejects(store.snapshot(), 'CORRUPT')).message, /keys: "c", "f",.*check --salvage/);
  });
  await disk.remove((await find(disk, 'new a')).file);
  assert.match((await rejects(contentsOf(disk), 'CORRUPT')).message, /"a" to "h".*check --salvage node-1/);
});

test.run();
