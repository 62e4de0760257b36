/** Tests adding and removing members under write load, and catching up by snapshot. */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const MIB = 1024 * 1024;

async function promote(lab: ClusterLab, id: number): Promise<void> {
  await until(async () => {
    try {
      await (await lab.leader()).node.service.memberPromote(id);
      return true;
    } catch (error) {
      if ((error as KvError).retryable) return false;
      throw error;
    }
  }, `node ${id} to be promoted`);
}

async function assertSameState(lab: ClusterLab, a: LabNode, b: LabNode): Promise<void> {
  await until(
    () => a.node.service.status().appliedIndex === b.node.service.status().appliedIndex,
    `nodes ${a.id} and ${b.id} to be equally far`,
  );
  assert.equal(await localRows(a), await localRows(b));
  assert.ok(lab.nodes.size > 0);
}

async function localRows({ store }: LabNode, revision?: number): Promise<string[]> {
  const rows: string[] = [];
  for await (const { key, value, modRevision, version } of store.scan({ level: 'eventual', revision })) {
    rows.push(`${text(key)}=${text(value)}@${modRevision}.${version}`);
  }
  return rows;
}

test('loses no acknowledged write when a cluster grows to three nodes and shrinks to one', async () => {
  await using lab = await ClusterLab.start(1);
  const acknowledged = new Map<string, string>();
  let writing = true;
  const writers = Promise.all(
    ['a', 'b'].map(async (name) => {
      for (let i = 0; writing; i++) {
        await putWithRetry(lab, `${name}/${i}`, `${i}`);
        acknowledged.set(`${name}/${i}`, `${i}`);
      }
    }),
  );
  // Writers fail when the lab stops. Their rejection must not mask a failure below.
  writers.catch(() => undefined);
  for (const id of [2, 3]) {
    await lab.join(await lab.leader());
    await promote(lab, id);
  }
  const { members } = await lab.node(3).node.service.members();
  assert.equal(
    members.map(({ id, role }) => [id, role]),
    [
      [1, 'voter'],
      [2, 'voter'],
      [3, 'voter'],
    ],
  );
  const before = acknowledged.size;
  await until(() => acknowledged.size > before + 50, 'writes to three nodes');
  await assertJoinersMatchFounder(lab);

  // Remove the initial member first, which forces a leader change.
  for (const id of [1, 2]) {
    await removeMember(lab, id);
    await until(() => lab.node(id).ended.is, `node ${id} to notice its removal`);
    assert.is(lab.node(id).ended.reason, undefined);
    const { node } = lab.node(id);
    lab.nodes.delete(id);
    await node.stop();
  }
  const alone = acknowledged.size;
  await until(() => acknowledged.size > alone + 50, 'writes to the last node');
  writing = false;
  await writers;
  const last = lab.node(3);
  for (const [key, value] of acknowledged) assert.is(text(await last.store.get(key)), value, key);
});

/** Compares at one revision, because the writers keep running. */
async function assertJoinersMatchFounder(lab: ClusterLab): Promise<void> {
  const { revision } = lab.node(1).node.service.status();
  const expected = await localRows(lab.node(1), revision);
  assert.ok(expected.length > 0);
  for (const id of [2, 3]) {
    const joiner = lab.node(id);
    await until(() => joiner.node.service.status().revision >= revision, `node ${id} to catch up`);
    assert.equal(await localRows(joiner, revision), expected, `the keys of node ${id}`);
  }
}

async function removeMember(lab: ClusterLab, id: number): Promise<void> {
  await until(async () => {
    try {
      await (await lab.leader()).node.service.memberRemove(id);
      return true;
    } catch (error) {
      // An earlier attempt removed the member, but its response was lost with the old leader.
      if ((error as KvError).code === 'MEMBER_NOT_FOUND') return true;
      if ((error as KvError).retryable) return false;
      throw error;
    }
  }, `node ${id} to be removed`);
}

test('catches up an empty node by snapshot when the start of the log was truncated', async () => {
  await using lab = await ClusterLab.start(1, {
    storage: {
      memtableSizeBytes: MIB,
      checkpointLogBytes: MIB,
      logRetainBytes: 0,
      segmentSizeBytes: 256 * 1024,
    },
    raft: { snapshotChunkBytes: 64 * 1024 },
  });
  const leader = await lab.leader();
  const value = 'v'.repeat(2_000);
  const segments = (): Promise<string[]> => lab.disks.get(1)!.list('node-1/log');
  const [firstSegment] = await segments();
  for (let i = 0; i < 1_500; i++) await leader.store.put(`key${i % 700}`, `${i}${value}`);
  await until(async () => !(await segments()).includes(firstSegment!), 'the beginning of the log to be cut');
  const learner = await lab.join(leader);
  assert.is(learner.node.service.status().role, 'learner');
  await assertSameState(lab, leader, learner);

  // After the snapshot, the learner replicates normally and can become a voter.
  await promote(lab, learner.id);
  await leader.store.put('after', 'snapshot');
  assert.is(text(await learner.store.get('after')), 'snapshot');

  // The snapshot's data survives a restart.
  lab.crash(learner.id);
  const again = await lab.startNode(learner.id);
  assert.is(text(await again.store.get('key1')), text(await leader.store.get('key1')));
  await assertSameState(lab, leader, again);
});

test('rejects each invalid membership change with its error code', async () => {
  await using lab = await ClusterLab.start(1);
  const { service } = (await lab.leader()).node;
  const codeOf = (promise: Promise<unknown>): Promise<string> =>
    promise.then(
      () => 'done',
      (error: KvError) => error.code,
    );
  assert.is(await codeOf(service.memberRemove(9)), 'MEMBER_NOT_FOUND');
  assert.is(await codeOf(service.memberPromote(9)), 'MEMBER_NOT_FOUND');
  assert.is(await codeOf(service.moveLeader(9)), 'MEMBER_NOT_FOUND');
  assert.is(
    await codeOf(service.memberAdd({ peerAddress: 'memory:1', clientAddress: 'client:9' })),
    'MEMBER_EXISTS',
  );
  // No node listens at this address, so the learner never catches up.
  await service.memberAdd({ peerAddress: 'memory:77', clientAddress: 'client:77' });
  assert.is(await codeOf(service.memberPromote(2)), 'LEARNER_NOT_READY');
  assert.is(await codeOf(service.moveLeader(2)), 'MEMBER_NOT_FOUND');
  assert.is(await codeOf(service.memberUpdate(9, 'memory:9')), 'MEMBER_NOT_FOUND');
  assert.is(await codeOf(service.memberUpdate(2, 'memory:1')), 'MEMBER_EXISTS');
  assert.is(await codeOf(service.memberUpdate(2, 'nowhere')), 'INVALID_ARGUMENT');
  const updated = (await service.memberUpdate(2, 'memory:78')).members.find(({ id }) => id === 2);
  assert.equal([updated?.peerAddress, updated?.clientAddress], ['memory:78', 'client:77']);
  assert.equal(
    (await service.memberRemove(2)).members.map(({ id }) => id),
    [1],
  );
});

test.run();
