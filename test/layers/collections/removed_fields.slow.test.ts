/** Tests that `update` tells the fields of another release from those that a schema removes on purpose. */
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import * as mini from 'zod/mini';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { holding, plainSchema, type Row } from './one_record.ts';

/** Runs a test with a schema as the option `schema`, and as `stored`. */
function testBoth(title: string, schema: unknown, body: (options: object) => Promise<void>): void {
  for (const option of ['schema', 'stored']) test(`${title} (${option})`, () => body({ [option]: schema }));
}

/** For a schema that changes the stored record, which only `stored` may do. */
function testStored(title: string, stored: unknown, body: (options: object) => Promise<void>): void {
  test(title, () => body({ stored }));
}

const user = z.object({ name: z.string(), role: z.enum(['admin', 'user']).default('user') });
const valibotUser = v.object({ name: v.string(), role: v.optional(v.picklist(['admin', 'user']), 'user') });
const promoted = (old: Row): Row => (old['isAdmin'] ? { ...old, role: 'admin' } : old);
const consumed = ({ isAdmin, ...rest }: Row): Row => (isAdmin ? { ...rest, role: 'admin' } : rest);
const copied = (old: Row): Row => ({ ...old });
const READERS = {
  'a preprocess': z.preprocess(promoted, user),
  'a preprocess that removes it': z.preprocess(consumed, user),
  'a preprocess that asks for its name': z.preprocess(
    (old: Row) => ('isAdmin' in old ? { ...old, role: 'admin' } : old),
    user,
  ),
  'a transform after a coercion': user.extend({ isAdmin: z.coerce.boolean().optional() }).transform(consumed),
  'a transform after a copy': z.preprocess(
    copied,
    user.extend({ isAdmin: z.any().optional() }).transform(consumed),
  ),
  'a codec': z.codec(user.extend({ isAdmin: z.unknown().optional() }), user, {
    decode: consumed as never,
    encode: copied as never,
  }),
  'a union': z.union([user.extend({ isAdmin: z.coerce.boolean() }).transform(consumed), user]),
  'zod/mini': mini.pipe(mini.transform(promoted), user),
  Valibot: v.pipe(v.any(), v.transform(promoted), valibotUser),
  'a plain function': plainSchema(({ name, role = 'user', isAdmin }) => ({
    name,
    role: isAdmin ? 'admin' : role,
  })),
};
/** No pass shows that these read the field while the role is `admin`. */
const HIDDEN_READERS = {
  'a preprocess that reads a copy': z.preprocess((old: Row) => promoted(copied(old)), user),
  'a preprocess that reads a clone': z.preprocess((old: Row) => promoted(structuredClone(old)), user),
  'a preprocess that reads the role first': z.preprocess(
    (old: Row) => (old['role'] === 'admin' ? old : promoted(old)),
    user,
  ),
  'a preprocess that changes its argument': z.preprocess(
    (old: Row) => Object.assign(old, old['role'] !== 'admin' && old['isAdmin'] ? { role: 'admin' } : {}),
    user,
  ),
  'a pipe from a loose object': z.looseObject({}).transform(promoted).pipe(user),
};

for (const [form, schema] of Object.entries(READERS))
  testBoth(`removes an old field that ${form} reads, and keeps an unknown one`, schema, async (options) => {
    for (const old of [{ isAdmin: true }, { isAdmin: true, role: 'admin' }]) {
      await using users = await holding({ name: 'Ann', ...old, later: 1 }, options);
      assert.equal(await users.set({ name: 'Anne' }), { name: 'Anne', role: 'admin', later: 1 });
    }
  });

for (const [form, schema] of Object.entries({ ...READERS, ...HIDDEN_READERS }))
  testStored(`demotes an admin whose old field is read by ${form}`, schema, async (options) => {
    for (const old of [{}, { role: 'admin' }])
      for (const call of ['update', 'transaction', 'migrate']) {
        await using users = await holding({ name: 'Ann', isAdmin: true, ...old, later: 1 }, options);
        await users.set({ name: 'Anne' });
        const demote = (row: Row | undefined) => ({ ...row, role: 'user' });
        if (call === 'transaction') await users.store.transaction((tx) => users.in(tx).update(1, demote));
        else await (call === 'update' ? users.update(1, demote) : users.migrate(demote));
        assert.equal(await users.get(1), {
          name: 'Anne',
          role: 'user',
          ...(call !== 'migrate' && { later: 1 }),
        });
      }
  });

testBoth(
  'demotes an admin whose old field is stored beside the role',
  READERS['a preprocess'],
  async (options) => {
    await using users = await holding({ name: 'Ann', role: 'admin', isAdmin: true, later: 1 }, options);
    assert.equal(await users.set({ role: 'user' }), { name: 'Ann', role: 'user', later: 1 });
  },
);

