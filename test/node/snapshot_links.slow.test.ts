/** Tests snapshots that cross a slow link, also while the writes fill the leader's disk. */

import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import type { ClusterLab } from './cluster_lab.ts';
import {
  assertCatchesUp,
  damageTable,
  KIB,
  MIB,
  partsOf,
  startWith,
  stopLabs,
  VALUE_BYTES,
} from './snapshot_lab.ts';

useVirtualTime({ turnMs: 0.5 });
test.after.each(stopLabs);

const { clock, timers } = testPorts;
const SETUP = { speedup: 1, raft: { tickMs: 50, electionTicks: 16 } };

/** Lets all frames to a node share one link. As over TCP, the node notices a large frame while it arrives. */
function limitLink({ network }: ClusterLab, id: number, bytesPerS: number): { carriedBytes: number } {
  const link = { carriedBytes: 0 };
  const transmit = network.transmit.bind(network);
  let free = Promise.resolve();
  network.transmit = (from, target, payload) => {
    if (target.id !== id) return transmit(from, target, payload);
    free = free.then(async () => {
      for (let leftMs = (1000 * payload.length) / bytesPerS; leftMs >= 1 && !target.isClosed; leftMs -= 50) {
        await new Promise<void>((resolve) => timers.after(Math.min(leftMs, 50), resolve));
        if (leftMs > 50 && !target.isClosed) target.events?.receiving?.(from.id);
      }
      link.carriedBytes += payload.length;
      transmit(from, target, payload);
    });
    return true;
  };
  return link;
}

for (const isShort of [false, true]) {
  test(`repairs a store over 0.5 Mbit/s when its disk holds ${isShort ? 'one copy' : 'two copies'}`, async () => {
    const dataBytes = 4 * MIB;
    const { lab, id, disk } = await startWith(dataBytes, SETUP);
    await lab.stopNode(id);
    await damageTable(disk, id);
    if (isShort) disk.capacityBytes = 1.75 * dataBytes;
    const link = limitLink(lab, id, 62_500);
    const node = await lab.startNode(id);
    const isOver = (): boolean =>
      partsOf(node).snapshots.installedCount > 0 || link.carriedBytes > 1.3 * dataBytes;
    await until(isOver, 'the repair', 120_000);
    assert.ok(link.carriedBytes <= 1.3 * dataBytes, 'the link carries the data about once');
    await assertCatchesUp(lab, node);
  });
}

test('keeps the log for a running transfer when a newer snapshot is made', async () => {
  const storage = { logRetainBytes: 0, checkpointLogBytes: MIB };
  const { lab, leader, id, leaveBehind } = await startWith(4 * MIB, { ...SETUP, storage });
  await leaveBehind(id);
  const { snapshots, log } = partsOf(leader);
  limitLink(lab, id, 500 * KIB);
  await lab.startNode(id);
  await until(() => snapshots.isSending, 'the transfer');
  const { index } = snapshots.latest()!;
  for (let i = 0; i < 48; i++) await leader.store.put('k/0', randomBytes(VALUE_BYTES));
  await snapshots.claim();
  await sleep(2_500);
  assert.ok(log.firstIndex() <= index + 1);
});

test('frees its garbage before it pins tables when it is short of space', async () => {
  const { lab, leader, id, leaveBehind } = await startWith(8 * MIB, SETUP);
  const { snapshots, engine } = partsOf(leader);
  for (let i = 0; i < 128; i += 4) await leader.store.delete(`k/${i}`);
  await leader.store.maintenance.compact(leader.node.service.status().revision);
  await leaveBehind(id);
  lab.disks.get(leader.id)!.capacityBytes = 14.5 * MIB;
  await sleep(1_500);
  assert.ok(engine.stats().tree.sizeBytes > 7 * MIB);
  await lab.startNode(id);
  await until(() => snapshots.latest() !== undefined, 'a snapshot');
  assert.ok(engine.stats().tree.sizeBytes < 7 * MIB);
});

const DATA_BYTES = 12 * MIB;
const LINK_BYTES_PER_S = 500 * KIB;
const WRITE_EVERY_MS = 100;

/** A follower returns over a link slower than the overwrites. The leader's disk holds twice the data. */
async function returnUnderWrites(timeoutMs: number) {
  const storage = { checkpointLogBytes: 2 * MIB, logRetainBytes: MIB };
  const { lab, leader, id, disk, limitDisks, leaveBehind } = await startWith(DATA_BYTES, {
    ...SETUP,
    storage,
  });
  await leaveBehind(id);
  limitDisks(2 * DATA_BYTES);
  disk.capacityBytes = 1.5 * DATA_BYTES;
  limitLink(lab, id, LINK_BYTES_PER_S);
  const node = await lab.startNode(id);
  let key = 0;
  /** Returns the longest time that a write took. */
  const writeUntil = async (isOver: () => boolean): Promise<number> => {
    let longestMs = 0;
    while (!isOver()) {
      const startMs = clock.monotonicMs();
      const name = `k/${key++ % (DATA_BYTES / VALUE_BYTES)}`;
      await Promise.all([
        leader.store.put(name, randomBytes(VALUE_BYTES), { timeoutMs }),
        sleep(WRITE_EVERY_MS),
      ]);
      longestMs = Math.max(longestMs, clock.monotonicMs() - startMs);
    }
    return longestMs;
  };
  /** Returns how many writes were made in that time. */
  const writeFor = async (ms: number): Promise<number> => {
    const [before, endMs] = [key, clock.monotonicMs() + ms];
    await writeUntil(() => clock.monotonicMs() >= endMs);
    return key - before;
  };
  const isPaced = (): boolean => Number.isFinite(partsOf(leader).proposals.maxBytesPerMs);
  return { lab, leader, node, writeUntil, writeFor, isPaced };
}

test('slows overwrites until an emptied follower is level', async () => {
  const { leader, node, writeUntil, writeFor, isPaced } = await returnUnderWrites(5_000);
  const { engine, applier, snapshots } = partsOf(node);
  await writeUntil(() => engine.isDiscarded);
  const endMs = clock.monotonicMs() + 90_000;
  const commits: { atMs: number; index: number }[] = [];
  const longestMs = await writeUntil(() => {
    commits.push({ atMs: clock.monotonicMs(), index: partsOf(leader).raft.commitIndex });
    return (snapshots.installedCount > 0 && !isPaced()) || clock.monotonicMs() > endMs;
  });
  assert.not(isPaced());
  assert.is(snapshots.installedCount, 1);
  // Once a second, the leader checks whether the follower has what was committed at the check before. From
  // then on the writes outrun the link again, so the follower may never come closer than that.
  const { index } = commits.findLast(({ atMs }) => atMs <= clock.monotonicMs() - 1_500)!;
  assert.ok(applier.appliedIndex >= index, `${applier.appliedIndex} of ${index}`);
  assert.ok(longestMs < 2_000, `${longestMs} ms`);
  await writeFor(3_000);
  assert.not(isPaced());
});

test('delays no write that has little time when a follower is emptied', async () => {
  const { writeFor, isPaced } = await returnUnderWrites(1_500);
  await writeFor(3_000);
  assert.ok(isPaced());
  assert.ok((await writeFor(2_000)) >= 8);
});

test.run();
