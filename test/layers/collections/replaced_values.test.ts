/** Tests that no time stamp or fallback of a schema replaces a stored value. */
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
  test(`migrate refuses to erase a caught date that is ${form}`, async () => {
    await using rows = await holding({ at: NOON }, { schema: z.object({ at }) });
    await rows.refuses(rows.migrated());
  });

const count = z.number().catch(0);
const theme = z.enum(['light', 'dark']).catch('light');
const vTheme = v.fallback(v.picklist(['light', 'dark']), 'light');
const date = z.string().transform(toDate);
const Tree: z.ZodType = z.lazy(() => z.object({ n: z.int(), kids: z.array(Tree) }).catch({ n: 0, kids: [] }));
const formsOf = (schema: object) => [{ schema }, { stored: schema }, { schema, stored: schema }];
/** A row has a schema for the field `x`, its stored value, and a valid value. */
const PLAIN: readonly (readonly [string, z.core.$ZodType | v.GenericSchema, unknown, unknown])[] = [
  ['a wrong type', count, 'many', 0],
  ['a dropped option', theme, 'sepia', 'light'],
  ['a nested field', z.object({ theme, n: z.int() }), { theme: 'sepia', n: 1 }, { theme: 'light', n: 1 }],
  ['an item', z.array(count), [1, 'many'], [1, 0]],
  ['a field of an item', z.array(z.object({ theme })), [{ theme: 'sepia' }], [{ theme: 'light' }]],
  ['a value of a record', z.record(z.string(), theme), { a: 'sepia', b: 'dark' }, { a: 'light', b: 'dark' }],
  ['an item of a tuple', z.tuple([theme, z.int()]), ['sepia', 1], ['light', 1]],
  ['an object', z.object({ n: z.int() }).catch({ n: 0 }), { n: 'many' }, { n: 0 }],
  ['an array', z.array(z.string()).catch([]), ['a', 1], []],
  ['an array of caught items', z.array(z.string().catch('')).max(1).catch([]), ['a', 1], []],
  ['a recursive object', Tree, { n: 1, kids: [{ n: 'many' }] }, { n: 1, kids: [{ n: 0, kids: [] }] }],
  ['null in place of transformed items', z.array(date).catch([]), null, []],
  ['a null fallback', z.int().nullable().catch(null), 'many', null],
  ['a missing fallback', z.object({ n: z.int().optional().catch(undefined) }), { n: 'many' }, {}],
  ['a computed fallback', z.int().catch(() => 7), 'many', 7],
  ['an inner default', z.int().default(1).catch(0), 'many', 0],
  ['an outer default', count.default(1), 'many', 0],
  [
    'a refinement',
    z
      .int()
      .refine((n) => n > 5)
      .catch(9),
    1,
    9,
  ],
  ['a coercion', z.coerce.number().catch(0), 'many', 0],
  ['text that is normalized first', z.string().trim().toLowerCase().min(5).catch('guest'), 'Ann', 'guest'],
  ['a number in place of normalized text', z.string().min(1).trim().catch('guest'), 7, 'guest'],
  ['zod/mini', mini.catch(mini.number(), 0), 'many', 0],
  ['Valibot', vTheme, 'sepia', 'light'],
  [
    "Valibot's checks",
    v.fallback(v.pipe(v.string(), v.trim(), v.minLength(5), v.brand('Name')), 'guest' as never),
    'Ann',
    'guest',
  ],
  ["Valibot's checked array", v.pipe(v.array(vTheme), v.maxLength(2), v.readonly()), ['sepia'], ['light']],
  ["Valibot's object", v.fallback(v.object({ n: v.number() }), { n: 0 }), { n: 'many' }, { n: 0 }],
];
const objectOf = (x: z.core.$ZodType | v.GenericSchema) => ('_zod' in x ? z.object({ x }) : v.object({ x }));
for (const [title, x, before, after] of PLAIN)
  test(`replaces a stored value only by the function's, and not by a fallback, with ${title}`, async () => {
    for (const options of formsOf(objectOf(x))) {
      await using rows = await holding({ x: before }, options);
      assert.match((await rows.check({ schema: true })).problems[0]!.message, 'fallback');
      await rows.refuses(rows.migrated(), 'fallback');
      await rows.refuses(rows.set({}), 'fallback');
      await rows.migrate(() => ({ x: after }));
      assert.equal(await rows.get(1), { x: after });
    }
  });

test('keeps the fields of an object whose fallback is empty, or refuses the migration', async () => {
  for (const x of [z.record(z.string(), z.int()).catch({}), v.fallback(v.record(v.string(), v.number()), {})])
    for (const options of formsOf(objectOf(x))) {
      await using rows = await holding({ x: { a: 1, b: 'many' } }, options);
      await rows.refuses(rows.migrated(), 'omit it in the function');
      assert.equal(await rows.set({}), { x: { a: 1, b: 'many' } });
    }
});

test('migrate without stored refuses to empty a caught array of dates', async () => {
  const schema = z.object({ all: z.array(z.object({ at: date })).catch([]) });
  await using rows = await holding({ all: [{ at: NOON }] }, { schema });
  await rows.refuses(rows.migrated());
});