testBoth(
  'removes a field that an inner object strips and an outer function reads',
  z.preprocess(
    (old: { team: Row[] }) => ({ ...old, hasAdmin: old.team.some((one) => one['isAdmin']) }),
    z.object({ team: z.array(z.object({ name: z.string() })), hasAdmin: z.boolean() }),
  ),
  async (options) => {
    await using teams = await holding(
      { team: [{ name: 'a', isAdmin: true, later: 1 }], hasAdmin: true },
      options,
    );
    assert.equal(await teams.set({}), { team: [{ name: 'a', later: 1 }], hasAdmin: true });
  },
);

const withoutCard = ({ card: _, ...rest }: Row): Row => rest;
const keeping = (keeps: (entry: [string, never]) => unknown) => (row: Row) =>
  Object.fromEntries(Object.entries(row as Record<string, never>).filter(keeps));
const firstTwo = (row: Row) => Object.fromEntries(Object.entries(row).slice(0, 2));
/** Each has the function, a stored object, and what is left of it. */
const REMOVALS: Record<string, [(row: Row) => Row, Row, Row]> = {
  'by name': [withoutCard, { n: 1, card: '4111' }, { n: 1 }],
  'by name, as the only field': [withoutCard, { card: '4111' }, {}],
  'by prefix': [keeping(([name]) => !name.startsWith('_')), { n: 1, _a: 1 }, { n: 1 }],
  'for lack of a prefix': [keeping(([name]) => name.startsWith('x-')), { 'x-a': 1, b: 1 }, { 'x-a': 1 }],
  'by a time within': [keeping(([, { until }]) => until > 5), { a: { until: 1 } }, {}],
  'by a time': [keeping(([, until]) => until > 5), { a: 1, b: 9 }, { b: 9 }],
  'by a flag': [keeping(([, flag]) => flag === true), { a: false }, {}],
  'by a day in the name': [
    keeping(([day]) => day > '2026'),
    { '2025-01': 1, '2026-01': 1 },
    { '2026-01': 1 },
  ],
  'for being null': [keeping(([, one]) => one !== null), { a: null, b: 1 }, { b: 1 }],
  'beyond a cap': [firstTwo, { a: 1, b: 1, c: 1 }, { a: 1, b: 1 }],
};
const OPEN_OBJECTS: Record<string, (remove: (row: Row) => Row) => unknown> = {
  'a loose object': (remove) => z.object({ part: z.looseObject({}).transform(remove) }),
  'a catchall': (remove) => z.object({ part: z.object({}).catchall(z.unknown()).transform(remove) }),
  'a record of any': (remove) => z.object({ part: z.record(z.string(), z.any()).transform(remove) }),
  any: (remove) => z.object({ part: z.any().transform(remove) }),
  'a preprocess': (remove) => z.object({ part: z.preprocess(remove, z.looseObject({})) }),
  "Valibot's loose object": (remove) => v.object({ part: v.pipe(v.looseObject({}), v.transform(remove)) }),
  'a plain function': (remove) => plainSchema((row) => ({ part: remove(row['part'] as Row) })),
};
for (const [form, make] of Object.entries(OPEN_OBJECTS))
  test(`puts back no field that is removed from ${form}, and keeps an unknown one beside it`, async () => {
    for (const [how, [remove, part, rest]] of Object.entries(REMOVALS)) {
      await using rows = await holding({ part, later: 1 }, { stored: make(remove) });
      assert.equal(await rows.set({}), { part: rest, later: 1 }, how);
    }
  });

const named = z.object({ n: z.int(), card: z.any().optional() }).transform(withoutCard);
for (const [form, schema] of Object.entries({
  zod: named,
  'zod, after a copy': z.preprocess(copied, named),
  'Valibot, after a loose object': v.pipe(
    v.looseObject({}),
    v.object({ n: v.number(), card: v.optional(v.any()) }),
    v.transform(withoutCard),
  ),
}))
  testBoth(
    `puts back no field that ${form} names, accepts in any form and drops`,
    schema,
    async (options) => {
      await using rows = await holding({ n: 1, card: '4111', later: 1 }, options);
      assert.equal(await rows.set({ n: 2 }), { n: 2, later: 1 });
    },
  );

for (const [form, schema] of Object.entries({
  'a preprocess': z.preprocess((row: Row) => withoutCard(copied(row)), z.object({ n: z.int() })),
  'a pipe': z
    .looseObject({})
    .transform(withoutCard)
    .pipe(z.object({ n: z.int() })),
  "Valibot's pipe": v.pipe(v.looseObject({}), v.transform(withoutCard), v.object({ n: v.number() })),
}))
  testBoth(
    `puts back no field that ${form} removes from a copy before an object would strip it`,
    schema,
    async (options) => {
      await using rows = await holding({ n: 1, card: '4111', later: 1 }, options);
      assert.equal(await rows.set({ n: 2 }), { n: 2, later: 1 });
    },
  );

