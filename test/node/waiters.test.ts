/** Tests calls that wait for a condition on a node. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { Waiters } from '../../src/node/waiters.ts';
import { codeOf } from '../outcomes.ts';
import { test } from '../suite.ts';

const timeoutError = (): KvError => new KvError('TIMEOUT', 'late');

test('whoever begins to wait after the node has ended is told so at once, as those before are', async () => {
  const waiters = new Waiters();
  const before = codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, timeoutError));
  waiters.close();
  assert.is(await before, 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, timeoutError)), 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => true, Number.POSITIVE_INFINITY, timeoutError)), 'fine');
});

test.run();
