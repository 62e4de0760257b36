/**
 * Tests I/O errors on table reads. Operations that need the data fail with a CORRUPT error that includes the
 * location and the disk error. Other operations continue, and the node logs no command that it cannot apply.
 */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { DiskError } from '../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { failureIfAny } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, WAIT_MS } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const KEYS = 120;
const SLOW_READ_MS = 3;
const CONFIG: ConfigInput = {
  // Every read goes to the disk.
  storage: { blockCacheBytes: 0, memtableSizeBytes: 1024 * KIB, logRetainBytes: 0 },
  node: { historyRevisions: 0 },
};

const keyOf = (i: number): string => `key-${String(i).padStart(4, '0')}`;
const contentOf = (i: number): string => `<value of ${keyOf(i)}>`.padEnd(4 * KIB, '.');

/** Starts a cluster with all keys flushed to tables. */
async function startWithData(count: number, config = CONFIG): Promise<ClusterLab> {
  const lab = await ClusterLab.start(count, config);
  const { store } = await lab.leader();
  for (let i = 0; i < KEYS; i++) await store.put(keyOf(i), contentOf(i));
  // The padding forces the last keys to be flushed too.
  for (let i = 0; i < 30; i++) await store.put(`pad-${i}`, 'p'.repeat(40 * KIB));
  await until(
    async () =>
      (await Promise.all([...lab.disks.values()].map((disk) => hasTable(disk, keyOf(KEYS - 1))))).every(
        Boolean,
      ),
    'the keys in tables',
    WAIT_MS,
  );
  return lab;
}

async function hasTable(disk: MemoryDisk, key: string): Promise<boolean> {
  for (const path of await tables(disk)) {
    const bytes = await disk.readFile(path).catch(() => new Uint8Array(0));
    if (Buffer.from(bytes).includes(`<value of ${key}>`)) return true;
  }
  return false;
}

async function tables(disk: MemoryDisk): Promise<string[]> {
  for (const node of await disk.list('')) {
    const directory = `${node}/tree/tables`;
    if (!(await disk.exists(directory))) continue;
    return (await disk.list(directory)).map((name) => `${directory}/${name}`);
  }
  return [];
}

function assertUnreadable(failure: KvError | undefined, what: string): void {
  assert.ok(failure !== undefined, `${what}: it failed`);
  assert.is(failure.code, 'CORRUPT', `${what}: ${failure.message}`);
  assert.is(failure.details['diskError'], 'IO', what);
  assert.match(String(failure.details['file']), /node-1\/tree\/tables\/t-\d+\.kvt/, what);
  assert.is(failure.maybeApplied, false, what);
  assert.instance(failure.cause, DiskError, what);
}

/** Injects I/O errors into table reads, starting at the nth read, while `during` runs. */
class ReadFaultInjector {
  reads = 0;
  #firstFailingRead = Number.POSITIVE_INFINITY;
  readonly #disk: MemoryDisk;

  /** @param slow delays each read until the tables count as cold, so that reads use the thread pool */
  constructor(disk: MemoryDisk, slow: boolean) {
    this.#disk = disk;
    disk.observer = {
      read: (path) => {
        if (!path.endsWith('.kvt')) return;
        if (slow) blockFor(0.2);
        if (++this.reads >= this.#firstFailingRead)
          throw new DiskError('IO', path, `${path}: EIO: i/o error, read`);
      },
    };
  }

  /** Runs a call and returns how many table reads it made. */
  async countReads(call: () => Promise<unknown>): Promise<number> {
    const before = this.reads;
    await call();
    return this.reads - before;
  }

  async during<T>(nth: number, call: () => Promise<T>): Promise<T> {
    this.#firstFailingRead = this.reads + nth;
    try {
      return await call();
    } finally {
      this.#firstFailingRead = Number.POSITIVE_INFINITY;
    }
  }

  end(): void {
    this.#disk.observer = undefined;
  }
}

async function scanKeys(store: LabNode['store'], reverse: boolean): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of store.scan({ prefix: 'key-', reverse })) keys.push(text(key)!);
  return keys;
}

