/** Tests that `update` and `migrate` refuse a schema that transforms, unless the collection has `stored`. */

import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import { z as z3 } from 'zod/v3';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { holding, plainSchema, type Row } from './one_record.ts';

const toCents = (euros: unknown): number => Number(euros) * 100;
const PRICES = {
  zod: z.object({ price: z.number().transform(toCents), note: z.string().optional() }),
  Valibot: v.object({
    price: v.pipe(
      v.number(),
      v.transform((euros) => euros * 100),
    ),
    note: v.optional(v.string()),
  }),
  'no library': plainSchema((row) => ({ ...row, price: toCents(row['price']) })),
  'a function that changes its argument': plainSchema((row) =>
    Object.assign(row, { price: toCents(row['price']) }),
  ),
};

for (const [name, schema] of Object.entries(PRICES)) {
  test(`refuses to convert a stored price again under a schema of ${name}`, async () => {
    await using rows = await holding({ price: 250 }, { schema });
    await rows.refuses(rows.set({ note: 'sale' }));
    await rows.refuses(rows.migrated());
  });

  test(`refuses a new price when the stored one is 0 or missing, under a schema of ${name}`, async () => {
    await using rows = await holding({ price: 0 }, { schema });
    await rows.refuses(rows.set({ price: 250 }));
    await rows.refuses(rows.migrate(() => ({ price: 250 })));
    await rows.refuses(rows.update(2, () => ({ price: 250 })));
  });
}

const REFUSED: Record<string, readonly [schema: unknown, stored: Row]> = {
  'rounds its own output to 0': [
    z.object({ kg: z.number().transform((g) => Math.round(g / 1000)) }),
    { kg: 5 },
  ],
  'refuses its own output': [
    z.object({ at: z.string().transform((at) => new Date(at)) }),
    { at: new Date(5) },
  ],
  'catches its own output': [
    z.object({
      at: z
        .string()
        .transform((at): Date | null => new Date(at))
        .catch(null),
    }),
    { at: new Date(5) },
  ],
  'adds a time stamp': [
    z.object({}).transform((row) => ({ ...row, at: Date.now() })),
    { at: 1_700_000_000_000 },
  ],
  'renames a field': [
    z.object({ mail: z.string().optional() }).transform(({ mail }) => ({ email: mail })),
    { email: 'a' },
  ],
  'drops an input': [
    z
      .object({ price: z.number(), off: z.number().default(0) })
      .transform(({ price, off }) => ({ price, total: price - off })),
    { price: 10, total: 7 },
  ],
};

for (const [what, [schema, stored]] of Object.entries(REFUSED))
  test(`refuses update and migrate when the schema ${what}`, async () => {
    await using rows = await holding(stored, { schema });
    await rows.refuses(rows.set({}));
    await rows.refuses(rows.migrated());
  });

test('refuses to derive a total again without a field that the schema has renamed', async () => {
  const schema = z
    .object({ price: z.number(), fee: z.number().default(0) })
    .transform(({ price, fee }) => ({ price, ...(fee > 0 && { paid: fee }), total: price + fee }));
  await using rows = await holding({ price: 4, paid: 4, total: 8 }, { schema });
  await rows.refuses(rows.set({ price: 8 }));
  await rows.refuses(rows.set({ price: 5, total: undefined }));
});

test('needs no stored when the schema validates, strips, fills defaults or reproduces its output', async () => {
  const schema = z
    .object({ name: z.string().trim(), count: z.number(), tags: z.array(z.string()).default([]) })
    .transform((row) => ({ ...row, twice: row.count * 2 }));
  await using rows = await holding({ name: 'a', count: 1, twice: 2, unknown: true }, { schema });
  const changed = { name: 'b', count: 2, twice: 4, tags: [] };
  assert.equal(await rows.set({ name: ' b ', count: 2, typo: 1 }), { ...changed, unknown: true });
  await rows.migrate(({ unknown: _, ...row }) => row);
  assert.equal(await rows.get(1), changed);
  assert.equal(await rows.update(2, () => ({ name: ' b ', count: 2 })), changed);
  assert.not.match((await rejects(rows.set({ count: 'x' }), 'SCHEMA_VIOLATION')).message, 'stored');
});

test('refuses to migrate away a field that only some runs of the schema write', async () => {
  const hashed = ({ password, ...user }: Row) => (password ? { ...user, hash: `#${password}` } : user);
  for (const schema of [
    z.object({ user: z.object({ password: z.string().optional() }).transform(hashed) }),
    z3.object({ user: z3.object({ password: z3.string().optional() }).transform(hashed) }),
    v.object({ user: v.pipe(v.object({ password: v.optional(v.string()) }), v.transform(hashed)) }),
    plainSchema(({ user }) => ({ user: hashed({ password: (user as Row)['password'] }) })),
  ]) {
    await using rows = await holding({ user: { hash: '#a' } }, { schema });
    await rows.refuses(rows.migrated());
    await rows.refuses(rows.set({ user: { hash: '#a', password: 'b' } }));
    assert.equal(await rows.set({}), { user: { hash: '#a' } });
  }
});

for (const [library, schema] of Object.entries({
  zod: z.object({
    unit: z.string(),
    list: z.array(z.object({ n: z.int() })),
    isOn: z.boolean().default(false),
  }),
  'zod 3': z3.object({
    unit: z3.string(),
    list: z3.array(z3.object({ n: z3.number() })),
    isOn: z3.boolean().default(false),
  }),
  Valibot: v.object({
    unit: v.string(),
    list: v.array(v.object({ n: v.number() })),
    isOn: v.optional(v.boolean(), false),
  }),
}))
  test(`repairs a record, adds a default, edits a list and removes a field without stored, with ${library}`, async () => {
    const old = { list: [{ n: 1 }], wasOn: false };
    const repaired = { list: [{ n: 1 }], unit: 'EUR', isOn: false };
    await using migrated = await holding(old, { schema });
    await migrated.migrate((row) => ({ ...row, unit: 'EUR' }));
    assert.equal(await migrated.get(1), repaired);
    await using rows = await holding(old, { schema });
    assert.equal(await rows.set({ unit: 'EUR' }), { ...repaired, wasOn: false });
    for (const list of [[{ n: 1 }, { n: 2 }], [{ n: 3 }, { n: 1 }], []])
      assert.equal(await rows.set({ list }), { ...repaired, list, wasOn: false });
    assert.equal(await rows.migrated(), { ...repaired, list: [] });
  });

test('names stored when the schema would reverse a stored list again', async () => {
  const schema = z.object({ list: z.array(z.int()).transform((all) => all.toReversed()) });
  await using rows = await holding({ list: [2, 1] }, { schema });
  await rows.refuses(rows.set({ list: [2, 1, 3] }));
});

test.run();
