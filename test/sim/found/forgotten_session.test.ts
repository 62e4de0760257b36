/**
 * Regression test: after its session was evicted, a client got SESSION_EXPIRED for every write. The rejection
 * arrived as a result, but only a thrown error made the client open a new session. For the same reason, a
 * write whose first attempt may have been applied was reported as not applied.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

function singleSessionWorld(seed: number): World {
  return new World({ seed, nodes: 1, config: { limits: { maxSessions: 1, sessionIdleMs: 1_000 } } });
}

test('the client continues with a new session when the server has dropped the old one', async () => {
  const world = singleSessionWorld(1);
  await world.run(async () => {
    await world.start();
    const a = world.client('a').store;
    const b = world.client('b').store;
    await a.put('k', '1');
    await world.sleep(1_100);
    await b.put('k', '2');
    await world.sleep(1_100);
    const { revision } = await a.put('k', '3');
    assert.is(revision, 4);
    await world.sleep(1_100);
    assert.equal(await b.touch('k', { ttlMs: 0 }), true);
  });
  world.close();
});

test("reports an unknown outcome, and does not resend, when a sent write's session is dropped", async () => {
  const world = singleSessionWorld(2);
  await world.run(async () => {
    await world.start();
    const a = world.client('a').store;
    const b = world.client('b').store;
    await a.put('k', '1');
    // Block the response until the session has been idle long enough for another session to evict it.
    world.setClientLink('a', 1, 'from', { blocked: true });
    const outcome = a.put('k', '2', { timeoutMs: 10_000 }).then(
      () => undefined,
      (error: unknown) => error,
    );
    await world.sleep(1_500);
    await b.put('other', '1');
    world.resetClient('a', 1);
    world.setClientLink('a', 1, 'from', {});
    const error = await outcome;
    assert.instance(error, KvError);
    if (!(error instanceof KvError)) return;
    assert.is(error.code, 'SESSION_EXPIRED');
    assert.is(error.maybeApplied, true);
    assert.is((await b.getEntry('k'))?.version, 2);
  });
  world.close();
});

test.run();
