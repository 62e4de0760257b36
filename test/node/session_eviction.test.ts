/** Tests that the leader closes write sessions when one user holds them all, or their results grow large. */
import * as assert from 'uvu/assert';
import type { Command } from '../../src/kv/model/command.ts';
import { SessionEviction } from '../../src/node/calls/session_eviction.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { code, put, range, txn, write } from '../kv/commands.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

function senderOf(node: KvorumNode, user?: string) {
  const known = user === undefined ? undefined : node.parts.replication.stateMachine.auth.user(user);
  const call = known && { identity: { user: user!, generation: known.generation, expiresAtMs: 0 } };
  const send = (command: Command) => Promise.resolve(node.service.write(encodeCommand(command), call));
  return {
    async open(): Promise<number | string> {
      const result = await send({ type: 'openSession' });
      return result.type === 'session' ? result.session : code(result);
    },
    async put(session: number | string, sequence: number): Promise<string> {
      const result = await send(
        write(put('a', ''), { session: Number(session), sequence, acknowledgedBelow: 1 }),
      );
      return result.type === 'failed' ? result.code : result.type;
    },
  };
}

test('gives other users their share when one user holds all sessions', async () => {
  await using lab = await ClusterLab.start(3, { limits: { maxSessions: 6 } });
  const leader = await lab.leader();
  const { auth } = leader.store;
  await auth.addRole('root');
  for (const user of ['root', 'greedy', 'modest']) {
    await auth.addUser(user, 'secret');
    await auth.grantRole(user, 'root');
  }
  await auth.enable();
  const greedy = senderOf(leader.node, 'greedy');
  const modest = senderOf(leader.node, 'modest');
  const held = [];
  for (let n = 0; n < 6; n++) held.push(await greedy.open());
  assert.is(await greedy.open(), 'OVERLOADED');
  const shared = await Promise.all([modest.open(), modest.open()]);
  shared.push(await modest.open());
  for (const session of shared) assert.is(await modest.put(session, 1), 'put');
  assert.equal([await modest.open(), await greedy.open()], ['OVERLOADED', 'OVERLOADED']);
  const outcomes = await Promise.all(held.map((session) => greedy.put(session, 1)));
  assert.equal(outcomes, [...new Array(3).fill('SESSION_EXPIRED'), 'put', 'put', 'put']);
});

test('closes the session with many results, on every member, when results take too much memory', async () => {
  await using lab = await ClusterLab.start(3);
  const { node } = await lab.leader();
  const client = senderOf(node);
  const [small, large] = [await client.open(), await client.open()];
  await client.put(small, 1);
  await Promise.all(Array.from({ length: 200 }, (_, at) => client.put(large, at + 1)));
  const { replication } = node.parts;
  const { heapBytes } = replication.stateMachine.sessions;
  const next = write(put('a', ''));
  new SessionEviction(replication, heapBytes).makeRoomFor(next);
  assert.is(await client.put(large, 1), 'put');
  new SessionEviction(replication, heapBytes - 1).makeRoomFor(next);
  const members = [...lab.nodes.values()].map((one) => one.node.parts.replication.stateMachine);
  await until(() => members.every(({ sessionCount }) => sessionCount === 1), 'the eviction');
  assert.equal([await client.put(small, 2), await client.put(large, 201)], ['put', 'SESSION_EXPIRED']);
});

test('drops the oldest large results on every member, and keeps their sessions open', async () => {
  const MIB = 1024 * 1024;
  await using lab = await ClusterLab.start(3, { storage: { memoryBytes: 64 * MIB } });
  const { node, store } = await lab.leader();
  await store.put('large', new Uint8Array(400_000));
  const client = senderOf(node);
  const sessions = [Number(await client.open()), Number(await client.open())];
  const read = async (session: number, sequence: number): Promise<string> => {
    const command = txn([range('large'), put('a', '')], [], [], {
      session,
      sequence,
      acknowledgedBelow: 1,
    });
    return code(await node.service.write(encodeCommand(command)));
  };
  for (const session of sessions) for (let n = 1; n <= 10; n++) assert.is(await read(session, n), 'fine');
  const members = [...lab.nodes.values()].map((one) => one.node.parts.replication.stateMachine);
  const { revision } = node.parts.replication.stateMachine;
  await until(() => members.every((member) => member.revision === revision), 'the followers');
  for (const member of members) assert.ok(member.sessions.resultBytes < 5 * MIB);
  assert.equal([await read(sessions[0]!, 1), await read(sessions[1]!, 10)], ['SESSION_EXPIRED', 'fine']);
  assert.is(node.parts.replication.stateMachine.revision, revision, 'no retry was applied');
  assert.is(await read(sessions[0]!, 11), 'fine');
});

test.run();
