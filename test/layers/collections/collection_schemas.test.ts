/** Tests what `update`, `migrate` and `check` make of schemas that transform, derive and refine. */
import { randomUUID } from 'node:crypto';
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import { open, richCodec } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rejects, thrownBy } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const memory = () => open({ memory: true, codec: richCodec() });
const cents = z.number().transform((euros) => euros * 100);
const date = () => z.iso.datetime().transform((text) => new Date(text));
const NOON = '2026-03-04T12:00:00.000Z';
const pathsOf = (error: { issues?: readonly { path: unknown }[] }) => error.issues?.map(({ path }) => path);

test('refuses an update that switches a union to a variant whose fields are missing or invalid', async () => {
  await using store = await memory();
  const schema = z.discriminatedUnion('status', [
    z.object({ status: z.literal('open'), at: date(), total: z.int() }),
    z.object({ status: z.literal('paid'), at: date(), total: z.int().positive(), receipt: z.string() }),
  ]);
  const orders = collection(store, 'orders', { schema });
  const open = await orders.put(1, { status: 'open', at: NOON, total: 0 });
  const pay = (more: object) => orders.update(1, (order) => ({ ...order, status: 'paid', ...more }) as never);
  assert.equal(pathsOf(await rejects(pay({}), 'SCHEMA_VIOLATION')), [['total'], ['receipt']]);
  assert.equal(await orders.get(1), open);
  assert.equal(await pay({ total: 5, receipt: 'r' }), {
    status: 'paid',
    at: new Date(NOON),
    total: 5,
    receipt: 'r',
  });
});

test('derives and checks from the stored value of a field that is not transformed again', async () => {
  await using store = await memory();
  const schema = z
    .object({ price: cents, count: z.int(), limit: cents })
    .refine(({ price, count, limit }) => price * count <= limit)
    .transform((line) => ({ ...line, total: line.price * line.count }));
  const lines = collection(store, 'lines', { schema });
  await lines.put(1, { price: 2, count: 1, limit: 10 });
  assert.equal(await lines.update(1, (line) => ({ ...line!, count: 3 })), {
    price: 200,
    count: 3,
    limit: 1000,
    total: 600,
  });
  assert.is((await lines.update(1, (line) => ({ ...line!, price: 3 })))?.total, 900);
  await rejects(
    lines.update(1, (line) => ({ ...line!, price: 4 })),
    'SCHEMA_VIOLATION',
  );
});

const salted = (text: string) => `${randomUUID()} ${text}`;
const finish = <T extends { title: string; secret: string }>(page: T) => ({
  ...page,
  secret: salted(page.secret),
  slug: page.title.toLowerCase(),
});
for (const [library, schema] of Object.entries({
  zod: z.object({ title: z.string(), secret: z.string() }).transform(finish),
  Valibot: v.pipe(v.object({ title: v.string(), secret: v.string() }), v.transform(finish)),
}))
  test(`renews a stale derived field, and keeps a salted hash, with ${library}`, async () => {
    await using store = await memory();
    await collection(store, 'pages').put(1, { title: 'Old', secret: 'hash', slug: 'stale' });
    const pages = collection(store, 'pages', { schema });
    assert.equal(await pages.update(1, (page) => ({ ...page!, title: 'New' })), {
      title: 'New',
      secret: 'hash',
      slug: 'new',
    });
  });

test('refuses an update whose derived field cannot be computed from the stored record', async () => {
  await using store = await memory();
  const schema = z
    .object({ first: z.string(), last: z.string(), age: z.int() })
    .transform(({ first, last, age }) => ({ name: `${first} ${last}`, age }));
  const people = collection(store, 'people', { schema });
  await people.put(1, { first: 'Ann', last: 'Lee', age: 30 });
  const change = (more: object) => people.update(1, (person) => ({ ...person, ...more }) as never);
  assert.equal(await change({ age: 31 }), { name: 'Ann Lee', age: 31 });
  assert.match(
    (await rejects(change({ first: 'Eve' }), 'SCHEMA_VIOLATION')).message,
    'name: cannot be derived',
  );
  assert.equal(await change({ first: 'Eve', last: 'Ng' }), { name: 'Eve Ng', age: 31 });
});

