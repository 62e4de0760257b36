/**
 * Tests data directories that are missing an entire component. Opening fails and names the component.
 * Recreating it empty would silently lose synced data or the node's term and vote.
 */

import * as assert from 'uvu/assert';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { parseLevelMarkName } from '../../src/storage/log/segments/format.ts';
import { text } from '../support/bytes.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

/** Returns a lab whose single node has flushed data and stopped. */
async function createStoppedNode(): Promise<ClusterLab> {
  const lab = await ClusterLab.start(1);
  const { store } = lab.node(1);
  for (let i = 0; i < 30; i++) await store.put(`k${i}`, String(i).padEnd(50_000));
  await lab.node(1).node.stop(false);
  await lab.stopNode(1);
  return lab;
}

for (const how of ['the directory', 'the files'] as const) {
  test(`refuses to start from the tables alone when the log has lost ${how}`, async () => {
    const lab = await createStoppedNode();
    const disk = lab.disks.get(1)!;
    const log = 'node-1/log';
    if (how === 'the directory') await disk.removeTree(log);
    else for (const name of await disk.list(log)) await disk.remove(`${log}/${name}`);
    const { damages } = await checkDirectory(disk, 'node-1', () => undefined);
    assert.equal(
      damages.map(({ file }) => file),
      [log],
    );
    for (let attempt = 0; attempt < 2; attempt++) {
      const failure = await failureOf(lab.startNode(1));
      assert.is(failure.code, 'CORRUPT', failure.message);
      assert.is(failure.details['file'], log);
    }
  });
}

/** Returns the path of the newest non-empty log segment. */
async function newestSegment(disk: MemoryDisk, path: string): Promise<string> {
  const names = (await disk.list(`${path}/log`)).filter((name) => parseLevelMarkName(name) === undefined);
  const files = names.map((name) => `${path}/log/${name}`).reverse();
  for (const file of files) if ((await disk.readFile(file)).some((byte) => byte !== 0)) return file;
  throw new Error('the log is empty');
}

for (const how of ['gone', 'cut to its header', 'cut to nothing'] as const) {
  test(`refuses to open with stale data when the newest log file is ${how} after a clean stop`, async () => {
    const lab = await createStoppedNode();
    const disk = lab.disks.get(1)!;
    const file = await newestSegment(disk, 'node-1');
    if (how === 'gone') await disk.remove(file);
    else disk.cutShort(file, how === 'cut to nothing' ? 0 : 128);
    const { damages, notes } = await checkDirectory(disk, 'node-1', () => undefined);
    assert.is(damages[0]?.file, file);
    assert.match(notes.map(({ problem }) => problem).join(), 'kvorum restore');
    const failure = await failureOf(lab.startNode(1));
    assert.is(failure.code, 'CORRUPT', failure.message);
    assert.is(failure.details['file'], file);
    assert.is(failure.details['offset'], how === 'cut to its header' ? 128 : 0);
    assert.match(failure.message, 'kvorum restore');
  });
}

test('explains how to rejoin the cluster when a member has lost the end of its log', async () => {
  const lab = await ClusterLab.start(3);
  const { store } = await lab.leader();
  for (let i = 0; i < 10; i++) await store.put(`k${i}`, 'v');
  await lab.stopNode(2);
  const disk = lab.disks.get(2)!;
  const file = await newestSegment(disk, 'node-2');
  disk.cutShort(file, 128);
  const failure = await failureOf(lab.startNode(2));
  assert.is(failure.code, 'CORRUPT', failure.message);
  assert.is(failure.details['file'], file);
  assert.match(failure.message, 'kvorum member remove 2');
  await lab.stop();
});

for (const how of ['the directory', 'the files'] as const) {
  test(`reports corruption when the LSM tree has lost ${how} and the log was truncated`, async () => {
    const config = { storage: { logRetainBytes: 0, segmentSizeBytes: 256 * 1024 } };
    const lab = await ClusterLab.start(1, config, new Map(), 50);
    const { store } = lab.node(1);
    const disk = lab.disks.get(1)!;
    for (let i = 0; i < 60; i++) await store.put(`k${i}`, String(i).padEnd(50_000));
    const segments = async (): Promise<number[]> =>
      (await disk.list('node-1/log')).map((name) => Number.parseInt(name, 16));
    await until(async () => Math.min(...(await segments())) > 1, 'the log to be cut');
    await lab.stopNode(1);
    if (how === 'the directory') await disk.removeTree('node-1/tree');
    else {
      for (const name of await disk.list('node-1/tree/tables'))
        await disk.remove(`node-1/tree/tables/${name}`);
      await disk.remove('node-1/tree/MANIFEST');
    }
    const { damages } = await checkDirectory(disk, 'node-1', () => undefined);
    assert.equal(
      damages.map(({ file }) => file),
      ['node-1/tree'],
    );
    assert.match(damages[0]!.problem, 'the log begins after entry');
    for (let attempt = 0; attempt < 2; attempt++)
      assert.is((await failureOf(lab.startNode(1))).code, 'CORRUPT');
  });
}

test('starts a node that crashed before its log was created', async () => {
  const lab = ClusterLab.create(1, {}, 1);
  const first = await lab.startNode(1);
  await lab.leader();
  await first.store.put('k', 'v');
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  await disk.removeTree('node-1/log');
  await disk.remove('node-1/log.durable');
  await disk.removeTree('node-1/tree');
  const again = await lab.startNode(1);
  await lab.leader();
  assert.is(text(await again.store.get('k')), undefined);
  await lab.stop();
});

test.run();
