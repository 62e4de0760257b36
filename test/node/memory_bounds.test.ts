/** Tests the bounds on concurrent reads and on the garbage of buffers. */
import * as assert from 'uvu/assert';
import { collectBuffers, collectObjects, collectYoungBuffers } from '../../src/cli/buffer_collector.ts';
import { ByteSemaphore } from '../../src/foundation/pacing/byte_semaphore.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

test('starts tasks in order and within the limit, also when one fails or exceeds it', async () => {
  const semaphore = new ByteSemaphore(10);
  const totals: number[] = [];
  let running = 0;
  const task = async (bytes: number): Promise<void> => {
    running += bytes;
    totals.push(running);
    await turns(1);
    running -= bytes;
    if (bytes === 4) throw new Error('failed');
  };
  await Promise.allSettled([4, 5, 20, 1].map((bytes) => semaphore.run(bytes, () => task(bytes))));
  assert.equal(totals, [4, 9, 20, 1]);
});

test('collects when buffers exceed a fifth of the limit, but not again for those that stay alive', () => {
  let [live, garbage, collections] = [0, 0, 0];
  let check = (): void => undefined;
  const collect = (): void => {
    garbage = 0;
    collections++;
  };
  collectBuffers({ bufferBytes: () => live + garbage, collect }, 400, (_, run) => (check = run));
  const steps = [
    [0, 80, 0],
    [0, 81, 1],
    [200, 0, 2],
    [200, 25, 2],
    [200, 26, 3],
    [0, 0, 3],
    [0, 81, 4],
  ] as const;
  for (const step of steps) {
    [live, garbage] = step;
    check();
    assert.is(collections, step[2]);
  }
});

test('collects the young generation for each 8 MiB of new buffers, and polls often only while they grow', () => {
  let [bytes, collections, delayMs] = [0, 0, 0];
  let check = (): void => undefined;
  const collect = (): void => {
    bytes = 0;
    collections++;
  };
  collectYoungBuffers({ bufferBytes: () => bytes, collect }, (ms, run) => ([delayMs, check] = [ms, run]));
  for (let step = 0; step < 30; step++) {
    bytes += 3 * 2 ** 20;
    check();
  }
  assert.equal([collections, delayMs], [10, 5]);
  for (let step = 0; step < 50; step++) check();
  assert.equal([collections, delayMs], [10, 200]);
});

test('collects halfway between the live objects and the real limit of the heap', () => {
  for (let live = 0; live <= 300; live += 20) {
    let [garbage, mostGarbage, collections] = [0, 0, 0];
    let check = (): void => undefined;
    const collect = (): void => {
      garbage = 0;
      collections++;
    };
    collectObjects(
      { limitBytes: 256, usedBytes: () => live + garbage, collect },
      512,
      (_, run) => (check = run),
    );
    for (let step = 0; step < 1_000; step++, check()) mostGarbage = Math.max(mostGarbage, ++garbage);
    assert.is(mostGarbage, Math.max(32, (256 - live) / 2) + 1, `${live}`);
    assert.ok(collections <= 1_000 / 32);
  }
});

test.run();
