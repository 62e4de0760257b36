/** Tests that `migrate` tells amounts from time stamps, and loses no value to a fallback. */
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import * as mini from 'zod/mini';
import { test } from '../../support/suite.ts';
import { holding, plainSchema, type Row } from './one_record.ts';

const NOON = new Date('2026-03-04T12:00:00Z');
const DAY_MS = 86_400_000;
const toDate = (text: string) => new Date(text);
const nowSeconds = () => Math.floor(Date.now() / 1_000);
const dayOf = (atMs: number) => new Date(atMs).toJSON().slice(0, 10);

for (const [library, make] of Object.entries({
  zod: (derive: (row: { n: number }) => Row) => z.object({ n: z.number().positive() }).transform(derive),
  Valibot: (derive: (row: { n: number }) => Row) => v.pipe(v.object({ n: v.number() }), v.transform(derive)),
}))
  test(`migrate derives an amount anew that looks like a time, with ${library}`, async () => {
    const today = Math.floor(Date.now() / DAY_MS) * DAY_MS;
    for (const amount of [2 ** 31, 1.8e9, 9e9, 2e12, nowSeconds(), Date.now(), today / 1_000, today])
      for (const typed of [Number, String, BigInt]) {
        const n = amount / 1_024;
        const schema = make((row) => ({ ...row, bytes: typed(row.n * 1_024) }));
        await using rows = await holding({ n, bytes: typed(Math.round(n * 1_000)) }, { schema });
        assert.equal(await rows.migrated(), { n, bytes: typed(amount) });
      }
  });

test('migrate derives an amount anew that comes from a table', async () => {
  const schema = z
    .object({ plan: z.enum(['small', 'large']) })
    .transform(({ plan }) => ({ plan, bytes: { small: 2 ** 31, large: 9e9 }[plan] }));
  await using rows = await holding({ plan: 'small', bytes: 2e9 }, { schema });
  await rows.update(2, () => ({ plan: 'large' }));
  assert.equal(await rows.migrated(), { plan: 'small', bytes: 2 ** 31 });
});

test('migrate derives the amounts in a list anew that it sorts', async () => {
  const disk = z.object({ gb: z.int() }).transform(({ gb }) => ({ gb, bytes: gb * 2 ** 30 }));
  const disks = z.array(disk).transform((all) => all.toSorted((a, b) => a.gb - b.gb));
  const sized = (factor: number, ...all: number[]) => ({
    disks: all.map((gb) => ({ gb, bytes: gb * factor })),
  });
  await using rows = await holding(sized(1e9, 50, 2, 5), { schema: z.object({ disks }) });
  assert.equal(await rows.migrated(), sized(2 ** 30, 2, 5, 50));
});

test('migrate derives a due date anew from a stored time', async () => {
  const today = Math.floor(Date.now() / DAY_MS) * DAY_MS;
  for (const typed of [Number, dayOf, (atMs: number) => new Date(atMs)]) {
    const schema = z
      .object({ issued: z.union([z.number(), z.string(), z.date()]) })
      .transform(({ issued }) => ({ issued, due: typed(+new Date(issued) + 30 * DAY_MS) }));
    const issued = typed(today - 30 * DAY_MS);
    await using rows = await holding({ issued, due: typed(today - 16 * DAY_MS) }, { schema });
    assert.equal(await rows.migrated(), { issued, due: typed(today) });
  }
});

for (const [title, stamp] of Object.entries<(days: number) => number | string>({
  'in seconds': nowSeconds,
  'in seconds, ten years ahead': (days) => nowSeconds() + days * 86_400,
  'in hours, a month ahead': () => (Math.floor(nowSeconds() / 3_600) + 720) * 3_600,
  'in days, ten years ahead': (days) => dayOf(Date.now() + days * DAY_MS),
}))
  test(`migrate refuses to renew a stamp ${title}`, async () => {
    const schema = z.object({ days: z.int() }).transform(({ days }) => ({ days, at: stamp(days) }));
    await using rows = await holding(
      { days: 3_650, at: typeof stamp(0) === 'string' ? '2020-01-01' : 1.6e9 },
      { schema },
    );
    await rows.refuses(rows.migrated());
  });

test('refuses to double an amount that looks like a time when the schema itself is given as stored', async () => {
  const schema = z.object({ bytes: z.number().transform((bytes) => 2 * bytes) });
  await using rows = await holding({ bytes: 2e9 }, { schema, stored: schema });
  await rows.refuses(rows.migrated());
});

const caught = z
  .string()
  .transform(toDate)
  .catch(null as never);
const checked = z.string().transform((text) => (/^\d/.test(text) ? toDate(text) : null));
for (const [form, at] of Object.entries({
  optional: caught.optional(),
  'nullable with a default': caught.nullable().default(null),
  'checked by its transform': checked.catch(null),
}))
  test(`migrate keeps a caught date that is ${form}`, async () => {
    await using rows = await holding({ at: NOON }, { schema: z.object({ at }) });
    assert.equal(await rows.migrated(), { at: NOON });
  });

