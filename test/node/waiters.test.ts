/** Calls that wait for something at a node. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/errors.ts';
import { Conditions } from '../../src/node/waiters.ts';
import { test } from '../suite.ts';

const late = (): KvError => new KvError('TIMEOUT', 'late');
const codeOf = (waiting: Promise<void>): Promise<string> =>
  waiting.then(
    () => 'done',
    (error: unknown) => (error instanceof KvError ? error.code : String(error)),
  );

test('whoever begins to wait after the node has ended is told so at once, as those before are', async () => {
  const conditions = new Conditions();
  const before = codeOf(conditions.until(() => false, Number.POSITIVE_INFINITY, late));
  conditions.close();
  assert.is(await before, 'UNAVAILABLE');
  assert.is(await codeOf(conditions.until(() => false, Number.POSITIVE_INFINITY, late)), 'UNAVAILABLE');
  assert.is(await codeOf(conditions.until(() => true, Number.POSITIVE_INFINITY, late)), 'done');
});

test.run();
