/** Runs abstract-level's own suite on every store of store_sources.ts. Each database has its own prefix. */
import { createRequire } from 'node:module';
import type { Readable } from 'node:stream';
import { inspect, isDeepStrictEqual } from 'node:util';
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/index.ts';
import { KvorumLevel } from '../../../src/layers/adapters/level.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { STORE_SOURCES } from './store_sources.ts';

/** Well above what half of the suite makes, so that a run that ends early fails. */
const MIN_ASSERTIONS = 4_000;

interface Harness {
  createStream(options: { objectMode: true }): Readable;
}
interface Row {
  readonly type: 'test' | 'assert' | 'end';
  readonly name: string;
  readonly ok?: boolean;
}

const require = createRequire(import.meta.url);

/**
 * tape's comparison throws a dozen exceptions for each object, to learn its type. That takes half of the
 * suite's time, so it gets only the values that Node's stricter comparison does not find equal.
 */
function speedUpComparisons(): void {
  const path = createRequire(require.resolve('tape')).resolve('deep-equal');
  const isEqual: (a: unknown, b: unknown, options: unknown) => boolean = require(path);
  const faster: typeof isEqual = (a, b, options) => isDeepStrictEqual(a, b) || isEqual(a, b, options);
  require.cache[path]!.exports = faster;
}
speedUpComparisons();

// Neither package has types for these.
const tape: { createHarness(): Harness } = require('tape');
const levelSuite: (options: { test: Harness; factory(options?: object): unknown }) => void =
  require('abstract-level/test');

async function runSuite(store: Store): Promise<void> {
  const harness = tape.createHarness();
  const rows = harness.createStream({ objectMode: true });
  let databases = 0;
  levelSuite({
    test: harness,
    factory: (options) => new KvorumLevel(store.withPrefix([databases++]), options),
  });
  const failures: string[] = [];
  let passed = 0;
  let title = '';
  rows.on('data', (row: Row) => {
    if (row.type === 'test') title = row.name;
    else if (row.ok) passed++;
    else if (row.type === 'assert') failures.push(`${title}: ${inspect(row)}`);
  });
  await new Promise((resolve) => rows.on('end', resolve));
  assert.is(failures.length, 0, failures.slice(0, 5).join('\n'));
  assert.ok(passed >= MIN_ASSERTIONS, `only ${passed} assertions ran`);
  console.log(`abstract-level: ${passed} assertions`);
}

for (const [name, withStore] of Object.entries(STORE_SOURCES))
  test(`passes abstract-level's suite when the store is ${name}`, () => withStore(runSuite));

test.after(killAll);

test.run();
