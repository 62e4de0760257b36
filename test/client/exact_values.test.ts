/** Tests that a value comes back as it was written, or its write is refused with the path and a remedy. */
import { deepStrictEqual } from 'node:assert';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { type AnyStore, jsonCodec, open, richCodec, stringCodec } from '../../src/index.ts';
import { KvorumKeyv } from '../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../src/layers/adapters/level.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../src/layers/adapters/unstorage.ts';
import { collection } from '../../src/layers/collections.ts';
import { mirror } from '../../src/layers/mirror.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

class Point {
  readonly x = 1;
}
class Hidden {
  readonly #cents = 250;
  get cents(): number {
    return this.#cents;
  }
}
class Stack extends Array<number> {}
class Link extends URL {}
class Vector extends Float32Array {}
class Day extends Date {}
class Registry extends Map<string, number> {}
class Moment {
  readonly [Symbol.toStringTag] = 'Temporal.Instant';
  toJSON(): string {
    return '2027-01-31T00:00Z';
  }
}

const RICH: readonly unknown[] = [
  ...[new Date(0), Number.NaN, Number.NEGATIVE_INFINITY, 1n],
  ...[Buffer.from('a'), Uint8Array.of(1), new Map(), new Set([1])],
  ...[new URL('a:b'), new Float32Array(1), new Temporal.Instant(1n)],
];
const UNSTORABLE: readonly unknown[] = [
  ...[new Date('?'), new Error('a'), /a/, new Link('a:b'), new Moment(), new Vector(1)],
  ...[new ArrayBuffer(1), new WeakMap(), Promise.resolve(), () => 1, Symbol('a')],
  ...[Object(1), Object('a'), Object(true), Object(1n), [undefined], new Array(1)],
  ...[new Point(), new Hidden(), new Stack(), new Day(0), new Registry(), Object.create({ inherited: 1 })],
  ...[{ [Symbol('a')]: 1 }, 'abc'.match(/b/), Object.assign(new Set(), { name: 'a' })],
];

function writesOf(store: AnyStore, codec = jsonCodec<unknown>()): ((value: unknown) => Promise<unknown>)[] {
  const view = store.withCodec(codec);
  return [
    (value) => view.put('k', value),
    (value) => view.update('k', () => value),
    (value) => view.transaction(async (tx) => tx.put('k', value)),
    async (value) => queue(view, 'q').enqueue(value),
    async (value) => queue(view, 'q').schedule('s', value, { everyMs: 60_000 }),
  ];
}

test('refuses with the path what only richCodec() keeps, and names that codec', async () => {
  await using store = await open({ memory: true });
  for (const write of writesOf(store))
    for (const value of RICH) {
      const { message } = await rejects(write({ order: [{ part: value }] }), 'INVALID_ARGUMENT');
      assert.match(message, /"order\.0\.part".*richCodec\(\)/);
    }
  assert.is(await store.count(), 0);
  const rich = store.withCodec(richCodec());
  await rich.put('k', RICH);
  deepStrictEqual(await rich.get('k'), RICH);
});

test('refuses with the path what neither codec keeps', async () => {
  await using store = await open({ memory: true });
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  for (const write of [...writesOf(store), ...writesOf(store, richCodec())])
    for (const value of [...UNSTORABLE, circle]) {
      const { message } = await rejects(write({ order: { part: value } }), 'INVALID_ARGUMENT');
      assert.match(message, /"order\.part(\.0|\.self)?": .+; /);
      assert.not.match(message, 'richCodec');
    }
  assert.is(await store.count(), 0);
});

