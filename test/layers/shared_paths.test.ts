/** Tests that tools find the same entries as programs, in one pass over a record. */
import * as assert from 'uvu/assert';
import { type By, byFields, entriesOf } from '../../src/layers/collections/indexes.ts';
import { RecordId } from '../../src/layers/collections/keys.ts';
import { SharedPaths } from '../../src/layers/collections/shared_paths.ts';
import { firstSeed } from '../support/budget.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

function outcomeOf(by: By, record: unknown): string {
  const index = { name: 'i', unique: true, fields: [], by, prefix: '', maxKeyBytes: 1_000 };
  try {
    return JSON.stringify([...entriesOf(index, RecordId.checked(1), record)].sort());
  } catch (error) {
    return String(error);
  }
}

test('gives the entries of byFields when records and paths are random', () => {
  const random = new SeededRandom(firstSeed());
  const name = (): string => random.pick(['a', 'a', 'a', 'b', 'b', '0', '1', '2', 'length']);
  const value = (depth: number): unknown => {
    if (depth === 0 || random.chance(0.15))
      return random.pick([1, 2, 'x', null, new Date(1), new Set([1, 3])]);
    if (random.chance(0.5)) return times(random.below(5), () => value(depth - 1));
    return Object.fromEntries(times(3, () => [name(), value(depth - 1)]));
  };
  let withEntries = 0;
  for (let round = 0; round < 1_000; round++) {
    const [record, shared] = [value(4), new SharedPaths()];
    const all = times(10, () =>
      times(random.pick([1, 1, 2]), () => times(1 + random.below(3), name).join('.')),
    );
    for (const [at, by] of all.map((fields) => shared.byFields(fields)).entries()) {
      const expected = outcomeOf(byFields(all[at]!), record);
      const actual = outcomeOf(by, record);
      // Of several invalid values, either may name another.
      if (expected.startsWith('[') || actual.startsWith('[')) assert.is(actual, expected, `round ${round}`);
      withEntries += Number(expected.startsWith('[['));
    }
  }
  assert.ok(withEntries > 500, `${withEntries} with entries`);
});

test('visits each item of an array once when many indexes lead through it', () => {
  let visits = 0;
  const counting: ProxyHandler<object[]> = {
    get(items, name) {
      visits += Number(name === '50');
      return Reflect.get(items, name);
    },
  };
  const [shared, record] = [
    new SharedPaths(),
    {
      a: new Proxy(
        times(100, () => ({ x7: 1 })),
        counting,
      ),
    },
  ];
  const found = times(64, (at) => shared.byFields([`a.x${at}`])).flatMap((by) => by(record));
  assert.equal([found, visits], [[1], 1]);
});

test.run();