testStored('stores what a consumed field has changed', READERS['a preprocess'], async (options) => {
  await using users = await holding({ name: 'Ann', role: 'user', isAdmin: true }, options);
  assert.equal(await users.set({ name: 'Anne' }), { name: 'Anne', role: 'admin' });
});

const counter = z.object({ n: z.int().optional() });
const trimmed = (row: Row): Row =>
  Object.fromEntries(
    Object.entries(row).map(([name, it]) => [name, typeof it === 'string' ? it.trim() : it]),
  );
for (const [form, schema] of Object.entries({
  'a copy': z.preprocess(copied, counter),
  'a preprocess of all values': z.preprocess(trimmed, counter),
  'a record': z.record(z.string(), z.unknown()).pipe(counter),
  'an intersection': z.intersection(counter, z.object({})),
  'a lazy schema': z.lazy(() => counter),
  'a copy and an asynchronous check': z.preprocess(
    copied,
    counter.refine(async () => true),
  ),
}))
  testBoth(`keeps unknown fields that pass through ${form}`, schema, async (options) => {
    for (const known of [{}, { n: 1 }]) {
      const record = { ...known, later: 'a', more: { list: [1] } };
      await using rows = await holding(record, options);
      assert.equal(await rows.set({}), record);
    }
  });

const variants = [
  z.object({ tag: z.literal('a'), note: z.string() }),
  z.object({ tag: z.literal('b'), n: z.int() }),
] as const;
for (const schema of [z.union(variants), z.discriminatedUnion('tag', variants)])
  testBoth(
    `keeps a field that only another option of a ${schema.constructor.name} has`,
    schema,
    async (options) => {
      await using rows = await holding({ tag: 'b', n: 1, note: 'later' }, options);
      assert.equal(await rows.set({ n: 2 }), { tag: 'b', n: 2, note: 'later' });
      assert.equal(await rows.set({ tag: 'a' }), { tag: 'a', note: 'later' });
    },
  );

testBoth(
  'strips a value that the function moves out of a field of any',
  z.object({ draft: z.any(), profile: counter }),
  async (options) => {
    const draft = { n: 2, secret: 1 };
    await using rows = await holding({ draft, profile: {} }, options);
    assert.equal(await rows.set({ draft: 0, profile: draft }), { draft: 0, profile: { n: 2 } });
  },
);

const entry = z.object({ name: z.string().toLowerCase(), n: z.int().default(1) });
const listOf = (tidy: (all: z.output<typeof entry>[]) => unknown) =>
  z.object({ list: z.array(entry).transform(tidy) });
const lastTwo = listOf((all) => all.slice(-2));
const item = (name: string, later: number) => ({ name, n: 1, later });

testBoth('keeps unknown fields with their items in a capped list', lastTwo, async (options) => {
  await using rows = await holding({ list: [item('a', 1), item('b', 2)] }, options);
  assert.equal(await rows.set({ list: [item('a', 1), item('b', 2), { name: 'c' }] }), {
    list: [item('b', 2), { name: 'c', n: 1 }],
  });
});

for (const [title, schema, before, list] of [
  ['a cap drops one of two equal items', lastTwo, [item('a', 1), item('a', 2)], [{ name: 'b', n: 1 }]],
  ['a new item comes out as the dropped one', lastTwo, [item('a', 1), item('b', 2)], [{ name: 'A', n: 1 }]],
  ['a new item equals the dropped one', lastTwo, [item('a', 1), item('b', 2)], [{ name: 'a' }]],
  [
    'a new item shares only a default with the dropped one',
    lastTwo,
    [item('a', 1), item('b', 2)],
    [{ name: 'C' }],
  ],
] as const)
  testBoth(`refuses an update when ${title}`, schema, async (options) => {
    await using rows = await holding({ list: before }, options);
    const error = await rejects(rows.set({ list: [...before, ...list] }), 'SCHEMA_VIOLATION');
    assert.match(error.message, '.later: is unknown');
    assert.equal(await rows.get(1), { list: before });
  });

test('refuses an update when the schema changes every item and sorts them', async () => {
  const stored = listOf((all) => all.toSorted((a, b) => a.name.localeCompare(b.name)));
  await using rows = await holding({ list: [item('a', 1), item('b', 2)] }, { stored });
  await rejects(rows.set({ list: [item('Z', 1), item('Y', 2)] }), 'SCHEMA_VIOLATION');
});

testBoth(
  'follows items by position when the schema keeps their order',
  z.object({ list: z.array(entry) }),
  async (options) => {
    await using rows = await holding({ list: [item('a', 1), item('a', 2), item('a', 3)] }, options);
    assert.equal(await rows.set({ list: [item('Z', 1), item('Y', 2), item('a', 3)] }), {
      list: [item('z', 1), item('y', 2), item('a', 3)],
    });
  },
);

test.run();
