/**
 * Draws the shapes of records for schema_releases.slow.test.ts: each with its schemas, and with a model in
 * plain functions that never runs a schema.
 *
 * The model's record, a "draft", is the raw input plus the stamps that it has received. The right stored
 * record is `settle(convert(draft))`.
 */
import { randomUUID } from 'node:crypto';
import * as v from 'valibot';
import { z } from 'zod';

export type Row = Record<string, unknown>;
/** Works on a draft and on the stored value alike. */
export interface Edit {
  readonly name: string;
  readonly isValid: boolean;
  apply(value: unknown): unknown;
}
export interface Schemas {
  readonly zod: z.ZodType;
  readonly Valibot: v.GenericSchema;
}
export interface Shape {
  readonly name: string;
  readonly schema: Schemas;
  readonly stored: Schemas;
  /**
   * @param age A new value has no stamps. That of a later release has a field `later`, and that of an earlier
   * one has fields and items that the schema removes.
   */
  draft(age: 'new' | 'same' | 'earlier' | 'later'): unknown;
  /** What happens once: units, hashes, names, stamps. */
  convert(draft: unknown): unknown;
  /** What happens at every write: sums, order, filters, removals. An earlier release has only the sums. */
  settle(value: unknown, isTidy: boolean): unknown;
  edit(draft: unknown): Edit;
}

/** Stands for a stamp that the call under test has to make. */
export const NEW_STAMP = 'new stamp';
const PAST_MS = Date.UTC(2020, 0, 1);
let readings = 0;
export const clock = { ticks: false };
const nowMs = () => Date.now() + (clock.ticks ? ++readings : 0);

export const mapped = <T, U>(fields: Record<string, T>, convert: (one: T, name: string) => U) =>
  Object.fromEntries(Object.entries(fields).map(([name, one]) => [name, convert(one, name)]));
const same = <T>(value: T) => value;
const then = <T>({ zod, Valibot }: Schemas, convert: ((value: T) => unknown) | undefined): Schemas =>
  convert === undefined
    ? { zod, Valibot }
    : { zod: zod.transform(convert as never), Valibot: v.pipe(Valibot, v.transform(convert as never)) };
const optional = (of: Schemas): Schemas => ({ zod: of.zod.optional(), Valibot: v.optional(of.Valibot) });
const arrayOf = (of: Schemas): Schemas => ({ zod: z.array(of.zod), Valibot: v.array(of.Valibot) });
const objectOf = (fields: Record<string, Schemas>): Schemas => ({
  zod: z.object(mapped(fields, (one) => one.zod)),
  Valibot: v.object(mapped(fields, (one) => one.Valibot)),
});
const looseOf = (fields: Record<string, Schemas>): Schemas => ({
  zod: z.looseObject(mapped(fields, (one) => one.zod)),
  Valibot: v.looseObject(mapped(fields, (one) => one.Valibot)),
});
const preprocessed = (prepare: (row: Row) => Row, of: Schemas): Schemas => ({
  zod: z.preprocess(prepare, of.zod),
  Valibot: v.pipe(v.any(), v.transform(prepare), of.Valibot),
});
const coerced = (zod: z.ZodType, convert: (value: never) => unknown, to: Schemas): Schemas => ({
  zod,
  Valibot: v.pipe(v.any(), v.transform(convert as never), to.Valibot),
});
const caught = (of: Schemas, fallback: unknown): Schemas => ({
  zod: of.zod.catch(fallback),
  Valibot: v.fallback(of.Valibot, fallback),
});
const NUMBER: Schemas = { zod: z.number(), Valibot: v.number() };
const TEXT: Schemas = { zod: z.string(), Valibot: v.string() };
const SHORT: Schemas = { zod: z.string().max(8), Valibot: v.pipe(v.string(), v.maxLength(8)) };
const DATE: Schemas = { zod: z.date(), Valibot: v.date() };
const ANY: Schemas = { zod: z.unknown(), Valibot: v.unknown() };

const FLAG: Schemas = { zod: z.boolean(), Valibot: v.boolean() };

const toCents = (euros: number) => euros * 100;
const toDate = (text: string) => new Date(text);
const toHash = (text: string) => text.padEnd(12, '#');
const toLower = (text: string) => text.toLowerCase();
const sumOf = (value: unknown): number =>
  typeof value === 'number'
    ? value
    : Object.entries(typeof value === 'object' ? (value ?? {}) : {})
        .filter(([name]) => !['sum', 'stamp', 'later', 'bytes'].includes(name))
        .reduce((sum, [, part]) => sum + sumOf(part), 0);
const withSum = (row: Row) => ({ ...row, sum: sumOf(row) });