const vDate = v.pipe(v.string(), v.transform(toDate));
/** A row has a schema for the field `x`, and an input whose output that schema replaces by its fallback. */
const CONVERTING: readonly (readonly [string, z.core.$ZodType | v.GenericSchema, unknown])[] = [
  ['a transform', caught, NOON.toJSON()],
  [
    'a transform without a schema',
    z
      .transform((n: unknown) => (typeof n === 'number' ? `${n}` : undefined))
      .nonoptional()
      .catch('0'),
    7,
  ],
  ['a transform after the fallback', count.transform(String), 7],
  ['a transform of the object', z.object({ n: count }).transform(({ n }) => ({ n: `${n}` })), { n: 7 }],
  ['a transform of the array', z.array(count).transform((all) => all.map(String)), [7]],
  ['a transform in an object', z.object({ at: date }).catch(null as never), { at: NOON.toJSON() }],
  ['a transform in an array', z.array(z.object({ at: date })).catch([]), [{ at: NOON.toJSON() }]],
  [
    'a transform of keys',
    z
      .record(
        z
          .string()
          .length(1)
          .transform((key) => `#${key}`),
        z.int(),
      )
      .catch({}),
    { a: 1 },
  ],
  [
    'a transform that removes a field',
    z.object({ n: z.int(), card: z.string().transform(() => undefined) }).catch({ n: 0, card: undefined }),
    { n: 7, card: 'secret' },
  ],
  ['a coercion in a pipe', z.string().pipe(z.coerce.number()).catch(0), '7'],
  ['a codec', z.stringbool().catch(false), 'yes'],
  [
    'an overwrite',
    z
      .int()
      .max(100)
      .overwrite((n) => n * 100)
      .catch(0),
    7,
  ],
  [
    'an overwrite of text',
    z
      .string()
      .overwrite((text) => `#${text}`)
      .max(4)
      .catch('#'),
    'abc',
  ],
  ['text that is normalized last', z.string().lowercase().toUpperCase().catch('US'), 'de'],
  [
    "Valibot's transform in an object",
    v.fallback(v.object({ at: vDate }), null as never),
    { at: NOON.toJSON() },
  ],
  [
    "Valibot's transform of the object",
    v.pipe(
      v.object({ n: v.fallback(v.number(), 0) }),
      v.transform(({ n }) => ({ n: `${n}` })),
    ),
    { n: 7 },
  ],
  [
    "Valibot's text that is normalized last",
    v.fallback(v.pipe(v.string(), v.regex(/^[a-z]+$/), v.toUpperCase()), 'US'),
    'de',
  ],
  [
    "Valibot's choice of a schema by the value",
    v.fallback(
      v.lazy((_) => vDate),
      null as never,
    ),
    NOON.toJSON(),
  ],
];
for (const [title, x, input] of CONVERTING)
  test(`migrate refuses to replace the schema's own output by a fallback, with ${title}`, async () => {
    const schema = objectOf(x);
    await using writer = await holding({}, { schema });
    await writer.put(1, { x: input });
    await using rows = await holding(await writer.get(1), { stored: schema });
    await rows.refuses(rows.migrated(), 'fallback');
  });

for (const [title, schema, record] of [
  ['Valibot', v.object({ n: v.fallback(v.pipe(v.string(), v.transform(Number)), null as never) }), { n: 0 }],
  ['a plain function', plainSchema(({ n }) => ({ n: typeof n === 'number' ? n : 0 })), { n: 'many' }],
] as const)
  test(`migrate and check refuse to replace a value by a fallback, with ${title}`, async () => {
    for (const options of formsOf(schema)) {
      await using rows = await holding(record, options);
      const reason = 'stored' in options ? 'fallback' : 'the option stored';
      await rows.refuses(rows.migrated(), reason);
      assert.match((await rows.check({ schema: true })).problems[0]!.message, reason);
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
    await rows.refuses(rows.migrated(), option === 'stored' ? 'fallback' : 'the option stored');
  }
});

test('migrate converts, fills in and derives beside fallbacks, and takes what its function sets', async () => {
  const stored = z
    .object({ at: caught, missing: count, wrong: count, role: z.string().toLowerCase().catch('user') })
    .transform((row) => ({ ...row, total: row.missing + 7 }));
  await using rows = await holding({ at: NOON.toJSON(), wrong: 'many', role: 'USER', total: 1 }, { stored });
  await rows.refuses(
    rows.migrate((row) => ({ ...row, wrong: 0 })),
    'total: the option stored would replace',
  );
  await rows.migrate(({ total: _, ...row }) => ({ ...row, wrong: 0 }));
  assert.equal(await rows.get(1), { at: NOON, missing: 0, wrong: 0, role: 'user', total: 7 });
});

test('migrate refuses to erase a caught date that the schema has renamed', async () => {
  const stored = z.preprocess((old: Row) => ({ at: old['at'] ?? old['time'] }), z.object({ at: caught }));
  await using rows = await holding({ time: NOON }, { stored });
  await rows.refuses(rows.migrated(), 'omit it in the function');
});

test.run();
