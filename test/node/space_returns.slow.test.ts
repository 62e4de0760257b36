/** Tests that the space of deleted and replaced data comes back by itself, whatever the sizes. */

import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { MIN_RESERVE_BYTES } from '../../src/node/directory/space_gauge.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { firstSeed } from '../support/budget.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { textsOf } from './reclaim/secrets.ts';
import { startSingleNode } from './single_node.ts';
import { KIB, MIB, SpaceLab } from './space_lab.ts';

useVirtualTime();

const COUNTS = 'node/history.counts';
const LARGE_DISK = 4096 * MIB;
const SHORT_HISTORY = { node: { historyBytes: MIB } };
/** The history, the log, and garbage below the size of a table. */
const CONSTANT_BYTES = 3 * MIB;

/** Ends a key, where no neighbor shares it as a prefix, and begins a value. */
const MARK = /<(key|v)[\d/]+>/g;
const marked = (key: string): string => `${key}<key${key}>`;

const times = <T>(length: number, make: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => make(at));
const scattered = (n: number): number => (n * 7919) % 100_003;
const uploadAmongSmall = (n: number) => [
  [`file/${scattered(n)}`, 128 * KIB] as const,
  ...times(30, (i) => [`user/${n}/${i}`, 60] as const),
];
const equalRecords = (bytes: number) => (n: number) =>
  times(50, (i) => [`doc/${scattered(50 * n + i)}`, bytes] as const);
const uploads = (lab: SpaceLab): string[] => [...lab.live.keys()].filter((key) => key.startsWith('file/'));
const deleteEvery = (nth: number) => (lab: SpaceLab) =>
  lab.delete([...lab.live.keys()].filter((_, at) => at % nth === 0));

async function forgetCounts(lab: SpaceLab) {
  await lab.store.close();
  if (await lab.disk.exists(COUNTS)) await lab.disk.remove(COUNTS);
  await lab.open();
}

for (const [what, batch, remove] of [
  ['the uploads among small keys', uploadAmongSmall, (lab: SpaceLab) => lab.deletePrefix('file/')],
  ['every fifth record', equalRecords(4 * KIB), deleteEvery(5)],
  ['every twelfth record', equalRecords(4 * KIB), deleteEvery(12)],
  ['every seventh small record', equalRecords(480), deleteEvery(7)],
] as const)
  test(`accepts puts again after ${what} are deleted from a full disk`, () =>
    SpaceLab.run(32 * MIB, {}, async (lab) => {
      for (let n = 0; await lab.put(batch(n)); n++);
      await remove(lab);
      await forgetCounts(lab);
      await lab.wait(15_000);
      assert.ok(await lab.put([['new', KIB]]), `${lab.disk.usedBytes()} bytes for ${lab.liveBytes}`);
      await lab.checkData();
    }));

for (const [how, remove] of [
  ['deleted as a range', (lab: SpaceLab) => lab.deletePrefix('file/')],
  ['deleted by key', (lab: SpaceLab) => lab.delete(uploads(lab))],
  ['replaced by small values', (lab: SpaceLab) => lab.put(uploads(lab).map((key) => [key, 10]))],
] as const)
  for (const isCounted of [true, false])
    test(`shrinks when idle after uploads are ${how}, ${isCounted ? 'with' : 'without'} saved counts`, () =>
      SpaceLab.run(LARGE_DISK, { node: { historyHours: 1 } }, async (lab) => {
        for (let n = 0; n < 120; n++) await lab.put(uploadAmongSmall(n));
        await remove(lab);
        await lab.put(times(9, (i) => [`later/${i}`, 128 * KIB]));
        await (isCounted ? lab.reopen() : forgetCounts(lab));
        lab.skipDay();
        await lab.settlesWithin(2 * lab.liveBytes + CONSTANT_BYTES);
        await lab.checkData();
      }));

test('counts the length of what each kind of write replaces, and keeps or remakes the count', () =>
  SpaceLab.run(LARGE_DISK, {}, async (lab) => {
    const random = new SeededRandom(1);
    let expected = 0;
    for (let step = 0; step < 300; step++) {
      const before = new Map(lab.live);
      const key = (): string => `k${random.int(10, 99)}`;
      if (random.chance(0.05)) await lab.deletePrefix(key().slice(0, 2));
      else if (random.chance(0.2)) await lab.delete([key()]);
      else await lab.put(times(3, () => [key(), random.pick([10, 300, 2 * KIB, 60 * KIB])]));
      for (const [name, old] of before)
        if (lab.live.get(name) !== old) expected += 1 + name.length + old.value.length + 16;
      if (step % 100 === 30) await lab.reopen();
      if (step % 100 === 60) {
        await lab.store.close();
        const file = await lab.disk.open(COUNTS, 'open');
        await file.write([Uint8Array.of(0xff)], 38);
        await file.close();
        await lab.open();
        await lab.wait(2_000);
      }
      if (step % 100 === 90) {
        lab.kill();
        await lab.open();
        await lab.wait(2_000);
      }
      assert.is(lab.engine.history.keptBytes, expected, `step ${step}`);
    }
  }));

