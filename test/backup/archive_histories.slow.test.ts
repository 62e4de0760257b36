/** Tests that an archive keeps histories apart, and that a restore never picks the wrong one in silence. */
import * as assert from 'uvu/assert';
import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import type { RestorePoint } from '../../src/backup/archive/restore_plan.ts';
import { readArchivedPast } from '../../src/backup/archived_past.ts';
import { pruneArchive } from '../../src/backup/archiver/retention.ts';
import { restoreToPointInTime } from '../../src/node/offline/restore.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { ClusterLab, WAIT_MS } from '../node/cluster_lab.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import {
  archiveOnce,
  LabSource,
  MemoryTarget,
  problemsOf,
  put,
  restoreKeys,
  startArchiver,
  statusProblems,
  waitForCatchUp,
} from './archive_lab.ts';

useVirtualTime();

const YEAR_MS = 365 * 86_400_000;
const labs: ClusterLab[] = [];
test.after.each(async () => {
  for (const lab of labs.splice(0)) await lab.stop();
});

/** Starts a node alone. All that start empty have the same cluster id and the same first term. */
async function start(disk = new MemoryDisk(), hidesLineage = false): Promise<LabSource> {
  const lab = await ClusterLab.start(1, {}, new Map([[1, disk]]));
  labs.push(lab);
  return Object.assign(new LabSource(lab), { hidesLineage });
}

/** Returns a node with the key `base`, and a copy of its disk. */
async function startWithCopy(hidesLineage = false): Promise<[LabSource, MemoryDisk]> {
  const { lab } = await start();
  await put(lab, ['base']);
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  const copy = disk.fork();
  return [await start(disk, hidesLineage), copy];
}

async function restoreNode(target: MemoryTarget, moment: RestorePoint, bumpRevision = 1_000) {
  const disk = new MemoryDisk();
  const members = [{ id: 1, peerAddress: 'memory:1', clientAddress: 'client:1' }];
  const { config } = ClusterLab.create(1, {}, 1);
  const options = { disk, path: 'node-1', ports: testPorts, config, nodeId: 1, members, bumpRevision };
  const { result } = await readArchivedPast({ target, ports: testPorts }, moment, (past) =>
    restoreToPointInTime(options, past),
  );
  return { disk, revision: result.revision };
}

const keysOf = async (target: MemoryTarget, moment: RestorePoint = {}): Promise<string[]> =>
  (await restoreKeys(target, moment)).keys;
const generationsOf = async (target: MemoryTarget): Promise<number[]> =>
  (await new ArchiveReader(target).coverage()).stretches.map(({ generation }) => generation.number);
const pruneAll = (target: MemoryTarget): Promise<string[]> =>
  pruneArchive(target, { keepMs: 1, nowMs: testPorts.clock.wallMs() + YEAR_MS });

/** Archives one more write and a snapshot after it. */
async function addSnapshot(target: MemoryTarget, source: LabSource, key: string): Promise<void> {
  await put(source.lab, [key]);
  const running = startArchiver(target, source, { snapshotEveryMs: 1 });
  await until(() => running.logger.messagesAt('info').includes('archived a snapshot'), 'a snapshot', WAIT_MS);
  await running.stop();
}

for (const hidesLineage of [false, true]) {
  const nodes = hidesLineage ? 'without marks' : 'with marks';

  for (const logged of [[], ['a1', 'a2']])
    test(`starts a new backup generation when a cluster ${nodes} is recreated (${logged.length} segments)`, async () => {
      const target = new MemoryTarget();
      const first = await start(undefined, hidesLineage);
      await put(first.lab, ['a0']);
      await archiveOnce(target, first, logged);
      const second = await start(undefined, hidesLineage);
      await put(second.lab, ['b0', 'b1', 'b2', 'b3']);
      await archiveOnce(target, second, ['b4']);
      const refusal = await failureOf(restoreKeys(target));
      assert.match(refusal.message, /2 unrelated histories.*add --generation 1;.*add --generation 2$/s);
      assert.is((await failureOf(restoreKeys(target, { revision: 2 }))).code, 'INVALID_ARGUMENT');
      assert.match((await statusProblems(target)).join(), '2 unrelated histories');
      assert.equal(await keysOf(target, { generation: '1' }), ['a0', ...logged]);
      assert.equal(await keysOf(target, { generation: '2' }), ['b0', 'b1', 'b2', 'b3', 'b4']);
      assert.equal(await problemsOf(target), []);
    });

  test(`starts a new backup generation when a node ${nodes} is rolled back during archiving`, async () => {
    const target = new MemoryTarget();
    const [source, copy] = await startWithCopy(hidesLineage);
    const running = startArchiver(target, source);
    await waitForCatchUp(source.lab, running, target);
    await put(source.lab, ['a1']);
    await waitForCatchUp(source.lab, running, target);
    const { lab } = await start(copy);
    await put(lab, ['b1', 'b2']);
    source.lab = lab;
    await until(async () => (await generationsOf(target)).length === 2, 'a new generation', WAIT_MS);
    await running.stop();
    assert.equal(await keysOf(target, { generation: '1' }), ['a1', 'base']);
    assert.equal(await keysOf(target, { generation: '2' }), ['b1', 'b2', 'base']);
    if (hidesLineage) return;
    const { keys, notes } = await restoreKeys(target);
    assert.equal(keys, ['b1', 'b2', 'base']);
    assert.match(notes.join('\n'), /^using generation 2 .*\ngeneration 1 .* lacks.*--generation 1$/);
  });

  test(`continues a backup that has no history records when a node ${nodes} only restarted`, async () => {
    for (const logged of [[], ['a1']]) {
      const target = new MemoryTarget();
      const [source] = await startWithCopy(true);
      await archiveOnce(target, source, logged);
      for (const name of [...target.objects.keys()])
        if (name.includes('history')) target.objects.delete(name);
      await source.lab.stopNode(1);
      await archiveOnce(target, await start(source.lab.disks.get(1), hidesLineage), ['a2']);
      assert.equal(await generationsOf(target), [1]);
      assert.equal(await keysOf(target), [...logged, 'a2', 'base']);
    }
  });
}

