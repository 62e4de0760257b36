/**
 * Tests slow disks, stalled disks and peers that stop reading. The other nodes make progress, and memory use
 * stays bounded.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, WAIT_MS } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
/** Timers truncate the log and compact history. A writer that takes no virtual time would outrun them. */
const WRITE_BYTES_PER_MS = 32 * KIB;

/** Returns a disk whose operations, except reads, block between `stick` and `release`. */
function stallableDisk(): { disk: MemoryDisk; stick(): void; release(): void } {
  let gate: Promise<void> | undefined;
  let open: () => void = () => undefined;
  const disk = new MemoryDisk({ delay: (operation) => (operation === 'read' ? undefined : gate) });
  return {
    disk,
    stick: () => {
      gate = new Promise((resolve) => {
        open = resolve;
      });
    },
    release: () => {
      gate = undefined;
      open();
    },
  };
}

test('commits without a follower whose disk hangs, and catches it up afterwards', async () => {
  const sticky = stallableDisk();
  const lab = await ClusterLab.start(3, {}, new Map([[3, sticky.disk]]));
  try {
    await until(
      async () => {
        const { id } = await lab.leader();
        if (id !== 3) return true;
        await lab.node(3).node.service.moveLeader(0);
        return false;
      },
      'another node to lead',
      WAIT_MS,
    );
    const leader = await lab.leader();
    sticky.stick();
    for (let i = 0; i < 200; i++) await leader.store.put(`k${i}`, 'v'.repeat(4 * KIB), { timeoutMs: 2_000 });
    assert.is(lab.node(3).ended.is, false);
    sticky.release();
    await until(
      async () => text(await lab.node(3).store.get('k199', { level: 'eventual' })) !== undefined,
      'the slow one to catch up',
      WAIT_MS,
    );
  } finally {
    sticky.release();
    await lab.stop();
  }
});

test('rejects writes instead of buffering them without bound when all followers stall', async () => {
  await using lab = await ClusterLab.start(3, {
    node: { maxPendingBytes: 4 * MIB, requestTimeoutMs: 300 },
    raft: { maxUncommittedBytes: 2 * MIB, maxInflightBytes: MIB, electionTicks: 12 },
  });
  const leader = await lab.leader();
  for (const id of lab.nodes.keys()) if (id !== leader.id) lab.network.setLink(leader.id, id, { held: true });
  const value = 'v'.repeat(64 * KIB);
  const codes = new Map<string, number>();
  let pending = 0;
  let mostPending = 0;
  const before = process.memoryUsage().arrayBuffers + process.memoryUsage().external;
  for (let i = 0; i < 3_000; i++) {
    pending++;
    mostPending = Math.max(mostPending, pending);
    leader.store
      .put(`k${i}`, value)
      .then(
        () => 'ok',
        (error: unknown) => (error instanceof KvError ? error.code : 'other'),
      )
      .then((code) => {
        pending--;
        codes.set(code, (codes.get(code) ?? 0) + 1);
      });
    if (i % 10 === 0) await new Promise((resolve) => setImmediate(resolve));
  }
  await until(() => pending === 0, 'every write to be answered', WAIT_MS);
  // The number of OVERLOADED errors depends on when the leader detects that it has lost its quorum. Later
  // writes fail for that reason instead.
  assert.ok((codes.get('OVERLOADED') ?? 0) > 0, JSON.stringify([...codes]));
  assert.is(codes.get('other'), undefined);
  // This node queues up to 4 MiB. After a leader change, the connection to the new leader may buffer
  // another 64 MiB.
  assert.ok(mostPending < 1_200, `${mostPending} writes of 64 KiB were waiting at once`);
  const grown = process.memoryUsage().arrayBuffers + process.memoryUsage().external - before;
  assert.ok(grown < 500 * MIB, `${Math.round(grown / MIB)} MiB more`);
  lab.network.heal();
  await until(
    () =>
      leader.store.put('after', '1').then(
        () => true,
        () => false,
      ),
    'writes to go on',
    WAIT_MS,
  );
});

test("bounds the leader's queue and retained data when a follower stalls", async () => {
  await using lab = await ClusterLab.start(
    3,
    {
      storage: { checkpointLogBytes: MIB, logRetainBytes: 0, logCacheBytes: MIB },
      raft: { maxInflightBytes: 4 * MIB },
      node: { historyRevisions: 10 },
    },
    new Map(),
    10,
  );
  const leader = await lab.leader();
  const slow = lab.follower(leader);
  lab.network.setLink(leader.id, slow.id, { held: true });
  const value = new Uint8Array(256 * KIB).fill(7);
  const memory = (): number => process.memoryUsage().arrayBuffers + process.memoryUsage().external;
  const before = memory();
  for (let i = 0; i < 1_200; i++) {
    await leader.store.put(`k${i % 4}`, value);
    await sleep(value.length / WRITE_BYTES_PER_MS);
  }
  const grown = memory() - before;
  // The disks are in memory, so untruncated log data counts too. Two logs may temporarily retain all of it
  // for the follower, but the send queue must not hold another copy.
  assert.ok(grown < 700 * MIB, `300 MiB were written, memory grew by ${Math.round(grown / MIB)} MiB`);
  lab.network.heal();
  await until(
    () => slow.node.service.status().appliedIndex === leader.node.service.status().appliedIndex,
    'the follower to catch up',
    WAIT_MS,
  );
});

test.run();
