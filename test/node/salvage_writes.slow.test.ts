/** Tests salvaging a single node whose log holds a write over a record in a damaged table block. */

import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { salvage as salvageDirectory } from '../../src/node/offline/salvage.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { keyName } from '../kv/commands.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureIfAny, failureOf } from '../support/outcomes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, LAB_CONFIG } from './cluster_lab.ts';

useVirtualTime();

const TABLES = 'node-1/tree/tables';
const NAMES = ['a', 'b', 'leased', 'timed', 'victim', 'z'];

/** Returns the disk after a crash. The keys are in a table, a block each, and `write` is only in the log. */
async function crashedAfter(write: (store: Store) => Promise<unknown>): Promise<MemoryDisk> {
  // A put meets a damaged value only if that lies beside its key.
  const lab = await ClusterLab.start(1, { storage: { minSeparatedBytes: 1_000_000 } });
  const { store } = await lab.leader();
  const lease = await store.leases.grant({ ttlMs: 3_600_000 });
  let revision = 0;
  for (const name of [...NAMES, ...NAMES]) {
    const options = name === 'leased' ? { lease: lease.id } : name === 'timed' ? { ttlMs: 3_600_000 } : {};
    ({ revision } = await store.put(name, `<${name}>`.padEnd(5_000), options));
  }
  await store.maintenance.compact(revision, { physical: true });
  await write(store);
  await store.put('b', 'after');
  const disk = lab.disks.get(1)!.fork();
  await lab.stop();
  return disk;
}

async function damage(disk: MemoryDisk, name: string): Promise<void> {
  for (const file of await disk.list(TABLES)) {
    const at = Buffer.from(await disk.readFile(`${TABLES}/${file}`)).indexOf(`<${name}>`);
    if (at >= 0) return disk.damage(`${TABLES}/${file}`, at + 100, 1);
  }
  assert.unreachable(`no table holds ${name}`);
}

/** Returns the names of the restarted keys. Throws the reason if the store cannot start. */
async function salvage(disk: MemoryDisk, named: string[] = []): Promise<string[]> {
  const tree = await salvageDirectory({
    disk,
    path: 'node-1',
    ports: testPorts,
    config: parseConfig(LAB_CONFIG),
    onLogSalvaged: () => assert.unreachable('the log is sound'),
    onKeyRestarted: (key) => named.push(keyName(key)),
  });
  if (tree.state === 'unusable') throw tree.error;
  assert.is(tree.state, 'damaged');
  return named;
}

async function withNode<T>(disk: MemoryDisk, use: (store: Store) => Promise<T>): Promise<T> {
  await using lab = ClusterLab.create(1, {}, 1);
  lab.disks.set(1, disk);
  return await use((await lab.startNode(1)).store);
}

/** Starts the node and returns the value and version of three keys. */
const startAndRead = (disk: MemoryDisk, key = 'victim'): Promise<string[]> =>
  withNode(disk, async (store) => {
    const entries = await Promise.all(['b', key, 'z'].map((name) => store.getEntry(name)));
    return entries.map((entry) => `${text(entry?.value)?.trimEnd()} ${entry?.version}`);
  });

const SALVAGED = ['after 3', 'newest 2', '<z> 2'];

async function putTwice(store: Store): Promise<void> {
  await store.batch([{ type: 'put', key: 'victim', value: 'new' }]);
  await store.txn({
    compare: [
      { key: 'victim', exists: true },
      { key: 'z', version: 2 },
    ],
    then: [{ type: 'put', key: 'victim', value: 'newest' }],
  });
}

test('salvages puts over a corrupt record and restarts the version count of the key', async () => {
  const disk = await crashedAfter(putTwice);
  await damage(disk, 'victim');
  assert.match((await failureOf(startAndRead(disk.fork()))).message, /damaged.*check --salvage/);
  assert.equal(await salvage(disk), ['victim']);
  assert.equal(await startAndRead(disk), SALVAGED);
});

