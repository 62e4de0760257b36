/**
 * Tests bit rot in flushed tables, which must not spread or lose data that the majority holds. Reads of
 * damaged data fail with CORRUPT and never return wrong values. Other operations continue, and the node
 * repairs itself from a peer despite concurrent faults.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, health, type LabNode, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const KEYS = 1_500;
const CONFIG: ConfigInput = {
  // Disable the block cache, so that every read reaches the damaged disk.
  storage: { blockCacheBytes: 0, logRetainBytes: 0 },
  node: { requestTimeoutMs: 10_000 },
};
/** A plain put meets a damaged value only if that lies beside its key. */
const UNSEPARATED: ConfigInput = { ...CONFIG, storage: { ...CONFIG.storage, minSeparatedBytes: 1_000_000 } };

const keyOf = (i: number): string => `key-${String(i).padStart(5, '0')}`;
const textOf = (i: number): string => `<value of ${keyOf(i)}>${'.'.repeat(1_500)}`;

const labs: ClusterLab[] = [];

async function startWithData(count: number, config: ConfigInput = CONFIG): Promise<ClusterLab> {
  const lab = await ClusterLab.start(count, config);
  labs.push(lab);
  const { store } = await lab.leader();
  for (let i = 0; i < KEYS; i += 50) {
    const keys = Array.from({ length: 50 }, (_, at) => i + at);
    await store.batch(keys.map((key) => ({ type: 'put', key: keyOf(key), value: textOf(key) })));
  }
  return lab;
}

async function tableFiles(lab: ClusterLab, id: number): Promise<string[]> {
  const directory = `node-${id}/tree/tables`;
  const names = await lab.disks.get(id)!.list(directory);
  return names.filter((name) => name.endsWith('.kvt')).map((name) => `${directory}/${name}`);
}

/** Waits until a key is flushed, then flips a bit of its value in the node's tables. */
async function corruptValue(lab: ClusterLab, id: number, i: number): Promise<void> {
  const disk = lab.disks.get(id) as MemoryDisk;
  let damaged = 0;
  await until(
    async () => {
      for (const file of await tableFiles(lab, id)) {
        // Compaction may have deleted the file since it was listed.
        const bytes = await disk.readFile(file).catch(() => new Uint8Array(0));
        const at = Buffer.from(bytes).indexOf(`<value of ${keyOf(i)}>`);
        if (at < 0) continue;
        disk.damage(file, at + 1, 0x10);
        damaged++;
      }
      return damaged > 0;
    },
    `${keyOf(i)} in a table of node ${id}`,
  );
}

async function waitForRepair(lab: ClusterLab, id: number): Promise<void> {
  await until(() => lab.nodes.has(id) && health(lab.node(id)) === 'ok', `node ${id} to be whole`);
  assert.is(lab.node(id).ended.is, false, `node ${id} runs: ${lab.node(id).ended.reason?.message}`);
}

/** Asserts that the node returns the expected value for every key. */
async function assertAllKeys(node: LabNode, changed: ReadonlyMap<string, string> = new Map()): Promise<void> {
  const expected = new Map(changed);
  for (let i = 0; i < KEYS; i++) if (!expected.has(keyOf(i))) expected.set(keyOf(i), textOf(i));
  for await (const { key, value } of node.store.scan({ prefix: 'key-' })) {
    const name = text(key)!;
    assert.is(text(value), expected.get(name), `${name} of node ${node.id}`);
    expected.delete(name);
  }
  assert.equal([...expected.keys()], [], `nothing is missing at node ${node.id}`);
}

/** Asserts that `kvorum check` finds no damage on the node's disk. */
async function assertDiskIntact(lab: ClusterLab, id: number): Promise<void> {
  const report = await checkDirectory(lab.disks.get(id)!.fork(), `node-${id}`, () => undefined);
  assert.equal(report.damages, []);
}

test('fails only the reads of a corrupt table on a follower, and repairs it from a peer', async () => {
  const lab = await startWithData(3);
  const leader = await lab.leader();
  const node = lab.follower(leader);
  await corruptValue(lab, node.id, 7);
  assert.is(await codeOf(node.store.get(keyOf(7), { level: 'eventual' })), 'CORRUPT');
  assert.is(text(await node.store.get(keyOf(700), { level: 'eventual' })), textOf(700));
  assert.is(health(node), 'CORRUPT');
  assert.is(text(await leader.store.get(keyOf(7))), textOf(7));
  await waitForRepair(lab, node.id);
  await assertAllKeys(node);
  await assertDiskIntact(lab, node.id);
});

