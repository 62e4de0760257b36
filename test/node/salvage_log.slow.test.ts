/**
 * Tests salvaging a single node with a damaged log. The store keeps its tree and the readable part of the
 * log. A crash during the salvage loses no further data.
 */

import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { salvage as salvageDirectory } from '../../src/node/offline/salvage.ts';
import type { SalvagedLog } from '../../src/node/offline/salvage_log.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { text } from '../bytes.ts';
import { failureOf } from '../outcomes.ts';
import { seeded } from '../seeded.ts';
import { VirtualPorts } from '../storage/log/log_fixture.ts';
import { test } from '../suite.ts';
import { useVirtualTime } from '../virtual_time.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const KEYS = 40;
const CONFIG = { storage: { segmentSizeBytes: 256 * KIB, preallocateBytes: 16 * KIB } };

/** Returns the disk of a stopped store. Half its keys are flushed and the rest are only in the log. */
async function stoppedStoreDisk(): Promise<MemoryDisk> {
  const lab = await ClusterLab.start(1, CONFIG);
  const { store } = lab.node(1);
  for (let i = 0; i < KEYS; i++) {
    const { revision } = await store.put(`k${i}`, `${i}`.padEnd(20 * KIB));
    if (i === KEYS / 2 - 1) await store.upkeep.compact(revision, { physical: true });
  }
  await lab.stopNode(1);
  return lab.disks.get(1)!;
}

async function salvage(disk: MemoryDisk): Promise<SalvagedLog> {
  const logs: SalvagedLog[] = [];
  const tree = await salvageDirectory({
    disk,
    path: 'node-1',
    ports: new VirtualPorts(),
    config: parseConfig(CONFIG),
    onLogSalvaged: (log) => logs.push(log),
    onKeyRestarted: () => assert.unreachable('no table is damaged'),
  });
  assert.equal([tree.state, logs.length], ['sound', 1]);
  return logs[0]!;
}

/**
 * Starts the node and counts the surviving keys. Asserts that they form a gap-free prefix of the keys
 * written.
 */
async function countSurvivingKeys(disk: MemoryDisk): Promise<number> {
  const lab = ClusterLab.create(1, CONFIG, 1);
  lab.disks.set(1, disk);
  const { store } = await lab.startNode(1);
  try {
    await lab.leader();
    let count = 0;
    for (let i = 0; i < KEYS; i++) {
      const value = text(await store.get(`k${i}`));
      if (value === undefined) continue;
      assert.is(value.trimEnd(), `${i}`);
      assert.is(count, i, `k${i} is there, but not all before it`);
      count++;
    }
    await store.put('after', 'it');
    return count;
  } finally {
    await lab.stop();
  }
}

async function segmentsOf(disk: MemoryDisk): Promise<string[]> {
  return (await disk.list('node-1/log')).map((name) => `node-1/log/${name}`);
}

test('what the tree holds and what the log has left after it is kept, wherever the damage is', async () => {
  const whole = await stoppedStoreDisk();
  const segments = await segmentsOf(whole);
  assert.ok(segments.length >= 4);
  const damages: Record<string, [(disk: MemoryDisk) => Promise<void> | void, number]> = {
    'a first segment that the tree has covered': [(disk) => disk.damage(segments[0]!, 1000, 1), KEYS],
    'a first segment that is gone': [(disk) => disk.remove(segments[0]!), KEYS],
    'a later segment': [(disk) => disk.damage(segments[2]!, 100 * KIB, 1), KEYS / 2],
    'the whole log': [(disk) => disk.removeTree('node-1/log'), KEYS / 2],
  };
  for (const [what, [damage, atLeast]] of Object.entries(damages)) {
    const disk = whole.fork();
    await damage(disk);
    assert.ok((await checkDirectory(disk, 'node-1', () => undefined)).damages.length > 0, what);
    const { setAside } = await salvage(disk);
    assert.ok(await disk.exists(setAside), what);
    const { damages: left, notes } = await checkDirectory(disk, 'node-1', () => undefined);
    assert.equal(left, [], what);
    assert.ok(notes.some(({ file }) => file === setAside));
    const count = await countSurvivingKeys(disk);
    assert.ok(count >= atLeast, `${what}: ${count} keys of ${KEYS}`);
  }
});

test('a crash at any operation of it is made good by asking again', async () => {
  const whole = await stoppedStoreDisk();
  const segments = await segmentsOf(whole);
  whole.damage(segments[2]!, 100 * KIB, 1);
  const expected = whole.fork();
  const before = expected.operations;
  const { lastIndex } = await salvage(expected);
  const total = expected.operations - before;
  for (let at = 1; at <= total; at++) {
    const disk = whole.fork();
    disk.crashAt(at);
    await failureOf(salvage(disk));
    disk.crash(LOSS_RULES[at % LOSS_RULES.length]!, seeded(at));
    const again = await salvage(disk).catch((error: Error) => error);
    if (again instanceof Error) assert.match(again.message, 'is sound', `operation ${at} of ${total}`);
    else assert.is(again.lastIndex, lastIndex, `operation ${at} of ${total}`);
    assert.equal((await checkDirectory(disk, 'node-1', () => undefined)).damages, [], `operation ${at}`);
  }
});

test('a sound log is left alone, and so is that of a member of a cluster', async () => {
  const disk = await stoppedStoreDisk();
  const operations = disk.operations;
  const refused = await failureOf(salvage(disk));
  assert.is(refused.code, 'INVALID_ARGUMENT');
  assert.match(refused.message, 'sound');
  assert.ok(disk.operations - operations <= 1);
  const lab = await ClusterLab.start(3);
  await lab.stopNode(1);
  const member = lab.disks.get(1)!;
  await member.removeTree('node-1/log');
  const other = await failureOf(salvage(member));
  assert.is(other.code, 'INVALID_ARGUMENT');
  assert.match(other.message, 'kvorum member remove 1');
  await lab.stop();
});

test.run();
