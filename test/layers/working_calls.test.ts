/** Calls that turns and copies of arguments must not refuse. */
import { rejects as assertRejects } from 'node:assert';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { internalsOf } from '../../src/client/internals.ts';
import { jsonCodec, open, type Store, startTestCluster } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const codec = jsonCodec<number>();
const schema = z.object({ n: z.number() });

function testBoth(title: string, body: (store: Store<number, number>) => Promise<void>): void {
  test(`embedded: ${title}`, async () => {
    await using store = await open({ memory: true, codec });
    await body(store);
  });
  test(`client: ${title}`, async () => {
    await using cluster = await startTestCluster({ nodes: 1 });
    await body(await cluster.connect({ codec }));
  });
}

testBoth('takes null for no timeout and no signal', async (store) => {
  for (const name of ['timeoutMs', 'signal']) {
    const options: object = { [name]: null };
    await Promise.all([
      store.update(name, () => 1, options),
      store.put(name, 2, options),
      store.update(name, (old) => old! + 1, options),
      ...[1, 2].map((n) => collection(store, name).put(1, n, options)),
      ...[1, 2].map((n) => queue(store, name).enqueue(n, { id: 'a', delayMs: 1, ...options })),
    ]);
    assert.is(await store.get(name), 3);
  }
});

testBoth('runs an update that writes nothing once when the earlier puts have ended', async (store) => {
  await store.put('other', 1);
  const { hasTicket } = internalsOf(store).core.order;
  const putOutOfTurn = () => store.batch([{ type: 'put', key: 'key', value: 2 }], hasTicket);
  await store.update('key', async () => void (await putOutOfTurn()), { maxAttempts: 1 });
  assert.is(await store.get('key'), 2);
});

testBoth('lets an update see an earlier put when a write between them is cancelled', async (store) => {
  const cancelled = (): Promise<unknown> => {
    const controller = new AbortController();
    const put = codeOf(store.put('other', 1, { signal: controller.signal }));
    controller.abort();
    return put;
  };
  await Promise.all([store.put('key', 1), cancelled(), store.update('key', (old) => old && old + 1)]);
  assert.is(await store.get('key'), 2);
});

/** Rows that point to their parent, which the schema strips. */
function family() {
  const visits = { count: 0 };
  const rows: { n: number; parent: object }[] = [];
  const parent = {
    get rows() {
      visits.count++;
      return rows;
    },
  };
  for (let n = 0; n < 100; n++) rows.push({ n, parent });
  return { rows, visits };
}

test('does not copy an object once for each row that points to it', async () => {
  await using store = await open({ memory: true });
  const { rows, visits } = family();
  await collection(store, 'many', { schema }).putMany(rows.map((value) => ({ id: value.n, value })));
  await collection(store, 'one', { schema: schema.refine(async () => true) }).put(1, rows[0]!);
  assert.ok(visits.count < 10, `${visits.count} visits`);
});

test('stores a shared object as it was at the call when it changes between two batches', async () => {
  await using store = await open({ memory: true });
  const rows = collection(store, 'rows');
  const shared = { inner: { n: 1 } };
  // A repeated id ends a batch.
  const writing = rows.putMany([1, 1, 2, 3].map((id) => ({ id, value: { shared } })));
  shared.inner.n = 2;
  await writing;
  for (const id of [1, 2, 3]) assert.equal(await rows.get(id), { shared: { inner: { n: 1 } } });
});

test('stores a record when a getter that the schema does not read throws', async () => {
  await using store = await open({ memory: true });
  const value = {
    n: 1,
    get relation(): never {
      throw new Error('not loaded');
    },
  };
  assert.equal(await collection(store, 'many', { schema }).putMany([{ id: 1, value }]), { written: 1 });
  await collection(store, 'one', { schema: schema.refine(async () => true) }).put(1, value);
  await assertRejects(collection(store, 'none').putMany([{ id: 1, value }]), /not loaded/);
});

test.run();