const STAMPS: Record<string, (atMs: number) => unknown> = {
  milliseconds: same,
  'Date stamp': (atMs) => new Date(atMs),
  'base 36': (atMs) => atMs.toString(36),
  seconds: (atMs) => Math.floor(atMs / 1_000),
  day: (atMs) => new Date(atMs).toISOString().slice(0, 10),
  uuid: () => randomUUID(),
};
/** Each takes the field `given`, and stores `made` in its place. */
const DROPPING: Record<string, [Schemas, (given: number | undefined, n: number) => number | undefined]> = {
  rename: [NUMBER, same],
  'optional rename': [optional(NUMBER), same],
  total: [NUMBER, (price, n) => price! * n],
  tax: [optional(NUMBER), (rate, n) => (rate ?? 0) * n],
};
const promoted = (row: Row) => (row['old'] ? { ...row, role: 'admin' } : row);
const withoutOld = ({ old: _, ...row }: Row) => row;
const consumed = (row: Row) => withoutOld(promoted(row));
/** Each builds an object's schema that removes the field `old` of an earlier release, and models that. */
const REMOVING: Record<string, [(fields: Record<string, Schemas>) => Schemas, (row: Row) => Row]> = {
  preprocess: [(fields) => preprocessed(promoted, objectOf(fields)), consumed],
  'copying preprocess': [(fields) => preprocessed(consumed, objectOf(fields)), consumed],
  'coerced and consumed': [
    (fields) =>
      then(objectOf({ ...fields, old: optional(coerced(z.coerce.boolean(), Boolean, FLAG)) }), consumed),
    consumed,
  ],
  'any and dropped': [(fields) => then(objectOf({ ...fields, old: optional(ANY) }), withoutOld), withoutOld],
  loose: [(fields) => then(looseOf(fields), withoutOld), withoutOld],
};
/** An earlier release has counted 10^9 bytes for each unit. Most of these amounts look like times. */
function withBytes(row: Row, isTidy = true): Row {
  const [present, earlier] = [2 ** 30, 1e9].map((factor) => Number(row['n']) * factor);
  return { ...row, bytes: isTidy || row['bytes'] === present ? present : earlier };
}
const CAP = 2;
const TIDYING: Record<string, ((items: Row[]) => Row[]) | undefined> = {
  list: undefined,
  sorted: (items) =>
    items.toSorted((a, b) => Number(a['n']) - Number(b['n']) || (a['id']! < b['id']! ? -1 : 1)),
  filtered: (items) => items.filter((item) => Number(item['n']) > 2),
  'last two': (items) => items.slice(-CAP),
  'first two': (items) => items.slice(0, CAP),
};