test('transforms a new item that equals a stored one', async () => {
  await using store = await memory();
  const carts = collection(store, 'carts', { schema: z.object({ prices: z.array(cents) }) });
  await carts.put(1, { prices: [1] });
  assert.equal(await carts.update(1, (cart) => ({ prices: [...cart!.prices, 100] })), {
    prices: [100, 10_000],
  });
});

test('keeps the prices of items that are copied, or moved and edited, also in maps and sets', async () => {
  await using store = await memory();
  const line = z.object({ sku: z.string(), price: cents, count: z.int() });
  const schema = z.object({ lines: z.array(line), map: z.map(z.string(), cents), set: z.set(cents) });
  const carts = collection(store, 'carts', { schema });
  const lines = ['a', 'b'].map((sku, at) => ({ sku, price: at + 1, count: 1 }));
  await carts.put(1, { lines, map: new Map([['a', 1]]), set: new Set([1]) });
  await carts.update(1, (cart) => ({ ...cart!, lines: [{ ...cart!.lines[1]!, count: 5 }] }));
  const cart = await carts.update(1, (old) => ({
    lines: [...old!.lines, ...old!.lines],
    map: old!.map.set('b', 2),
    set: old!.set.add(2),
  }));
  const kept = { sku: 'b', price: 200, count: 5 };
  assert.equal(
    [cart!.lines, [...cart!.map].flat(), [...cart!.set]],
    [
      [kept, kept],
      ['a', 100, 'b', 200],
      [100, 200],
    ],
  );
});

const withHash = ({ password, ...user }: { name: string; password?: string | undefined }) => ({
  ...user,
  hash: password ? salted(password) : null,
});
const toDate = (text: string) => new Date(text);
const toKib = (bytes: number) => Math.round(bytes / 1_024);
for (const [title, schema, input] of [
  [
    'an optional input',
    z.object({ name: z.string(), password: z.string().optional() }).transform(withHash),
    { password: 'p' },
  ],
  [
    'a fallback',
    z.object({ name: z.string(), at: z.string().transform(toDate).catch(new Date(0)) }),
    { at: NOON },
  ],
  [
    "Valibot's fallback",
    v.object({ name: v.string(), at: v.fallback(v.nullable(v.pipe(v.string(), v.transform(toDate))), null) }),
    { at: NOON },
  ],
  ['rounding', z.object({ name: z.string(), kib: z.number().transform(toKib) }), { kib: 300_000 }],
  [
    "Valibot's rounding",
    v.object({ name: v.string(), kib: v.pipe(v.number(), v.transform(toKib)) }),
    { kib: 300_000 },
  ],
  [
    'a default input',
    z
      .object({ name: z.string(), off: z.number().default(0) })
      .transform(({ name, off }) => ({ name, total: 9 - off })),
    { off: 2 },
  ],
] as const)
  test(`erases no field in an update or a migration, with ${title}`, async () => {
    await using store = await memory();
    const rows = collection<object>(store, 'rows', { schema: schema as never });
    const stored = await rows.put(1, { name: 'a', ...input });
    assert.equal(await rows.update(1, (row) => ({ ...row, name: 'b' })), { ...stored, name: 'b' });
    assert.equal(await rows.migrate((row) => row), { changed: 0, unchanged: 1 });
  });

test('derives no new field from a value that Valibot has transformed twice', async () => {
  await using store = await memory();
  await collection(store, 'lines').put(1, { price: 200 });
  const price = v.pipe(
    v.number(),
    v.transform((euros) => euros * 100),
  );
  const schema = v.pipe(
    v.object({ price }),
    v.transform((line) => ({ ...line, total: 2 * line.price })),
  );
  await rejects(
    collection(store, 'lines', { schema }).migrate((line) => line),
    'SCHEMA_VIOLATION',
  );
});

