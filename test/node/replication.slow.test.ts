/** Tests three-node replication: writes through any node, leader crashes, and loss of unsynced data. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { DiskError } from '../../src/storage/disk/disk.ts';
import { encodeState } from '../../src/wire/state_codec.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

test('makes a write through a follower readable on every node', async () => {
  await using lab = await ClusterLab.start(3);
  const follower = lab.follower(await lab.leader());
  const { revision } = await follower.store.put('colour', 'blue');
  for (const { store } of lab.nodes.values()) {
    const entry = await store.getEntry('colour');
    assert.is(text(entry?.value), 'blue');
    assert.is(entry?.modRevision, revision);
  }
});

test('keeps acknowledged writes and accepts new ones when the leader loses power mid-write', async () => {
  await using lab = await ClusterLab.start(3);
  const acknowledged = new Map<string, string>();
  let writing = true;
  const writer = async (name: string): Promise<void> => {
    for (let i = 0; writing; i++) {
      await putWithRetry(lab, `${name}/${i}`, String(i));
      acknowledged.set(`${name}/${i}`, String(i));
    }
  };
  const writers = Promise.all(['a', 'b', 'c', 'd'].map(writer));
  for (let round = 0; round < 3; round++) {
    const before = acknowledged.size;
    await until(() => acknowledged.size > before + 40, 'writes to go on');
    const { id } = await lab.leader();
    lab.crash(id);
    await until(() => acknowledged.size > before + 80, 'writes to go on without the old leader');
    await lab.startNode(id);
  }
  writing = false;
  await writers;
  const { store } = await lab.leader();
  for (const [key, value] of acknowledged) assert.is(text(await store.get(key)), value, key);
});

test('restores the same data and revision when all nodes lose power at once', async () => {
  await using lab = await ClusterLab.start(3);
  for (let i = 0; i < 50; i++) await putWithRetry(lab, `k${i}`, `v${i}`);
  const revision = (await lab.leader()).node.service.status().revision;
  for (const id of [1, 2, 3]) lab.crash(id);
  await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
  const { store, node } = await lab.leader();
  for (let i = 0; i < 50; i++) assert.is(text(await store.get(`k${i}`)), `v${i}`);
  assert.is(node.service.status().revision, revision);
});

test('acknowledges no write on a partitioned leader and discards its writes when it rejoins', async () => {
  await using lab = await ClusterLab.start(3);
  const old = await lab.leader();
  await old.store.put('before', '1');
  const others = [1, 2, 3].filter((id) => id !== old.id);
  lab.network.partition([old.id], others);
  const lost = old.store.put('lost', '1', { timeoutMs: 400 }).then(
    () => assert.unreachable('a write was acknowledged without a quorum'),
    (error: KvError) => assert.instance(error, KvError),
  );
  await until(
    () => others.some((id) => lab.node(id).node.service.status().role === 'leader'),
    'a new leader',
  );
  const fresh = others.map((id) => lab.node(id)).find(({ node }) => node.service.status().role === 'leader')!;
  await fresh.store.put('after', '1');
  await lost;
  await until(() => old.node.service.status().role !== 'leader', 'the old leader to step down');
  lab.network.heal();
  assert.is(text(await old.store.get('after')), '1');
  assert.is(await old.store.get('lost'), undefined);
});

test('transfers leadership without losing a write', async () => {
  await using lab = await ClusterLab.start(3);
  const first = await lab.leader();
  const target = lab.follower(first);
  let writing = true;
  // Each write has its own key, so that a later write cannot hide a lost one.
  const acknowledged: string[] = [];
  const writer = (async () => {
    while (writing) {
      const key = `key${acknowledged.length}`;
      await putWithRetry(lab, key, `value of ${key}`);
      acknowledged.push(key);
    }
  })();
  const moreWrites = (): Promise<void> => {
    const count = acknowledged.length + 10;
    return until(() => acknowledged.length >= count, 'ten more acknowledged writes');
  };
  await moreWrites();
  assert.is(await first.node.service.moveLeader(target.id), target.id);
  await until(() => target.node.service.status().role === 'leader', 'the target to lead');
  await moreWrites();
  const third = [...lab.nodes.values()].find(({ id }) => id !== first.id && id !== target.id)!;
  assert.is(await third.node.service.moveLeader(0), (await lab.leader()).id, 'forwarded by a follower');
  await moreWrites();
  writing = false;
  await writer;
  for (const { id, store } of lab.nodes.values())
    for (const key of acknowledged)
      assert.is(text(await store.get(key)), `value of ${key}`, `${key} on node ${id}`);
});

test('stops a node when its fsync fails, while the other nodes continue', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  lab.disks.get(leader.id)!.failSync(1);
  await leader.store.put('x', '1', { timeoutMs: 300 }).catch(() => undefined);
  await until(() => leader.ended.is, 'the node to end');
  assert.is(leader.ended.reason?.code, 'STORAGE_FAILED');
  await leader.store.get('x').then(
    () => assert.unreachable('a failed node answered'),
    (error: KvError) => assert.is(error.code, 'UNAVAILABLE'),
  );
  lab.nodes.delete(leader.id);
  await putWithRetry(lab, 'y', '2');
  await leader.node.stop().catch(() => undefined);
});

test('stops a member when a merge meets a disk error, and not only at its next flush', async () => {
  await using lab = await ClusterLab.start(3);
  const follower = lab.follower(await lab.leader());
  // The fourth flush makes a merge due, which creates the fifth table.
  let tables = 0;
  lab.disks.get(follower.id)!.observer = {
    operation(operation, path) {
      if (operation === 'create' && path.includes('/tables/') && ++tables > 4)
        throw new DiskError('IO', path, 'input/output error');
    },
  };
  while (tables < 4) {
    await follower.store.put('a', new Uint8Array(400));
    const { engine, stateMachine } = follower.node.parts.storage;
    const { appliedIndex, appliedTerm } = follower.node.parts.replication.applier;
    await engine.checkpoint(appliedIndex, appliedTerm, () => encodeState(stateMachine.captureState()));
  }
  await until(() => follower.ended.is, 'the node to end');
  assert.is(follower.ended.reason?.code, 'STORAGE_FAILED');
  lab.nodes.delete(follower.id);
  await follower.node.stop().catch(() => undefined);
});

test.run();
