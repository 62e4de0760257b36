/**
 * Tests trees that fail to open. A cluster member sets its tree aside, keeps voting with its remaining log,
 * and restores the data from a peer. A single node refuses to start and changes nothing.
 */

import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { DiskError } from '../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, health, type LabNode, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const KEYS = 60;
const SPEEDUP = 20;
const CONFIG: ConfigInput = {
  raft: { tickMs: 10, electionTicks: 25 },
  storage: {
    memtableSizeBytes: 1024 * KIB,
    segmentSizeBytes: 256 * KIB,
    logRetainBytes: 0,
    checkpointLogBytes: 1024 * KIB,
  },
};

const keyOf = (i: number): string => `key-${String(i).padStart(4, '0')}`;
const contentOf = (i: number): string => `<value of ${keyOf(i)}>`.padEnd(30 * KIB, '.');

/** Starts a cluster and writes enough data for every node to truncate its log. */
async function startWithData(count: number): Promise<ClusterLab> {
  const lab = await ClusterLab.start(count, CONFIG, new Map(), SPEEDUP);
  const { store } = await lab.leader();
  for (let round = 0; round < 2; round++)
    for (let i = 0; i < KEYS; i++) await store.put(keyOf(i), contentOf(i));
  for (const id of lab.disks.keys())
    await until(() => isLogTruncated(lab, id), `the log of node ${id} to be cut`);
  return lab;
}

async function isLogTruncated(lab: ClusterLab, id: number): Promise<boolean> {
  const names = await lab.disks.get(id)!.list(`node-${id}/log`);
  return Math.min(...names.map((name) => Number.parseInt(name, 16))) > 1;
}

async function tableOf(disk: MemoryDisk, id: number): Promise<string> {
  const directory = `node-${id}/tree/tables`;
  const name = (await disk.list(directory)).find((one) => one.endsWith('.kvt'));
  return `${directory}/${name}`;
}

type Corruption = (disk: MemoryDisk, id: number) => Promise<void>;

const CORRUPTIONS: Record<string, Corruption> = {
  'a manifest': async (disk, id) => disk.damage(`node-${id}/tree/MANIFEST`, 40, 0x10),
  'a manifest that is gone': async (disk, id) => disk.remove(`node-${id}/tree/MANIFEST`),
  'a footer': async (disk, id) => {
    const path = await tableOf(disk, id);
    disk.damage(path, (await disk.readFile(path)).length - 20, 0x10);
  },
  'an index': async (disk, id) => {
    const path = await tableOf(disk, id);
    disk.damage(path, (await disk.readFile(path)).length - 400, 0x10);
  },
  'a table that is gone': async (disk, id) => disk.remove(await tableOf(disk, id)),
  'a table that is cut short': async (disk, id) => disk.cutShort(await tableOf(disk, id), 10_000),
  'a table that cannot be read': async (disk, id) => {
    const dead = await tableOf(disk, id);
    let gone = false;
    disk.observer = {
      operation: (operation, path) => {
        gone ||= operation === 'rename' && path.endsWith('/tree');
      },
      read: (path) => {
        if (path === dead && !gone) throw new DiskError('IO', path, `${path}: EIO: i/o error, read`);
      },
    };
  },
};

async function assertAllKeys({ store, id }: LabNode): Promise<void> {
  const seen: string[] = [];
  for await (const { key, value } of store.scan({ prefix: 'key-' })) {
    const i = Number(text(key)!.slice(4));
    assert.ok(text(value) === contentOf(i), `${text(key)} of node ${id}`);
    seen.push(text(key)!);
  }
  assert.is(seen.length, KEYS);
}

async function filesBelow(disk: MemoryDisk, path: string): Promise<string[]> {
  const files: string[] = [];
  for (const name of await disk.list(path)) {
    try {
      files.push(...(await filesBelow(disk, `${path}/${name}`)));
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      files.push(`${path}/${name}`);
    }
  }
  return files;
}

