/** Compares a dispatcher's head with the keys that it stands for, and counts its memory. */
import * as assert from 'uvu/assert';
import { CacheBudget } from '../../src/node/queues/cache_budget.ts';
import { Head } from '../../src/node/queues/head.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { HeapShare } from '../../src/storage/heap_account.ts';
import { test } from '../support/suite.ts';

const text = (key: Uint8Array) => Buffer.from(key).toString('latin1');

function lab(heapBytes: number, maxEntries: number) {
  const [heap, keys, reads] = [new HeapShare(heapBytes), new Set<string>(), { count: 0 }];
  const budget = new CacheBudget(heap);
  const store = {
    budget,
    entryOf: (_: unknown, name: string) => ({ name }),
    async page({ start, end }: { start: Uint8Array; end: Uint8Array }, limit: number) {
      reads.count++;
      const names = [...keys].filter((name) => name >= text(start)).sort();
      const entries = names.slice(0, limit).map((name) => ({ name }));
      const rest = names.length > limit ? { start: Buffer.from(`${names[limit - 1]}\0`), end } : undefined;
      return { entries, rest };
    },
  };
  const head = new Head(
    store as never,
    () => ({ start: Buffer.from('0'), end: Buffer.from(':') }),
    maxEntries,
  );
  const toggle = (name: string) => {
    if (keys.delete(name)) return head.delete(Buffer.from(name));
    keys.add(name);
    head.put({ key: Buffer.from(name) } as never);
  };
  return { heap, budget, keys, reads, head, toggle };
}

test('returns the first keys through changes, reads that they overtake, drops and a full heap', async () => {
  for (let seed = 1; seed <= 60; seed++) {
    const random = new SeededRandom(seed);
    const heapBytes = random.pick([0, 4_000, 1_000_000]);
    const { heap, keys, head, toggle } = lab(heapBytes, random.pick([0, 3, 16, 100]));
    const change = () => toggle(String(random.int(100, 160)));
    for (let step = 0; step < 300; step++) {
      for (let left = random.int(0, 4); left > 0; left--) change();
      if (random.chance(0.03)) head.forget();
      const [count, all] = [random.int(1, 25), [...keys].sort()];
      const reading = head.first(count);
      if (random.chance(0.2)) change();
      const { entries, more } = await reading;
      assert.equal(
        entries.map(({ name }) => name),
        all.slice(0, count),
        `seed ${seed}`,
      );
      assert.ok(more || all.length <= count, `seed ${seed}`);
      assert.ok(heap.heldBytes <= heapBytes / 2, `seed ${seed}`);
    }
    head.forget();
    assert.is(heap.heldBytes, 0);
  }
});

test('reads nothing while it holds the whole range, and returns its memory at close', async () => {
  const { heap, budget, reads, head, toggle } = lab(1_000_000, 100);
  for (let n = 100; n < 150; n++) {
    await head.first(5);
    toggle(String(n));
  }
  assert.equal([reads.count, heap.heldBytes > 0], [1, true]);
  budget.close();
  toggle('100');
  toggle('200');
  assert.is(heap.heldBytes, 0);
});

test.run();
