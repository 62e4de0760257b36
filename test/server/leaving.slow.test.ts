/** Tests how a program lists and removes members, and how its own member leaves or is removed. */
import * as assert from 'uvu/assert';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { pending, sleep } from '../support/waiting.ts';
import { scenario } from './virtual_members.ts';

useVirtualTime({ turnMs: 1 });

scenario('lists the members with their health, also without a leader', 3, async (members) => {
  await members.found();
  await members.kill(3);
  const listed = await members.server(2).members();
  const { peerAddress, clientAddress } = members.server(1);
  assert.equal(listed[0], { id: 1, peerAddress, clientAddress, role: 'voter', leader: true, health: 'ok' });
  assert.is(listed.map(({ leader, health }) => `${leader} ${health}`).join(), 'true ok,false ok,false down');
  await members.kill(1);
  // The first call begins while node 2 still follows the dead leader.
  for (let call = 0; call < 2; call++) {
    const alone = await members.server(2).members();
    assert.is(
      alone.map(({ leader, health }) => `${leader} ${health}`).join(),
      'false down,false ok,false down',
    );
  }
});

scenario('removes only the member that is down when the others are needed', 3, async (members) => {
  await members.found();
  await members.kill(3);
  const server = members.server(2);
  const { message } = await rejects(server.removeMember(1), 'MEMBER_UNAVAILABLE');
  assert.match(message, /node 3 does not respond.*force: true/);
  assert.not.match(message, '--');
  await rejects(server.leave(), 'MEMBER_UNAVAILABLE');
  await server.store.put('still', 'serving');
  await server.removeMember(3);
  assert.equal(await members.listedBy(2), [1, 2]);
  assert.ok(members.operations.includes('memberRemove'));
  await rejects(server.removeMember(3), 'MEMBER_NOT_FOUND');
  await server.leave();
  assert.equal(await members.listedBy(1), [1]);
});

scenario('skips the guard when a removal is forced', 3, async (members) => {
  await members.found();
  await members.kill(3);
  const error = await rejects(members.server(1).removeMember(2, { force: true }), 'TIMEOUT');
  assert.ok(error.maybeApplied);
  await members.start(3);
  assert.is(await members.server(2).ended, undefined);
});

scenario('removes nothing when the id is no number, or the call is cancelled', 3, async (members) => {
  await members.found();
  const server = members.server(1);
  for (const id of ['2', undefined, -1, 1.5, { id: 2, force: true }])
    await rejects(server.removeMember(id as never), 'INVALID_ARGUMENT');
  await rejects(server.removeMember(2, { dryRun: true } as never), 'INVALID_ARGUMENT');
  await rejects(server.leave({ signal: AbortSignal.abort() }), 'CANCELLED');
  assert.equal(await members.listedBy(1), [1, 2, 3]);
});

for (const leavers of [[1], [5], [4, 5], [1, 2], [2, 1], [1, 2, 3, 4]])
  for (const gapMs of leavers.length === 1 ? [0] : [0, 3, 9, 20, 40])
    scenario(
      `lets nodes ${leavers} of five leave ${gapMs} ms apart while node 1 leads`,
      5,
      async (members) => {
        await members.found();
        const staying = members.ids.filter((id) => !leavers.includes(id));
        const { store } = members.server(staying[0]!);
        const left = Promise.all(
          leavers.map((id, at) => sleep(at * gapMs).then(() => members.server(id).leave())),
        );
        const write = async (): Promise<void> => {
          for (let count = 1; count <= 20; count++) assert.is(await store.increment('count'), count);
        };
        await Promise.all([left, write()]);
        assert.equal(await members.listedBy(staying[0]!), staying);
        for (const id of leavers) {
          assert.is(await members.server(id).ended, undefined);
          await rejects(members.server(id).store.get('count'), 'CLOSED');
        }
        assert.equal(members.ids.flatMap(members.warningsOf, members), []);
      },
    );

scenario('keeps the last voter running when all members leave', 3, async (members) => {
  await members.found();
  const codes = await Promise.all(members.ids.map((id) => codeOf(members.server(id).leave())));
  const last = codes.indexOf('MEMBER_NOT_FOUND') + 1;
  assert.equal(await members.listedBy(last), [last], codes.join());
  assert.match((await rejects(members.server(last).leave(), 'MEMBER_NOT_FOUND')).message, 'the last voter');
  await members.server(last).store.put('still', 'serving');
});

for (const id of [1, 3])
  for (const calls of [
    ['leave', 'leave'],
    ['leave', 'stop'],
    ['stop', 'leave', 'close'],
  ] as const)
    scenario(`lets node ${id} leave when it calls ${calls.join(' and ')} at once`, 3, async (members) => {
      await members.found();
      const server = members.server(id);
      await Promise.all(calls.map((call) => server[call]()));
      await server.leave();
      assert.equal(await members.listedBy(2), id === 1 ? [2, 3] : [1, 2]);
    });

scenario('says that a stopped server is still a member when it is told to leave', 3, async (members) => {
  await members.found();
  await members.server(3).stop();
  assert.match((await rejects(members.server(3).leave(), 'CLOSED')).message, 'removeMember(3)');
  await rejects(members.server(3).members(), 'CLOSED');
  assert.equal(await members.listedBy(1), [1, 2, 3]);
  assert.ok(await pending(members.server(3).ended));
});

for (const wasDown of [false, true])
  scenario(
    `says why it has ended when it was removed while ${wasDown ? 'down' : 'up'}`,
    3,
    async (members) => {
      await members.found();
      if (wasDown) await members.server(3).stop();
      await members.server(1).removeMember(3);
      if (wasDown) await members.start(3);
      const server = members.server(3);
      const refused = wasDown ? [await rejects(server.whenLed(), 'UNAVAILABLE')] : [];
      assert.is(await server.ended, undefined);
      const { store } = server;
      const calls = [
        () => store.put('a', 'b'),
        () => store.get('a', { level: 'eventual' }),
        () => store.range({ level: 'eventual' }),
        () => store.snapshot(),
        () => store.watch({ prefix: '' })[Symbol.asyncIterator]().next(),
        () => server.members(),
      ];
      for (const call of calls) refused.push(await rejects(call, 'UNAVAILABLE'));
      for (const { message } of refused)
        assert.match(message, /was removed from the cluster.*empty directory/);
      assert.match(members.warningsOf(3).join('\n'), /^KVORUM_MEMBER_REMOVED node 3 was removed.*join$/);
      await server.leave();
    },
  );

scenario('names the calls that replace a member when it has lost its directory', 3, async (members) => {
  await members.found();
  await members.server(1).store.put('a', 'b');
  await members.kill(3);
  members.wipe(3);
  await members.start(3);
  const { code, message } = (await members.server(3).ended)!;
  assert.is(code, 'MEMBER_STATE_LOST');
  assert.match(message, /server\.removeMember\(3\).*join/);
  assert.not.match(message, '--');
});

test.run();
