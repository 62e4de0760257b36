/**
 * Runs `update` and `migrate` on the shapes of schema_shapes.ts. A call is right, or is refused.
 * With `stored`, only a record of another release may be refused.
 */
import { inspect } from 'node:util';
import * as assert from 'uvu/assert';
import { open, richCodec } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { firstSeed, scaledBudget } from '../../support/budget.ts';
import { failureIfAny } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { clock, drawShape, mapped, NEW_STAMP, type Row, type Schemas, type Shape } from './schema_shapes.ts';

const SHAPES = scaledBudget(360);
const CALLS_OF_A_KIND = 6;

/** `writer` is the release of the application that has stored the record. */
const KINDS = (['update', 'migrate'] as const).flatMap((call) =>
  (['same', 'earlier', 'later'] as const).map((writer) => ({ call, writer })),
);
type Kind = (typeof KINDS)[number] & { shape: Shape; library: keyof Schemas; hasStored: boolean };

/** The refusals that `stored` leaves, by the writer. */
const REASONS = {
  same: undefined,
  earlier: /would replace the stored value|rearranges its list/,
  later: /rearranges its list/,
};

async function start() {
  const store = await open({ memory: true, codec: richCodec() });
  return {
    rows: (prefix: string, options: object = {}) => collection(store.withPrefix(prefix), 'rows', options),
    [Symbol.asyncDispose]: () => store.close(),
  };
}
type Program = Awaited<ReturnType<typeof start>>;

const isRow = (value: unknown): value is Row =>
  typeof value === 'object' && value !== null && !(value instanceof Date);

function matches(found: unknown, expected: unknown): boolean {
  if (expected === NEW_STAMP) return found !== undefined;
  if (expected instanceof Date) return found instanceof Date && +found === +expected;
  if (!isRow(found) || !isRow(expected)) return found === expected;
  return Object.keys({ ...found, ...expected }).every((name) => matches(found[name], expected[name]));
}

function without(name: string, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => without(name, item));
  if (!isRow(value)) return value;
  const { [name]: _, ...rest } = value;
  return mapped(rest, (part) => without(name, part));
}

let attempts = 0;

/** Draws a record and a change, and makes the call. */
async function attempt(program: Program, { shape, library, call, writer, hasStored }: Kind, round: number) {
  clock.ticks = round % 2 === 0;
  const draft = shape.draft(writer);
  const before = shape.settle(shape.convert(draft), writer !== 'earlier');
  const edit =
    round % 6 === 5 ? { name: 'none', isValid: true, apply: (old: unknown) => old } : shape.edit(draft);
  const converted = shape.convert(edit.apply(draft));
  const expected = shape.settle(call === 'migrate' ? without('later', converted) : converted, true);
  const change = hasStored ? () => structuredClone(converted) : edit.apply;

  const prefix = `${++attempts}/`;
  await program.rows(prefix).put(1, before);
  const rows = program.rows(prefix, {
    schema: shape.schema[library],
    ...(hasStored && { stored: shape.stored[library] }),
  });
  let error = await failureIfAny(call === 'update' ? rows.update(1, change) : rows.migrate(change));
  // A schema that transforms may store the field of another release, so the function has to remove it.
  if (writer !== 'same' && error?.message.includes('the option stored lacks')) {
    assert.ok(call === 'migrate' && matches(await rows.get(1), before));
    const tidied = without('later', shape.settle(converted, true));
    error = await failureIfAny(rows.migrate(() => structuredClone(tidied)));
  }
  const after = await rows.get(1);
  // An update keeps the field that the schema consumes, because it looks like an unknown one.
  const isExpected = () => matches(call === 'update' ? without('old', after) : after, expected);
  const isRefused = error?.code === 'SCHEMA_VIOLATION' && matches(after, before);
  const isRight = edit.isValid ? error === undefined && isExpected() : isRefused;
  const values = () => inspect({ before, expected, after }, { depth: 9, breakLength: 400, compact: 9 });
  const about = () =>
    `${call} ${edit.name} of ${shape.name}, ${writer} writer: ${error?.message}\n${values()}`;
  return { isRight, isRefused, error, about };
}

function* kindsOf(library: keyof Schemas, hasStored: boolean) {
  for (let seed = firstSeed(); seed < firstSeed() + SHAPES; seed++)
    for (const kind of KINDS) yield { ...kind, seed, shape: drawShape(seeded(seed)), library, hasStored };
}

for (const library of ['zod', 'Valibot'] as const) {
  test(`stores the right record when the collection has stored, with ${library}`, async () => {
    await using program = await start();
    const counts = { right: 0, refused: 0 };
    for (const kind of kindsOf(library, true))
      for (let round = 0; round < CALLS_OF_A_KIND; round++) {
        const { isRight, isRefused, error, about } = await attempt(program, kind, round);
        counts[isRight ? 'right' : 'refused']++;
        if (isRight) continue;
        const reason = REASONS[kind.writer];
        assert.ok(isRefused && reason?.test(error!.message), `seed ${kind.seed}: ${about()}`);
      }
    assert.ok(counts.right > 10 * counts.refused, JSON.stringify(counts));
  });

  test(`stores the right record, or refuses the call and names stored, with ${library} alone`, async () => {
    await using program = await start();
    const counts = { right: 0, refused: 0 };
    for (const kind of kindsOf(library, false))
      for (let round = 0; round < CALLS_OF_A_KIND; round++) {
        const { isRight, isRefused, error, about } = await attempt(program, kind, round);
        counts[isRight ? 'right' : 'refused']++;
        if (isRight) continue;
        assert.ok(isRefused && error!.message.includes('option stored'), `seed ${kind.seed}: ${about()}`);
      }
    assert.ok(counts.refused > 0 && counts.right > counts.refused / 5, JSON.stringify(counts));
  });
}

test.run();
