/**
 * Tests failover in a three-node `kvorum local` cluster: killing the leader under load, and restarting the
 * whole cluster after a clean stop and after a kill. node/write_pause.test.ts bounds the pause, in virtual
 * time.
 */

import * as assert from 'uvu/assert';
import type { NodeStatus } from '../../../src/wire/messages/messages.ts';
import {
  killAll,
  killOnExit,
  type LocalCluster,
  localBasePort,
  signal,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../../support/processes.ts';
import { contents, RecordedWriter } from '../../support/recorded_writer.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const data = temporaryDirectory();
const basePort = await localBasePort(3);
let cluster: LocalCluster;

/** Waits until all three nodes respond, one is the leader and all have the same applied index. */
async function waitForConvergence(): Promise<NodeStatus[]> {
  return eventually('three nodes that agree', async () => {
    const nodes = await statusOf(cluster.endpoints);
    const [first] = nodes;
    for (const { pid } of nodes) killOnExit(pid);
    const agree = nodes.every(
      (node) => node.appliedIndex === first!.appliedIndex && node.revision === first!.revision,
    );
    return nodes.length === 3 && agree && nodes.some(({ role }) => role === 'leader') ? nodes : undefined;
  });
}

async function allContents(): Promise<string[][]> {
  return Promise.all(cluster.endpoints.map((endpoint) => contents(endpoint)));
}

test('loses no acknowledged write, and resumes on the two other nodes, when the leader is killed three times', async () => {
  cluster = await startLocal(3, data, basePort);
  const writer = await RecordedWriter.start(cluster.endpoints);
  const pausesMs: number[] = [];
  let lastTerm = 0;
  for (let round = 0; round < 3; round++) {
    await writer.progress(200);
    const nodes = await waitForLeader();
    const leader = nodes.find(({ role }) => role === 'leader')!;
    assert.ok(leader.term > lastTerm, 'a killed leader is followed by one of a later term');
    lastTerm = leader.term;
    writer.takeLongestPauseMs();
    // While `kvorum local` is paused, it cannot restart the killed node.
    signal(cluster.command.pid, 'SIGSTOP');
    signal(leader.pid, 'SIGKILL');
    await writer.progress(200).finally(() => signal(cluster.command.pid, 'SIGCONT'));
    pausesMs.push(Math.round(writer.takeLongestPauseMs()));
    await writer.throttledDuring(waitForRestart(leader, round + 1));
  }
  console.log(`pauses of the writer: ${pausesMs.join(', ')} ms; acknowledged: ${writer.acknowledged}`);
  await writer.stop();
  await writer.verify();
  await waitForConvergence();
  const [one, two, three] = await allContents();
  assert.ok(one!.length > 0);
  assert.equal(one, two);
  assert.equal(one, three);
  await writer.close();
});

/** Waits until `kvorum local` has restarted `restarts` nodes, and the killed one responds. */
async function waitForRestart(killed: NodeStatus, restarts: number): Promise<void> {
  const back = await eventually('the killed node to be back', async () => {
    if (cluster.command.stderr.split('is back as pid').length <= restarts) return undefined;
    return (await statusOf(cluster.endpoints)).find(({ id, pid }) => id === killed.id && pid !== killed.pid);
  });
  killOnExit(back.pid);
}

/**
 * Waits until all three nodes respond and one is the leader. Applied indexes rarely match under load, so they
 * are ignored.
 */
async function waitForLeader(): Promise<NodeStatus[]> {
  return eventually('three nodes, one leading', async () => {
    const nodes = await statusOf(cluster.endpoints);
    return nodes.length === 3 && nodes.some(({ role }) => role === 'leader') ? nodes : undefined;
  });
}

test('a stopped cluster restarts with the same data and revision', async () => {
  const [{ revision }] = (await waitForConvergence()) as [NodeStatus];
  const before = await allContents();
  const pids = (await statusOf(cluster.endpoints)).map(({ pid }) => pid);
  const ended = await cluster.command.stop('SIGTERM');
  assert.is(ended.status, 0, ended.stderr);
  assert.not.match(ended.stderr, /did not stop/);
  for (const pid of pids) assert.not.ok(alive(pid), 'the nodes end before kvorum local does');
  cluster = await startLocal(3, data, basePort);
  assert.is((await waitForConvergence())[0]!.revision, revision);
  assert.equal(await allContents(), before);
});

test('keeps every acknowledged write when all nodes are killed under load', async () => {
  const writer = await RecordedWriter.start(cluster.endpoints, { prefix: 'k/' });
  await eventually('writes', () => (writer.acknowledged > 1_000 ? true : undefined));
  const pids = (await statusOf(cluster.endpoints)).map(({ pid }) => pid);
  assert.is(pids.length, 3);
  // Kill the parent first, so that it does not restart the nodes.
  cluster.command.child.kill('SIGKILL');
  for (const pid of pids) signal(pid, 'SIGKILL');
  await cluster.command.ended;
  await eventually('the nodes to be gone', () => (pids.some(alive) ? undefined : true));
  cluster = await writer.throttledDuring(startLocal(3, data, basePort));
  await writer.progress(100);
  await writer.stop();
  await writer.verify();
  await waitForConvergence();
  const [one, two, three] = await allContents();
  assert.equal(one, two);
  assert.equal(one, three);
  await writer.close();
  await cluster.command.stop();
});

function alive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

test.after(killAll);

test.run();
