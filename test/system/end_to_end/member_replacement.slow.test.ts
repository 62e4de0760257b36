/**
 * Checks that the spare replaces a killed node that stays down, that operators see the pending replacement,
 * and that the audit log records it.
 */
// waits: for a dead member to be replaced
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { NodeStatus } from '../../../src/wire/messages/messages.ts';
import { killAll, kvorum, reuseCommandProcess, servedCluster, statusOf } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep } from '../../support/waiting.ts';

reuseCommandProcess();

/** The replacement takes seconds, and each poll opens connections to all nodes. */
const POLL_MS = 250;

test('replaces a killed member with the spare node, and tells it so when it restarts', async () => {
  const cluster = await servedCluster(3);
  const auditOf = (id: number): string => join(cluster.directory, `audit-${id}`);
  const configOf = (id: number) => ({
    membership: { replaceAfterMs: '15s', newLeaderWaitMs: '1s' },
    audit: { directory: auditOf(id) },
  });
  const nodes = await cluster.startAll(({ id }) => ({ config: configOf(id) }));
  await cluster.allocate();
  const bootstrap = ['--join', nodes[0]!.endpoint, '--standby'];
  const spare = await cluster.start(4, { bootstrap, config: configOf(4) });
  const { endpoints } = cluster;
  const find = (test: (node: NodeStatus) => boolean): Promise<NodeStatus> =>
    eventually('such a node', async () => {
      await sleep(POLL_MS);
      return (await statusOf(endpoints)).find(test);
    });

  const dead = nodes.find(({ id }) => id !== 1)!;
  const { id: leader } = await find(({ role }) => role === 'leader');
  if (leader === dead.id) await kvorum(['move-leader', '1', '--endpoints', endpoints.join()]);
  dead.command.child.kill('SIGKILL');
  const list = await eventually('the list of members to say so', async () => {
    await sleep(POLL_MS);
    const { stdout } = await kvorum(['member', 'list', '--endpoints', endpoints.join()]);
    return /dead since.*replaced in/.test(stdout) ? stdout : undefined;
  });
  assert.match(list, /\n2 +voter .* dead since [\d-]+T[\d:]+Z, replaced in \d+ s\n/);
  assert.match(list, /\n4 +learner .* spare\n/);

  await find(({ id, role }) => id === spare.id && role === 'follower');
  const { stdout } = await kvorum(['member', 'list', '--json', '--endpoints', endpoints.join()]);
  const { members }: { members: { id: number; role: string }[] } = JSON.parse(stdout);
  assert.equal(
    members.map(({ id, role }) => [id, role]),
    [1, 3, 4].map((id) => [id, 'voter']),
  );
  const records = await eventually('the record of it', async () => {
    const logs = [1, 3].map((id) => kvorum(['audit', 'show', auditOf(id)]));
    const text = (await Promise.all(logs)).map((log) => log.stdout).join('');
    return text.includes('memberReplace') ? text : undefined;
  });
  assert.match(
    records,
    /\[cluster memberReplace\] +member=2 peerAddress=\S+ replacement=4 silentSeconds=\d+/,
  );

  const back = await cluster.start(2, { config: configOf(2) });
  const told = await back.command.ended;
  assert.is(told.status, 0);
  assert.match(told.stderr, /was removed from its cluster and has stopped \[REMOVED\]\. .*empty directory/);
});

test.after(killAll);

test.run();
