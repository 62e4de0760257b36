/** Draws indexes, records and bounds, and compares every kind of read with a filter over all records. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { type Collection, collection } from '../../../src/layers/collections.ts';
import { firstSeed, scaledBudget } from '../../support/budget.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { useStores } from './collection_lab.ts';

const { testBoth } = useStores();

type Part = string | number;
type Id = Part | Part[];
interface Row {
  a: Part;
  b: Part;
  tags: Part[];
  paths: Part[][];
}
interface Bounds {
  prefix?: Part[];
  gte?: Part;
  gt?: Part;
  lt?: Part;
  lte?: Part;
  startsWith?: string;
  anyOf?: Part[];
}

/** Ids and values share their parts, so that one can be taken for the other. */
const TEXTS = ['', 'a', 'a\0', 'ab', 'b', 'é'];
const NUMBERS = [-1, 0, 2, 10];
const INDEXES = {
  a: { options: {}, values: (row: Row) => [[row.a]] },
  tags: { options: {}, values: (row: Row) => row.tags.map((tag) => [tag]) },
  pair: { options: { fields: ['a', 'b'] }, values: (row: Row) => [[row.a, row.b]] },
  paths: { options: {}, values: (row: Row) => row.paths },
  routes: { options: { by: (row: Row) => row.paths }, values: (row: Row) => row.paths },
  first: {
    options: { by: (row: Row) => row.paths.slice(0, 1), unique: true },
    values: (row: Row) => row.paths.slice(0, 1),
  },
};
type Name = keyof typeof INDEXES;

const order = (a: unknown[], b: unknown[]) =>
  Buffer.compare(encodeTuple(a as Part[]), encodeTuple(b as Part[]));

function isWithin(parts: Part[], { prefix = [], ...bounds }: Bounds, needsMore: boolean): boolean {
  if (!prefix.every((part, at) => part === parts[at])) return false;
  const part = parts[prefix.length];
  if (part === undefined) return !needsMore && Object.keys(bounds).length === 0;
  const holds = (bound: Part | undefined, accepts: (sign: number) => boolean) =>
    bound === undefined || (typeof bound === typeof part && accepts(order([part], [bound])));
  const { gte, gt, lt, lte, startsWith, anyOf } = bounds;
  return (
    holds(gte, (sign) => sign >= 0) &&
    holds(gt, (sign) => sign > 0) &&
    holds(lt, (sign) => sign < 0) &&
    holds(lte, (sign) => sign <= 0) &&
    (startsWith === undefined || (typeof part === 'string' && part.startsWith(startsWith))) &&
    (anyOf?.includes(part) ?? true)
  );
}

function filtered(model: Map<string, Row>, name: Name | undefined, bounds: Bounds): Id[] {
  const entries = [...model].flatMap(([text, row]) => {
    const id: Id = JSON.parse(text);
    if (name === undefined) return isWithin([id].flat(), bounds, true) ? [{ id, key: [id].flat() }] : [];
    const last = name === 'first' ? [] : [Array.isArray(id) ? encodeTuple(id) : id];
    const values = new Map(INDEXES[name].values(row).map((value) => [JSON.stringify(value), value]));
    const keys = [...values.values()]
      .filter((value) => isWithin(value, bounds, false))
      .map((value) => [...value, ...last]);
    return keys
      .sort(order)
      .slice(0, 1)
      .map((key) => ({ id, key }));
  });
  return entries.sort((a, b) => order(a.key, b.key)).map(({ id }) => id);
}

