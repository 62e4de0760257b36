/** Tests calls that wait for a condition on a node. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { Waiters } from '../../src/node/waiters.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const timeoutError = (): KvError => new KvError('TIMEOUT', 'late');

test('fails both pending and new waits with UNAVAILABLE when the node has stopped', async () => {
  const waiters = new Waiters();
  const before = codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, timeoutError));
  waiters.close();
  assert.is(await before, 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => false, Number.POSITIVE_INFINITY, timeoutError)), 'UNAVAILABLE');
  assert.is(await codeOf(waiters.until(() => true, Number.POSITIVE_INFINITY, timeoutError)), 'fine');
});

test.run();
