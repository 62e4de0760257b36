/**
 * Tests a completely full disk. The disk reserve lets deletes commit, flush and compact, and the store
 * recovers automatically.
 */

import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { text } from '../support/bytes.ts';
import { failureIfAny } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, health, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const SPEEDUP = 20;
const CONFIG: ConfigInput = {
  storage: { memtableSizeBytes: MIB, segmentSizeBytes: 256 * KIB, logRetainBytes: 0, tableSizeBytes: MIB },
};

const keyOf = (i: number): string => `key-${String(i).padStart(5, '0')}`;

/** Puts a key. Returns false if the put fails with NO_SPACE. */
async function tryPut(store: LabNode['store'], key: string, value: string): Promise<boolean> {
  const failure = await failureIfAny(store.put(key, value));
  assert.ok(failure === undefined || failure.code === 'NO_SPACE', failure?.message);
  return failure === undefined;
}

/** Writes until the disk is full. Returns the number of keys written. */
async function fill(lab: ClusterLab): Promise<number> {
  const { store } = lab.node(1);
  const disk = lab.disks.get(1)!;
  let count = 0;
  for (; count < 400; count++)
    assert.ok(await tryPut(store, keyOf(count), `${count}:`.padEnd(40 * KIB, 'x')), `put ${count}`);
  await until(async () => (await reserveFileBytes(lab)) >= MIB, 'the reserve');
  disk.capacityBytes = disk.usedBytes() + 2 * MIB;
  for (; ; count++) {
    const refused = await failureIfAny(store.put(keyOf(count), `${count}:`.padEnd(40 * KIB, 'x')));
    if (refused === undefined) continue;
    assert.is(refused.code, 'NO_SPACE', refused.message);
    if ((await reserveFileBytes(lab)) === 0 && health(lab.node(1)) === 'NO_SPACE') return count;
    count--;
  }
}

async function reserveFileBytes(lab: ClusterLab): Promise<number> {
  const disk = lab.disks.get(1)!;
  return (await disk.exists('node-1/reserve')) ? (await disk.readFile('node-1/reserve')).length : 0;
}

test('recovers from a full disk when keys are deleted, also after a restart', async () => {
  await using lab = await ClusterLab.start(1, CONFIG, new Map(), SPEEDUP);
  const count = await fill(lab);
  const disk = lab.disks.get(1)!;
  assert.is((await failureIfAny(lab.node(1).store.put('more', 'x')))?.code, 'NO_SPACE');
  const mixed = lab.node(1).store.batch([
    { type: 'delete', key: keyOf(0) },
    { type: 'put', key: 'more', value: 'x' },
  ]);
  assert.is((await failureIfAny(mixed))?.code, 'NO_SPACE', 'only deletes');
  assert.is(text(await lab.node(1).store.get(keyOf(3)))?.slice(0, 2), '3:', 'reads go on');
  await lab.stopNode(1);
  // The node has deleted its obsolete log segments. Simulate another program taking the freed space.
  disk.capacityBytes = disk.usedBytes() + 2 * MIB;
  await lab.startNode(1);
  await lab.leader();
  await until(() => health(lab.node(1)) === 'NO_SPACE', 'the node to remember');
  const { store } = lab.node(1);
  const remove = (): Promise<unknown> =>
    store.txn({ then: [{ type: 'deleteRange', start: keyOf(1), end: keyOf(count) }] });
  // The log detects the free space within about a second.
  await until(async () => (await failureIfAny(remove())) === undefined, 'the delete to be taken');
  await until(() => health(lab.node(1)) === 'ok', 'the store to heal');
  await until(() => tryPut(store, 'more', 'x'), 'writes to go on');
  assert.is(text(await store.get(keyOf(0)))?.slice(0, 2), '0:');
  assert.is(await store.get(keyOf(2)), undefined);
  await until(() => disk.usedBytes() < disk.capacityBytes / 2, 'the room to come back');
  for (let i = 0; i < 250; i++)
    await until(() => tryPut(store, `after-${i}`, 'y'.repeat(40 * KIB)), `put ${i}`);
  await until(async () => (await reserveFileBytes(lab)) > 0, 'the reserve to be made anew');
  await lab.stopNode(1);
  assert.equal((await checkDirectory(disk, 'node-1', () => undefined)).damages, []);
});

test('starts a node on a full disk by releasing its reserved disk space', async () => {
  await using lab = await ClusterLab.start(1, CONFIG, new Map(), SPEEDUP);
  for (let i = 0; i < 300; i++) await lab.node(1).store.put(keyOf(i), 'x'.repeat(40 * KIB));
  await until(async () => (await reserveFileBytes(lab)) >= MIB, 'the reserve');
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  await disk.removeTree('node-1/snapshots');
  disk.fillAt(1);
  const { store } = await lab.startNode(1);
  await lab.leader();
  assert.is(await reserveFileBytes(lab), 0);
  assert.is((await store.get(keyOf(299)))?.length, 40 * KIB);
});

test('reserves no disk space for a small store that closes at once', async () => {
  await using lab = await ClusterLab.start(1, CONFIG, new Map(), SPEEDUP);
  for (let i = 0; i < 20; i++) await lab.node(1).store.put(keyOf(i), 'x'.repeat(40 * KIB));
  await lab.stopNode(1);
  assert.is(await reserveFileBytes(lab), 0);
});

test.run();