test('completes a salvage on retry after a crash at any disk operation', async () => {
  const whole = await crashedAfter(putTwice);
  await damage(whole, 'victim');
  const counted = whole.fork();
  const before = counted.operations;
  await salvage(counted);
  assert.ok(counted.operations - before > 5);
  for (let at = 1; at <= counted.operations - before; at++) {
    const disk = whole.fork();
    disk.crashAt(at);
    const named: string[] = [];
    await failureIfAny(salvage(disk, named));
    disk.crash(LOSS_RULES[at % LOSS_RULES.length]!, seeded(at));
    const failure = await failureIfAny(salvage(disk, named));
    if (failure !== undefined) assert.match(failure.message, 'nothing to salvage');
    assert.ok(await disk.exists('node-1/lost-keys.before-recovery-1'), `operation ${at}`);
    assert.equal([...new Set(named)], ['victim'], `operation ${at}`);
    assert.equal(await startAndRead(disk), SALVAGED, `operation ${at}`);
  }
});

test('deletes a key whose logged write depends on a corrupt record, and applies the other writes', async () => {
  const then = [{ type: 'put', key: 'victim', value: 'new' }] as const;
  const gone = 'undefined undefined';
  const cases: [string, string, (store: Store) => Promise<unknown>][] = [
    ['victim', gone, (store) => store.txn({ compare: [{ key: 'victim', version: 2 }], then })],
    [
      'victim',
      gone,
      (store) => store.batch(then).then(() => store.txn({ compare: [{ prefix: 'v', version: 3 }], then })),
    ],
    ['victim', gone, (store) => store.delete('victim')],
    ['leased', 'new 1', (store) => store.put('leased', 'new')],
    ['timed', 'new 1', (store) => store.put('timed', 'new')],
  ];
  for (const [name, expected, write] of cases) {
    const disk = await crashedAfter(write);
    await damage(disk, name);
    assert.equal(await salvage(disk), expected === gone ? [] : [name], String(write));
    assert.equal(await startAndRead(disk, name), ['after 3', expected, '<z> 2'], String(write));
  }
});

test('keeps the entries and grouped jobs before an unknown outcome, and appends behind them', async () => {
  const eventsOf = (store: Store) => log<string>(store, 'events', { keepMs: 3_600_000 });
  const add = async (store: Store, name: string): Promise<void> => {
    await eventsOf(store).append(name);
    await queue(store, 'jobs').enqueue(name, { group: 'g' });
  };
  const disk = await crashedAfter(async (store) => {
    await add(store, 'before');
    // The damage hides whether this takes a revision, so the later keys are unknown.
    await store.delete('victim');
    await add(store, 'lost');
  });
  await damage(disk, 'victim');
  await salvage(disk);
  await withNode(disk, async (store) => {
    await add(store, 'after');
    const [read, ran]: [string[], unknown[]] = [[], []];
    await using _ = eventsOf(store).consume('c', (entries) =>
      read.push(...entries.map(({ value }) => value)),
    );
    await using _worker = queue(store, 'jobs').work(({ payload }) => void ran.push(payload));
    await until(() => read.includes('after') && ran.includes('after'));
    assert.equal({ read, ran }, { read: ['before', 'after'], ran: ['before', 'after'] });
  });
});

test('skips no entry, and trims again, after a salvage has lost the head of a log', async () => {
  const eventsOf = (store: Store) => log<number>(store, 'events', { keepMs: 3_600_000, maxEntries: 2 });
  const positions: string[] = [];
  const disk = await crashedAfter(async (store) => {
    for (const value of [0, 1, 2, 3]) positions.push(await eventsOf(store).append(value));
    await store.delete('victim');
    // The damage hides the revision from here on, and so the outcome of the leader's visit.
    await until(async () => (await eventsOf(store).read()).length === 2, 'the trimming');
  });
  await damage(disk, 'victim');
  await salvage(disk);
  await withNode(disk, async (store) => {
    const events = eventsOf(store);
    await events.append(4);
    await events.setRetention({ keepMs: 3_600_000, maxEntries: 1 });
    await until(async () => (await events.read()).length === 1, 'the trimming');
    assert.equal(
      [await codeOf(events.read({ after: positions[2] })), await events.lag('c')],
      ['COMPACTED', 1],
    );
    assert.equal(
      (await events.read({ after: positions[3] })).map(({ value }) => value),
      [4],
    );
  });
});

test('salvage leaves intact tables alone and resets no key when no write needs the corrupt data', async () => {
  const disk = await crashedAfter(putTwice);
  const files = await disk.list(TABLES);
  assert.match((await failureOf(salvage(disk))).message, 'nothing to salvage');
  assert.equal(await disk.list(TABLES), files);
  await damage(disk, 'a');
  assert.equal(await salvage(disk), []);
  assert.equal(await startAndRead(disk), ['after 3', 'newest 4', '<z> 2']);
});

test.run();
