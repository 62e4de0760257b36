/** Calls that wait for something at a node. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/errors.ts';
import { Waiters } from '../../src/node/waiters.ts';
import { test } from '../suite.ts';

const late = (): KvError => new KvError('TIMEOUT', 'late');
const codeOf = (waiting: Promise<void>): Promise<string> =>
  waiting.then(
    () => 'done',
    (error: unknown) => (error instanceof KvError ? error.code : String(error)),
  );

test('whoever begins to wait after the node has ended is told so at once, as those before are', async () => {
  const waiters = new Waiters();
  const before = codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, late));
  waiters.close();
  assert.is(await before, 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, late)), 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => true, Number.POSITIVE_INFINITY, late)), 'done');
});

test.run();
