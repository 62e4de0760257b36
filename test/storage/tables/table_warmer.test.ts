/** Tests when cold tables are read through in the background, and that lookups do not depend on it. */
import * as assert from 'uvu/assert';
import { TableSet } from '../../../src/storage/tables/lookup/table_set.ts';
import { test } from '../../suite.ts';
import { turns } from '../../waiting.ts';
import { SteppedPorts } from '../stepped_ports.ts';
import { makeDisk, recordOf, SlowDisk, writeTable } from './set_lab.ts';

const KEYS = ['a', 'b'].map((name) => Buffer.from(name));
const VALUE = new Uint8Array(1024 * 1024);

/** Opens two tables of 9 MiB, which is two background reads each. These wait for `slow.releaseReads`. */
async function openSet(fitsInMemory = (_bytes: number) => true, sizeMib = 9) {
  const disk = await makeDisk();
  const ports = new SteppedPorts();
  const slow = new SlowDisk(disk, ports);
  const set = TableSet.create({
    disk: slow.asDisk(),
    directory: 'tables',
    ports,
    cacheBytes: 0,
    fitsInMemory,
  });
  for (const [i, key] of KEYS.entries()) {
    const records = Array.from({ length: sizeMib }, (_, n) => recordOf(key, 9 - n, VALUE));
    await set.openTable(await writeTable(disk, 'tables', i + 1, records));
  }
  set.publish([[], [1, 2]]);
  slow.readMs = 20;
  slow.held = true;
  const lookUp = (table: number, times: number): void => {
    for (let i = 0; i < times; i++) assert.is(set.getNow(KEYS[table]!, 9)?.modRevision, 9);
  };
  /** Lets the waiting reads run and returns how many followed. */
  const backgroundReads = async (): Promise<number> => {
    const before = slow.reads;
    slow.releaseReads();
    await turns(5);
    slow.held = true;
    return slow.reads - before;
  };
  return { set, slow, ports, lookUp, backgroundReads };
}

test('the eighth slow read of a table starts reading it through, one table at a time', async () => {
  const { set, slow, lookUp, backgroundReads } = await openSet();
  lookUp(0, 7);
  lookUp(1, 7);
  assert.is(slow.waiting, 0);
  lookUp(0, 1);
  lookUp(1, 1);
  assert.is(slow.waiting, 1);
  assert.is(await backgroundReads(), 4);
  await set.close();
});

test('reads through the thread pool count as slow', async () => {
  const { set, slow, lookUp } = await openSet();
  lookUp(0, 7);
  const answer = set.get(KEYS[0]!, 9);
  assert.is(slow.waiting, 2);
  slow.releaseReads();
  assert.is((await answer)?.modRevision, 9);
  await set.close();
});

test('a table is read at most once in ten seconds, and older slow reads do not count', async () => {
  const { set, ports, lookUp, backgroundReads } = await openSet();
  lookUp(0, 8);
  assert.is(await backgroundReads(), 2);
  lookUp(0, 20);
  lookUp(1, 7);
  ports.nowMs += 10_000;
  lookUp(1, 7);
  assert.is(await backgroundReads(), 0);
  lookUp(0, 8);
  assert.is(await backgroundReads(), 2);
  await set.close();
});

test('fast reads start nothing, nor do slow ones while the tables exceed the memory', async () => {
  const { set, slow, lookUp, backgroundReads } = await openSet((bytes) => bytes < 10 * VALUE.length);
  lookUp(1, 8);
  assert.is(await backgroundReads(), 0);
  set.publish([[], [1]]);
  slow.readMs = 0;
  lookUp(0, 20);
  assert.is(await backgroundReads(), 0);
  slow.readMs = 20;
  lookUp(0, 8);
  assert.is(await backgroundReads(), 2);
  await set.close();
});

test('a small table is never read through', async () => {
  const { set, lookUp, backgroundReads } = await openSet(undefined, 1);
  lookUp(0, 20);
  assert.is(await backgroundReads(), 0);
  await set.close();
});

test('a close waits for the running read and starts no other', async () => {
  const { set, slow, lookUp, backgroundReads } = await openSet();
  lookUp(0, 8);
  lookUp(1, 8);
  const closed = set.close();
  await turns(2);
  assert.is(slow.openFiles, 1);
  assert.is(await backgroundReads(), 1);
  await closed;
  assert.is(slow.openFiles, 0);
});

test('a failed read ends its table only, and reports no damage', async () => {
  const { set, slow, lookUp, backgroundReads } = await openSet();
  set.onDamage = () => assert.unreachable();
  lookUp(0, 8);
  lookUp(1, 8);
  slow.failures = 1;
  assert.is(await backgroundReads(), 3);
  lookUp(0, 1);
  await set.close();
});

test.run();
