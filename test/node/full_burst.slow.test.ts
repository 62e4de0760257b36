/** Tests that a cluster recovers from a bulk load with more writes in flight than its disks hold. */
import * as assert from 'uvu/assert';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, health } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const NOISE = new SeededRandom(0).bytes(8 * MIB);
const IN_FLIGHT_BYTES = 16 * MIB;
const MAX_LOAD_BYTES = 28 * MIB;
const RECOVERY_MS = 30_000;

interface Burst {
  /** The first disk is the leader's. */
  readonly diskMiB: readonly number[];
  readonly valueBytes?: number;
  readonly crashes?: 'leader' | 'all';
}

async function load(lab: ClusterLab, valueBytes: number): Promise<void> {
  const { store } = await lab.leader();
  let leftBytes = MAX_LOAD_BYTES;
  let count = 0;
  const write = async (): Promise<void> => {
    while (leftBytes > 0) {
      const code = await codeOf(store.put(`load/${count++}`, NOISE.subarray(0, valueBytes)));
      leftBytes = code === 'NO_SPACE' ? 0 : leftBytes - valueBytes;
      if (code !== 'fine') await sleep(100);
    }
  };
  await Promise.all(Array.from({ length: IN_FLIGHT_BYTES / valueBytes }, write));
}

async function recoversFrom({ diskMiB, valueBytes = MIB, crashes }: Burst): Promise<void> {
  const disks = new Map(diskMiB.map((size, i) => [i + 1, new MemoryDisk({ capacityBytes: size * MIB })]));
  await using lab = await ClusterLab.start(diskMiB.length, {}, disks);
  const first = await lab.leader();
  await first.store.put('kept', 'value');
  if (first.id !== 1) await first.node.service.moveLeader(1);
  await load(lab, valueBytes);

  const down = crashes === 'all' ? [...disks.keys()] : crashes === 'leader' ? [(await lab.leader()).id] : [];
  for (const id of down) lab.crash(id);
  if (crashes === 'all') await Promise.all(down.map((id) => lab.startNode(id)));
  await (await lab.leader()).store.deleteRange({ prefix: 'load/', timeoutMs: 10_000 });
  if (crashes === 'leader') await lab.startNode(down[0]!);

  const smallest = Math.min(...diskMiB) * MIB;
  const { revision } = (await lab.leader()).node.service.status();
  for (const [id, disk] of disks) {
    const node = lab.node(id);
    const hasSpace = (): boolean => disk.capacityBytes - disk.usedBytes() > smallest / 2;
    const follows = (): boolean => node.node.service.status().revision >= revision;
    await until(() => hasSpace() && follows() && health(node) === 'ok', `node ${id} to recover`, RECOVERY_MS);
    assert.equal(
      [await node.store.count({ prefix: 'load/' }), await node.store.count({ prefix: 'kept' })],
      [0, 1],
    );
  }
}

const BURSTS: Record<string, Burst> = {
  'the disks are equal': { diskMiB: [16, 16, 16] },
  'the values are small': { diskMiB: [16, 16, 16], valueBytes: 32 * KIB },
  'a value is a quarter of the disk': { diskMiB: [16, 16, 16], valueBytes: 4 * MIB },
  'the node is alone': { diskMiB: [16] },
  'only the leader has a large disk': { diskMiB: [512, 16, 16] },
  'only the leader has a small disk': { diskMiB: [16, 512, 512] },
  'one follower has a small disk': { diskMiB: [512, 512, 16] },
  'one follower has a somewhat larger disk': { diskMiB: [16, 16, 22] },
  'the leader is killed while the disks are full': { diskMiB: [16, 16, 16], crashes: 'leader' },
  'all nodes restart while the disks are full': { diskMiB: [16, 16, 16], crashes: 'all' },
};
for (const [when, burst] of Object.entries(BURSTS))
  test(`deletes a bulk load and frees every disk when ${when}`, () => recoversFrom(burst));

test('frees a nearly full disk within seconds when an unread snapshot pins the deleted tables', async () => {
  const disk = new MemoryDisk({ capacityBytes: 32 * MIB });
  await using lab = await ClusterLab.start(1, {}, new Map([[1, disk]]));
  const { store, node } = lab.node(1);
  const { snapshots, health: own } = node.parts.replication;
  for (let n = 0; own.condition.space === 'ample'; n++) {
    await store.put(`load/${n}`, NOISE.subarray(0, MIB / 2));
    await sleep(1_100);
  }
  snapshots.createInBackground();
  await until(() => snapshots.latest() !== undefined, 'the snapshot');
  const usedBytes = disk.usedBytes();
  await store.maintenance.compact((await store.deleteRange({ prefix: 'load/' })).revision, {
    physical: true,
  });
  await until(() => disk.usedBytes() < usedBytes / 2, 'the space', 8_000);
});

test('rejects a value that would fit into the log but not also into a table, and accepts a smaller one', async () => {
  await using lab = await ClusterLab.start(
    1,
    {},
    new Map([[1, new MemoryDisk({ capacityBytes: 12 * MIB })]]),
  );
  const { store } = lab.node(1);
  assert.is(await codeOf(store.put('large', NOISE)), 'NO_SPACE');
  await store.put('small', NOISE.subarray(0, MIB));
});

test('reports a timeout and no full disk when a write only waits behind writes that do not commit', async () => {
  const disks = new Map([1, 2, 3].map((id) => [id, new MemoryDisk({ capacityBytes: 16 * MIB })]));
  await using lab = await ClusterLab.start(3, { raft: { electionTicks: 200 } }, disks);
  const leader = await lab.leader();
  await leader.store.put('first', NOISE.subarray(0, MIB));
  for (const id of disks.keys()) if (id !== leader.id) lab.sleep(id);
  const put = (i: number) => leader.store.put(`load/${i}`, NOISE.subarray(0, MIB), { timeoutMs: 500 });
  const codes = await Promise.all(Array.from({ length: 8 }, (_, i) => codeOf(put(i))));
  assert.equal([...new Set(codes)], ['TIMEOUT']);
});

test.run();
