/** Tests full disks, overload and other forms of resource exhaustion. */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const MIB = 1024 * 1024;

test('rejects writes with NO_SPACE and serves reads while the disk is full, then recovers', async () => {
  await using lab = await ClusterLab.start(1);
  const { store, node } = await lab.leader();
  await store.put('kept', 'yes');
  lab.disks.get(1)!.capacityBytes = lab.disks.get(1)!.usedBytes();
  let refused: KvError | undefined;
  for (let i = 0; i < 2_000 && refused === undefined; i++) {
    await store.put(`k${i}`, 'v'.repeat(1_000)).catch((error: KvError) => {
      refused = error;
    });
  }
  assert.is(refused?.code, 'NO_SPACE');
  assert.is(refused?.maybeApplied, false);
  assert.is(node.service.status().health, 'NO_SPACE');
  assert.is(text(await store.get('kept')), 'yes');
  lab.disks.get(1)!.capacityBytes = Number.POSITIVE_INFINITY;
  await until(
    () =>
      store.put('healed', 'yes').then(
        () => true,
        (error: KvError) => error.code !== 'NO_SPACE',
      ),
    'writes to go on',
  );
  assert.is(text(await store.get('healed')), 'yes');
  assert.is(node.service.status().health, 'ok');
});

test('commits without a follower whose disk is full, and catches it up when space is free', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const follower = lab.follower(leader);
  const disk = lab.disks.get(follower.id)!;
  disk.capacityBytes = disk.usedBytes();
  for (let i = 0; i < 400; i++) await leader.store.put(`k${i}`, 'v'.repeat(1_000));
  const behind = follower.node.service.status().appliedIndex < leader.node.service.status().appliedIndex;
  assert.ok(behind, 'the follower could not take everything in');
  assert.is(follower.ended.is, false);
  disk.capacityBytes = Number.POSITIVE_INFINITY;
  const { revision } = leader.node.service.status();
  await until(() => follower.node.service.status().revision === revision, 'the follower to catch up');
});

test('rejects writes with OVERLOADED past the pending byte limit and applies the accepted ones', async () => {
  await using lab = await ClusterLab.start(1, { node: { maxPendingBytes: MIB } });
  const { store } = await lab.leader();
  const value = 'v'.repeat(100_000);
  const outcomes = await Promise.all(
    Array.from({ length: 50 }, (_, i) =>
      store.put(`k${i}`, value).then(
        () => 'ok',
        (error: KvError) => error.code,
      ),
    ),
  );
  assert.ok(outcomes.includes('OVERLOADED'));
  assert.ok(outcomes.includes('ok'));
  for (const [i, outcome] of outcomes.entries()) {
    assert.is((await store.get(`k${i}`)) !== undefined, outcome === 'ok', `k${i}`);
  }
});

test('refuses to open a data directory in use until its node has stopped', async () => {
  await using lab = await ClusterLab.start(1);
  const { store } = await lab.leader();
  await store.put('x', '1');
  await lab.startNode(1).then(
    () => assert.unreachable('opened twice'),
    (error: KvError) => assert.is(error.code, 'LOCKED'),
  );
  await lab.stopNode(1);
  const again = await lab.startNode(1);
  assert.is(text(await again.store.get('x')), '1');
});

test('refuses to start and names the file and offset when the log is corrupt', async () => {
  const lab = await ClusterLab.start(1);
  const { store } = await lab.leader();
  for (let i = 0; i < 20; i++) await store.put(`k${i}`, 'v'.repeat(100));
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  const [segment] = await disk.list('node-1/log');
  disk.damage(`node-1/log/${segment}`, 600, 0xff);
  await lab.startNode(1).then(
    () => assert.unreachable('opened a damaged log'),
    (error: KvError) => {
      assert.is(error.code, 'CORRUPT');
      assert.is(error.details['file'], `node-1/log/${segment}`);
      assert.type(error.details['offset'], 'number');
    },
  );
});

test('rejects a data directory whose node identity is missing or does not match its data', async () => {
  const lab = await ClusterLab.start(1);
  await (await lab.leader()).store.put('x', '1');
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  await disk.rename('node-1/node.json', 'node-1/elsewhere.json');
  const codeOf = (): Promise<string> =>
    lab.startNode(1).then(
      () => 'opened',
      (error: KvError) => error.code,
    );
  assert.is(await codeOf(), 'CORRUPT');
  await disk.rename('node-1/elsewhere.json', 'node-1/node.json');
  disk.damage('node-1/node.json', 0, 0xff);
  assert.is(await codeOf(), 'CORRUPT');
});

test('rejects oversized keys and values on every write path', async () => {
  await using lab = await ClusterLab.start(1, { limits: { maxKeyBytes: 10, maxValueBytes: 100 } });
  const { store } = await lab.leader();
  const codeOf = (promise: Promise<unknown>): Promise<string> =>
    promise.then(
      () => 'done',
      (error: KvError) => error.code,
    );
  assert.is(await codeOf(store.put('k'.repeat(11), 'v')), 'KEY_TOO_LARGE');
  assert.is(await codeOf(store.put('k', 'v'.repeat(101))), 'VALUE_TOO_LARGE');
  assert.is(await codeOf(store.put('', 'v')), 'INVALID_ARGUMENT');
  assert.is(await codeOf(store.put('k'.repeat(10), 'v'.repeat(100))), 'done');
});

test('reports the used bytes of the in-memory disk', async () => {
  const disk = new MemoryDisk();
  const file = await disk.open('f', 'create');
  await file.write([new Uint8Array(1_000)], 0);
  assert.is(disk.usedBytes(), 1_000);
});

test.run();