test('starts a new backup generation when a machine is rolled back together with its memory', async () => {
  const target = new MemoryTarget();
  const [first, copy] = await startWithCopy();
  await archiveOnce(target, first, ['a1']);
  const second = await start(copy);
  await put(second.lab, ['b1', 'b2']);
  const request = { from: 1, archived: 0, maxBytes: 1, waitMs: 0 };
  const { lineage } = await first.page(request, new AbortController().signal);
  const page = second.page.bind(second);
  second.page = async (...args) => ({ ...(await page(...args)), lineage });
  await archiveOnce(target, second);
  assert.equal(await generationsOf(target), [1, 2]);
  assert.equal(await keysOf(target), ['b1', 'b2', 'base']);
});

test('treats a backup generation as restorable from its start to its end, idle time included', async () => {
  const target = new MemoryTarget();
  const source = await start();
  await put(source.lab, ['precious']);
  const running = startArchiver(target, source);
  await waitForCatchUp(source.lab, running, target);
  await sleep(50);
  const timeMs = testPorts.clock.wallMs();
  await until(() => running.archiver.progress!.confirmedMs > timeMs, 'the idle time to be confirmed');
  source.lab = (await start()).lab;
  await until(async () => (await generationsOf(target)).length === 2, 'a new generation', WAIT_MS);
  await running.stop();
  assert.equal(await keysOf(target, { generation: '1', timeMs }), ['precious']);
  const isRefused = async (): Promise<void> =>
    assert.match(
      (await failureOf(restoreKeys(target, { generation: '2', timeMs }))).message,
      'cannot restore to',
    );
  await isRefused();
  assert.ok((await new ArchiveReader(target).coverage()).stretches[1]!.fromMs > timeMs, 'as status shows it');
  for (const name of [...target.objects.keys()]) if (name.includes('history')) target.objects.delete(name);
  await isRefused();
});

test('picks the backup generation that was live at the target time after an earlier restore', async () => {
  const target = new MemoryTarget();
  await archiveOnce(target, await start(), ['a1', 'a2']);
  const timeMs = (await new ArchiveReader(target).plan()).to.timeMs;
  const { disk } = await restoreNode(target, { revision: 2 });
  await archiveOnce(target, await start(disk), ['b1']);
  assert.equal(await keysOf(target), ['a1', 'b1']);
  assert.equal(await keysOf(target, { timeMs }), ['a1', 'a2']);
  assert.not.match((await statusProblems(target)).join(), 'unrelated');
});

test('links a restored cluster to a backup generation that has no history markers', async () => {
  const target = new MemoryTarget();
  await archiveOnce(target, await start(undefined, true), ['a1']);
  await archiveOnce(target, await start((await restoreNode(target, {})).disk), ['b1']);
  assert.equal(await keysOf(target), ['a1', 'b1']);
});

test('raises the revision above every backup generation when an earlier point is restored', async () => {
  const target = new MemoryTarget();
  await archiveOnce(target, await start(), ['a1', 'a2']);
  const restored = await restoreNode(target, {});
  assert.is(restored.revision, 1_003);
  await archiveOnce(target, await start(restored.disk), ['b1', 'b2']);
  assert.is((await restoreNode(target, { revision: 2 })).revision, 2_002);
  assert.is((await restoreNode(target, { generation: '1' }, 0)).revision, 1_005);
});