test('transfers leadership and repairs itself when the leader has a corrupt table', async () => {
  const lab = await startWithData(3);
  const leader = await lab.leader();
  await corruptValue(lab, leader.id, 7);
  assert.is(await codeOf(leader.store.get(keyOf(7))), 'CORRUPT');
  await waitForRepair(lab, leader.id);
  await putWithRetry(lab, 'after', 'it');
  await assertAllKeys(leader);
  await assertDiskIntact(lab, leader.id);
});

for (const role of ['leader', 'follower'] as const) {
  test(`repairs a corrupt ${role} under continuous writes`, async () => {
    const lab = await startWithData(3);
    const leader = await lab.leader();
    const node = role === 'leader' ? leader : lab.follower(leader);
    await corruptValue(lab, node.id, 7);
    let writing = true;
    let written = 0;
    const write = async (): Promise<void> => {
      while (writing) await putWithRetry(lab, `w${written}`, String(written++).padEnd(500));
    };
    const writers = Promise.all([write(), write(), write()]);
    try {
      await until(() => written > 20, 'writes');
      assert.is(await codeOf(node.store.get(keyOf(7), { level: 'eventual' })), 'CORRUPT');
      await waitForRepair(lab, node.id);
    } finally {
      writing = false;
      await writers;
    }
    await assertAllKeys(node);
    let count = 0;
    for await (const { key, value } of node.store.scan({ prefix: 'w' })) {
      assert.is(Number(text(value)), Number(text(key)!.slice(1)));
      count++;
    }
    assert.is(count, written);
  });

  test(`resumes applying an entry after the repair when a ${role} hits corruption in it`, async () => {
    const lab = await startWithData(3, UNSEPARATED);
    const leader = await lab.leader();
    const node = role === 'leader' ? leader : lab.follower(leader);
    await corruptValue(lab, node.id, 7);
    const other = [...lab.nodes.values()].find(({ id }) => id !== node.id)!;
    // The entry must be atomic. Changes made before it hit the damage must be neither partially visible nor
    // applied twice.
    const changed = new Map([3, 7, 9].map((i) => [keyOf(i), `changed ${i}`]));
    const batch = [...changed].map(([key, value]) => ({ type: 'put' as const, key, value }));
    await until(
      async () => (await codeOf(other.store.batch(batch, { timeoutMs: 2_000 }))) === 'fine',
      'the batch',
    );
    await waitForRepair(lab, node.id);
    await assertAllKeys(node, changed);
    const versions = await Promise.all(
      [...lab.nodes.values()].map(async ({ store }) => (await store.getEntry(keyOf(3)))!.version),
    );
    assert.is(new Set(versions).size, 1, `versions ${versions}`);
    await assertDiskIntact(lab, node.id);
  });
}

test('starts another repair when an entry hits corruption right after a snapshot installation', async () => {
  const lab = await startWithData(3);
  const node = lab.follower(await lab.leader());
  const machine = node.node.parts.storage.stateMachine;
  const restore = machine.restore.bind(machine);
  const apply = machine.apply.bind(machine);
  let installs = 0;
  let failed = false;
  machine.restore = (state) => {
    installs++;
    restore(state);
  };
  machine.apply = (context, command) => {
    if (installs === 0 || failed) return apply(context, command);
    failed = true;
    throw new KvError('CORRUPT', 'a table is damaged', { details: { file: 't-1', offset: 0 } });
  };
  await corruptValue(lab, node.id, 7);
  assert.is(await codeOf(node.store.get(keyOf(7), { level: 'eventual' })), 'CORRUPT');
  // These entries queue up behind the snapshot, so the install applies them before it returns.
  for (let i = 0; !failed; i++) await putWithRetry(lab, 'queued', String(i));
  await waitForRepair(lab, node.id);
  assert.is(installs, 2);
  await putWithRetry(lab, 'after', 'it');
  assert.is(text(await node.store.get('after')), 'it');
  await assertAllKeys(node);
});

