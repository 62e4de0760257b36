/** Tests when the engine maps a memtable's pages ahead of the writes, and when it returns idle memory. */
import * as assert from 'uvu/assert';
import { isBorrowed } from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { IDLE_MS } from '../../src/storage/engine/memtables.ts';
import { MemtablePool } from '../../src/storage/memtable/memtable.ts';
import type { MemoryTail } from '../../src/storage/memtable/touch_pages.ts';
import { InlineRunner } from '../../src/storage/tables/jobs/job_runner.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { MemtablePublisher } from '../../src/storage/threads/memtable_publisher.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { SteppedPorts } from './stepped_ports.ts';

const MIB = 1024 * 1024;
const VALUE = new Uint8Array(64 * 1024).fill(7);
const NO_STATE = () => new Uint8Array(0);
const keyOf = (n: number) => Buffer.from(`\u0001${String(n).padStart(6, '0')}`);

async function createFixture(memtableSizeBytes: number, publisher?: MemtablePublisher) {
  const [ports, disk] = [new SteppedPorts(), new MemoryDisk()];
  const seen = { prefaults: [] as MemoryTail[], stops: 0, discarded: 0 };
  const runner = Object.assign(new InlineRunner({ disk }), {
    prefault: (tail: MemoryTail) => void seen.prefaults.push(tail),
    stopIfIdle: () => void seen.stops++,
  });
  const tree = await TablesTree.open({ disk, path: '/tree', ports, runner });
  const pool = new MemtablePool({ sizeBytes: memtableSizeBytes }, 3, () => seen.discarded++);
  const config = { memtableSizeBytes, maxFrozenMemtables: 2 };
  const recordCache = { limitBytes: 16 * MIB, mayGrow: () => true };
  const engine = new StorageEngine({ config, tree, ports, pool, recordCache, publisher });
  let revision = 0;
  const write = async (mebibytes: number, msPerMebibyte: number): Promise<void> => {
    for (let n = 0; n < 16 * mebibytes; n++) {
      ports.nowMs += msPerMebibyte / 16;
      engine.put(keyOf(++revision), VALUE, revision, revision, 1, 0, 0, 0n, 0);
      engine.afterEntry(revision, 1, NO_STATE);
      do await ports.step();
      while (engine.stats().frozenMemtables > 0);
    }
  };
  const wait = async (ms: number, eachSecond = () => {}): Promise<void> => {
    for (let waitedMs = 0; waitedMs < ms; waitedMs += 1000) {
      eachSecond();
      engine.releaseIdleMemory();
      await ports.advance(1000);
    }
  };
  const shed = async (): Promise<void> => {
    let isDone = false;
    const shedding = engine.shed(revision, 1, NO_STATE).finally(() => (isDone = true));
    while (!isDone) await ports.step();
    await shedding;
  };
  return { engine, pool, seen, write, wait, shed };
}

test('drops the spare memtables of a load when gets begin a record cache', async () => {
  const { engine, pool, write } = await createFixture(MIB);
  await write(3, 2);
  assert.ok(pool.pooled > 0);
  await engine.get(keyOf(1), 48);
  assert.equal([pool.pooled, engine.cachedRecordBytes > 0], [0, true]);
  await engine.close();
});

test('keeps one spare memtable beside a record cache when several flushes end together', async () => {
  const { engine, pool, write, wait } = await createFixture(MIB);
  await write(3, 2);
  await engine.get(keyOf(1), 48);
  for (let revision = 49; revision < 49 + 40; revision++) {
    engine.put(keyOf(revision), VALUE, revision, revision, 1, 0, 0, 0n, 0);
    engine.afterEntry(revision, 1, NO_STATE);
  }
  assert.ok(engine.stats().frozenMemtables > 1);
  await until(() => wait(1).then(() => engine.stats().frozenMemtables === 0));
  await wait(1);
  assert.is(pool.pooled, 1);
  await engine.close();
});

test('prefaults the unused part of each new memtable once when writes are fast', async () => {
  const { engine, seen, write } = await createFixture(8 * MIB);
  await write(5, 2);
  assert.is(seen.prefaults.length, 1);
  assert.ok(seen.prefaults[0]!.fromByte > 4 * MIB);
  await write(30, 2);
  assert.is(seen.prefaults.length, 2, 'two memtables take turns');
  assert.is.not(seen.prefaults[0]!.memory, seen.prefaults[1]!.memory);
  assert.ok(seen.prefaults[1]!.fromByte < MIB);
  await engine.close();
});

