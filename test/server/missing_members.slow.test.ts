/** Tests the warnings of a member whose founders have not started, or whose cluster has no vote to spare. */
import * as assert from 'uvu/assert';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { scenario, type VirtualMembers } from './virtual_members.ts';

useVirtualTime({ turnMs: 1 });

const allWarnings = (members: VirtualMembers): string[] => members.ids.flatMap(members.warningsOf, members);

scenario(
  'warns once in each episode when two of five voters are gone for ten seconds',
  5,
  async (members) => {
    await members.found();
    await members.kill(5);
    await sleep(15_000);
    for (const episode of [1, 2]) {
      await members.kill(4);
      await sleep(9_000);
      assert.is(allWarnings(members).length, 3 * (episode - 1));
      await sleep(16_000);
      for (const id of [1, 2, 3]) assert.is(members.warningsOf(id).length, episode);
      await members.start(4);
      await sleep(3_000);
    }
    assert.match(
      members.warningsOf(2)[0]!,
      /^KVORUM_NO_SPARE_VOTE .*no vote to spare.* 4 \(memory:\S+\), 5 \(memory:\S+\).*removeMember.*leave\(\)/,
    );
  },
);

scenario('warns when a voter is cut off, and tells it that it has no majority', 3, async (members) => {
  await members.found();
  members.network.partition(['1', '2'], ['3']);
  await until(() => allWarnings(members).length === 3, 'three warnings', 30_000);
  assert.match(members.warningsOf(2)[0]!, /no vote to spare.* node 3 /);
  assert.match(members.warningsOf(3)[0]!, /no majority.* node 1 .*, 2 /);
  assert.not.match(members.warningsOf(3)[0]!, 'removeMember');
});

scenario('warns on the leader when a voter has failed but stays connected', 3, async (members) => {
  await members.found();
  members.fail(3);
  await until(() => members.warningsOf(1).length > 0, 'a warning', 30_000);
  assert.match(members.warningsOf(1)[0]!, /no vote to spare.* node 3 /);
});

for (const count of [1, 2])
  scenario(`is silent when all members of a cluster of ${count} run`, count, async (members) => {
    await members.found();
    await sleep(15_000);
    assert.equal(allWarnings(members), []);
  });

scenario(
  'is silent when each member is away for seven seconds, one right after another',
  3,
  async (members) => {
    await members.found();
    for (const id of members.ids) {
      await members.server(id).stop();
      await sleep(7_000);
      await members.start(id);
      await members.server(id).whenLed();
    }
    await sleep(12_000);
    assert.equal(allWarnings(members), []);
  },
);

scenario('says once which founder it waits for when two of three have started', 3, async (members) => {
  await members.start(1, 2);
  const { message } = await rejects(members.server(1).whenLed(3_000), 'NO_LEADER');
  assert.equal(allWarnings(members), []);
  await sleep(20_000);
  for (const text of [message, members.warningsOf(1).join('\n'), members.warningsOf(2).join('\n')]) {
    assert.match(text, /^.*waiting for the initial members.* from node 3 \(memory:\S+\): start it.*$/);
    assert.not.match(text, '--');
  }
  assert.match(members.warningsOf(1)[0]!, /^KVORUM_FOUNDERS_MISSING /);
  await members.start(3);
  await members.server(1).whenLed();
});

test.run();