for (const slow of [false, true]) {
  const how = slow ? 'cold' : 'warm';

  test(`fails a read with a typed error and keeps running when the disk read fails (${how} cache)`, async () => {
    const lab = await startWithData(1);
    const refusal = new ReadFaultInjector(lab.disks.get(1)!, slow);
    try {
      const { store, ended } = lab.node(1);
      const first = await store.getEntry(keyOf(5));
      const revision = first!.modRevision;
      const calls: Record<string, () => Promise<unknown>> = {
        get: () => store.get(keyOf(5)),
        getEntry: () => store.getEntry(keyOf(6)),
        'get at a revision': () => store.get(keyOf(5), { revision }),
        scan: () => scanKeys(store, false),
        'scan in reverse': () => scanKeys(store, true),
        'transaction that only reads': () => store.txn({ then: [{ type: 'get', key: keyOf(7) }] }),
      };
      for (const [name, call] of Object.entries(calls)) {
        const countReads = await refusal.countReads(call);
        assert.ok(countReads > 0, `${name} reads the disk`);
        for (let nth = 1; nth <= (name.startsWith('transaction') ? 1 : Math.min(countReads, 8)); nth++) {
          const failure = await refusal.during(nth, () => failureIfAny(call));
          assertUnreadable(failure, `${name}, read ${nth} of ${countReads}`);
          await call();
        }
      }
      assert.is((await scanKeys(store, false)).length, KEYS);
      assert.is(ended.is, false);
    } finally {
      refusal.end();
      await lab.stop();
    }
  });

  test(`rejects a write on a single node without logging it when its disk read fails (${how} cache)`, async () => {
    const lab = await startWithData(1);
    const refusal = new ReadFaultInjector(lab.disks.get(1)!, slow);
    try {
      const { store, node, ended } = lab.node(1);
      const writes: Record<string, () => Promise<unknown>> = {
        put: () => store.put(keyOf(20), 'new'),
        'put with a time to live': () => store.put(keyOf(21), 'new', { ttlMs: 3_600_000 }),
        delete: () => store.delete(keyOf(22)),
        touch: () => store.touch(keyOf(23), { ttlMs: 3_600_000 }),
        'delete of a range': () =>
          store.txn({ then: [{ type: 'deleteRange', start: keyOf(30), end: keyOf(33) }] }),
        batch: () =>
          store.batch([
            { type: 'put', key: 'fresh', value: 'f' },
            { type: 'put', key: keyOf(40), value: 'new' },
          ]),
        'compare of a transaction': () =>
          store.txn({
            compare: [{ key: keyOf(50), version: 1 }],
            then: [{ type: 'put', key: 'fresh', value: 'f' }],
          }),
      };
      for (const [name, write] of Object.entries(writes)) {
        const before = positions(node);
        assertUnreadable(await refusal.during(1, () => failureIfAny(write)), name);
        assert.equal(positions(node), before, `${name}: nothing was logged`);
        assert.is(await store.get('fresh'), undefined, name);
      }
      assert.is(ended.is, false);
      for (const i of [20, 21, 22, 23, 30, 31, 32, 40])
        assert.is(text(await store.get(keyOf(i))), contentOf(i));
      for (const [name, write] of Object.entries(writes))
        assert.is((await failureIfAny(write))?.message, undefined, name);
      assert.is(text(await store.get(keyOf(20))), 'new');
      assert.is(await store.get(keyOf(31)), undefined);
    } finally {
      refusal.end();
      await lab.stop();
    }
  });

  test(`ends only the affected watch with a typed error when reading history fails (${how} cache)`, async () => {
    const lab = await startWithData(1);
    const refusal = new ReadFaultInjector(lab.disks.get(1)!, slow);
    try {
      const { store, ended } = lab.node(1);
      const old = store.watch({ key: keyOf(5), fromRevision: 1 })[Symbol.asyncIterator]();
      const fresh = store.watch({ prefix: 'later' })[Symbol.asyncIterator]();
      const next = fresh.next();
      const failure = await refusal.during(1, () => failureIfAny(() => old.next()));
      assertUnreadable(failure, 'the watch');
      await store.put('later', 'on');
      assert.is((await next).done, false);
      await fresh.return?.(undefined);
      const again = store.watch({ key: keyOf(5), fromRevision: 1 })[Symbol.asyncIterator]();
      assert.is((await again.next()).done, false);
      await again.return?.(undefined);
      assert.is(ended.is, false);
    } finally {
      refusal.end();
      await lab.stop();
    }
  });
}