for (const [what, harm] of Object.entries(CORRUPTIONS)) {
  test(`restores a member from a peer when it starts with corrupt data (${what})`, async () => {
    await using lab = await startWithData(3);
    const node = lab.follower(await lab.leader());
    const disk = lab.disks.get(node.id)!;
    await lab.stopNode(node.id);
    const before = (await filesBelow(disk, `node-${node.id}/tree`)).length;
    await harm(disk, node.id);
    // Stop one of the two healthy nodes, so that nothing commits without the damaged node.
    const third = [...lab.nodes.values()].find(
      ({ id }) => id !== node.id && id !== lab.nodes.get(id)!.node.service.status().leader,
    )!;
    await lab.stopNode(third.id);
    const again = await lab.startNode(node.id);
    assert.is(health(again), 'CORRUPT');
    await putWithRetry(lab, 'decided', 'with it');
    await until(() => health(again) === 'ok', 'the tree to be filled');
    assert.is(again.ended.is, false);
    await until(
      async () => text(await again.store.get('decided', { level: 'eventual' })) === 'with it',
      'the put',
    );
    await assertAllKeys(again);
    assert.is(
      (await filesBelow(disk, `node-${node.id}/tree.damaged-1`)).length,
      before - (what.endsWith('gone') ? 1 : 0),
      'nothing was deleted',
    );
    disk.observer = undefined;
    await lab.stopNode(node.id);
    assert.equal((await checkDirectory(disk, `node-${node.id}`, () => undefined)).damages, []);
    await assertAllKeys(await lab.startNode(node.id));
  });

  test(`refuses to start a corrupt single node, names the file and changes nothing (${what})`, async () => {
    await using lab = await startWithData(1);
    const disk = lab.disks.get(1)!;
    await lab.stopNode(1);
    await harm(disk, 1);
    const files = await filesBelow(disk, 'node-1');
    for (let attempt = 0; attempt < 2; attempt++) {
      const failure = await failureOf(lab.startNode(1));
      assert.is(failure.code, 'CORRUPT', failure.message);
      assert.match(
        String(failure.details['file']),
        what.includes('manifest') ? 'MANIFEST' : 'node-1/tree/tables/t-',
      );
      assert.type(failure.details['offset'], 'number');
    }
    assert.equal(await filesBelow(disk, 'node-1'), files);
  });
}

test('resumes restoring corrupt data from a peer after a power loss', async () => {
  await using lab = await startWithData(3);
  const node = lab.follower(await lab.leader());
  const disk = lab.disks.get(node.id)!;
  await lab.stopNode(node.id);
  await CORRUPTIONS['an index']!(disk, node.id);
  for (const at of [1, 2, 3, 5, 8, 13, 21]) {
    disk.crashAt(at);
    try {
      await lab.startNode(node.id);
      await until(() => disk.down, `operation ${at}`);
    } catch (error) {
      if (!disk.down) throw error;
    }
    if (lab.nodes.has(node.id)) lab.crash(node.id);
    else disk.crash('all', () => 0);
  }
  const again = await lab.startNode(node.id);
  await until(() => health(again) === 'ok', 'the tree to be filled');
  await until(async () => (await again.store.get(keyOf(0), { level: 'eventual' })) !== undefined, 'the data');
  await assertAllKeys(again);
});

test('replays the whole Raft log when the manifest is corrupt and the log was never truncated', async () => {
  await using lab = await ClusterLab.start(3, {
    ...CONFIG,
    storage: { ...CONFIG.storage, logRetainBytes: 64 * 1024 * KIB },
  });
  const leader = await lab.leader();
  for (let i = 0; i < KEYS; i++) await leader.store.put(keyOf(i), contentOf(i));
  const { id } = lab.follower(leader);
  const disk = lab.disks.get(id)!;
  await until(async () => (await disk.list(`node-${id}/tree/tables`)).length > 0, 'a flush');
  await lab.stopNode(id);
  disk.damage(`node-${id}/tree/MANIFEST`, 40, 0x10);
  const again = await lab.startNode(id);
  assert.is(health(again), 'ok');
  await assertAllKeys(again);
});

test.run();
