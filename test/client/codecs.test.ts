/** Tests that codecs refuse what they cannot encode, and that every call names a key it cannot decode. */
import * as assert from 'uvu/assert';
import { type Codec, connect, jsonCodec, open, type Store, stringCodec } from '../../src/index.ts';
import { AdapterView } from '../../src/layers/adapters/adapter_view.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const firstOf = (stream: AsyncIterable<unknown>): Promise<unknown> => stream[Symbol.asyncIterator]().next();

test('every write rejects a value that its codec would alter or cannot encode', async () => {
  await using bytes = await open({ memory: true });
  const circle: unknown[] = [];
  circle.push(circle);
  const throwing: Codec<unknown> = { encode: () => JSON.parse('{'), decode: () => undefined };
  const lossy = [
    1n,
    Number.NaN,
    new Map([[1, 2]]),
    new Set([1]),
    new Date('?'),
    new Uint8Array(1),
    new Error(),
    new Blob(['a']),
    Promise.resolve(1),
    [1].values(),
  ];
  const cases: [Codec<unknown>, unknown[]][] = [
    [stringCodec, [['a', 'b'], [256], 1, null, undefined, {}, '😀'.slice(0, 1), Uint8Array.of(255)]],
    [jsonCodec(), [undefined, () => 1, circle, ...lossy, ...lossy.map((one) => ({ nested: [one] }))]],
    [throwing, [1]],
  ];
  for (const [codec, values] of cases) {
    const store = bytes.withCodec(codec);
    for (const value of values) {
      const put = { type: 'put', key: 'k', value } as const;
      await rejects(store.put('k', value), 'INVALID_ARGUMENT');
      await rejects(store.batch([put]), 'INVALID_ARGUMENT');
      await rejects(store.txn({ then: [put] }), 'INVALID_ARGUMENT');
      await rejects(store.election('k').campaign(value), 'INVALID_ARGUMENT');
    }
  }
  assert.is(await bytes.count(), 0);
  const error = await rejects(() => bytes.withCodec(jsonCodec as never), 'INVALID_ARGUMENT');
  assert.match(error.message, 'jsonCodec()');
});

test('collections, queues and adapters reject an altered value', async () => {
  await using store = await open({ memory: true });
  for (const value of [{ error: new Error('lost') }, { ratio: Number.NaN }]) {
    await rejects(async () => collection<object>(store, 'c').put('k', value), 'SCHEMA_VIOLATION');
    await rejects(async () => queue<object>(store, 'q').enqueue(value), 'INVALID_ARGUMENT');
    await rejects(
      async () => new AdapterView(store, ['a'], jsonCodec()).opened!.put('k', value),
      'INVALID_ARGUMENT',
    );
  }
  await rejects(
    new AdapterView(store, ['a'], stringCodec).opened!.put('k', '😀'.slice(0, 1)),
    'INVALID_ARGUMENT',
  );
  assert.is(await store.count(), 0);
});

async function checkNamesKeys(bytes: Store, codec: Codec<unknown>, name: string): Promise<void> {
  const store = bytes.withCodec(codec).withTextKeys();
  const key = `${name}/bad`;
  const bad = Uint8Array.of(255);
  const { revision } = await bytes.put(key, bad);
  const leadership = await bytes.election(name).campaign(bad);
  const checkNamed = async (call: Promise<unknown>, named = key) => {
    const error = await rejects(call, 'INVALID_ARGUMENT');
    assert.match(error.message, named);
    assert.is(error.details['key'], named);
    return error;
  };
  await checkNamed(store.get(key));
  await checkNamed(store.get(key, { revision }));
  await checkNamed(store.getEntry(key));
  await checkNamed(store.range({ prefix: key }));
  await checkNamed(firstOf(store.scan(key)));
  await checkNamed(firstOf(store.watch({ key, fromRevision: revision })));
  await checkNamed(store.election(name).leader(), Buffer.from(leadership.key).toString());
  await checkNamed(firstOf(store.election(name).observe()), Buffer.from(leadership.key).toString());
  await checkNamed(store.txn({ then: [{ type: 'get', key }] }));
  const applied = await checkNamed(store.txn({ then: [{ type: 'delete', key, prevKv: true }] }));
  assert.equal(
    [applied.maybeApplied, applied.details['succeeded'], await bytes.get(key)],
    [true, true, undefined],
  );
  await checkNamed(
    firstOf(store.watch({ key, fromRevision: Number(applied.details['revision']), prevKv: true })),
  );
  await bytes.put(bad, bad);
  await checkNamed(store.get(bad), 'base64:/w==');
}

test('every read names the key when its value cannot be decoded', async () => {
  const server = await startTestServer();
  const own: Codec<unknown> = { encode: () => new Uint8Array(), decode: () => JSON.parse('{') };
  for (const store of [server.embedded(), await connect({ endpoints: [server.tcp] })]) {
    for (const [name, codec] of Object.entries({ stringCodec, json: jsonCodec(), own }))
      await checkNamesKeys(store, codec, `${name}-${(await store.range({ limit: 1 })).revision}`);
    await store.close();
  }
  await server.stop();
  await using store = await open({ memory: true, codec: jsonCodec() });
  await store.withCodec(stringCodec).put('bad', '{');
  assert.is((await rejects(store.getMany(['none', 'bad']), 'INVALID_ARGUMENT')).details['key'], 'bad');
});

test.run();
