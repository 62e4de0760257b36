/**
 * Draws schemas, records and changes. The model keeps each record's raw input and changes that too, so the
 * stored record must always equal the schema's output for it, which also makes it valid.
 */
import { isDeepStrictEqual } from 'node:util';
import * as assert from 'uvu/assert';
import * as v from 'valibot';
import { z } from 'zod';
import { open, richCodec } from '../../../src/index.ts';
import { collection, type StandardSchema } from '../../../src/layers/collections.ts';
import { firstSeed, scaledBudget } from '../../support/budget.ts';
import { failureIfAny, failureIfAnySync } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';

type Leaf = 'count' | 'positive' | 'lower' | 'cents' | 'hashed' | 'date' | 'defaulted';
type Fields = Record<string, Spec>;
type Spec =
  | { kind: Leaf }
  | { kind: 'optional' | 'array'; inner: Spec }
  | { kind: 'object'; fields: Fields; derives: boolean; ordered: string[] }
  | { kind: 'union'; variants: Record<'a' | 'b', Fields> };
type Row = Record<string, unknown>;

const hash = (text: string) => text.padEnd(12, '#');
const withSum = (row: Row) => ({
  ...row,
  sum: Object.values(row).reduce<number>((sum, one) => sum + (typeof one === 'number' ? one : 0), 0),
});
const isOrdered = (row: Row, [low, high]: string[]) =>
  high === undefined || Number(row[low!]) <= Number(row[high]);
const mapped = <T, U>(fields: Record<string, T>, convert: (one: T, name: string) => U) =>
  Object.fromEntries(Object.entries(fields).map(([name, one]) => [name, convert(one, name)]));

function zodOf(spec: Spec): z.ZodType {
  switch (spec.kind) {
    case 'count':
      return z.int().min(0);
    case 'positive':
      return z.int().min(5);
    case 'lower':
      return z.string().min(1).toLowerCase();
    case 'cents':
      return z
        .int()
        .min(0)
        .max(500)
        .transform((euros) => euros * 100);
    case 'hashed':
      return z.string().min(1).max(8).transform(hash);
    case 'date':
      return z.iso.datetime().transform((text) => new Date(text));
    case 'defaulted':
      return z.string().default('none');
    case 'optional':
      return zodOf(spec.inner).optional();
    case 'array':
      return z.array(zodOf(spec.inner)).max(3);
    case 'object': {
      const object = z.object(mapped(spec.fields, zodOf)).refine((row) => isOrdered(row, spec.ordered));
      return spec.derives ? object.transform(withSum) : object;
    }
    case 'union': {
      const variant = (tag: 'a' | 'b') =>
        z.object({ ...mapped(spec.variants[tag], zodOf), tag: z.literal(tag) });
      return z.discriminatedUnion('tag', [variant('a'), variant('b')]);
    }
  }
}

function valibotOf(spec: Spec): v.GenericSchema {
  switch (spec.kind) {
    case 'count':
      return v.pipe(v.number(), v.minValue(0));
    case 'positive':
      return v.pipe(v.number(), v.minValue(5));
    case 'lower':
      return v.pipe(v.string(), v.minLength(1), v.toLowerCase());
    case 'cents':
      return v.pipe(
        v.number(),
        v.minValue(0),
        v.transform((euros) => euros * 100),
      );
    case 'hashed':
      return v.pipe(v.string(), v.minLength(1), v.maxLength(8), v.transform(hash));
    case 'date':
      return v.pipe(
        v.string(),
        v.isoTimestamp(),
        v.transform((text) => new Date(text)),
      );
    case 'defaulted':
      return v.optional(v.string(), 'none');
    case 'optional':
      return v.optional(valibotOf(spec.inner));
    case 'array':
      return v.pipe(v.array(valibotOf(spec.inner)), v.maxLength(3));
    case 'object':
      return v.pipe(
        v.object(mapped(spec.fields, valibotOf)),
        v.check((row) => isOrdered(row, spec.ordered)),
        v.transform((row) => (spec.derives ? withSum(row) : row)),
      );
    case 'union': {
      const variant = (tag: 'a' | 'b') =>
        v.object({ ...mapped(spec.variants[tag], valibotOf), tag: v.literal(tag) });
      return v.variant('tag', [variant('a'), variant('b')]);
    }
  }
}

