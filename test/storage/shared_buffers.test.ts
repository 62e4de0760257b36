/** Tests how the accounts of many stores keep their buffers and caches within one budget. */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { StoreMemory } from '../../src/storage/process_memory.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

const MIB = 1024 * 1024;
const STEP_BYTES = MIB / 8;
const MACHINE = { limitBytes: 512 * MIB, availableBytes: () => 512 * MIB };
/** Five memtables, the log cache and the unused block cache. */
const LIMIT_BYTES = (30 + 7 + 43) * MIB;

function createStores(count: number) {
  const sharers = new Set<StoreMemory>();
  const flushes: (() => void)[] = [];
  const stores = Array.from({ length: count }, () => {
    const memory = new StoreMemory(parseConfig({}, MACHINE.limitBytes).storage, MACHINE, sharers);
    const store = { memory, bytes: 0, sheds: 0, isWaiting: false, write: (): void => undefined };
    memory.track('memtables', 0, () => store.bytes);
    const written = memory.shareBuffers(async () => {
      const frozenBytes = store.bytes;
      await new Promise<void>((resolve) => flushes.push(resolve));
      store.bytes -= frozenBytes;
      store.sheds++;
    });
    store.write = () => {
      // A store's own flushes bound its memtables.
      store.bytes = Math.min(30 * MIB, store.bytes + STEP_BYTES);
      store.isWaiting = written()?.then(() => (store.isWaiting = false)) !== undefined;
    };
    return store;
  });
  return { stores, flushes };
}

test('keeps the buffers within the limit in any order of writes, however slow flushes are', async () => {
  for (const count of [4, 16, 50])
    for (const burst of [1, 30, 300])
      for (const stepsPerFlush of [1, 100]) {
        const { stores, flushes } = createStores(count);
        for (let step = 0; step < 2_400; step++) {
          const store = stores[Math.floor(step / burst) % count]!;
          if (!store.isWaiting) store.write();
          const heldBytes = stores.reduce((sum, { bytes }) => sum + bytes, 0);
          assert.ok(heldBytes <= LIMIT_BYTES + count * STEP_BYTES, `${[count, burst, stepsPerFlush]}`);
          if (step % stepsPerFlush !== 0 || flushes.length === 0) continue;
          flushes.shift()!();
          await turns(1);
        }
        for (; flushes.length > 0; await turns(1)) flushes.shift()!();
        assert.not(stores.some(({ isWaiting }) => isWaiting));
      }
});

test('sheds nothing while the buffers fit', () => {
  for (const count of [1, 2]) {
    const { stores, flushes } = createStores(count);
    for (let step = 0; step < 1_000; step++) for (const store of stores) store.write();
    assert.equal([flushes.length, stores[0]!.isWaiting], [0, false]);
  }
});

test('resumes writes when the stores that they wait for have closed', async () => {
  const { stores, flushes } = createStores(3);
  const [last, ...others] = stores;
  while (!last!.isWaiting) for (const store of stores) store.write();
  for (const { memory } of others) await memory.close();
  for (const end of flushes) end();
  await turns(1);
  assert.not(stores.some(({ isWaiting }) => isWaiting));
});

test('does not grant the same memory to caches that ask at once', () => {
  const { stores } = createStores(50);
  const granted = stores.filter(({ memory }) => memory.growCache(2 * MIB));
  assert.equal([granted.length, stores[0]!.memory.firstCacheBytes], [21, MIB / 2]);
});

test.run();
