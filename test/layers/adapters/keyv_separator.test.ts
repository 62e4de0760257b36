/** Makes the calls of Keyv 6, whose keys do not show whether `::` follows a namespace. */
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { open } from '../../../src/embedded/open.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { test } from '../../support/suite.ts';

/** Each instance of Keyv listens once. */
async function adapterWith(store: Store, keys: readonly string[], instances = 1): Promise<KvorumKeyv> {
  const adapter = new KvorumKeyv(store);
  for (let count = 0; count < instances; count++) adapter.on();
  for (const key of keys) await adapter.set(key, 'v');
  return adapter;
}

async function keysOf(adapter: KvorumKeyv, namespace?: string): Promise<string[]> {
  const keys: string[] = [];
  for await (const [key] of adapter.iterator(namespace)) keys.push(key);
  return keys;
}

for (const keys of [['::1'], ['user::1', 'user::2'], ['a::', 'b'], ['a', 'fe80::1'], ['a::b::c', 'b:::c']])
  test(`lists and clears ${keys.join(' and ')}, and keeps the namespaces of other adapters`, async () => {
    await using store = await open({ memory: true });
    const others = await adapterWith(store, ['carts::1', 'pages::1'], 2);
    await adapterWith(store, ['prices::tea']);
    const before = await store.count();
    const plain = await adapterWith(store, keys);
    assert.equal(await keysOf(plain), keys);
    await plain.clear();
    assert.equal(await keysOf(plain), []);
    assert.equal(await others.getMany(['carts::1', 'pages::1', 'prices::tea']), ['v', 'v', 'v']);
    assert.is(await store.count(), before);
  });

test('clears keys with the separator when an earlier process or release wrote them', async () => {
  await using store = await open({ memory: true });
  await store.put(['keyv', '', 'old::key'], 'v');
  await adapterWith(store, ['fe80::1', 'fe81::1', 'fe82::1']);
  await adapterWith(store, ['user::1']);
  const plain = await adapterWith(store, ['other', 'user::2']);
  assert.is(await plain.get('old::key'), 'v');
  await plain.clear();
  assert.is(await store.count(), 0);
});

test('keeps every key that may have a namespace when instances share the adapter', async () => {
  await using store = await open({ memory: true });
  await store.put(['keyv', '', 'old::key'], 'v');
  const keys = ['::1', 'plain', 'prices::tea', 'old::key'];
  const shared = await adapterWith(store, keys.slice(0, -1), 2);
  await shared.clear();
  assert.equal(await shared.getMany(keys), [undefined, undefined, 'v', 'v']);
});

test.run();
