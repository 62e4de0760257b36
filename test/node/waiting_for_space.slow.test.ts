/** Tests that writes wait, and are not rejected, while the store can free disk space by itself. */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const VALUE = new Uint8Array(300 * KIB);
/** Over twice the size of a disk of 16 MiB. */
const OVERWRITES = 120;

async function withLab(
  diskMiB: readonly number[],
  use: (lab: ClusterLab) => Promise<void>,
  config: ConfigInput = {},
): Promise<void> {
  const disks = new Map(diskMiB.map((size, i) => [i + 1, new MemoryDisk({ capacityBytes: size * MIB })]));
  await using lab = await ClusterLab.start(diskMiB.length, config, disks);
  await use(lab);
}

/** Lets another process take the node's disk but for `leftBytes`, and waits until the node reclaims. */
async function takeSpace(lab: ClusterLab, id: number, leftBytes: number): Promise<void> {
  const disk = lab.disks.get(id)!;
  await until(() => {
    if (lab.node(id).node.parts.replication.health.policy.freesSpace) return true;
    disk.capacityBytes = disk.usedBytes() + leftBytes;
    return false;
  }, 'low space');
}

for (const nodes of [1, 3])
  test(`accepts every overwrite of one key when the total exceeds the disk size (${nodes} nodes)`, () =>
    withLab(new Array(nodes).fill(16), async (lab) => {
      const { store } = await lab.leader();
      for (let i = 0; i < OVERWRITES; i++) await store.put('key', VALUE);
      assert.is((await store.getEntry('key'))?.version, OVERWRITES);
    }));

test('accepts every write and keeps recent history when a backup stalls', () =>
  withLab([32], async (lab) => {
    const { store, node } = lab.node(1);
    await node.service.archiveLog({ reader: 'a', from: 1, archived: 0, maxBytes: 1, waitMs: 0 });
    for (let i = 0; i < 100; i++) {
      await store.put('key', VALUE);
      assert.not(node.parts.replication.health.policy.freesSpace, `put ${i}`);
      await sleep(20);
    }
  }));

test('keeps writes in call order and counts them as pending while they wait for disk space', () =>
  withLab([32], async (lab) => {
    const { store, node } = lab.node(1);
    await store.put('key', VALUE);
    await takeSpace(lab, 1, 512 * KIB);
    const writes = Promise.all([store.put('key', 'late'), store.delete('key')]);
    await sleep(100);
    assert.ok(node.pending);
    lab.disks.get(1)!.capacityBytes = 32 * MIB;
    await writes;
    assert.is(await store.get('key'), undefined);
  }));

test('rejects writes waiting for disk space on timeout, memory limit, or when none can be freed', () =>
  withLab(
    [32],
    async (lab) => {
      const { store, node } = lab.node(1);
      await store.put('key', VALUE);
      await takeSpace(lab, 1, 512 * KIB);
      assert.is(await codeOf(store.put('key', 'x', { timeoutMs: 300 })), 'NO_SPACE');
      assert.is(node.service.status().health, 'ok');
      const codes = await Promise.all([codeOf(store.put('a', VALUE)), codeOf(store.put('b', VALUE))]);
      assert.equal(codes, ['NO_SPACE', 'OVERLOADED']);
      assert.is(node.service.status().health, 'NO_SPACE');
    },
    { node: { maxPendingBytes: 400 * KIB } },
  ));

test("truncates a follower's log and continues when its flush finds the disk full", () =>
  withLab([64, 64, 64], async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    const { log, engine } = follower.node.parts.storage;
    for (let i = 0; i < 22; i++) await leader.store.put('key', VALUE);
    await follower.store.get('key');
    await until(() => engine.stats().frozenMemtables === 0, 'the flushes');
    assert.ok(engine.durable!.index < follower.node.service.status().appliedIndex, 'a write is unflushed');
    assert.ok(log.sizeBytes() > 6 * MIB, 'the log is not truncated yet');
    const disk = lab.disks.get(follower.id)!;
    // Another process takes all the space that becomes free, until the log shrinks.
    disk.capacityBytes = 0;
    // The node notices it before its next housekeeping round, which then asks for a flush.
    void follower.node.parts.gauge.run();
    await until(() => log.sizeBytes() < 4 * MIB, 'the log to be truncated');
    disk.capacityBytes = 64 * MIB;
    await leader.store.put('after', 'it');
    assert.is(await codeOf(follower.store.get('after')), 'fine');
  }));

test.run();
