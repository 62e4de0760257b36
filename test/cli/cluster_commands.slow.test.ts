/**
 * `kvorum serve --join`, `status`, `member ...` and `move-leader` as processes, on a cluster that grows from
 * one node to three.
 */

import { spawnSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  killAll,
  kvorum,
  reuseCommandProcess,
  type ServedNode,
  serve,
  statusOf,
  temporaryDirectory,
  UNMEASURED_MAIN,
} from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

reuseCommandProcess();

const data = temporaryDirectory();
const ports = await freePorts(8);
const nodes: ServedNode[] = [];

function start(n: number, args: string[] = []): Promise<ServedNode> {
  return serve({ data: `${data}/node-${n}`, clientPort: ports[n * 2]!, peerPort: ports[n * 2 + 1]!, args });
}

async function succeeds(...args: string[]): Promise<string> {
  const { status, stdout, stderr } = await kvorum([...args, '--endpoints', nodes[0]!.endpoint]);
  assert.is(status, 0, `kvorum ${args.join(' ')}: ${stderr}`);
  return stdout;
}

async function fails(...args: string[]): Promise<string> {
  const { status, stdout, stderr } = await kvorum([...args, '--endpoints', nodes[0]!.endpoint]);
  assert.is(status, 1, `kvorum ${args.join(' ')} printed ${stdout}`);
  assert.not.match(stderr, /\n {4}at /);
  return stderr;
}

function roleOf(id: number, role: (node: NodeStatus) => boolean): Promise<NodeStatus> {
  return eventually(`node ${id} in its role`, async () =>
    (await statusOf([nodes[0]!.endpoint])).find((node) => node.id === id && role(node)),
  );
}

test('promotes joining nodes to voters automatically, unless they join as learners', async () => {
  nodes.push(await start(0));
  nodes.push(await start(1, ['--join', nodes[0]!.endpoint]));
  await roleOf(2, ({ role }) => role === 'follower');
  // The new node's log starts with configurations that do not include it. It must not conclude that it was
  // removed.
  nodes.push(await start(2, ['--join', nodes[1]!.endpoint, '--learner']));
  await roleOf(3, ({ role }) => role === 'learner');
  const table = await succeeds('member', 'list');
  assert.match(table, /^id +role +peers +clients +log\n1 +leader /);
  assert.match(table, /\n3 +learner +127\.0\.0\.1/);
});

test('kvorum status reports every node, as text and as JSON', async () => {
  const { stdout } = await kvorum(['status', '--json', '--endpoints', nodes[2]!.endpoint]);
  const { nodes: all }: { nodes: NodeStatus[] } = JSON.parse(stdout);
  assert.equal(
    all.map(({ id, role, pid, endpoints }) => ({ id, role, pid, endpoints })),
    nodes.map(({ id, pid, endpoint }, i) => ({
      id,
      role: ['leader', 'follower', 'learner'][i],
      pid,
      endpoints: [endpoint],
    })),
  );
  for (const node of all)
    for (const field of ['term', 'commitIndex', 'appliedIndex', 'revision'] as const)
      assert.type(node[field], 'number');
  const table = await succeeds('status');
  assert.match(
    table,
    /^node +role +term +commit +applied +revision +pid +memory +health +clients\n1 +leader /,
  );
});

test('names the roles on a terminal as the console does, and keeps the names that a script reads', async () => {
  if (skipUnlessLinux("util-linux's script")) return;
  const roles = (table: string) => Array.from(table.matchAll(/^\d +(\w+)/gm), ([, role]) => role);
  const { endpoint } = nodes[0]!;
  const view = await (await fetch(`http://${endpoint}/v1/cluster`)).json();
  const inConsole = (view as { nodes: { role: string }[] }).nodes.map(({ role }) => role);
  assert.equal(inConsole, ['leader', 'voter', 'learner']);
  for (const command of ['status', 'member list']) {
    const line = `${process.execPath} ${UNMEASURED_MAIN} ${command} --endpoints ${endpoint}`;
    const { stdout } = spawnSync('script', ['-qec', line, '/dev/null'], { encoding: 'utf8' });
    assert.equal(roles(stdout), inConsole, command);
  }
  assert.equal(roles(await succeeds('status')), ['leader', 'follower', 'learner']);
});

