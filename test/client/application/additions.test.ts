/** Tests `tx.add`, and a tuple that takes the revision of its write. */
import * as assert from 'uvu/assert';
import { encodeTuple, jsonCodec, open } from '../../../src/index.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const openNumbers = () => open({ memory: true, codec: jsonCodec<number>() });

test('adds at the commit, unseen by its own reads, and without a conflict', async () => {
  await using store = await openNumbers();
  let attempts = 0;
  await store.transaction(async (tx) => {
    attempts++;
    tx.add('sum', { by: 5 });
    tx.add('sum');
    await tx.get('other');
    await store.increment('sum', { by: 10 });
  });
  const seen = await store.transaction((tx) => {
    tx.add('sum', { by: -1 });
    return tx.get('sum');
  });
  assert.equal([attempts, seen, await store.get('sum')], [1, 16, 15]);
});

test('gives a counter the expiry that its additions would give it one by one', async () => {
  await using store = await openNumbers();
  const [hour, day] = [{ ttlMs: 3_600_000 }, { ttlMs: 86_400_000 }];
  for (const [key, additions] of Object.entries({
    a: [hour, {}],
    b: [day, hour],
    c: [hour, { ...day, keepTtl: true }],
  })) {
    await store.transaction((tx) => {
      for (const options of additions) tx.add(key, options);
    });
    const { value, expiresAtMs } = (await store.getEntry(key))!;
    assert.equal([value, Math.round((expiresAtMs! - Date.now()) / hour.ttlMs)], [2, 1], key);
  }
});

test('writes nothing when an addition meets another write, a text or the end of the integers', async () => {
  await using store = await openNumbers();
  await store.withCodec(jsonCodec()).put('text', 'five');
  const most = { by: Number.MAX_SAFE_INTEGER };
  for (const misuse of [
    (tx) => [tx.add('a'), tx.put('a', 1)],
    (tx) => [tx.delete('a'), tx.add('a')],
    (tx) => [tx.add('a'), tx.deleteRange({ prefix: 'a' })],
    (tx) => [tx.add('text')],
    (tx) => [tx.add('a', most), tx.add('a', most)],
    (tx) => [tx.add('a', { by: 0.5 })],
    (tx) => [tx.add('a', 5 as never)],
    (tx) => [tx.add(['collection', 'users', 'record', 1])],
  ] satisfies Parameters<typeof store.transaction>[0][])
    await rejects(
      store.transaction((tx) => [tx.put('effect', 1), misuse(tx)]),
      'INVALID_ARGUMENT',
    );
  assert.is(await store.count(), 1);
});

test('appends the revision to a tuple as a further part, also if the tuple is given as bytes', async () => {
  await using store = await openNumbers();
  const expected = [];
  for (const key of [['mail', 7], encodeTuple(['mail', 7])]) {
    const { revision } = await store.put(key, 1, { appendRevision: true });
    expected.push(['mail', 7, String(revision).padStart(16, '0')]);
  }
  const { entries } = await store.withTupleKeys().range({ prefix: ['mail'] });
  assert.equal(
    entries.map(({ key }) => key),
    expected,
  );
});

test.run();
