/** Tests what a logout logs at each feature level, and that it outlasts a restart. */
import * as assert from 'uvu/assert';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { type ClusterLab, type LabNode, withLab } from './cluster_lab.ts';
import { loggedCommands } from './logged_commands.ts';

useVirtualTime();

async function enable({ store: { auth } }: LabNode): Promise<void> {
  for (const user of ['root', 'ann']) await auth.addUser(user, 'pw');
  await auth.grantRole('root', 'root');
  await auth.enable();
}

async function crashAndRestart(lab: ClusterLab): Promise<void> {
  const ids = [...lab.nodes.keys()];
  for (const id of ids) lab.crash(id, 'none');
  await Promise.all(ids.map((id) => lab.startNode(id)));
  await lab.leader();
}

for (const [level, type] of [
  [6, 'authChange'],
  [7, 'logOut'],
] as const)
  for (const count of [1, 3])
    test(`logs ${type} for a logout on ${count} nodes at level ${level}, and replays it`, () =>
      withLab(count, async (lab) => {
        if (level === 7) await (await lab.leader()).node.features.finish();
        await enable(await lab.leader());
        // No node has been told the level since its start.
        await crashAndRestart(lab);
        const leader = await lab.leader();
        const { node } = count === 1 ? leader : lab.follower(leader);
        const { token, identity } = await node.service.auth.authenticate('ann', 'pw');
        await node.service.auth.logOut({ identity });
        assert.is(loggedCommands(leader).at(-1)?.type, type);
        assert.is((await node.features.status()).level, level);
        await crashAndRestart(lab);
        await until(
          () => [...lab.nodes.values()].every((one) => one.node.service.status().leader !== 0),
          'a leader',
        );
        for (const { node } of lab.nodes.values()) {
          const { auth } = node.service;
          await auth.authenticate('ann', 'pw');
          await rejects(async () => auth.identify(token), 'UNAUTHENTICATED');
        }
      }));

test('refuses the command logOut from a client', () =>
  withLab(1, async (lab) => {
    const { service } = (await lab.leader()).node;
    await rejects(
      async () => service.write(encodeCommand({ type: 'logOut', user: 'ann' })),
      'INVALID_ARGUMENT',
    );
  }));

test.run();