test("takes the toJSON of an application's class at its word, and checks what it returns", async () => {
  class Failure extends Error {
    toJSON(): unknown {
      return { message: this.message };
    }
  }
  class Birthday extends Date {
    override toJSON(): string {
      return this.toISOString().slice(0, 10);
    }
  }
  class Itself extends Point {
    toJSON(): unknown {
      return this;
    }
  }
  const saying = (json: unknown) => ({ toJSON: () => json });
  for (const { encode, decode } of [jsonCodec(), richCodec()]) {
    const value = [new Failure('a'), new Birthday(0), new Itself(), { gone: saying(undefined) }];
    assert.equal(decode(encode(value)), [{ message: 'a' }, '1970-01-01', { x: 1 }, {}]);
    await rejects(() => encode(saying({ error: new Error('a') })), 'INVALID_ARGUMENT');
  }
  const dated = saying({ at: new Date(0) });
  assert.match((await rejects(() => jsonCodec().encode(dated), 'INVALID_ARGUMENT')).message, 'richCodec()');
});

test('stores all that JSON keeps as the text of JSON.stringify', () => {
  const shared = { half: '😀'.slice(0, 1) };
  const deep = Array.from({ length: 500 }).reduce((inner) => [inner], 1);
  // Fastify's parsed queries have such a prototype.
  const query = Object.assign(Object.create(Object.create(null)), { page: '1' });
  const foreign = runInNewContext('({ list: [{}] })');
  const value = { shared, again: shared, deep, query, foreign, gone: undefined, ['__proto__']: 1 };
  assert.is(String(jsonCodec().encode(value)), JSON.stringify(value));
});

test('stringCodec refuses all but well-formed text, also in the adapters', async () => {
  await using store = await open({ memory: true });
  const half = '😀'.slice(0, 1);
  for (const value of [half, Buffer.from('a'), Object('a'), [97], new Date(0)])
    await rejects(store.withCodec<unknown>(stringCodec).put('k', value), 'INVALID_ARGUMENT');
  await rejects(new KvorumKeyv(store).set('k', half), 'INVALID_ARGUMENT');
  await rejects(kvorumDriver(store).setItem('k', half), 'INVALID_ARGUMENT');
  assert.equal(await store.count({ prefix: ['unstorage'] }), 0);
});

const REVERSING = {
  encode: (text: string) => Buffer.from(text).reverse(),
  decode: (bytes: Uint8Array) => String(Buffer.from(bytes).reverse()),
};

test('refuses a store whose own codec a layer would skip, unless a built-in one is named', async () => {
  await using store = await open({ memory: true, codec: REVERSING });
  const layers: ((view: AnyStore) => unknown)[] = [
    (view) => collection(view, 'a').put(1, {}),
    (view) => queue(view, 'a').enqueue(1),
    (view) => new KvorumKeyv(view).set('a', 'b'),
    (view) => new KvorumKeyv(Promise.resolve(view)).set('a', 'b'),
    (view) => new KvorumLevel(view),
    (view) => new KvorumSessionStore(view),
    (view) => kvorumDriver(view).setItem('a', 'b'),
  ];
  for (const layer of layers) {
    const { message } = await rejects(
      () => layer(store.withPrefix(['a']).withTextKeys()),
      'INVALID_ARGUMENT',
    );
    assert.match(message, 'store.withCodec(richCodec())');
  }
  assert.is(await store.count(), 0);
  for (const layer of layers)
    for (const builtIn of [stringCodec, jsonCodec<string>(), richCodec<string>()])
      await layer(store.withCodec(builtIn));
  await collection(store, 'b', { codec: jsonCodec() }).put(1, {});
  await queue(store, 'b', { codec: richCodec() }).enqueue(1);
});

test("decodes with the store's own codec in a mirror", async () => {
  await using store = await open({ memory: true, codec: REVERSING });
  await store.put('a/1', 'abc');
  await using copy = await mirror(store, 'a/');
  assert.is(copy.get('a/1'), 'abc');
});

test('refuses half an emoji as a value when the store has no codec', async () => {
  await using store = await open({ memory: true });
  const value = '😀'.slice(0, 1);
  await rejects(store.put('a', value), 'INVALID_ARGUMENT');
  await rejects(store.batch([{ type: 'put', key: 'a', value }]), 'INVALID_ARGUMENT');
});

test.run();