test('does not prefault memtable memory when writes are slow', async () => {
  const { engine, seen, write } = await createFixture(8 * MIB);
  await write(17, 100);
  await write(17, 2);
  assert.is(seen.prefaults.length, 0);
  await engine.close();
});

test('frees the spare memtables and the flush thread after 30 idle seconds, losing no data', async () => {
  const { engine, pool, seen, write, wait } = await createFixture(MIB);
  for (let burst = 0; burst < 3; burst++) {
    await write(1, 10);
    await wait(IDLE_MS - 2000);
  }
  assert.equal([seen.discarded, seen.stops], [0, 0]);
  const spareCount = pool.pooled;
  assert.ok(spareCount > 0);
  await wait(5000);
  assert.is(seen.discarded, spareCount);
  assert.ok(seen.stops > 0);
  await write(2, 10);
  for (let n = 1; n <= 80; n++) assert.is(Buffer.compare(engine.latest(keyOf(n))!.value, VALUE), 0);
  await engine.close();
});

test('keeps the record cache as long as gets hit it', async () => {
  const { engine, write, wait } = await createFixture(MIB);
  await write(1.25, 10);
  await wait(3 * IDLE_MS, () => engine.get(keyOf(1), Number.MAX_SAFE_INTEGER));
  assert.ok(engine.cachedRecordBytes > VALUE.length);
  await wait(IDLE_MS + 3000, () => engine.get(keyOf(20), Number.MAX_SAFE_INTEGER));
  assert.is(engine.cachedRecordBytes, 0, 'reads of the active memtable do not keep it');
  await engine.close();
});

test('frees all memtables when it sheds, however full they are, losing no data', async () => {
  for (const mebibytes of [0, 1, 4, 5, 12, 13]) {
    const { engine, pool, write, shed } = await createFixture(4 * MIB);
    const emptyBytes = pool.heldBytes;
    for (const _ of ['first', 'again']) {
      await write(mebibytes, 2);
      await shed();
      assert.is(pool.heldBytes, emptyBytes, `${mebibytes}`);
    }
    for (let n = 1; n <= 32 * mebibytes; n++)
      assert.is((await engine.get(keyOf(n), Number.MAX_SAFE_INTEGER))?.modRevision, n);
    await write(9, 2);
    assert.ok(pool.heldBytes > 8 * MIB, 'a store that is busy again keeps spare memtables');
    await engine.close();
  }
});

test('keeps no more spare memtables than its part when large values have overfilled them', () => {
  for (const [valueMib, pooled] of [
    [0, 4],
    [2, 1],
    [8, 1],
  ] as const) {
    const pool = new MemtablePool({ sizeBytes: MIB }, 4);
    const memtables = Array.from({ length: 5 }, () => pool.acquire());
    for (const one of memtables) one.put(keyOf(1), new Uint8Array(valueMib * MIB), 1, 1, 1, 0, 0, 0n, 0);
    for (const one of memtables.slice(1)) pool.release(one);
    assert.is(pool.pooled, pooled, `values of ${valueMib} MiB`);
  }
});

test('retains a flushed memtable only for reader threads, and none that a large value has overfilled', async () => {
  for (const [hasThreads, valueMib, isRetained] of [
    [true, 1, true],
    [true, 3, false],
    [false, 1, false],
  ] as const) {
    const { engine, write } = await createFixture(MIB, hasThreads ? new MemtablePublisher(1) : undefined);
    engine.put(keyOf(0), new Uint8Array(valueMib * MIB), 1, 1, 1, 0, 0, 0n, 0);
    await write(2 / 16, 1);
    assert.is(isBorrowed(engine.latest(keyOf(0))!.value), isRetained);
    await engine.close();
  }
});

test('stalls entries while the stores of the process wait for memory', async () => {
  const { engine, write } = await createFixture(4 * MIB);
  let resume = (): void => undefined;
  engine.onWritten = () => new Promise((resolve) => (resume = resolve));
  await write(1, 100);
  assert.ok(engine.behind);
  resume();
  await engine.caughtUp();
  assert.not(engine.behind);
  await engine.close();
});

test.run();