for (const met of ['a read', 'an entry that is applied', 'a watch from history'] as const) {
  test(`repairs a follower from its peers when ${met} hits an unreadable table`, async () => {
    await using lab = await startWithData(3);
    const leader = await lab.leader();
    const { id, store, ended, node } = lab.follower(leader);
    const disk = lab.disks.get(id)!;
    const dead = new Set(await tables(disk));
    disk.observer = {
      read: (path) => {
        if (dead.has(path)) throw new DiskError('IO', path, `${path}: EIO: i/o error, read`);
      },
    };
    const changed = keyOf(5);
    if (met === 'a read') {
      const failure = await failureIfAny(() => store.get(changed, { level: 'eventual' }));
      assert.is(failure?.code, 'CORRUPT', failure?.message);
    } else if (met === 'a watch from history') {
      const watch = store.watch({ key: changed, fromRevision: 1 })[Symbol.asyncIterator]();
      const failure = await failureIfAny(() => watch.next());
      assert.is(failure?.code, 'UNAVAILABLE', failure?.message);
      assert.is(failure?.retryable, true);
    }
    await leader.store.put(changed, 'changed');
    await until(() => node.service.status().health === 'CORRUPT', 'the node to notice', WAIT_MS);
    await until(() => node.service.status().health === 'ok', 'the node to be whole', WAIT_MS);
    await until(
      async () => text(await store.get(changed, { level: 'eventual' })) === 'changed',
      'the node to go on',
      WAIT_MS,
    );
    assert.is((await scanKeys(store, false)).length, KEYS);
    assert.is(ended.is, false);
  });
}

function positions(node: LabNode['node']): { revision: number; commitIndex: number } {
  const { revision, commitIndex } = node.service.status();
  return { revision, commitIndex };
}

test('keeps writes in order on a single node when one of them waits for a disk read', async () => {
  await using lab = await startWithData(1, { ...CONFIG, storage: { ...CONFIG.storage, durability: 'os' } });
  const { store } = await lab.leader();
  // Slow reads make the store switch from synchronous to asynchronous reads.
  lab.disks.get(1)!.observer = { read: () => blockFor(SLOW_READ_MS) };
  const order = ['in memory 1', keyOf(3), 'in memory 2', keyOf(50), 'in memory 3', 'in memory 4', keyOf(3)];
  for (let round = 0; round < 3; round++) {
    for (let i = 60; i < 70; i++) await store.get(keyOf(i));
    const answers = await Promise.all(order.map((key, at) => store.put(key, `${round}.${at}`)));
    const first = answers[0]!.revision;
    assert.equal(
      answers.map(({ revision }) => revision - first),
      order.map((_, at) => at),
    );
    assert.is(text(await store.get(keyOf(3))), `${round}.6`);
  }
});

test('reads no table for a repeated overwrite until the node has detected corruption', async () => {
  await using lab = await startWithData(1, {
    ...CONFIG,
    storage: { ...CONFIG.storage, blockCacheBytes: 512 * KIB },
  });
  const { store } = await lab.leader();
  const disk = lab.disks.get(1)!;
  for (const key of [keyOf(3), keyOf(50), 'last']) await store.put(key, `<value of ${key}>`.padEnd(8 * KIB));
  for (let i = 0; i < 30; i++) await store.put(`more-${i}`, 'p'.repeat(40 * KIB));
  await until(() => hasTable(disk, 'last'), 'the overwrites in a table', WAIT_MS);
  await until(
    () => lab.nodes.get(1)!.node.service.status().metrics['storage_frozen_memtables'] === 0,
    'flushes',
    WAIT_MS,
  );
  const faults = new ReadFaultInjector(disk, false);
  assert.is(await faults.countReads(() => store.put(keyOf(3), 'third')), 0);
  assert.is((await store.getEntry(keyOf(3)))?.version, 3);
  assertUnreadable(await faults.during(1, () => failureIfAny(store.get(keyOf(90)))), 'a get');
  assertUnreadable(await faults.during(1, () => failureIfAny(store.put(keyOf(50), 'third'))), 'a put');
  faults.end();
});

test.run();
