/** Tests that a store reuses the memory of its puts, and never that of one which may still be read. */
import * as assert from 'uvu/assert';
import { PutMemory } from '../../src/foundation/encoding/slab.ts';
import { open } from '../../src/index.ts';
import { test } from '../support/suite.ts';

test('reuses a block once all its puts are released, and keeps the bytes of one that is not', () => {
  const memory = new PutMemory();
  const kept = memory.allocate(1_000).fill(1);
  const blocks = new Set<ArrayBufferLike>();
  for (let n = 0; n < 2_000; n++) {
    blocks.add(memory.allocate(1_000).fill(2).buffer);
    memory.release!();
  }
  assert.is(blocks.size, 2);
  assert.ok(kept.every((byte) => byte === 1));
  memory.allocate(100_000);
  assert.is(memory.release, undefined);
});

for (const durability of ['fsync', 'os'] as const)
  test(`stores every value whole when many callers put and some cancel (${durability})`, async () => {
    await using store = await open({ memory: true, config: { storage: { durability } } });
    const valueFor = (n: number): Buffer => Buffer.alloc((n * 37) % 9_000, `${n};`);
    const cancelled = new Set<number>();
    let next = 0;
    const caller = async (): Promise<void> => {
      for (let n = next++; n < 3_000; n = next++) {
        const controller = new AbortController();
        const put = store.put(`${n}`, valueFor(n), { signal: controller.signal });
        if (n % 97 === 0) controller.abort();
        await put.catch(() => cancelled.add(n));
      }
    };
    await Promise.all(Array.from({ length: 100 }, caller));
    assert.ok(cancelled.size <= 31);
    for (let n = 0; n < 3_000; n++) {
      const value = await store.get(`${n}`);
      assert.ok(value === undefined ? cancelled.has(n) : valueFor(n).equals(value), `${n}`);
    }
  });

test.run();
