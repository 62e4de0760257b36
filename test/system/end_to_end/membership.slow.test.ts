/**
 * A cluster that grows from one node to three and shrinks back to one while a client writes; a node too far
 * behind for the log catches up by snapshot.
 */
import { readdirSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { parseLevelMarkName } from '../../../src/storage/log/segments/format.ts';
import type { NodeStatus } from '../../../src/wire/messages/messages.ts';
import { freePorts } from '../../support/free_ports.ts';
import {
  killAll,
  kvorum,
  type ProcessResult,
  reuseCommandProcess,
  type ServedNode,
  serve,
  statusOf,
  temporaryDirectory,
} from '../../support/processes.ts';
import { contents, RecordedWriter } from '../../support/recorded_writer.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep, until } from '../../support/waiting.ts';

reuseCommandProcess();

const MIB = 1024 * 1024;
/** Retains little of the log, so that a node needs a snapshot after some downtime. */
const SMALL_LOG = {
  storage: {
    logRetainBytes: 0,
    checkpointLogBytes: MIB,
    memtableSizeBytes: MIB,
    // The log preallocates and syncs a quarter of `preallocateBytes` at a time. Much smaller steps would slow
    // a follower that is catching up.
    segmentSizeBytes: MIB,
    preallocateBytes: MIB,
    logCacheBytes: MIB,
  },
  node: { historyRevisions: 100 },
};

const data = temporaryDirectory();
const ports = await freePorts(6);
const endpointOf = (n: number): string => `127.0.0.1:${ports[n * 2]}`;

const started: { name: string; node: ServedNode }[] = [];

async function start(n: number, args: string[] = [], name = `node-${n + 1}`): Promise<ServedNode> {
  const [clientPort, peerPort] = [ports[n * 2]!, ports[n * 2 + 1]!];
  const node = await serve({ data: `${data}/${name}`, clientPort, peerPort, config: SMALL_LOG, args });
  started.push({ name, node });
  return node;
}

async function succeeds(args: string[], endpoint: string): Promise<ProcessResult> {
  const ended = await kvorum([...args, '--endpoints', endpoint, '--timeout', '20000ms']);
  if (ended.status !== 0) await printClusterState();
  assert.is(ended.status, 0, `kvorum ${args.join(' ')}: ${ended.stderr}`);
  return ended;
}

/** Prints each node's status and recent stderr, to help diagnose a failure. */
async function printClusterState(): Promise<void> {
  for (const n of [0, 1, 2]) {
    const status = await kvorum(['status', '--json', '--endpoints', endpointOf(n), '--timeout', '3000ms']);
    console.log(`${endpointOf(n)}: ${status.stdout}${status.stderr}`);
  }
  for (const { name, node } of started) {
    const { exitCode, signalCode } = node.command.child;
    console.log(`${name} (${exitCode ?? signalCode ?? 'it runs'}): ...${node.command.stderr.slice(-3_000)}`);
  }
}

function waitForNode(endpoint: string, id: number, test: (node: NodeStatus) => boolean): Promise<NodeStatus> {
  return eventually(`node ${id} as wanted`, async () => {
    const nodes = await statusOf([endpoint]);
    return nodes.find((node) => node.id === id && test(node));
  });
}

function isVoter(node: NodeStatus): boolean {
  return node.role === 'follower' || node.role === 'leader';
}

async function assertSameContents(endpoints: string[]): Promise<void> {
  await eventually('the nodes to hold the same', async () => {
    const [first, ...others] = (await Promise.all(endpoints.map((endpoint) => contents(endpoint)))).map(
      (lines) => lines.join('\n'),
    );
    return others.every((other) => other === first) ? true : undefined;
  });
}

test('scales from one node to three and back under load without losing acknowledged writes', async () => {
  const first = await start(0);
  const writer = await RecordedWriter.start([endpointOf(0)], { valueBytes: 1_000 });
  await writer.progress(300);
  const second = await writer.throttledDuring(start(1, ['--join', endpointOf(0)]));
  await waitForNode(endpointOf(0), second.id, isVoter);
  const third = await writer.throttledDuring(start(2, ['--join', endpointOf(1)]));
  await waitForNode(endpointOf(0), third.id, isVoter);
  await writer.progress(300);
  const members = JSON.parse((await succeeds(['member', 'list', '--json'], endpointOf(2))).stdout).members;
  assert.equal(
    members.map(({ id, role }: { id: number; role: string }) => [id, role]),
    [first, second, third].map(({ id }) => [id, 'voter']),
  );

  // Transfer leadership to the third node, to test removing a leader.
  await succeeds(['move-leader', String(third.id)], endpointOf(0));
  await waitForNode(endpointOf(0), third.id, ({ role }) => role === 'leader');
  await writer.progress(300);
  await succeeds(['member', 'remove', String(third.id)], endpointOf(0));
  const removed = await third.command.ended;
  assert.is(removed.status, 0, removed.stderr);
  assert.match(removed.stderr, /was removed from its cluster/);
  await writer.progress(300);
  await succeeds(['member', 'remove', String(second.id)], endpointOf(0));
  assert.is((await second.command.ended).status, 0);
  await writer.progress(300);
  const nodes = await statusOf([endpointOf(0)]);
  assert.equal(
    nodes.map(({ id, role }) => [id, role]),
    [[first.id, 'leader']],
  );
  console.log(`longest pause over all changes: ${Math.round(writer.takeLongestPauseMs())} ms`);
  await writer.stop();
  await writer.verify();
  await writer.close();

  // A restarted node learns of its removal from the first member that it dials.
  const back = await start(1);
  const told = await back.command.ended;
  assert.is(told.status, 0, told.stderr);
  assert.match(told.stderr, /was removed from its cluster/);

  await first.command.stop();
});

test('a new node and a node behind the compacted log both catch up by snapshot', async () => {
  const first = await start(0);
  const second = await start(1, ['--join', endpointOf(0)], 'node-2-new');
  await waitForNode(endpointOf(0), second.id, isVoter);
  const third = await start(2, ['--join', endpointOf(0)], 'node-3-new');
  const { appliedIndex } = await waitForNode(endpointOf(0), third.id, isVoter);
  await third.command.stop('SIGKILL');

  const store = await connect({ endpoints: [endpointOf(0)], timeoutMs: 20_000 });
  const value = 'x'.repeat(20_000);
  const segments = (): string[] =>
    readdirSync(`${data}/node-1/log`).filter(
      (name) => name.endsWith('.log') && parseLevelMarkName(name) === undefined,
    );
  // Write until the leader has deleted every segment that could hold the third node's next entry.
  const old = segments();
  let round = 0;
  const isTruncated = async (): Promise<boolean> => {
    round++;
    await Promise.all(Array.from({ length: 20 }, (_, i) => store.put(`big/${i}`, value + round)));
    // The leader retains the log for an unresponsive follower for a few seconds, however much is written.
    await sleep(200);
    return !segments().some((name) => old.includes(name));
  };
  await until(isTruncated, 'the log to be truncated', 60_000);
  const { revision } = await store.put('last', 'one');
  await store.close();

  const back = await start(2, [], 'node-3-new');
  assert.is(back.id, third.id);
  const caughtUp = await waitForNode(endpointOf(0), third.id, (node) => node.revision >= revision);
  assert.ok(caughtUp.appliedIndex > appliedIndex);
  await eventually('its log to tell of the snapshot', () =>
    /snapshot/i.test(back.command.stderr) ? true : undefined,
  );
  await assertSameContents([endpointOf(0), endpointOf(1), endpointOf(2)]);

  // Check that the third node counts toward the quorum: with the second node down, writes depend on it.
  await second.command.stop('SIGKILL');
  await succeeds(['put', 'with', 'two'], `${endpointOf(0)},${endpointOf(2)}`);
  await Promise.all([first.command.stop(), back.command.stop()]);
  for (const name of ['node-1', 'node-2-new', 'node-3-new']) {
    const { status, stdout } = await kvorum(['check', `${data}/${name}`]);
    assert.is(status, 0, stdout);
  }
});

test.after(killAll);

test.run();
