/** Tests by counts which reads of a large store make the block cache grow. */
import * as assert from 'uvu/assert';
import { BASE_CACHE_BYTES, CACHE_STEP_BYTES } from '../../../src/foundation/settings/memory_budget.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { runOf } from '../record_model.ts';
import { keyOf, NEWEST, openTestTree, records, stateAt } from './tree_lab.ts';

const MIB = 1024 * 1024;
/** Each value has a block of its own, which takes 2 KiB in the cache. */
const [KEYS, VALUE_BYTES, FRAME_BYTES] = [160_000, 520, 2048];
const HOT_KEYS = 3_000;
const KEYS_OF_A_FLUSH = 20_000;

test('grows for ranges that are hot or read often, but not for uniform ones, and not for the values of gets', async () => {
  const settings = { blockCacheBytes: 1024 * MIB, cacheMayGrow: () => true, tableSizeBytes: 16 * MIB };
  const tree = await openTestTree({
    disk: new MemoryDisk(),
    settings: { ...settings, levelBaseBytes: 64 * MIB, minSeparatedBytes: 64 },
  });
  for (let from = 0; from < KEYS; from += KEYS_OF_A_FLUSH) {
    const to = from + KEYS_OF_A_FLUSH;
    await tree.flush(runOf(records(from, to, from + 1, VALUE_BYTES)), stateAt(to));
  }
  await tree.settled();
  const random = seeded(1);
  const anyKey = (among = KEYS) => keyOf(Math.floor(random() * among) * Math.floor(KEYS / among));
  const get = async (key: Uint8Array) => assert.is((await tree.get(key, NEWEST))?.value.length, VALUE_BYTES);
  const range = (limit: number, start = anyKey()) =>
    tree.scan({
      ...{ start, end: undefined, revision: NEWEST, reverse: false, keysOnly: false },
      ...{ limit, maxBytes: MIB },
    });
  /** Returns how much the cache grows, and how many blocks are read. */
  const count = async (times: number, read: () => unknown) => {
    const before = tree.cacheStats();
    for (let done = 0; done < times; done++) await read();
    const { cacheBytes, cacheMisses } = tree.cacheStats();
    return { grownBytes: cacheBytes - before.cacheBytes, reads: cacheMisses - before.cacheMisses };
  };

  // This loads all blocks of keys. The values of gets are left to the record cache.
  await count(KEYS, () => get(anyKey()));
  const ofGets = await count(HOT_KEYS, () => get(anyKey(10)));
  assert.equal(ofGets, { grownBytes: 0, reads: HOT_KEYS });
  // This fills the base size.
  await count(KEYS, () => range(1));
  const { cacheBytes } = tree.cacheStats();
  assert.ok(
    cacheBytes > BASE_CACHE_BYTES - CACHE_STEP_BYTES && cacheBytes < 1.3 * BASE_CACHE_BYTES,
    `${cacheBytes}`,
  );
  for (const read of [() => get(anyKey()), () => range(1)]) {
    const { grownBytes, reads } = await count(KEYS, read);
    assert.ok(grownBytes < 50 * FRAME_BYTES, `uniform reads added ${grownBytes} bytes`);
    assert.ok(reads < KEYS, `${reads} reads: the keys stay cached`);
  }

  const mixed = await count(40 * HOT_KEYS, () => range(1, anyKey(random() < 0.5 ? HOT_KEYS : KEYS)));
  assert.ok(mixed.grownBytes < 1.2 * HOT_KEYS * FRAME_BYTES, `${mixed.grownBytes} bytes`);
  await count(20 * HOT_KEYS, () => range(1, anyKey(HOT_KEYS)));
  assert.equal(await count(5 * HOT_KEYS, () => range(1, anyKey(HOT_KEYS))), { grownBytes: 0, reads: 0 });

  const starts = Array.from({ length: 500 }, () => anyKey());
  const pass = () =>
    count(1, async () => {
      for (const start of starts) await range(10, start);
    });
  const [first, second] = [await pass(), await pass()];
  assert.ok(
    first.grownBytes + second.grownBytes < 1_000 * FRAME_BYTES,
    `ranges that were read twice added ${first.grownBytes} and ${second.grownBytes} bytes`,
  );
  assert.ok((await count(3, pass)).grownBytes > 2_000 * FRAME_BYTES);
  assert.equal(await pass(), { grownBytes: 0, reads: 0 });
  await tree.close();
});

test('loads no index and caches no value for uniform ranges over long handles, but does for hot ones', async () => {
  const settings = { blockCacheBytes: 1024 * MIB, cacheMayGrow: () => true, tableSizeBytes: 16 * MIB };
  const tree = await openTestTree({
    disk: new MemoryDisk(),
    settings: {
      ...settings,
      levelBaseBytes: 256 * MIB,
      minSeparatedBytes: 64,
      mayWriteLongHandles: () => true,
    },
  });
  for (let from = 0; from < KEYS; from += KEYS_OF_A_FLUSH) {
    const to = from + KEYS_OF_A_FLUSH;
    await tree.flush(runOf(records(from, to, from + 1, VALUE_BYTES)), stateAt(to));
  }
  await tree.settled();
  const random = seeded(1);
  /** Returns the number of reads. */
  const seek = async (times: number, among: number): Promise<number> => {
    const before = tree.cacheStats().cacheMisses;
    for (let done = 0; done < times; done++) {
      const start = keyOf(Math.floor(random() * among) * Math.floor(KEYS / among));
      const request = { start, end: undefined, revision: NEWEST, reverse: false, keysOnly: false };
      assert.is(
        (await tree.scan({ ...request, limit: 1, maxBytes: MIB })).records[0]!.value.length,
        VALUE_BYTES,
      );
    }
    return tree.cacheStats().cacheMisses - before;
  };
  await seek(KEYS / 2, KEYS);
  await tree.settled();
  const { cacheBytes, metaBytes } = tree.cacheStats();
  assert.ok(
    cacheBytes < BASE_CACHE_BYTES * 0.75 && metaBytes < 40 * KEYS,
    `${cacheBytes} and ${metaBytes} bytes`,
  );
  await seek(20 * HOT_KEYS, HOT_KEYS);
  assert.is(await seek(5 * HOT_KEYS, HOT_KEYS), 0);
  await tree.close();
});

test.run();
