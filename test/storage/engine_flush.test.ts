/** Tests background flushes: backlog, a full disk, failures and closing. */

import * as assert from 'uvu/assert';
import type { StoredRecord } from '../../src/foundation/record.ts';
import { DiskError } from '../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { MemtablePool } from '../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { test } from '../support/suite.ts';
import { AsyncTree } from './async_tree.ts';
import { formatRecord, plainRecord } from './record_model.ts';
import { SteppedPorts } from './stepped_ports.ts';

const LATEST_REVISION = Number.MAX_SAFE_INTEGER;

interface FlushFixture {
  readonly engine: StorageEngine;
  readonly tree: AsyncTree;
  readonly ports: SteppedPorts;
  readonly pool: MemtablePool;
  readonly failures: Error[];
  /** Fills and freezes a memtable, with one put per entry. Returns the last entry's index. */
  fill(): number;
}

async function createFixture(): Promise<FlushFixture> {
  const ports = new SteppedPorts();
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const pool = new MemtablePool({ sizeBytes: 256 * 1024 }, 4);
  const config = { memtableSizeBytes: 1024 * 1024, maxFrozenMemtables: 2 };
  const engine = new StorageEngine({ config, tree, ports, pool });
  const failures: Error[] = [];
  engine.onFailure = (error) => failures.push(error);
  let index = 0;
  const fill = (): number => {
    const frozen = engine.stats().frozenMemtables;
    while (engine.stats().frozenMemtables === frozen) {
      index++;
      engine.put(Buffer.from(`\u0001${index}`), new Uint8Array(50_000), index, index, 1, 0, 0, 0n, 0);
      engine.afterEntry(index, 1, () => Uint8Array.of(index));
    }
    return index;
  };
  return { engine, tree, ports, pool, failures, fill };
}

function blockFlushes(tree: AsyncTree): () => void {
  let open = (): void => {};
  tree.gate = new Promise((resolve) => {
    open = resolve;
  });
  return () => open();
}

test('stalls writes until a flush ends when too many memtables wait to be flushed', async () => {
  const { engine, tree, fill, pool } = await createFixture();
  const open = blockFlushes(tree);
  fill();
  assert.not(engine.behind);
  await engine.caughtUp();
  fill();
  assert.ok(engine.behind);
  let resolved = false;
  const waiting = engine.caughtUp().then(() => {
    resolved = true;
  });
  await new Promise((resolve) => setImmediate(resolve));
  assert.not(resolved);
  open();
  await waiting;
  assert.not(engine.behind);
  await engine.checkpoint(1_000, 1, () => new Uint8Array(0));
  assert.is(engine.stats().frozenMemtables, 0);
  assert.is(
    formatRecord(await engine.get(Buffer.from('\u00011'), LATEST_REVISION)),
    formatRecord(plainRecord('\u00011', 1, new Uint8Array(50_000))),
  );
  await new Promise((resolve) => setImmediate(resolve));
  assert.is(pool.pooled, 3, 'flushed memtables are used again');
  await engine.close();
});

test('reports a full disk at once, keeps applying to memtables and retries the flush', async () => {
  const { engine, tree, ports, failures, fill } = await createFixture();
  tree.failures.push(new DiskError('NO_SPACE', '/tree', 'full'), new DiskError('NO_SPACE', '/tree', 'full'));
  fill();
  while (ports.timerCount === 0) await ports.step();
  assert.ok(engine.noSpace);
  while (!engine.behind) fill();
  const caughtUp = engine.caughtUp();
  await ports.advance(1_000);
  while (ports.timerCount === 0) await ports.step();
  assert.ok(engine.behind && engine.noSpace, 'full still');
  await ports.advance(1_000);
  await caughtUp;
  assert.not(engine.behind || engine.noSpace);
  assert.equal(failures, []);
  await engine.close();
});

test('resumes stalled writers when a compaction ends, even without new writes', async () => {
  const { engine, tree, fill } = await createFixture();
  tree.pressure = 1;
  fill();
  await engine.checkpoint(1_000, 1, () => new Uint8Array(0));
  engine.put(Buffer.from('\u0001large'), new Uint8Array(200_000), 1_001, 1_001, 1, 0, 0, 0n, 0);
  const { writeLimitBytesPerSecond } = engine.stats();
  assert.ok(Number.isFinite(writeLimitBytesPerSecond));
  assert.ok(engine.behind);
  tree.pressure = 0;
  await engine.caughtUp();
  assert.not(engine.behind);
  assert.is(engine.stats().writeLimitBytesPerSecond, Number.POSITIVE_INFINITY);
  await engine.close();
});

