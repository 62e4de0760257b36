/** Tests that ranges put separated values in key order, and what bounds that work. */
import * as assert from 'uvu/assert';
import { totalFileBytes, valueGarbageBytes } from '../../../src/storage/tables/format/levels.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { keyOf, NEWEST } from './tree_lab.ts';
import { EVERYTHING, KIB, Lab } from './value_lab.ts';

const KEYS = 2_400;
const GATHERS = {
  minReadDebtBytes: 4 * KIB,
  minScatterDebtBytes: 4 * KIB,
  blockCacheBytes: 0,
  tableSizeBytes: 256 * KIB,
};

async function loaded(settings = {}): Promise<Lab> {
  const lab = await Lab.open({ ...GATHERS, ...settings });
  await lab.load(KEYS);
  return lab;
}

/** Reads ranges of ten that begin below `keys`, and returns the files that the last hundred have read. */
async function readRanges(lab: Lab, count: number, keys = KEYS, seed = 1): Promise<number> {
  const random = seeded(seed);
  let files = 0;
  for (let left = count; left > 0; left--) {
    const paths = new Set<string>();
    const { values } = await lab.levels();
    lab.disk.observer = { read: (path) => void paths.add(path) };
    await lab.tree.scan({ ...EVERYTHING, start: keyOf(Math.floor(random() * (keys - 10))), limit: 10 });
    lab.disk.observer = undefined;
    if (left <= 100)
      files += [...paths].filter((path) => values.has(Number(/(\d+)\.\w+$/.exec(path)![1]))).length;
    await lab.tree.settled();
  }
  return files / Math.min(count, 100);
}

const written = (lab: Lab): number => lab.tree.tableStats().bytesCompacted;

test('lets a range read few value tables once ranges have paid, and frees the old ones', async () => {
  const lab = await loaded();
  const [before, treeBytes] = [written(lab), totalFileBytes((await lab.levels()).files())];
  assert.ok((await readRanges(lab, 1)) >= 7);
  assert.ok((await readRanges(lab, 600)) < 1.7);
  assert.ok(written(lab) - before < 1.6 * treeBytes, `${written(lab) - before} for ${treeBytes}`);
  assert.is(valueGarbageBytes(await lab.levels()), 0);
  await lab.assertContent();
  await lab.tree.close();
});

test('gathers only the keys that are read, and keeps each step across a restart', async () => {
  const lab = await loaded();
  const [before, treeBytes] = [written(lab), totalFileBytes((await lab.levels()).files())];
  assert.ok((await readRanges(lab, 300, KEYS / 20)) < 1.3);
  assert.ok(written(lab) - before < 0.4 * treeBytes, `${written(lab) - before} for ${treeBytes}`);
  await lab.reopen({ ...GATHERS, minScatterDebtBytes: Number.POSITIVE_INFINITY });
  assert.ok((await readRanges(lab, 100, KEYS / 20)) < 1.3);
  assert.ok((await readRanges(lab, 100)) > 6);
  await lab.assertContent();
  await lab.tree.close();
});

test('moves no value for writes, gets and seeks', async () => {
  const lab = await loaded();
  const before = [...(await lab.levels()).values.keys()];
  for (let id = 0; id < KEYS; id++) {
    await lab.tree.get(keyOf(id), NEWEST);
    await lab.tree.scan({ ...EVERYTHING, start: keyOf(id), limit: 1 });
  }
  await lab.tree.settled();
  assert.equal([...(await lab.levels()).values.keys()], before);
  await lab.tree.close();
});

test('moves no value that was written in key order', async () => {
  const lab = await Lab.open(GATHERS);
  for (let first = 0; first < KEYS; first += 60)
    await lab.write(
      Array.from({ length: 60 }, (_, at) => first + at),
      KIB,
    );
  const before = [...(await lab.levels()).values.keys()];
  await readRanges(lab, 1_000);
  assert.equal([...(await lab.levels()).values.keys()], before);
  await lab.tree.close();
});

test('adds at most half to the bytes written when ranges run beside overwrites', async () => {
  const bytes: number[] = [];
  for (const minScatterDebtBytes of [Number.POSITIVE_INFINITY, 4 * KIB]) {
    const lab = await loaded({ minScatterDebtBytes });
    const random = seeded(7);
    for (let round = 0; round < 120; round++) {
      await lab.write([...new Set(Array.from({ length: 60 }, () => Math.floor(random() * KEYS)))], KIB);
      await readRanges(lab, 20, KEYS, round);
    }
    // The log takes each value once more.
    bytes.push(lab.revision * KIB + lab.tree.tableStats().bytesFlushed + written(lab));
    await lab.assertContent();
    await lab.tree.close();
  }
  assert.ok(bytes[1]! > bytes[0]! && bytes[1]! <= 1.5 * bytes[0]!, `${bytes}`);
});

test('leaves most of the free space alone, and goes on when there is more', async () => {
  const lab = await loaded({ tableSizeBytes: 64 * KIB });
  const usedBytes = lab.disk.usedBytes();
  lab.disk.takeSpace(400 * KIB);
  assert.ok((await readRanges(lab, 200)) > 6);
  lab.disk.freeSpace(1_000 * KIB);
  for (let round = 0; round < 40; round++) {
    await readRanges(lab, 5, KEYS, round);
    assert.ok(lab.disk.usedBytes() < usedBytes + 700 * KIB, `${lab.disk.usedBytes() - usedBytes}`);
  }
  lab.disk.freeSpace();
  assert.ok((await readRanges(lab, 1_000)) < 3);
  await lab.assertContent();
  await lab.tree.close();
});

test.run();
