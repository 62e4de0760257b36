/**
 * Simulates another program that fills a node's disk before an arbitrary disk operation and frees the space
 * later. The node must survive, whether it was writing the log, a table, a manifest or a snapshot. It rejects
 * writes, serves reads, and resumes once space is free.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { spreadOrder } from '../storage/trees/crash_harness.ts';
import { timeBudgetMs } from '../support/budget.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, WAIT_MS } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const SPEEDUP = 50;
const BUDGET_MS = timeBudgetMs(15_000, 'KVORUM_CRASH_MS');
const MIN_RUNS = 6;
const CONFIG = {
  raft: { snapshotChunkBytes: 64 * KIB },
  storage: {
    memtableSizeBytes: MIB,
    checkpointLogBytes: MIB,
    logRetainBytes: 0,
    segmentSizeBytes: 256 * KIB,
    preallocateBytes: 16 * KIB,
  },
  node: { historyRevisions: 8 },
} satisfies ConfigInput;

/** Retries a put until it succeeds. Returns the number of rejected attempts. */
async function putWithRetry(node: LabNode, key: string, value: string): Promise<number> {
  for (let refused = 0; ; refused++) {
    try {
      await node.store.put(key, value);
      return refused;
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      const { is, reason } = node.ended;
      assert.is(is, false, `${key}: the node ended: ${reason?.stack}, ${String(reason?.cause)}`);
      assert.ok(['NO_SPACE', 'TIMEOUT', 'OVERLOADED'].includes(error.code), `${key}: ${error.message}`);
      await new Promise((resolve) => setImmediate(resolve));
    }
  }
}

for (const copyOnWrite of [false, true]) {
  test(`resumes once space is free when the disk fills at any operation (copy on write: ${copyOnWrite})`, async () => {
    const run = async (at: number): Promise<number> => {
      const disk = new MemoryDisk();
      disk.copyOnWrite = copyOnWrite;
      await using lab = await ClusterLab.start(1, CONFIG, new Map([[1, disk]]), SPEEDUP);
      const node = lab.node(1);
      const before = disk.operations;
      if (at > 0) disk.takeSpaceAt(at, (at % 7) * 10 * KIB);
      const timer = testPorts.timers.every(60, () => disk.freeSpace());
      try {
        for (let i = 0; i < 60; i++) await putWithRetry(node, `k${i % 20}`, `${i}`.padEnd(60 * KIB, '.'));
      } finally {
        timer.cancel();
      }
      const operations = disk.operations - before;
      for (let i = 40; i < 60; i++)
        assert.is(text(await node.store.get(`k${i % 20}`))?.trimEnd(), `${i}`.padEnd(60 * KIB, '.'));
      assert.is(node.ended.is, false);
      return operations;
    };
    const total = await run(0);
    const started = performance.now();
    let runs = 0;
    for (const at of spreadOrder(total)) {
      if (runs >= MIN_RUNS && performance.now() - started > BUDGET_MS) break;
      await run(at).catch((error: unknown) => {
        throw new Error(`room taken at operation ${at} of ${total}: ${String((error as Error).stack)}`);
      });
      runs++;
    }
  });
}

test('a follower catches up when its disk is briefly full at any step of a snapshot installation', async () => {
  await using lab = await ClusterLab.start(3, CONFIG, new Map(), SPEEDUP);
  const leader = await lab.leader();
  const { id } = lab.follower(leader);
  const disk = lab.disks.get(id)!;
  const firstSegment = async (): Promise<number> =>
    Math.min(
      ...(await lab.disks.get(leader.id)!.list(`node-${leader.id}/log`)).map((name) =>
        Number.parseInt(name, 16),
      ),
    );
  const started = performance.now();
  let runs = 0;
  for (; runs < MIN_RUNS || performance.now() - started < BUDGET_MS; runs++) {
    lab.crash(id);
    const first = await firstSegment();
    await until(
      async () => {
        for (let i = 0; i < 5; i++) await leader.store.put(`k/${i}`, `${runs}/${i}`.padEnd(60 * KIB, '.'));
        return (await firstSegment()) > first + 3;
      },
      'the log to be cut',
      WAIT_MS,
    );
    disk.copyOnWrite = runs % 2 === 0;
    const node = await lab.startNode(id);
    disk.takeSpaceAt(1 + ((runs * 7) % 60), (runs % 5) * 30 * KIB);
    const timer = testPorts.timers.every(100, () => disk.freeSpace());
    try {
      const { appliedIndex } = leader.node.service.status();
      await until(
        () => node.ended.is || node.node.service.status().appliedIndex >= appliedIndex,
        'the follower to catch up',
        WAIT_MS,
      );
      assert.is(node.ended.is, false, `run ${runs}: ${String(node.ended.reason)}`);
    } finally {
      timer.cancel();
      disk.makeSpace();
    }
  }
});

test.run();