test('ignores nearly empty memtables when estimating the flush rate', async () => {
  const { engine, tree, fill, ports } = await createFixture();
  tree.pressure = 1;
  const limitAfter = async (index: number): Promise<number> => {
    await engine.checkpoint(index, 1, () => new Uint8Array(0));
    return engine.stats().writeLimitBytesPerSecond;
  };
  fill();
  const limit = await limitAfter(1_000);
  for (let index = 1_001; index < 1_040; index++) {
    engine.put(Buffer.from(`\u0001${index}`), new Uint8Array(10), index, index, 1, 0, 0, 0n, 0);
    const open = blockFlushes(tree);
    const flushed = limitAfter(index);
    await ports.advance(50);
    open();
    assert.is(await flushed, limit);
  }
  await engine.close();
});

test('reports a flush error other than a full disk once and stops all waiting writers', async () => {
  const { engine, tree, failures, fill, ports } = await createFixture();
  const open = blockFlushes(tree);
  tree.failures.push(new DiskError('IO', '/tree', 'broken'));
  fill();
  fill();
  const waiting = engine.caughtUp().then(
    () => 'caught up',
    (error: Error) => error.message,
  );
  open();
  assert.is(await waiting, 'broken');
  await ports.step();
  assert.is(failures.length, 1);
  assert.is(
    await engine.caughtUp().then(
      () => 'caught up',
      (error: Error) => error.message,
    ),
    'broken',
  );
  assert.is(
    await engine
      .checkpoint(1_000, 1, () => new Uint8Array(0))
      .then(
        () => '',
        (error: Error) => error.message,
      ),
    'broken',
  );
  assert.is(failures.length, 1);
  await engine.close();
});

test('rejects a checkpoint when the disk is full, and stops the engine on any other error', async () => {
  const { engine, tree, failures } = await createFixture();
  const checkpoint = (index: number): Promise<string> =>
    engine
      .checkpoint(index, 1, () => new Uint8Array(0))
      .then(
        () => 'done',
        (error: { code: string }) => error.code,
      );
  assert.is(await checkpoint(1), 'done');
  tree.failures.push(new DiskError('NO_SPACE', '/tree', 'full'));
  // A flush would consume the injected failure first. With nothing to flush, the checkpoint gets it.
  assert.is(await checkpoint(1), 'NO_SPACE');
  assert.equal(failures, []);
  tree.failures.push(new DiskError('IO', '/tree', 'fsync failed'));
  assert.is(await checkpoint(1), 'IO');
  assert.is(failures.length, 1);
  await engine.close();
});

test('ends the wait for disk space when a snapshot is installed', async () => {
  const { engine, tree, ports, fill } = await createFixture();
  tree.failures.push(new DiskError('NO_SPACE', '/tree', 'full'));
  fill();
  while (ports.timerCount === 0) await ports.step();
  await engine.install({ index: 500, term: 2, state: new Uint8Array(0) }, (async function* () {})());
  assert.not(engine.behind);
  assert.is(ports.timerCount, 0);
  assert.is(await engine.get(Buffer.from('\u00011'), LATEST_REVISION), undefined);
  await engine.close();
});

test('keeps all data and continues to flush when a snapshot installation fails', async () => {
  const { engine, fill, ports } = await createFixture();
  fill();
  const failing = async function* (): AsyncGenerator<StoredRecord[], void, void> {
    yield [plainRecord('\u0001z', 1, new Uint8Array(1))];
    throw new DiskError('NO_SPACE', '/tree', 'full');
  };
  const code = await engine.install({ index: 500, term: 2, state: new Uint8Array(0) }, failing()).then(
    () => '',
    (error: { code: string }) => error.code,
  );
  assert.is(code, 'NO_SPACE');
  fill();
  while (engine.stats().frozenMemtables > 0) await ports.step();
  assert.is((await engine.get(Buffer.from('\u00011'), LATEST_REVISION))?.modRevision, 1);
  await engine.close();
});

test('does not recycle a memtable while a scan still reads a page from it', async () => {
  const { engine, ports, pool, fill } = await createFixture();
  const count = fill();
  const page = engine.scan({
    start: new Uint8Array(0),
    end: undefined,
    revision: LATEST_REVISION,
    reverse: false,
    limit: 100,
    maxBytes: LATEST_REVISION,
    keysOnly: false,
  });
  assert.instance(page, Promise);
  while (engine.stats().frozenMemtables > 0) await ports.step();
  const { records } = await page;
  assert.is(records.length, count);
  for (const record of records) assert.is(record.value.length, 50_000);
  await ports.step();
  assert.is(pool.pooled, 1);
  await engine.close();
});

test('rejects waiting and later calls with CLOSED when the storage engine closes', async () => {
  const { engine, tree, fill, failures } = await createFixture();
  const open = blockFlushes(tree);
  fill();
  fill();
  const waiting = engine.caughtUp().then(
    () => '',
    (error: { code: string }) => error.code,
  );
  const closing = engine.close();
  open();
  await closing;
  assert.is(await waiting, 'CLOSED');
  const code = await engine
    .checkpoint(9, 1, () => new Uint8Array(0))
    .then(
      () => '',
      (error: { code: string }) => error.code,
    );
  assert.is(code, 'CLOSED');
  assert.equal(failures, []);
});

test.run();