test("does not fill a backup's lost end from another generation with the same revisions", async () => {
  const target = new MemoryTarget();
  const [first, copy] = await startWithCopy();
  await archiveOnce(target, first, ['a1', 'a2']);
  await archiveOnce(target, await start(copy), ['b1']);
  target.objects.delete([...target.objects.keys()].findLast((name) => name.endsWith('.log'))!);
  assert.match((await failureOf(restoreKeys(target, { revision: 3 }))).message, 'cannot restore to');
  assert.match((await failureOf(restoreKeys(target))).message, 'use --generation 2 --revision 2');
});

test('retains the last state of a backup generation unless a later one continues it', async () => {
  const target = new MemoryTarget();
  await archiveOnce(target, await start(), ['other']);
  await archiveOnce(target, await start(), ['a1', 'a2']);
  await archiveOnce(target, await start((await restoreNode(target, { generation: '2', revision: 2 })).disk), [
    'b1',
  ]);
  const last = await start((await restoreNode(target, { generation: '3' })).disk);
  await archiveOnce(target, last);
  for (const key of ['c1', 'c2']) await addSnapshot(target, last, key);
  await pruneAll(target);
  assert.equal(await generationsOf(target), [1, 2, 4]);
  assert.equal(await keysOf(target, { generation: '1' }), ['other']);
  assert.equal(await keysOf(target, { generation: '2' }), ['a1', 'a2']);
  for (const name of [...target.objects.keys()]) if (name.includes('/00000001-')) target.objects.delete(name);
  assert.equal(
    await keysOf(target),
    ['a1', 'b1', 'c1', 'c2'],
    'the pruned generation still links the others',
  );
});

function deleteObjects(target: MemoryTarget, pattern: RegExp): void {
  for (const name of [...target.objects.keys()]) if (pattern.test(name)) target.objects.delete(name);
}

for (const isContinued of [false, true])
  test(`reports an old backup generation that lost its only snapshot when the next is ${isContinued ? 'restored from it' : 'unrelated'}`, async () => {
    const target = new MemoryTarget();
    const first = await start();
    await put(first.lab, ['a1']);
    await archiveOnce(target, first);
    await archiveOnce(target, await start(isContinued ? (await restoreNode(target, {})).disk : undefined));
    deleteObjects(target, /^generations\/00000001-.*\.(snapshot|log)$/);
    for (const problems of [await problemsOf(target), await statusProblems(target)])
      assert.match(
        problems.join(),
        /no usable snapshot.* generations\/00000001-\w+\/ and parts\/[\w-]+\/(,|$)/,
      );
    deleteObjects(target, /\/00000001-/);
    assert.equal(await problemsOf(target), []);
  });

test('suggests a working remedy when only the lease is left of the newest backup generation', async () => {
  const target = new MemoryTarget();
  const source = await start();
  await archiveOnce(target, source, ['a1']);
  await archiveOnce(target, await start(), ['other']);
  deleteObjects(target, /\/00000002-/);
  const { message } = await failureOf(restoreKeys(target));
  for (const report of [message, (await problemsOf(target)).join(), (await statusProblems(target)).join()])
    assert.match(report, /no usable snapshot.*stop the archivers.* leases\//);
  deleteObjects(target, /^leases\//);
  assert.equal([await keysOf(target), await problemsOf(target)], [['a1'], []]);
  await archiveOnce(target, source, ['a2']);
  assert.equal([await keysOf(target), await problemsOf(target)], [['a1', 'a2'], []]);
});

test('lists the backup generations by cluster history when a restore is ambiguous', async () => {
  const target = new MemoryTarget();
  await archiveOnce(target, await start(), ['a1']);
  await archiveOnce(target, await start(), ['other']);
  await archiveOnce(target, await start((await restoreNode(target, { generation: '1' })).disk));
  const { message } = await failureOf(restoreKeys(target));
  assert.equal(message.match(/(?<=[:;] )(history|generation) \w/g), [
    'history A',
    'generation 2',
    'history B',
    'generation 1',
    'generation 3',
  ]);
});

test('reports an error on a standby archiver when the active one backs up another cluster', async () => {
  const target = new MemoryTarget();
  const source = await start();
  const active = startArchiver(target, source);
  await waitForCatchUp(source.lab, active, target);
  const [same, other] = [startArchiver(target, source), startArchiver(target, await start())];
  await until(() => other.archiver.problem !== '' && same.archiver.state === 'standby', 'both to stand by');
  assert.match(other.archiver.problem, 'archives another cluster');
  assert.is(same.archiver.problem, '');
  await Promise.all([same.stop(), other.stop()]);
  await active.stop();
});

test.run();
