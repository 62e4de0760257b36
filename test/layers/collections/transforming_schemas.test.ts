/** Tests that `update` and `migrate` refuse a schema that transforms, unless the collection has `stored`. */

import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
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

test('needs no stored when the schema validates, strips, fills defaults or reproduces its output', async () => {
  const schema = z
    .object({ name: z.string().trim(), count: z.number(), tags: z.array(z.string()).default([]) })
    .transform((row) => ({ ...row, twice: row.count * 2 }));
  await using rows = await holding({ name: 'a', count: 1, twice: 2, unknown: true }, { schema });
  const changed = { name: 'b', count: 2, twice: 4, tags: [] };
  assert.equal(await rows.set({ name: ' b ', count: 2, typo: 1 }), { ...changed, unknown: true });
  assert.equal(await rows.migrated(), changed);
  assert.equal(await rows.update(2, () => ({ name: ' b ', count: 2 })), changed);
  assert.not.match((await rejects(rows.set({ count: 'x' }), 'SCHEMA_VIOLATION')).message, 'stored');
});

test.run();