test('completes a repair when its source node crashes or the repaired node restarts', async () => {
  const lab = await startWithData(3, UNSEPARATED);
  const leader = await lab.leader();
  const node = lab.follower(leader);
  await corruptValue(lab, node.id, 7);
  assert.is(await codeOf(node.store.get(keyOf(7), { level: 'eventual' })), 'CORRUPT');
  const { installer } = node.node.parts.replication.snapshots;
  await until(() => installer.isActive || installer.installedCount > 0, 'the repair to begin');
  lab.crash(leader.id);
  await lab.startNode(leader.id);
  await waitForRepair(lab, node.id);
  await assertAllKeys(node);

  await corruptValue(lab, node.id, 9);
  // Do not await yet: if the damaged node is the leader, the put succeeds only after the repair.
  const put = putWithRetry(lab, keyOf(9), 'nine');
  await until(() => health(node) === 'CORRUPT', 'the damage to be met');
  lab.crash(node.id);
  const again = await lab.startNode(node.id);
  await put;
  await until(async () => {
    const code = await codeOf(again.store.get(keyOf(9), { level: 'eventual', timeoutMs: 500 }));
    return code === 'fine';
  }, 'the damage to be mended');
  await waitForRepair(lab, node.id);
  await assertAllKeys(again, new Map([[keyOf(9), 'nine']]));
});

test('stays up and returns no wrong data when three nodes are corrupt in different places', async () => {
  const lab = await startWithData(3);
  for (const id of [1, 2, 3]) {
    await corruptValue(lab, id, id * 100);
  }
  for (const id of [1, 2, 3]) {
    assert.is(await codeOf(lab.node(id).store.get(keyOf(id * 100), { level: 'eventual' })), 'CORRUPT');
  }
  for (const id of [1, 2, 3]) {
    const { store } = lab.node(id);
    assert.is(text(await store.get(keyOf(700), { level: 'eventual' })), textOf(700));
  }
  await putWithRetry(lab, 'after', 'it');
  for (const { ended } of lab.nodes.values()) assert.is(ended.is, false);
});

test('serves intact data and rejects writes that need corrupt data on a single node', async () => {
  const lab = await startWithData(1, UNSEPARATED);
  const node = lab.node(1);
  await corruptValue(lab, 1, 7);
  assert.is(await codeOf(node.store.get(keyOf(7))), 'CORRUPT');
  assert.is(await codeOf(node.store.get(keyOf(7))), 'CORRUPT', 'again, not another answer');
  assert.is(text(await node.store.get(keyOf(700))), textOf(700));
  await node.store.put('new', 'one');
  await node.store.put(keyOf(700), 'other');
  assert.is(node.ended.is, false);
  assert.is(await codeOf(node.store.put(keyOf(7), 'x')), 'CORRUPT');
  await node.store.put('newer', 'two');
  assert.is(node.ended.is, false);
});

test('waits for disk space instead of stopping the node when a repair does not fit', async () => {
  const lab = await startWithData(3);
  const node = lab.follower(await lab.leader());
  await corruptValue(lab, node.id, 7);
  const disk = lab.disks.get(node.id)!;
  // The disk fills after the node has accepted the snapshot.
  let full = false;
  disk.observer = {
    operation: (operation, path) => {
      const { installing } = node.node.parts.replication.snapshots;
      if (full || !installing || operation !== 'create' || !path.includes('/tree/tables/')) return;
      full = true;
      disk.capacityBytes = disk.usedBytes();
    },
  };
  assert.is(await codeOf(node.store.get(keyOf(7), { level: 'eventual' })), 'CORRUPT');
  await until(() => full || node.ended.is, 'the disk to be full');
  await until(
    () => 'snapshot_needed_bytes' in node.node.service.status().metrics || node.ended.is,
    'the report',
  );
  assert.is(node.ended.is, false, node.ended.reason?.message);
  assert.is(text(await node.store.get(keyOf(700), { level: 'eventual' })), textOf(700));
  disk.makeSpace();
  await waitForRepair(lab, node.id);
  await assertAllKeys(node);
  await assertDiskIntact(lab, node.id);
});

test('repairs the only voter from a learner when its data is corrupt', async () => {
  const lab = await startWithData(1);
  const voter = lab.node(1);
  const learner = await lab.join(voter);
  const applied = ({ node }: LabNode): number => node.service.status().appliedIndex;
  await until(() => applied(learner) === applied(voter), 'the learner to catch up');
  await corruptValue(lab, 1, 7);
  assert.is(await codeOf(voter.store.get(keyOf(7))), 'CORRUPT');
  await waitForRepair(lab, 1);
  await assertAllKeys(voter);
  await putWithRetry(lab, 'after', 'it');
});

test.after.each(async () => {
  for (const lab of labs.splice(0)) await lab.stop();
});

test.run();