test('the CLI promotes a learner, transfers leadership and removes a member', async () => {
  assert.match(await succeeds('member', 'promote', '3'), /\n3 +voter /);
  assert.match(await succeeds('move-leader', '2'), /^node 2 leads\n$/);
  await roleOf(2, ({ role }) => role === 'leader');
  const moved = JSON.parse(await succeeds('move-leader', '--json'));
  assert.ok(moved.leader === 1 || moved.leader === 3);
  const { members } = JSON.parse(await succeeds('member', 'remove', '3', '--json'));
  assert.equal(
    members.map(({ id }: { id: number }) => id),
    [1, 2],
  );
  const ended = await nodes[2]!.command.ended;
  assert.is(ended.status, 0);
  assert.match(ended.stderr, /was removed from its cluster and has stopped/);
  const added = await succeeds('member', 'add', `127.0.0.1:${ports[7]}`, `127.0.0.1:${ports[6]}`);
  assert.is(added, 'added as learner 4\n');
  const status = await kvorum(['status', '--endpoints', nodes[0]!.endpoint]);
  assert.match(status.stderr, new RegExp(`node 4 at 127\\.0\\.0\\.1:${ports[6]} does not answer`));
  assert.match(await fails('member', 'promote', '4', '--timeout', '1500ms'), /LEARNER_NOT_READY|caught up/);
  await succeeds('member', 'remove', '4');
});

test('a member restarted at a new address reports it and names the command that updates it', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const data1 = `${data}/node-1`;
  await nodes[1]!.command.stop();
  // The two-voter cluster has no quorum until this node is back, so the node keeps its peer address.
  const moved = await serve({ data: data1, clientPort, peerPort: ports[3]! });
  const line = await eventually('the warning', () =>
    moved.command.stderr.split('\n').find((one) => one.includes('the member list has this node at')),
  );
  const { command }: { command: string } = JSON.parse(line);
  assert.is(
    command,
    `kvorum member update 2 --peer-advertise 127.0.0.1:${ports[3]} --advertise ${moved.endpoint}`,
  );
  await succeeds(...command.split(' ').slice(1));
  // Update the peer address too while the node runs: existing connections stay open.
  await succeeds('member', 'update', '2', '--peer-advertise', `127.0.0.1:${peerPort}`);
  const table = await succeeds('member', 'list');
  assert.match(table, new RegExp(`\\n2 .*127\\.0\\.0\\.1:${peerPort} +${moved.endpoint}`));
  await moved.command.stop();
  nodes[1] = await serve({ data: data1, clientPort, peerPort });
  await eventually('its place', async () =>
    (await statusOf([nodes[0]!.endpoint])).find(({ id, role }) => id === 2 && role !== 'learner'),
  );
  assert.not.match(nodes[1]!.command.stderr, /the member list has this node at/);
  assert.match(await fails('member', 'update', '2'), /--peer-advertise, --advertise, or both/);
  assert.match(await fails('member', 'update', '2', '--advertise', '0.0.0.0:1'), /0\.0\.0\.0:1/);
});

test('rejects invalid cluster commands with the reason', async () => {
  assert.match(await fails('member', 'remove', '9'), /MEMBER_NOT_FOUND/);
  assert.match(await fails('member', 'promote', '9'), /MEMBER_NOT_FOUND/);
  assert.match(await fails('move-leader', '9'), /9/);
  assert.match(await fails('member', 'remove', 'two'), /id is "two"/);
  const taken = `127.0.0.1:${ports[1]}`;
  assert.match(await fails('member', 'add', taken, nodes[1]!.endpoint), /MEMBER_EXISTS/);
  assert.match(await fails('member', 'add', 'nowhere', 'nowhere'), /nowhere/);
  assert.match(await fails('member', 'add', taken), /missing required argument 'client-host:port'/);
});

test('kvorum status shows the remaining members and no leader when quorum is lost', async () => {
  const nodesLeft = await statusOf([nodes[0]!.endpoint]);
  const leader = nodesLeft.find(({ role }) => role === 'leader')!;
  const gone = nodes.find(({ id }) => id === leader.id)!;
  const left = nodes.find(({ id }) => id !== leader.id && id !== 3)!;
  await gone.command.stop('SIGKILL');
  const status = await kvorum(['status', '--endpoints', left.endpoint]);
  assert.is(status.status, 1, status.stderr);
  assert.match(status.stderr, /no leader; start the members that are down/);
  const put = await kvorum(['put', 'a', '1', '--endpoints', left.endpoint, '--timeout', '500ms']);
  assert.is(put.status, 1);
  assert.match(put.stderr, /`kvorum status`/);
});

test.after(killAll);

test.run();
