/** Tests that `update` keeps the fields that a schema strips in their places, or is refused. */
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
  testBoth(`refuses a demotion that an old field undoes through ${form}`, schema, async (options) => {
    for (const old of [{}, { role: 'admin' }]) {
      await using users = await holding({ name: 'Ann', isAdmin: true, ...old, later: 1 }, options);
      const demote = (row: Row | undefined) => ({ ...row, role: 'user' });
      await users.refuses(users.update(1, demote), 'role: the schema undoes');
      await users.refuses(users.migrate(demote), 'role: the schema undoes');
      assert.equal(await users.update(1, (row) => ({ name: 'Ann', role: 'user', later: row!['later'] })), {
        name: 'Ann',
        role: 'user',
        later: 1,
      });
    }
  });

const inner = z.object({ n: z.int() });
const vInner = v.object({ n: v.number() });
for (const [library, schema] of Object.entries({
  zod: z.object({
    deep: z.object({ list: z.array(inner), map: z.map(z.string(), inner), set: z.set(inner) }),
  }),
  Valibot: v.object({
    deep: v.object({ list: v.array(vInner), map: v.map(v.string(), vInner), set: v.set(vInner) }),
  }),
}))
  testBoth(
    `keeps unknown fields at any depth, and migrate removes them, with ${library}`,
    schema,
    async (options) => {
      const deep = (n: number, more: Row) => ({
        list: [{ n, ...more }],
        map: new Map([['a', { n, ...more }]]),
        set: new Set([{ n, ...more }]),
        ...more,
      });
      const later = { later: { at: new Date(5) } };
      await using rows = await holding({ deep: deep(1, later), ...later }, options);
      assert.equal(await rows.set({ deep: deep(2, { ...later, typo: 1 }) }), {
        deep: deep(2, later),
        ...later,
      });
      assert.equal(await rows.migrated(), { deep: deep(2, {}) });
    },
  );

testBoth('refuses to change an unknown field, and lets the function remove it', inner, async (options) => {
  await using rows = await holding({ n: 1, later: 1 }, options);
  await rows.refuses(rows.set({ later: 2 }), 'later: is unknown');
  assert.equal(await rows.set({ later: undefined }), { n: 1 });
});

testBoth(
  'refuses a result with a cycle, and strips an unknown field that has one',
  z.object({ any: z.any() }),
  async (options) => {
    const cycle: Row = {};
    cycle['self'] = [cycle];
    await using rows = await holding({ any: 1, later: 1 }, options);
    await rows.refuses(rows.set({ any: cycle }), 'any');
    assert.equal(await rows.set({ cycle }), { any: 1, later: 1 });
  },
);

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

for (const [title, schema, before, list] of [
  ['a cap moves the items', lastTwo, [item('a', 1), item('b', 2)], [{ name: 'c' }]],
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

const ranked = z.object({ rank: z.int().default(0), note: z.string().optional() });
const sorted = z.array(ranked).transform((all) => all.toSorted((a, b) => b.rank - a.rank));
for (const [title, list] of Object.entries({
  'their values': [
    { rank: 1, later: 'a' },
    { rank: 2, later: 'b' },
  ],
  'a default': [{ later: 'a' }, { rank: 2, later: 'b' }],
  'fields that only one has': [{ note: 'x', later: 'a' }, { rank: 2 }],
}))
  test(`refuses an update when the schema sorts items with unknown fields by ${title}`, async () => {
    await using rows = await holding({ list }, { stored: z.object({ list: sorted }) });
    await rows.refuses(rows.set({}), 'list.0.later: is unknown');
  });

const line = inner.transform(({ n }) => ({ n, total: 2 * n }));
testBoth(
  'keeps unknown fields while the function pushes, filters, moves and edits items',
  z.object({ list: z.array(line) }),
  async (options) => {
    const [a, b] = [
      { n: 1, total: 2, later: 'a' },
      { n: 2, total: 4, later: 'b' },
    ];
    for (const [given, list] of [
      [
        [{ n: 3 }, a, b],
        [{ n: 3, total: 6 }, a, b],
      ],
      [[b], [b]],
      [
        [b, { ...a, n: 5 }],
        [b, { ...a, n: 5, total: 10 }],
      ],
    ]) {
      await using rows = await holding({ list: [a, b] }, options);
      assert.equal(await rows.set({ list: given }), { list });
    }
  },
);

test.run();