test('spares the parts below a preprocess, a record, a catchall and a strict object', async () => {
  await using store = await memory();
  const inner = z.strictObject({
    byName: z.record(z.string(), cents),
    rest: z.object({}).catchall(date()),
    note: z.string().exactOptional(),
    n: z.int(),
  });
  const rows = collection(store, 'rows', { schema: z.preprocess((row) => row, inner) });
  const stored = await rows.put(1, { byName: { a: 1 }, rest: { at: NOON }, n: 0 });
  const next = await rows.update(1, (row) => ({ ...row, byName: { ...row!.byName, b: 100 }, n: 1 }));
  assert.equal(next, { ...stored, byName: { a: 100, b: 10_000 }, n: 1 });
  await rejects(
    rows.update(1, (row) => ({ ...row, other: 1 })),
    'SCHEMA_VIOLATION',
  );
});

for (const [library, schema] of Object.entries({
  zod: z.object({ at: date(), seen: z.array(date()), tags: z.string().transform((text) => text.split(',')) }),
  Valibot: (() => {
    const at = v.pipe(
      v.string(),
      v.isoTimestamp(),
      v.transform((text) => new Date(text)),
    );
    return v.object({
      at,
      seen: v.array(at),
      tags: v.pipe(
        v.string(),
        v.transform((text) => text.split(',')),
      ),
    });
  })(),
}))
  test(`migrates fields to another type, and stops at a record that it cannot convert, with ${library}`, async () => {
    await using store = await memory();
    const untyped = collection(store, 'events');
    await untyped.put(1, { at: NOON, seen: [NOON], tags: 'a,b' });
    const events = collection(store, 'events', { schema });
    for (const at of ['yesterday', 5, null]) {
      await untyped.put(2, { at, seen: [], tags: '' });
      const error = await rejects(
        events.migrate((old) => old as never),
        'SCHEMA_VIOLATION',
      );
      assert.equal([error.details['id'], pathsOf(error)], [2, [['at']]]);
    }
    await untyped.delete(2);
    assert.equal(await events.migrate((old) => old as never), { changed: 1, unchanged: 0 });
    assert.equal(await events.get(1), { at: new Date(NOON), seen: [new Date(NOON)], tags: ['a', 'b'] });
  });

test('names the record in every error of a migration, and keeps an error of the application', async () => {
  await using store = await memory();
  const rows = collection(store, 'rows');
  await rows.put('x', {});
  const own = new RangeError('no plan');
  for (const _ of [1, 2]) assert.is(await thrownBy(rows.migrate(() => Promise.reject(own))), own);
  assert.is(own.message, 'no plan (the migration has stopped at the record "x")');
  assert.match(own.stack!, own.message);
  await store
    .withCodec({ encode: Buffer.from, decode: String } as never)
    .put(['collection', 'rows', 'record', 'y'], '{' as never);
  assert.is(
    (
      await rejects(
        rows.migrate((row) => row),
        'INVALID_ARGUMENT',
      )
    ).details['id'],
    'y',
  );
});

test('check reports the records that the schema refuses or would convert, when it is asked to', async () => {
  await using store = await memory();
  const events = collection(store, 'events', { schema: z.object({ at: date(), price: cents }) });
  await events.put(1, { at: NOON, price: 2 });
  await collection(store, 'events').putMany([
    { id: 2, value: { at: NOON, price: 200 } },
    { id: 3, value: { at: new Date(0) } },
  ]);
  const { problems } = await events.check({ schema: true, repair: true });
  assert.equal(
    problems.map(({ kind, id, repaired }) => [kind, id, repaired]),
    [
      ['invalid', 2, false],
      ['invalid', 3, false],
    ],
  );
  assert.match(problems[0]!.message, 'migrate');
  assert.match(problems[1]!.message, 'price');
  assert.is((await events.check()).found, 0);
  await rejects(collection(store, 'events').check({ schema: true }), 'INVALID_ARGUMENT');
});

test('carries all issues of a refused record', async () => {
  await using store = await memory();
  const rows = collection(store, 'rows', { schema: z.object({ list: z.array(z.int()) }) });
  const error = await rejects(rows.put(1, { list: Array(8).fill('x') }), 'SCHEMA_VIOLATION');
  assert.equal(
    pathsOf(error),
    Array.from({ length: 8 }, (_, at) => ['list', at]),
  );
  assert.match(error.message, /and 3 more$/);
});

test.run();
