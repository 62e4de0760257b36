/** Tests that an index is refused when the schema rules out its field, and only then. */
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import * as mini from 'zod/mini';
import { z as z3 } from 'zod/v3';
import { open, type Store } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { failureIfAnySync } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { plainSchema, type Row } from './one_record.ts';

let store: Store;
test.before(async () => {
  store = await open({ memory: true });
});
test.after(() => store.close());

function assertFields(options: object, possible: string, impossible: string): void {
  const refusal = (indexes: object) =>
    failureIfAnySync(() => collection(store, 'c', { ...options, indexes } as never));
  for (const field of possible.match(/\S+/g) ?? []) assert.is(refusal({ [field]: {} }), undefined, field);
  for (const field of impossible.match(/\S+/g) ?? []) {
    const compound = { both: { fields: [possible.split(' ')[0], field] } };
    for (const error of [refusal({ [field]: { unique: true } }), refusal(compound)]) {
      assert.is(error?.code, 'INVALID_ARGUMENT', field);
      assert.match(error!.message, `the field ${field},`);
    }
    assert.is(refusal({ [field]: { by: () => 1 } }), undefined);
  }
}

/** A schema of another library, which offers only the standard's description. */
const described = (output: () => unknown) => ({
  '~standard': { ...plainSchema((row) => row)['~standard'], jsonSchema: { output } },
});

const zodUser = z.object({
  email: z.email().trim(),
  home: z.strictObject({ city: z.string() }).nullish(),
  items: z.array(z.object({ sku: z.string() })).default([]),
  pair: z.tuple([z.object({ a: z.int() })], z.object({ b: z.int() })),
  pay: z.union([z.object({ iban: z.string() }), z.object({ card: z.string() })]),
  both: z.intersection(z.object({ a: z.int() }), z.object({ b: z.int() })),
  byName: z.record(z.string(), z.object({ n: z.int() })),
  rest: z.object({}).catchall(z.object({ n: z.int() })),
  loose: z.looseObject({}),
  any: z.unknown(),
  get boss() {
    return zodUser.optional();
  },
});
const valibotUser: v.GenericSchema = v.pipe(
  v.object({
    email: v.pipe(v.string(), v.email()),
    home: v.nullish(v.strictObject({ city: v.string() })),
    items: v.optional(v.array(v.object({ sku: v.string() })), []),
    pair: v.tupleWithRest([v.object({ a: v.number() })], v.object({ b: v.number() })),
    pay: v.union([v.object({ iban: v.string() }), v.object({ card: v.string() })]),
    both: v.intersect([v.object({ a: v.number() }), v.object({ b: v.number() })]),
    byName: v.record(v.string(), v.object({ n: v.number() })),
    rest: v.objectWithRest({}, v.object({ n: v.number() })),
    loose: v.looseObject({}),
    any: v.unknown(),
    get boss() {
      return v.optional(valibotUser);
    },
  }),
  v.check(() => true),
  v.readonly(),
);
const zod3User: z3.ZodTypeAny = z3
  .object({
    email: z3.string(),
    home: z3.object({ city: z3.string() }).strict().nullish(),
    items: z3.array(z3.object({ sku: z3.string() })).default([]),
    pair: z3.tuple([z3.object({ a: z3.number() })]).rest(z3.object({ b: z3.number() })),
    pay: z3.union([z3.object({ iban: z3.string() }), z3.object({ card: z3.string() })]),
    both: z3.intersection(z3.object({ a: z3.number() }), z3.object({ b: z3.number() })),
    byName: z3.record(z3.object({ n: z3.number() })),
    rest: z3.object({}).catchall(z3.object({ n: z3.number() })),
    loose: z3.object({}).passthrough(),
    any: z3.unknown(),
    boss: z3.lazy(() => zod3User).optional(),
  })
  .refine(() => true);

for (const [library, schema] of Object.entries({
  zod: zodUser.refine(() => true).readonly(),
  'zod/mini': mini.object(zodUser.shape),
  'zod 3': zod3User,
  Valibot: valibotUser,
  'a JSON Schema': described(() => z.toJSONSchema(z.union([zodUser, z.null()]))),
}))
  for (const option of ['schema', 'stored'])
    test(`refuses an index on a field that ${library} rules out (${option})`, () =>
      assertFields(
        { [option]: schema },
        `email home.city items.sku items.0.sku items.length items.sku.0 items.sku.length pair.0.a pair.1.b
         pay.iban pay.card both.a both.b byName.ann.n rest.x.n loose.x.y any.x.y boss.boss.email`,
        `emial Email constructor email.length home.ctiy city items.skuu items.0.skuu pair.0.c pay.ibna both.c
         byName.ann.m rest.x.m boss.boss.emial`,
      ));

const order = z.object({ euros: z.number(), note: z.string() });
const toCents = ({ euros, ...rest }: Row): Row => ({ ...rest, cents: Number(euros) * 100 });
const cents = z.object({ cents: z.int(), paid: z.boolean().optional() });
const vOrder = v.pipe(
  v.object({ euros: v.number(), note: v.string() }),
  v.transform((row) => toCents(row)),
);
const vCents = v.object({ cents: v.number(), paid: v.optional(v.boolean()) });

test('takes the fields of both schema and stored', () => {
  assertFields({ schema: order.transform(toCents), stored: cents }, 'cents paid note', 'cnets');
  assertFields({ schema: vOrder, stored: vCents }, 'cents paid note', 'cnets');
  assertFields({ schema: plainSchema(toCents), stored: cents }, 'cents paid', 'cnets');
  assertFields({ schema: order.loose(), stored: cents }, 'anything', '');
});

test('takes the fields at the end of a pipe', () => {
  for (const schema of [
    order.transform(toCents).pipe(cents as never),
    z.preprocess(toCents, cents),
    v.pipe(vOrder, vCents as never),
  ])
    assertFields({ schema }, 'cents paid', 'euros cnets');
});

test('takes any field when the schema does not tell', () => {
  const json: z.ZodType = z.lazy(() => z.union([z.string(), z.array(json)]));
  for (const schema of [
    undefined,
    order.transform(toCents),
    order.overwrite((row) => ({ ...row, cents: 1 })),
    z3.object({}).transform(toCents),
    vOrder,
    v.lazy(() => vCents),
    json,
    plainSchema(toCents),
    described(() => ({ type: 'object', properties: { euros: {} } })),
    described(() => ({ patternProperties: { '^c': {} }, additionalProperties: false })),
    described(() => z.toJSONSchema(order.transform(toCents))),
  ])
    assertFields({ schema }, 'cents', '');
});

test('runs no default, and leaves a schema usable whose parts are defined later', async () => {
  let serial = 0;
  const schema = z.object({ serial: z.int().default(() => ++serial), home: z.lazy(() => home) });
  const rows = collection(store, 'later', { schema, indexes: { serial: {}, 'home.city': {} } });
  const home = z.object({ city: z.string() });
  assert.equal(await rows.put(1, { home: { city: 'Oslo' } }), { serial: 1, home: { city: 'Oslo' } });
});

test.run();
