/**
 * Tests the archiver against real nodes: it loses no entries, detects gaps immediately, and only one of
 * several archivers is active.
 */
import * as assert from 'uvu/assert';
import { ArchiveLease, readArchiveStatus } from '../../src/backup/archive/archive_lease.ts';
import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import { encryptionKeyOf } from '../../src/backup/archive/sealed_object.ts';
import { healthOf } from '../../src/backup/archive_health.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { ClusterLab, WAIT_MS, withLab } from '../node/cluster_lab.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import {
  archivedPuts,
  keyNames,
  LabSource,
  MemoryTarget,
  problemsOf,
  put,
  startArchiver,
  waitForCatchUp,
} from './archive_lab.ts';

useVirtualTime();

test('archives every write once and in order across archiver restarts and leader changes', async () => {
  await withLab(3, async (lab) => {
    const target = new MemoryTarget();
    const source = new LabSource(lab);
    await put(lab, keyNames(0, 5));
    const first = startArchiver(target, source);
    await waitForCatchUp(lab, first, target);
    const { revision } = (await new ArchiveReader(target).plan()).snapshot;
    assert.is(revision, 6, 'named by what it holds');
    await put(lab, keyNames(5, 20));
    const leader = await lab.leader();
    await leader.node.service.moveLeader(0);
    await put(lab, keyNames(20, 30));
    await first.stop();
    assert.ok((await readArchiveStatus(target))?.released);
    await put(lab, keyNames(30, 40));
    const second = startArchiver(target, source);
    await put(lab, keyNames(40, 50));
    await waitForCatchUp(lab, second, target);
    await second.stop();
    assert.equal(await archivedPuts(target), keyNames(5, 50));
    const coverage = await new ArchiveReader(target).coverage();
    assert.is(coverage.stretches.length, 1);
    assert.equal(await problemsOf(target), []);
  });
});

test('reports an unreachable or full backup target, keeps running and loses no write', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const running = startArchiver(target, new LabSource(lab));
    await waitForCatchUp(lab, running, target);
    target.outageError = new KvError('NO_SPACE', 'the disk of the backup is full');
    await put(lab, keyNames(0, 30));
    await until(() => running.archiver.progress?.problem !== '', 'the problem to be known', WAIT_MS);
    assert.match(running.archiver.progress?.problem ?? '', /the disk of the backup is full/);
    await until(() => (running.archiver.progress?.waitingBytes ?? 0) > 0, 'entries to wait', WAIT_MS);
    await put(lab, keyNames(30, 40));
    target.outageError = undefined;
    await waitForCatchUp(lab, running, target);
    assert.is(running.archiver.progress?.problem, '');
    await running.stop();
    assert.equal(await archivedPuts(target), keyNames(0, 40));
    assert.ok(running.logger.messagesAt('warn').includes('cannot write to the archive'));
  });
});

test('runs one of two archivers and fails over when it exits or is partitioned', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const source = new LabSource(lab);
    const one = startArchiver(target, source);
    await waitForCatchUp(lab, one, target);
    const two = startArchiver(target, source);
    await until(() => two.archiver.state === 'standby', 'the second to stand by', WAIT_MS);
    await put(lab, keyNames(0, 5));
    await waitForCatchUp(lab, one, target);
    await one.stop();
    await until(() => two.archiver.state === 'archiving', 'the second to take over', WAIT_MS);

    // The active archiver loses access to the target, while its successor can still reach it.
    const cutOff = new MemoryTarget(target.objects);
    await two.stop();
    const three = startArchiver(cutOff, source);
    await until(() => three.archiver.state === 'archiving', 'the third to work', WAIT_MS);
    cutOff.outageError = new KvError('UNAVAILABLE', 'cut off');
    const four = startArchiver(target, source);
    await until(() => four.archiver.state === 'archiving', 'the fourth to take the lease', WAIT_MS);
    await put(lab, keyNames(5, 10));
    cutOff.outageError = undefined;
    await until(() => three.archiver.state === 'standby', 'the third to notice', WAIT_MS);
    await waitForCatchUp(lab, four, target);
    await Promise.all([three.stop(), four.stop()]);
    const { stretches, gaps } = await new ArchiveReader(target).coverage();
    assert.equal([stretches.length, gaps.length], [1, 0]);
    assert.equal(await archivedPuts(target), keyNames(0, 10));
  });
});

test('excludes a second archiver by a cluster lock when the target ignores conditional writes', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    target.isConditional = false;
    const { store } = await lab.leader();
    const lock = async (signal: AbortSignal) => {
      const held = await store.lock('backup', { signal });
      return { signal: held.signal, release: () => held.release() };
    };
    const one = startArchiver(target, new LabSource(lab), { lock });
    await until(() => one.archiver.state === 'archiving', 'the first to work', WAIT_MS);
    const two = startArchiver(target, new LabSource(lab), { lock });
    await until(
      () => two.logger.messagesAt('warn').some((line) => line.includes('a cluster lock')),
      'the warning',
      WAIT_MS,
    );
    assert.is(two.archiver.state, 'starting');
    await one.stop();
    await until(() => two.archiver.state === 'archiving', 'the second to take over', WAIT_MS);
    await two.stop();
  });
});

