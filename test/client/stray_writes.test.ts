/** A transaction whose function writes through the store, to what it has read, is stopped early. */
import * as assert from 'uvu/assert';
import { open, type Store, startTestCluster, stringCodec, type Transaction } from '../../src/index.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

type Texts = Store<string, string>;

function testBoth(title: string, run: (store: Texts) => Promise<void>): void {
  test(`${title}, embedded`, async () => {
    await using store = await open({ memory: true, codec: stringCodec });
    await run(store);
  });
  test(`${title}, in a cluster`, async () => {
    await using cluster = await startTestCluster({ nodes: 1 });
    await run((await cluster.connect()).withCodec(stringCodec));
  });
}

const STRAY: Record<string, (store: Texts, attempt: number) => Promise<unknown>> = {
  put: (store) => store.put('stock', '1'),
  'put in a view': (store) => store.withTextKeys().put('stock', '1', { ttlMs: 60_000 }),
  increment: (store) => store.increment('stock'),
  touch: (store) => store.touch('stock', { ttlMs: 60_000 }),
  batch: (store) => store.batch([{ type: 'put', key: 'stock', value: '1' }]),
  txn: (store) =>
    store.txn({
      compare: [{ key: 'none', exists: true }],
      then: [],
      else: [{ type: 'put', key: 'stock', value: '1' }],
    }),
  update: (store) => store.update('stock', (old) => `${old}0`),
  'delete in a range': (store, attempt) => store.delete(`lines/${attempt}`),
  'put in a range': (store, attempt) => store.put(`lines/new ${attempt}`, ''),
};

testBoth('stops a stray write of any kind in the second attempt', async (store) => {
  for (const [name, stray] of Object.entries(STRAY)) {
    for (const key of ['stock', 'lines/1', 'lines/2', 'lines/3']) await store.put(key, '100');
    let attempts = 0;
    const transaction = store.transaction(async (tx) => {
      await tx.get('stock');
      await tx.range({ prefix: 'lines/' });
      await stray(store, ++attempts);
      tx.put('order', 'tea');
    });
    assert.match((await rejects(transaction, 'CONFLICT')).message, /its own function .* tx\.put/, name);
    assert.is(attempts, 2, name);
  }
});

testBoth('commits a function that creates another missing key in each attempt', async (store) => {
  let attempts = 0;
  await store.transaction(async (tx) => {
    attempts++;
    for (const key of ['a', 'a/b', 'a/b/c', 'a/b/c/d']) {
      if ((await tx.get(key)) !== undefined) continue;
      await store.put(key, '');
      break;
    }
    tx.put('order', 'tea');
  });
  assert.equal([attempts, await store.get('order')], [5, 'tea']);
});

testBoth('stops a stray write that follows one to a new key', async (store) => {
  let attempts = 0;
  const transaction = store.transaction(async (tx) => {
    for (const key of [`id ${++attempts}`, 'stock']) {
      await tx.get(key);
      await store.put(key, '');
    }
    tx.put('order', 'tea');
  });
  assert.match((await rejects(transaction, 'CONFLICT')).message, /its own function to "stock"/);
  assert.is(attempts, 2);
});

testBoth('names a stray write to a new key when no attempt is left', async (store) => {
  let attempts = 0;
  const work = async (tx: Transaction<string, string>) => {
    await tx.get(`id ${++attempts}`);
    await store.put(`id ${attempts}`, '');
    tx.put('order', 'tea');
  };
  const { message } = await rejects(store.transaction(work, { maxAttempts: 5 }), 'CONFLICT');
  assert.match(message, /its own function to "id 5"/);
});

/** Runs a transaction, while another caller increments `page` in each of its first `rounds` attempts. */
async function contended(store: Texts, rounds: number, work: (tx: Transaction<string, string>) => unknown) {
  const turns = Array.from({ length: rounds }, () => {
    let start!: () => void;
    const done = new Promise<void>((resolve) => (start = resolve)).then(() => store.increment('page'));
    return { start, done };
  });
  let attempts = 0;
  await store.transaction(async (tx) => {
    await tx.get('page');
    const turn = turns[attempts++];
    turn?.start();
    await turn?.done;
    await work(tx);
    tx.put('order', 'tea');
  });
  return attempts;
}

testBoth(
  'commits a function that creates a missing key once, after a conflict with others',
  async (store) => {
    await store.put('page', '0');
    await store.put('pages/0', '');
    const attempts = await contended(store, 1, async (tx) => {
      const key = `pages/${await tx.get('page')}`;
      if ((await tx.get(key)) === undefined) await store.put(key, '');
    });
    assert.is(attempts, 3);
  },
);

testBoth("fails an update's stray write to its own key, and applies it never", async (store) => {
  const stray = store.update('stock', async () => `${await store.put('stock', '1', { timeoutMs: 20 })}`);
  assert.match((await rejects(stray, 'TIMEOUT')).message, 'an earlier write to "stock"');
  assert.is(await store.get('stock'), undefined);
});

testBoth('commits a function whose own writes change nothing that it has read', async (store) => {
  await store.put('page', '0');
  const attempts = await contended(store, 4, async (tx) => {
    await tx.get('missing');
    await store.put('log', 'tried');
    await store.delete('missing');
    await codeOf(store.put('page', '0', { ifAbsent: true }));
  });
  assert.is(attempts, 5);
});

test.run();