testBoth('every find, count, scan and sequence of pages equals a filter over all records', async (store) => {
  let matched = 0;
  for (let seed = firstSeed(); seed < firstSeed() + scaledBudget(36); seed++) {
    const random = seeded(seed);
    const below = (count: number) => Math.floor(random() * count);
    const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
    const part = () => pick<Part>(random() < 0.7 ? TEXTS : NUMBERS);
    const parts = (least: number, most: number) =>
      Array.from({ length: least + below(most - least + 1) }, part);
    const names = (Object.keys(INDEXES) as Name[]).filter(
      (name) => random() < (name === 'first' ? 0.3 : 0.7),
    );
    const indexes = Object.fromEntries(names.map((name) => [name, INDEXES[name].options]));
    const rows = collection(store, `c${seed}`, { indexes } as never) as Collection<Row>;
    await rows.ready();
    // A program without the functions leaves marks.
    const writers = names.includes('first') ? [rows] : [rows, collection<Row>(store, `c${seed}`)];
    const model = new Map<string, Row>();
    const write = async () => {
      const id = random() < 0.5 ? part() : parts(2, 3);
      const row = { a: part(), b: part(), tags: parts(0, 3), paths: parts(0, 3).map(() => parts(1, 3)) };
      const isTaken = [...model.values()].some(
        ({ paths }) => paths[0] && String(paths[0]) === String(row.paths[0]),
      );
      if (random() < 0.15 || (isTaken && names.includes('first'))) {
        await pick(writers).delete(id);
        model.delete(JSON.stringify(id));
      } else model.set(JSON.stringify(id), await pick(writers).put(id, row));
    };
    for (let count = 0; count < 50; count++) await write();

    for (let query = 0; query < 25; query++) {
      await write();
      const name = random() < 0.2 ? undefined : pick(names);
      const bounds: Bounds = { prefix: parts(0, name === 'pair' ? 1 : 2) };
      const pool = random() < 0.7 ? TEXTS : NUMBERS;
      for (const bound of ['gte', 'gt', 'lt', 'lte'] as const)
        if (random() < 0.15) bounds[bound] = pick<Part>(pool);
      if (pool === TEXTS && random() < 0.3) bounds.startsWith = pick(TEXTS);
      if (random() < 0.25) bounds.anyOf = parts(0, 7);
      const reverse = random() < 0.5;
      const ascending = filtered(model, name, bounds);
      const expected = reverse ? ascending.toReversed() : ascending;
      const about = `seed ${seed}: ${JSON.stringify({ name, bounds, reverse })}`;
      matched += expected.length;

      const isValue = Object.keys(bounds).length === 1 && bounds.prefix!.length > 0;
      const readAll = async (
        calls: Pick<typeof rows, 'list' | 'find' | 'findRange' | 'findOne' | 'scan' | 'count'>,
      ) => {
        const paged: unknown[] = [];
        const limit = pick([1, 3, 100]);
        let cursor: string | undefined;
        do {
          const paging = { limit, reverse, cursor };
          const page = await (name === undefined
            ? calls.list({ ...bounds, ...paging })
            : isValue
              ? calls.find(name, bounds.prefix!, paging)
              : calls.findRange(name, { ...bounds, ...paging }));
          assert.ok(page.entries.length === limit || (page.entries.length < limit && !page.cursor), about);
          for (const { id, value } of page.entries) assert.equal(value, model.get(JSON.stringify(id)), about);
          paged.push(...page.entries.map(({ id }) => id));
          ({ cursor } = page);
        } while (cursor !== undefined);
        assert.equal(paged, expected, about);
        const scanned: unknown[] = [];
        for await (const { id } of name
          ? calls.scan(name, bounds, { reverse })
          : calls.scan({ ...bounds, reverse }))
          scanned.push(id);
        assert.equal(scanned, expected, about);
        assert.is(await (name ? calls.count(name, bounds) : calls.count(bounds)), expected.length, about);
        if (name === undefined || !isValue) return;
        assert.is(await calls.count(name, bounds.prefix!), expected.length, about);
        assert.equal((await calls.findOne(name, bounds.prefix!))?.id, ascending[0], about);
      };
      await (random() < 0.3 ? store.transaction((tx) => readAll(rows.in(tx))) : readAll(rows));
    }
  }
  assert.ok(matched > 50 * scaledBudget(36), `${matched} matches`);
});

test.run();