test('archives only while holding the lock and the lease when the target rejects conditional writes', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    target.putIfAbsent = async () => Promise.reject(new KvError('INVALID_ARGUMENT', 'not implemented'));
    let locks = 0;
    // The first lock is lost before the lease is written.
    const lock = async () => ({
      signal: ++locks === 1 ? AbortSignal.abort() : new AbortController().signal,
      release: async () => Promise.reject(new KvError('UNAVAILABLE', 'no leader')),
    });
    const locksAtWrites: number[] = [];
    target.beforePut = (name) => {
      if (/^(generations|parts)\//.test(name)) locksAtWrites.push(locks);
    };
    const running = startArchiver(target, new LabSource(lab), { lock });
    await waitForCatchUp(lab, running, target);
    await running.stop();
    assert.is(locksAtWrites[0], 2);
    assert.match(running.logger.messagesAt('warn').join(), /lacks conditional writes/);
  });
});

test('starts only one archiver when two without a shared lock write the same lease object', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    target.isConditional = false;
    const lock = async () => ({ signal: new AbortController().signal, release: async () => undefined });
    const both = [1, 2].map(() => startArchiver(target, new LabSource(lab), { lock }));
    await until(() => both.some(({ archiver }) => archiver.state === 'standby'), 'one to stand by', WAIT_MS);
    await waitForCatchUp(lab, both.find(({ archiver }) => archiver.state !== 'standby')!, target);
    assert.is(both.filter(({ logger }) => logger.messagesAt('info').includes('archiving')).length, 1);
    await Promise.all(both.map(({ stop }) => stop()));
  });
});

test("renews the archiver's lease when old lease objects cannot be deleted", async () => {
  const target = new MemoryTarget();
  target.delete = async () => Promise.reject(new KvError('PERMISSION_DENIED', 'locked'));
  const { clock } = testPorts;
  const lease = new ArchiveLease({
    target,
    clock,
    id: 'a',
    holder: 'a',
    ttlMs: 1,
    onDamage: assert.unreachable,
  });
  for (let term = 1; term <= 5; term++) {
    await lease.tryAcquire(true);
    assert.ok(await lease.renew(undefined));
    await lease.release(undefined);
  }
});

test('reports a gap and takes a new snapshot when the log is truncated before it is archived', async () => {
  const storage = { logRetainBytes: 0, segmentSizeBytes: 64 * 1024, checkpointLogBytes: 1024 * 1024 };
  await using lab = await ClusterLab.start(1, { storage, backup: { retainLogBytes: 0 } }, new Map(), 50);
  const target = new MemoryTarget();
  const running = startArchiver(target, new LabSource(lab));
  await waitForCatchUp(lab, running, target);
  await running.stop();
  const { log } = lab.node(1).node.parts.storage;
  const archived = (await readArchiveStatus(target))?.progress?.index ?? 0;
  await until(
    async () => {
      await put(lab, keyNames(0, 20), 'v'.repeat(10_000));
      return log.firstIndex() > archived + 1;
    },
    'the log to be cut',
    WAIT_MS,
  );
  const again = startArchiver(target, new LabSource(lab));
  await waitForCatchUp(lab, again, target);
  const coverage = await new ArchiveReader(target).coverage();
  assert.equal([coverage.stretches.length, coverage.gaps.length], [2, 1]);
  assert.is(coverage.gaps[0]!.after.index, archived);
  const health = healthOf(coverage, await readArchiveStatus(target), {
    nowMs: testPorts.clock.wallMs(),
    maxLagMs: 60_000,
  });
  assert.equal(health.problems, ['there is 1 gap']);
  assert.ok(again.logger.messagesAt('warn').some((line) => line.includes('the backup has a gap')));
  await again.stop();
});

test('exits with an error and releases the lease when the archiver lacks the encryption key', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const random = testPorts.random;
    const key = encryptionKeyOf(random.bytes(32));
    const first = startArchiver(target, new LabSource(lab), { seal: { compress: false, key, random } });
    await waitForCatchUp(lab, first, target);
    await first.stop();
    const without = startArchiver(target, new LabSource(lab));
    await until(() => without.archiver.state === 'stopped', 'it to end', WAIT_MS);
    const error = await failureOf(without.stop());
    assert.is(error.code, 'CONFIG_INVALID');
    assert.match(error.message, /encryptKeyFile/);
    assert.ok((await readArchiveStatus(target))?.released);
  });
});

test('continues the backup in a new generation after a restore', async () => {
  await withLab(1, async (before) =>
    withLab(1, async (restored) => {
      const target = new MemoryTarget();
      const source = new LabSource(before);
      const running = startArchiver(target, source);
      await put(before, keyNames(0, 5));
      await waitForCatchUp(before, running, target);
      source.lab = restored;
      source.clusterId = '77';
      await put(restored, keyNames(5, 10));
      await until(
        async () => (await new ArchiveReader(target).coverage()).stretches.at(-1)?.generation.number === 2,
        'the second generation',
        WAIT_MS,
      );
      await waitForCatchUp(restored, running, target);
      await running.stop();
      const { stretches } = await new ArchiveReader(target).coverage();
      assert.equal(
        stretches.map(({ generation }) => generation.number),
        [1, 2],
      );
      assert.not.equal(stretches[0]!.generation.clusterId, stretches[1]!.generation.clusterId);
      assert.equal(await problemsOf(target), []);
    }),
  );
});

test.run();