export function drawShape(random: () => number): Shape {
  const below = (count: number) => Math.floor(random() * count);
  const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
  const edit = <T>(name: string, apply: (value: T) => unknown, isValid = true): Edit => ({
    name,
    isValid,
    apply: apply as Edit['apply'],
  });
  const within = (name: string, inner: Edit) =>
    edit(`${name}.${inner.name}`, (row: Row) => ({ ...row, [name]: inner.apply(row[name]) }), inner.isValid);
  const digit = () => 1 + below(9);
  const word = () => pick(['Ann', 'bob', 'EVE', 'Zoe']);
  const time = () => new Date(digit() * 1e11).toISOString();
  let ids = 0;

  function leaf<T>(
    name: string,
    from: Schemas,
    stored: Schemas,
    draft: () => T,
    convert?: (raw: T) => unknown,
  ) {
    return {
      name,
      schema: then(from, convert),
      stored,
      draft,
      convert: (convert ?? same) as Shape['convert'],
      settle: same,
      edit() {
        const fresh = draft();
        return edit('set', () => fresh);
      },
    } satisfies Shape as Shape;
  }
  const count = leaf('count', NUMBER, NUMBER, digit);
  const date = leaf('date', TEXT, DATE, time, toDate);
  const cents = leaf('cents', NUMBER, NUMBER, digit, toCents);

  function values(name: string, item: Shape, tidy?: (items: never[]) => unknown[]): Shape {
    return {
      name,
      schema: then(arrayOf(item.schema), tidy),
      stored: then(arrayOf(item.stored), tidy),
      draft: (age) => Array.from({ length: below(4) }, () => item.draft(age)),
      convert: (items) => (items as unknown[]).map((one) => item.convert(one)),
      settle: (items, isTidy) => (isTidy && tidy ? tidy(items as never[]) : items),
      edit() {
        const fresh = item.draft('new');
        return pick([
          edit('append', (items: unknown[]) => [...items, fresh]),
          edit('prepend', (items: unknown[]) => [fresh, ...items]),
          edit('reverse', (items: unknown[]) => items.toReversed()),
        ]);
      },
    };
  }
  const leaves: Shape[] = [
    count,
    cents,
    date,
    leaf('lower', TEXT, TEXT, word, toLower),
    leaf('coerced number', coerced(z.coerce.number(), Number, NUMBER), NUMBER, () => `${digit()}`, Number),
    leaf('coerced date', coerced(z.coerce.date(), toDate, DATE), DATE, time, toDate),
    leaf('any', ANY, ANY, () => pick([word(), { deep: word() }, [word()]])),
    leaf('hashed', SHORT, TEXT, word, toHash),
    ...[null, undefined, new Date(0)].map((fallback) => ({
      ...date,
      name: `date or ${fallback ? '1970' : fallback}`,
      schema: caught(date.schema, fallback),
    })),
    values('tags', leaf('word', TEXT, TEXT, word), (tags) => [...new Set(tags)].sort()),
    values('prices', cents),
    values('low prices', cents, (prices) => prices.filter((one) => one < 800)),
    values('sorted prices', cents, (prices) => prices.toSorted((a, b) => a - b)),
  ];

  function object(own: Record<string, Shape>, finish: string, tag?: string): Shape {
    const fields: Record<string, Shape> = { n: count, ...own };
    const [stamp, dropping, sums] = [STAMPS[finish], DROPPING[finish], finish.endsWith('sum')];
    const removing = REMOVING[finish];
    const derive = sums ? withSum : finish === 'bytes' ? withBytes : undefined;
    const drop = ({ given, ...row }: Row) => {
      const made = dropping![1](given as number, row['n'] as number);
      return made === undefined ? row : { ...row, made };
    };
    const fixed = { id: TEXT, ...(tag && { tag: { zod: z.literal(tag), Valibot: v.literal(tag) } }) };
    const stamped = stamp && ((row: Row) => ({ ...row, stamp: stamp(nowMs()) }));
    const schemas = (form: 'schema' | 'stored', more: object) => {
      const all = { ...fixed, ...mapped(fields, (one) => one[form]), ...more };
      if (removing) return removing[0]({ ...all, role: optional(TEXT) });
      return finish === 'copy and sum' ? preprocessed((row) => ({ ...row }), objectOf(all)) : objectOf(all);
    };
    const each = (row: unknown, convert: (one: Shape, part: unknown) => unknown) =>
      mapped(row as Row, (part, name) =>
        fields[name] && part !== undefined ? convert(fields[name], part) : part,
      );
    return {
      name: `${finish}{${Object.entries(own).map(([name, one]) => `${name}: ${one.name}`)}}`,
      schema: then(
        schemas('schema', dropping ? { given: dropping[0] } : {}),
        derive ? (row: Row) => derive(row) : dropping ? drop : stamped,
      ),
      stored: then(
        schemas('stored', { made: optional(NUMBER), stamp: optional(ANY) }),
        derive && ((row: Row) => derive(row)),
      ),
      draft: (age) => ({
        id: `i${++ids}`,
        ...(tag && { tag }),
        ...mapped(fields, (one) => one.draft(age)),
        ...(dropping && (dropping[0] === NUMBER || random() < 0.8) && { given: digit() }),
        ...(stamp && age !== 'new' && { stamp: stamp(PAST_MS + below(300) * 1e8) }),
        ...(removing &&
          age === 'earlier' && { old: random() < 0.7, ...pick([{}, { role: 'admin' }, { role: 'user' }]) }),
        // A loose object keeps its other fields in a migration too.
        ...(age === 'later' && (finish === 'loose' ? { extra: word() } : { later: ++ids })),
      }),
      convert(draft) {
        const row = each(draft, (one, part) => one.convert(part));
        return dropping ? drop(row) : stamp ? { stamp: NEW_STAMP, ...row } : row;
      },
      settle(value, isTidy) {
        const row = each(value, (one, part) => one.settle(part, isTidy));
        return derive ? derive(row, isTidy) : removing && isTidy ? removing[1](row) : row;
      },
      edit(draft) {
        if (random() < 0.05)
          return within(
            'n',
            edit('spoil', () => 'text', false),
          );
        const name = pick(Object.keys(fields));
        return within(name, fields[name]!.edit((draft as Row)[name]));
      },
    };
  }

  function list(item: Shape, kind: string): Shape {
    const tidy = TIDYING[kind];
    const plain = values(`${kind}[${item.name}]`, item, tidy);
    return {
      ...plain,
      // An edit has to see the same items in the draft as in the stored list.
      draft: (age) =>
        (plain.draft(age) as Row[]).slice(0, kind.endsWith('two') && age !== 'earlier' ? CAP : undefined),
      settle: (items, isTidy) =>
        plain.settle(
          (items as Row[]).map((one) => item.settle(one, isTidy)),
          isTidy,
        ),
      edit(draft) {
        const chosen = pick(tidy?.(draft as Row[]) ?? (draft as Row[]));
        if (chosen === undefined || random() < 0.3) return plain.edit(draft);
        const isChosen = (one: Row) => one['id'] === chosen['id'];
        if (random() < 0.2) return edit('remove', (items: Row[]) => items.filter((one) => !isChosen(one)));
        const inner = item.edit(chosen);
        const apply = (items: Row[]) => items.map((one) => (isChosen(one) ? inner.apply(one) : one));
        return edit(`item.${inner.name}`, apply, inner.isValid);
      },
    };
  }

  function record(item: Shape, isFixed: boolean): Shape {
    const schemas = (of: Schemas): Schemas =>
      isFixed
        ? { zod: z.record(z.enum(['x', 'y']), of.zod), Valibot: objectOf({ x: of, y: of }).Valibot }
        : { zod: z.record(z.string(), of.zod), Valibot: v.record(v.string(), of.Valibot) };
    return {
      name: `${isFixed ? 'fixed ' : ''}record<${item.name}>`,
      schema: schemas(item.schema),
      stored: schemas(item.stored),
      draft: (age) => ({ x: item.draft(age), y: item.draft(age) }),
      convert: (row) => mapped(row as Row, (one) => item.convert(one)),
      settle: (row, isTidy) => mapped(row as Row, (one) => item.settle(one, isTidy)),
      edit(draft) {
        const [fresh, chance] = [item.draft('new'), random()];
        if (chance < 0.2 && !isFixed)
          return within(
            'z',
            edit('add', () => fresh),
          );
        // These accept a missing key.
        if (chance < 0.4 && !/^(date or|any$)/.test(item.name))
          return edit('remove', ({ y: _, ...rest }: Row) => rest, !isFixed);
        return within('x', item.edit((draft as Row)['x']));
      },
    };
  }

  function union(shared: Shape, p: Shape, q: Shape, isTagged: boolean): Shape {
    const variants = { p: object({ a: shared, p }, '', 'p'), q: object({ a: shared, q }, '', 'q') };
    const tagOf = (row: unknown) => (row as Row)['tag'] as 'p' | 'q';
    const schemas = (form: 'schema' | 'stored'): Schemas => {
      const options = (library: keyof Schemas) =>
        [variants.p[form][library], variants.q[form][library]] as never;
      return isTagged
        ? { zod: z.discriminatedUnion('tag', options('zod')), Valibot: v.variant('tag', options('Valibot')) }
        : { zod: z.union(options('zod')), Valibot: v.union(options('Valibot')) };
    };
    return {
      name: `${isTagged ? 'tagged ' : ''}union(${variants.p.name} ${variants.q.name})`,
      schema: schemas('schema'),
      stored: schemas('stored'),
      draft: (age) => pick([variants.p, variants.q]).draft(age),
      convert: (row) =>
        variants[tagOf(row)].convert({ ...(row as Row), [tagOf(row) === 'p' ? 'q' : 'p']: undefined }),
      settle: (row, isTidy) => variants[tagOf(row)].settle(row, isTidy),
      edit(draft) {
        if (random() < 0.6) return variants[tagOf(draft)].edit(draft);
        const tag = tagOf(draft) === 'p' ? 'q' : 'p';
        const fresh = { p, q }[tag].draft('new');
        return edit('switch', (row: Row) => ({ ...row, tag, [tag]: fresh }));
      },
    };
  }

  function row(depth: number): Shape {
    if (random() < 0.15) return union(field(depth), field(0), field(0), random() < 0.6);
    const finish = pick([
      '',
      pick(['sum', 'sum', 'copy and sum', 'bytes']),
      ...[STAMPS, DROPPING, REMOVING].map((all) => pick(Object.keys(all))),
    ]);
    return object({ a: field(depth), ...(random() < 0.3 && { b: field(depth) }) }, finish);
  }
  function field(depth: number): Shape {
    if (depth === 0 || random() < 0.35) return random() < 0.3 ? count : pick(leaves);
    const chance = random();
    if (chance < 0.6) return list(row(depth - 1), pick(Object.keys(TIDYING)));
    return chance < 0.8 ? record(field(depth - 1), random() < 0.5) : row(depth - 1);
  }
  return row(pick([1, 1, 2]));
}