for (const bytes of [400, 20 * KIB])
  test(`levels off when only short runs replace values of ${bytes} bytes`, () =>
    SpaceLab.run(LARGE_DISK, SHORT_HISTORY, async (lab) => {
      for (let run = 0; run < 40; run++) {
        await lab.put(times((400 * KIB) / bytes, (i) => [`page/${i}`, bytes]));
        lab.skipDay();
        await lab.reopen();
        assert.ok(lab.disk.usedBytes() < 5 * MIB, `${lab.disk.usedBytes()} bytes after run ${run}`);
      }
      await lab.checkData();
    }));

async function checkReclaim(lab: SpaceLab) {
  const result = await lab.store.maintenance.reclaim();
  assert.ok(result.complete, JSON.stringify(result.members));
  // The factor covers a reserve of an eighth of the data, but not its minimum in a store below 4 MiB.
  const usedBytes = lab.disk.usedBytes() - Math.max(0, MIN_RESERVE_BYTES - lab.liveBytes / 8);
  assert.ok(usedBytes <= 1.2 * lab.liveBytes + 128 * KIB, `${usedBytes} bytes for ${lab.liveBytes}`);
  const live = [...lab.live].flatMap(([key, { value }]) => `${key}${value}`.match(MARK) ?? []);
  const found = await marksIn(lab, 'node');
  for (const mark of live) assert.ok(found.delete(mark), `${mark} is in a file`);
  assert.equal([...found], [], 'erased keys and values');
  await lab.checkData();
}

async function marksIn({ disk }: SpaceLab, directory: string) {
  const marks = new Set<string>();
  const paths = [directory];
  for (const path of paths) {
    const isDirectory = /(^|\/)(node|log|tree|tables|snapshots)$/.test(path);
    if (isDirectory) paths.push(...(await disk.list(path)).map((name) => `${path}/${name}`));
    else
      for (const text of textsOf(await disk.readFile(path)))
        for (const mark of text.match(MARK) ?? []) marks.add(mark);
  }
  return marks;
}

test('erases scattered values on a disk that stays full', () =>
  SpaceLab.run(32 * MIB, { storage: { compression: 'none' } }, async (lab) => {
    for (let n = 0; await lab.put(equalRecords(2 * KIB)(n)); n++);
    await deleteEvery(150)(lab);
    await checkReclaim(lab);
  }));

for (const seed of times(3, (at) => firstSeed() + at))
  test(`settles near its live data after mixed work on a disk that fills, seed ${seed}`, () => {
    const random = new SeededRandom(seed);
    const storage = { minSeparatedBytes: random.pick([512, 512, MIB]), compression: 'none' as const };
    return SpaceLab.run(random.pick([24, 32]) * MIB, { ...SHORT_HISTORY, storage }, async (lab) => {
      const sizes = [100, 450, 2 * KIB, 9 * KIB, 40 * KIB, 200 * KIB];
      const some = (share: number) => [...lab.live.keys()].filter(() => random.chance(share));
      let fills = 0;
      for (let step = 0; step < 25 || fills < 2; step++) {
        assert.ok(step < 300, 'the disk fills');
        const prefix = `${random.int(0, 9)}/`;
        const mix = times(2, () => random.pick(sizes));
        const expires = random.chance(0.15);
        let fits = true;
        for (let batches = random.int(1, 30 + step); fits && batches > 0; batches--)
          fits = await lab.put(
            times(6, () => [marked(prefix + random.int(0, 50 * (step + 1))), random.pick(mix)]),
            expires,
          );
        if (!fits) {
          fills++;
          await lab.delete(some(random.between(0.25, 0.6)));
          await lab.wait(15_000);
          assert.ok(await lab.put([['new', KIB]]), `${lab.disk.usedBytes()} bytes for ${lab.liveBytes}`);
        } else if (random.chance(0.1)) await lab.deletePrefix(`${random.int(0, 9)}/`);
        else if (random.chance(0.11)) await lab.put([...some(0.1), 'new'].map((key) => [key, 100]));
        else if (random.chance(0.12)) lab.skipDay();
        if (random.chance(0.1)) await lab.reopen();
        else if (random.chance(0.11)) {
          lab.kill();
          await lab.open();
        }
      }
      await lab.delete(some(random.between(0.3, 0.9)));
      lab.skipDay();
      await lab.settlesWithin(2 * lab.liveBytes + CONSTANT_BYTES);
      await lab.checkData();
      await lab.delete(some(0.2));
      await checkReclaim(lab);
    });
  });

test('compacts no history at the close of a short run that has only read', () =>
  SpaceLab.run(LARGE_DISK, { node: { historyRevisions: 0 } }, async (lab) => {
    const { revision } = await lab.store.put('key', 'first');
    for (let n = 0; n < 10; n++) await lab.store.put('key', 'later');
    await lab.store.close();
    const shortRun = async (work: (store: Store) => Promise<unknown>): Promise<string> => {
      const config = { node: { historyRevisions: 2 } };
      const { store } = await startSingleNode(lab.disk, config, 'turn', { embedded: true });
      return codeOf(work(store)).finally(() => store.close());
    };
    const readFirst = () => shortRun((store) => store.get('key', { revision }));
    assert.equal([await readFirst(), await readFirst()], ['fine', 'fine']);
    await shortRun((store) => store.put('key', 'last'));
    assert.is(await readFirst(), 'COMPACTED');
  }));

test.run();