const count = z.number().catch(0);
for (const [title, schema, record] of [
  ['a wrong type', z.object({ n: count }), { n: 'many' }],
  ['a value of a later release', z.object({ role: z.enum(['user']).catch('user') }), { role: 'owner' }],
  ['an item', z.object({ list: z.array(count) }), { list: [1, 'many'] }],
  ['an object', z.object({ o: z.object({ n: z.int() }).catch({ n: 0 }) }), { o: { n: 'many' } }],
  ['a missing fallback', z.object({ n: z.int().optional().catch(undefined) }), { n: 'many' }],
  ['zod/mini', mini.object({ n: mini.catch(mini.number(), 0) }), { n: 'many' }],
  ['Valibot', v.object({ n: v.fallback(v.pipe(v.string(), v.transform(Number)), null as never) }), { n: 0 }],
  ['a plain function', plainSchema(({ n }) => ({ n: typeof n === 'number' ? n : 0 })), { n: 'many' }],
] as const)
  test(`migrate and check refuse to replace a value by a fallback, with ${title}`, async () => {
    for (const options of [{ schema }, { stored: schema }, { schema, stored: schema }]) {
      await using rows = await holding(record, options);
      await rows.refuses(rows.migrated(), 'fallback');
      assert.match((await rows.check({ schema: true })).problems[0]!.message, 'fallback');
    }
  });

test('migrate refuses to erase a date that its function moves, or that stored does not accept', async () => {
  const schema = z.object({ at: caught });
  await using moved = await holding({ old: NOON }, { schema });
  await moved.refuses(
    moved.migrate((row) => ({ at: row['old'] })),
    'fallback',
  );
  await using twice = await holding({ at: NOON }, { schema, stored: schema });
  await twice.refuses(twice.migrated(), 'fallback');
});

test('migrate refuses to filter out the dates that a fallback has erased', async () => {
  const at = v.fallback(v.pipe(v.string(), v.transform(toDate)), null as never);
  const schema = v.object({
    list: v.pipe(
      v.array(at),
      v.filterItems((one) => one !== null),
    ),
  });
  for (const option of ['schema', 'stored']) {
    await using rows = await holding({ list: [NOON, NOON] }, { [option]: schema });
    await rows.refuses(rows.migrated(), 'fallback');
  }
});

test('migrate converts, fills in and derives beside fallbacks, and takes what its function sets', async () => {
  const schema = z
    .object({
      at: caught,
      none: checked.catch(null),
      missing: count,
      wrong: count,
      role: z.string().toLowerCase().catch('user'),
      isOn: z.coerce.boolean(),
    })
    .transform((row) => ({ ...row, total: row.missing + 7 }));
  for (const option of ['schema', 'stored']) {
    const record = { at: NOON.toJSON(), none: '', wrong: 'many', role: 'USER', isOn: 1, total: 1 };
    await using rows = await holding(record, { [option]: schema });
    await rows.migrate((row) => ({ ...row, wrong: 0 }));
    const expected = { at: NOON, missing: 0, wrong: 0, role: 'user', isOn: true, total: 7 };
    assert.equal(await rows.get(1), { ...expected, none: null }, option);
  }
});

const doubled = (row: { n: number }) => ({ ...row, total: 2 * row.n || null });
for (const [title, schema, record, expected] of [
  [
    'a total that has a fallback',
    z.object({ n: z.int(), total: count }).transform(doubled),
    { n: 2, total: 5 },
    { n: 2, total: 4 },
  ],
  [
    'a null in a loose object',
    z.looseObject({ n: z.int() }).transform(doubled),
    { n: 0, total: 5 },
    { n: 0, total: null },
  ],
  [
    'an object that equals its fallback',
    z.object({ n: z.int() }).catch({ n: 0 }),
    { n: 0, old: 1 },
    { n: 0 },
  ],
] as const)
  test(`migrate stores ${title} as the schema returns it`, async () => {
    for (const option of ['schema', 'stored']) {
      await using rows = await holding(record, { [option]: schema });
      assert.equal(await rows.migrated(), expected, option);
    }
  });

test('migrate refuses a fallback for a value that the schema has renamed', async () => {
  const tier = z.object({ tier: z.enum(['free', 'pro']).catch('free') });
  const schema = z.preprocess((old: Row) => ({ tier: old['tier'] ?? old['plan'] }), tier);
  for (const options of [{ schema }, { schema: tier, stored: schema }]) {
    await using lost = await holding({ plan: 'gold' }, options);
    await lost.refuses(lost.migrated(), 'fallback');
    for (const plan of ['free', 'pro']) {
      await using rows = await holding({ plan }, options);
      assert.equal(await rows.migrated(), { tier: plan });
    }
  }
});

test('migrate converts a valid value whose result equals the fallback', async () => {
  const stored = z.object({ on: z.union([z.boolean(), z.stringbool()]).catch(false) });
  for (const on of ['false', 'no', '0']) {
    await using rows = await holding({ on }, { stored });
    assert.equal(await rows.migrated(), { on: false });
  }
  await using lost = await holding({ on: 'perhaps' }, { stored });
  await lost.refuses(lost.migrated(), 'fallback');
});

test('migrate erases a field whose schema ignores its value, and blank text', async () => {
  const blankToNull = (text: unknown) => (String(text).trim() === '' ? null : text);
  const cases = [
    ['secret', z.object({ card: z.unknown().transform(() => null) })],
    [
      'secret',
      v.object({
        card: v.pipe(
          v.any(),
          v.transform(() => null),
        ),
      }),
    ],
    [' \t', z.object({ card: z.preprocess(blankToNull, z.string().nullable()) })],
  ] as const;
  for (const [card, schema] of cases) {
    await using rows = await holding({ card }, { schema, stored: schema });
    assert.equal(await rows.migrated(), { card: null });
  }
});

test.run();
