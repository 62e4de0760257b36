/**
 * Regression test (seed 700003). A leader's disk failed during a leadership transfer. The stopped node
 * rejected each attempt immediately, so the retries spun and blocked the process until the call's deadline.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { storedKey } from '../../../src/kv/model/keyspace.ts';
import { World } from '../../../src/sim/world.ts';
import { encodePut } from '../../../src/wire/commands/command_codec.ts';
import { test } from '../../support/suite.ts';

test('a pending leadership transfer ends when its node stops', async () => {
  const world = new World({ seed: 3, nodes: 3 });
  await world.run(async () => {
    await world.start();
    const leader = world.leader()!;
    const others = [...world.nodes.keys()].filter((id) => id !== leader.id);
    world.partition([leader.id], others);
    let failure: unknown;
    leader.node!.service.moveLeader(others[0]!, { timeoutMs: 60_000 }).catch((error: unknown) => {
      failure = error;
    });
    await world.sleep(20);
    assert.is(failure, undefined);
    leader.disk.memory.failWrite(1);
    const write = encodePut(storedKey(Buffer.from('key')), Buffer.from('value'), 0, 0, 0, 0, false);
    Promise.resolve(leader.node!.service.write(write, { timeoutMs: 500 })).catch(() => undefined);
    await world.until(() => failure !== undefined, 'the end of the transfer', 1_000);
    assert.is(leader.state, 'failed');
    assert.ok(failure instanceof KvError && failure.code === 'UNAVAILABLE', String(failure));
  });
  world.close();
});

test.run();