function generators(random: () => number, leaves: Leaf[]) {
  const below = (count: number) => Math.floor(random() * count);
  const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
  const fields = (depth: number, names: string): Fields =>
    Object.fromEntries([...names.slice(0, 1 + below(names.length))].map((name) => [name, spec(depth)]));
  function container(depth: number): Spec {
    if (random() < 0.3) {
      const shared = fields(depth, 'xy');
      const a = { ...shared, ...fields(depth, 'p'), n: { kind: 'count' } } as const;
      return {
        kind: 'union',
        variants: { a, b: { ...shared, ...fields(depth, 'q'), n: { kind: 'positive' } } },
      };
    }
    const own = fields(depth, 'abcd');
    const ordered = Object.keys(own).filter((name) => own[name]!.kind === 'count');
    return { kind: 'object', fields: own, derives: random() < 0.5, ordered };
  }
  function spec(depth: number): Spec {
    if (depth === 0 || random() < 0.6) return { kind: pick(leaves) };
    return random() < 0.5
      ? container(depth - 1)
      : { kind: pick(['optional', 'array']), inner: spec(depth - 1) };
  }
  /** No raw value equals the output for another, which a change could not be told from. */
  function raw(of: Spec): unknown {
    if (random() < 0.02) return pick([-1, '', null]);
    switch (of.kind) {
      case 'count':
      case 'positive':
      case 'cents':
        return of.kind === 'positive' ? 5 + below(5) : below(10);
      case 'date':
        return new Date(below(1e6) * 1e6).toISOString();
      case 'optional':
        return random() < 0.3 ? undefined : raw(of.inner);
      case 'array':
        return Array.from({ length: below(3) }, () => raw(of.inner));
      case 'object':
        return mapped(of.fields, raw);
      case 'union': {
        const tag = pick(['a', 'b'] as const);
        return { ...mapped(of.variants[tag], raw), tag };
      }
      default:
        return of.kind === 'defaulted' && random() < 0.5 ? undefined : pick(['Ann', 'bob', 'EVE']);
    }
  }
  /** Returns a change that works on a raw input and on the stored value alike. */
  function change(of: Spec, model: unknown, isRoot = false): (value: unknown) => unknown {
    if (of.kind === 'optional' && model !== undefined) return change(of.inner, model);
    const fresh = raw(of);
    if (!isRoot && (random() < 0.15 || typeof model !== 'object'))
      return random() < 0.1 ? () => undefined : () => fresh;
    if (of.kind === 'array') {
      const [at, item] = [below((model as unknown[]).length), raw(of.inner)];
      const inner = at in (model as unknown[]) ? change(of.inner, (model as unknown[])[at]) : () => item;
      const edit = pick<(items: unknown[]) => unknown[]>([
        (items) => [item, ...items],
        (items) => items.toSpliced(at, 1),
        (items) => items.toReversed(),
        (items) => items.toSpliced(at, 1, inner(items[at])),
      ]);
      return (items) => edit(items as unknown[]);
    }
    const row = model as Row;
    if (of.kind === 'union' && random() < 0.4) {
      const [tag, lost, gained] =
        row['tag'] === 'a' ? (['b', 'p', 'q'] as const) : (['a', 'q', 'p'] as const);
      const added = random() < 0.7 ? raw(of.variants[tag][gained]!) : undefined;
      return (value) => ({ ...(value as Row), tag, [lost]: undefined, [gained]: added });
    }
    const own = of.kind === 'union' ? of.variants[row['tag'] as 'a'] : (of as { fields: Fields }).fields;
    const name = pick(Object.keys(own));
    const inner = change(own[name]!, row[name]);
    return (value) => ({ ...(value as Row), [name]: inner((value as Row)[name]) });
  }
  return { root: () => container(2), raw, change };
}

const SETTLING: Leaf[] = ['count', 'lower', 'defaulted'];
const ALL: Leaf[] = [...SETTLING, 'cents', 'hashed', 'date'];
/** Without `stored`, a valid change is refused if the schema would transform a stored value again. */
const CASES = Object.entries({ zod: zodOf, Valibot: valibotOf }).flatMap(([library, make]) => [
  { title: `${library} and transforms that settle`, make, leaves: SETTLING, mayRefuse: false },
  { title: `${library} and any transform`, make, leaves: ALL, mayRefuse: true },
]);

for (const { title, make, leaves, mayRefuse } of CASES)
  test(`update and migrate store the schema's output for the changed input, with ${title}`, async () => {
    await using store = await open({ memory: true, codec: richCodec() });
    const codec = richCodec();
    const counts = { accepted: 0, refused: 0 };
    for (let seed = firstSeed(); seed < firstSeed() + scaledBudget(600); seed++) {
      const random = seeded(seed);
      const draw = generators(random, leaves);
      const spec = draw.root();
      const schema = make(spec) as StandardSchema;
      const outputOf = async (input: unknown) => {
        const result = await schema['~standard'].validate(input);
        const isRefused = result.issues || failureIfAnySync(() => codec.encode(result.value));
        return isRefused ? undefined : codec.decode(codec.encode(result.value));
      };
      const records = collection(store, `c${seed}`, { schema });
      let model: unknown;
      for (let tries = 0; tries < 20 && model === undefined; tries++) {
        const input = draw.raw(spec);
        if ((await failureIfAny(records.put(1, input))) === undefined) model = input;
      }
      for (let step = 0; step < 12 && model !== undefined; step++) {
        const change = draw.change(spec, model, true);
        const [before, expected] = [await records.get(1), await outputOf(change(model))];
        const call = random() < 0.3 ? 'migrate' : 'update';
        const error = await failureIfAny(
          call === 'migrate' ? records.migrate(change) : records.update(1, change),
        );
        const after = await records.get(1);
        const about = `seed ${seed}, ${call} ${step}: ${error?.message}\n${JSON.stringify({ spec, before, input: change(before), expected, after })}`;
        if (error === undefined) model = change(model);
        else assert.ok(error.code === 'SCHEMA_VIOLATION' && (mayRefuse || expected === undefined), about);
        assert.ok(isDeepStrictEqual(after, error === undefined ? expected : before), about);
        counts[error === undefined ? 'accepted' : 'refused']++;
      }
      if (!mayRefuse) assert.equal((await records.check({ schema: true })).problems, [], `seed ${seed}`);
    }
    assert.ok(
      counts.accepted > 2 * scaledBudget(600) && counts.refused > scaledBudget(600) / 2,
      JSON.stringify(counts),
    );
  });

test.run();
