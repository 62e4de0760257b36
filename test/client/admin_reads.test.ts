/** Tests that an administrator's reads, which are linearizable, do not wait for a slow follower. */
import * as assert from 'uvu/assert';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

const DELAY_MS = 100;

test('reads users, roles, quotas and alarms at once beside a follower with a slow link', async () => {
  const world = new World({ seed: 1, nodes: 3 });
  const delayed = new Set<string>();
  await world.run(async () => {
    await world.start();
    const leader = await world.untilLeader();
    const { auth, maintenance } = world.client('a').store;
    await auth.addRole('r');
    await auth.addUser('u', undefined);
    await world.sleep(1_000);
    world.setLink((leader.id % 3) + 1, leader.id, { delayMs: [DELAY_MS, DELAY_MS] });
    const reads = {
      status: () => auth.status(),
      user: () => auth.user('u'),
      role: () => auth.role('r'),
      users: () => auth.users(),
      roles: () => auth.roles(),
      quotas: () => maintenance.quotas(),
      alarms: () => maintenance.alarms(),
    };
    for (const [name, read] of Object.entries(reads))
      for (let turn = 0; turn < 3; turn++) {
        const startMs = world.nowMs;
        await read();
        if (world.nowMs - startMs >= DELAY_MS) delayed.add(name);
      }
  });
  world.close();
  assert.equal([...delayed], []);
});

test.run();
