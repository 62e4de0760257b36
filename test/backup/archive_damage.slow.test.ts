/** Tests that the archiver heals the loss of any one object, and that restores stay exact. */
import * as assert from 'uvu/assert';
import { readArchiveStatus } from '../../src/backup/archive/archive_lease.ts';
import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import {
  ArchiveAudit,
  AUDIT_INTERVAL_MS,
  ROUND_BYTES,
  ROUND_OBJECTS,
} from '../../src/backup/archiver/archive_audit.ts';
import { pruneArchive } from '../../src/backup/archiver/retention.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { type ClusterLab, WAIT_MS, withLab } from '../node/cluster_lab.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import {
  archiveOnce,
  keyNames,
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

/** One minute on the archiver's accelerated clock. */
const MINUTE_MS = 3_000;
const DAY_MS = 86_400_000;
const FAULTS = ['gone', 'damaged'] as const;
const KEYS = keyNames(0, 5);

const namesOf = (target: MemoryTarget, pattern: RegExp): string[] =>
  [...target.objects.keys()].filter((name) => pattern.test(name)).sort();
const copyOf = (target: MemoryTarget): MemoryTarget => new MemoryTarget(new Map(target.objects));

function inflict(target: MemoryTarget, name: string, fault: (typeof FAULTS)[number]): void {
  const { bytes, modifiedMs } = target.objects.get(name)!;
  const flipped = bytes.map((byte, at) => (at === bytes.length >> 1 ? byte ^ 1 : byte));
  if (fault === 'gone') target.objects.delete(name);
  else target.objects.set(name, { bytes: flipped, modifiedMs });
}

/** Archives `KEYS`: a snapshot, two segments, another snapshot and three segments. */
async function buildArchive(lab: ClusterLab): Promise<MemoryTarget> {
  const target = new MemoryTarget();
  await archiveOnce(target, new LabSource(lab), KEYS.slice(0, 2));
  const running = startArchiver(target, new LabSource(lab), { snapshotEveryMs: 1 });
  await until(() => namesOf(target, /\.snapshot$/).length === 2, 'the second snapshot', WAIT_MS);
  await running.stop();
  await archiveOnce(target, new LabSource(lab), KEYS.slice(2));
  return target;
}

test('restores exact data, or refuses and lists what remains, when any backup object is lost', () =>
  withLab(1, async (lab) => {
    const sound = await buildArchive(lab);
    const liveLog = namesOf(sound, /\.log$/).slice(2);
    for (const name of sound.objects.keys())
      for (const fault of FAULTS) {
        const target = copyOf(sound);
        inflict(target, name, fault);
        const at = liveLog.indexOf(name);
        if (at < 0) {
          assert.equal((await restoreKeys(target)).keys, KEYS, `${name} ${fault}`);
          continue;
        }
        const { message } = await failureOf(restoreKeys(target));
        const revision = Number(/use --revision (\d+)/.exec(message)?.[1]);
        assert.equal((await restoreKeys(target, { revision })).keys, KEYS.slice(0, 2 + at), message);
        const timeMs = (await readArchiveStatus(target))!.progress!.confirmedMs;
        assert.match((await failureOf(restoreKeys(target, { timeMs }))).message, 'cannot restore to');
        assert.is((await problemsOf(target)).length, 1, `${name} ${fault}`);
        if (fault === 'gone') assert.match((await statusProblems(target)).join(), 'missing or damaged');
      }
  }));

test('names the corrupt snapshot when a restore falls back to an older one', () =>
  withLab(1, async (lab) => {
    const target = await buildArchive(lab);
    const part = namesOf(target, /\.part$/).at(-1)!;
    inflict(target, part, 'damaged');
    const { keys, notes } = await restoreKeys(target);
    assert.equal([keys, notes], [KEYS, [`skipped an unusable object: ${part}: checksum mismatch`]]);
  }));

for (const when of ['runs', 'is stopped'])
  test(`repairs the backup within a minute when an object is lost while the archiver ${when}`, () =>
    withLab(1, async (lab) => {
      const sound = await buildArchive(lab);
      const logs = namesOf(sound, /\.log$/);
      const newest = [/\.snapshot$/, /\.part$/].map((kind) => namesOf(sound, kind).at(-1)!);
      for (const name of [logs[0]!, ...logs.slice(-2), ...newest, 'history.1', 'leases/'])
        for (const fault of FAULTS) {
          const target = copyOf(sound);
          const lose = (): void => inflict(target, namesOf(target, RegExp(name)).at(-1)!, fault);
          if (when !== 'runs') lose();
          const running = startArchiver(target, new LabSource(lab));
          const { archiver } = running;
          if (when === 'runs') {
            await waitForAudit(target);
            lose();
          }
          // At a start, records and leases are written anew, and a lost old segment looks like any other gap.
          const leavesNoTrace =
            name === 'history.1' || (fault === 'gone' && [logs[0], 'leases/'].includes(name));
          if (when === 'runs' || !leavesNoTrace) {
            const isReported = async (): Promise<boolean> =>
              (await readArchiveStatus(target))?.damage !== undefined;
            await until(isReported, `${name} ${fault}`, MINUTE_MS);
            assert.ok(archiver.damageCount > 0);
          }
          if (name === logs[0]) await until(() => archiver.progress?.gaps === 1, 'the gap', MINUTE_MS);
          const isHealed = async (): Promise<boolean> =>
            archiver.problem === '' &&
            (await new ArchiveReader(target).plan().catch(refusalOnly)) !== undefined &&
            (await problemsOf(target, true)).length === 0 &&
            archiver.progress !== undefined;
          await until(isHealed, `healing of ${name} ${fault}`, MINUTE_MS);
          await running.stop();
          assert.equal(await restoreKeys(target), { keys: KEYS, notes: [] }, `${name} ${fault}`);
        }
    }));

function refusalOnly(error: unknown): undefined {
  if (!(error instanceof KvError) || error.code !== 'NOT_FOUND') throw error;
  return undefined;
}

/** Waits until the archiver has listed the archive twice, so it has opened a generation and audited it. */
async function waitForAudit(target: MemoryTarget): Promise<void> {
  const before = target.listings.length;
  await until(() => target.listings.slice(before).filter((prefix) => prefix === 'parts/').length >= 2);
}

test('returns one of two active archivers to standby after their lease object is deleted', () =>
  withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const first = startArchiver(target, new LabSource(lab));
    await waitForCatchUp(lab, first, target);
    const [name] = namesOf(target, /^leases/);
    const lease = JSON.parse(Buffer.from(target.objects.get(name!)!.bytes).toString());
    await target.put(name!, Buffer.from(JSON.stringify({ ...lease, id: 'second', sha256: undefined })));
    await until(() => first.archiver.state === 'standby', 'the first to stand by', MINUTE_MS);
    await first.stop();
    assert.ok(first.logger.messagesAt('warn').includes('another archiver has taken the lease'));
  }));

test("reports a failure until a new snapshot exists when an idle store's only one is lost", () =>
  withLab(1, async (lab) => {
    await put(lab, KEYS);
    const target = new MemoryTarget();
    const running = startArchiver(target, new LabSource(lab));
    await waitForCatchUp(lab, running, target);
    target.beforePut = (name) => {
      if (name.endsWith('.part')) throw new KvError('NO_SPACE', 'full');
    };
    for (const name of namesOf(target, /^(generations|parts)/)) target.objects.delete(name);
    const says = async (): Promise<boolean> =>
      /taking a new snapshot/.test((await statusProblems(target)).join());
    await until(says, 'the status to say so', MINUTE_MS);
    assert.match(running.archiver.problem, 'taking a new snapshot');
    target.beforePut = () => undefined;
    await until(async () => (await statusProblems(target)).length === 0, 'healing', WAIT_MS);
    await running.stop();
    assert.equal((await restoreKeys(target)).keys, KEYS);
    assert.is(namesOf(target, /history/).length, 2);
  }));

test('rewrites the only snapshot of an idle store before a bucket lifecycle rule expires it', () =>
  withLab(1, async (lab) => {
    await put(lab, KEYS);
    const target = new MemoryTarget();
    const running = startArchiver(target, new LabSource(lab), { keepMs: 7 * DAY_MS });
    await waitForCatchUp(lab, running, target);
    const nowMs = testPorts.clock.wallMs();
    const names = namesOf(target, /^(generations|parts)/);
    for (const name of names)
      target.objects.set(name, { ...target.objects.get(name)!, modifiedMs: nowMs - 2 * DAY_MS });
    await until(
      () => names.every((name) => target.objects.get(name)!.modifiedMs >= nowMs),
      'a rewrite',
      MINUTE_MS,
    );
    await running.stop();
    assert.is(running.archiver.damageCount, 0);
    assert.equal((await restoreKeys(target)).keys, KEYS);
  }));

test('keeps an intact snapshot when retention runs and the newer ones are corrupt', () =>
  withLab(1, async (lab) => {
    const target = await buildArchive(lab);
    const running = startArchiver(target, new LabSource(lab), { snapshotEveryMs: 1 });
    await until(() => namesOf(target, /\.snapshot$/).length === 3, 'the third snapshot', WAIT_MS);
    await running.stop();
    for (const part of namesOf(target, /\.part$/).slice(1)) inflict(target, part, 'damaged');
    await auditOf(target).run(new AbortController().signal);
    await pruneArchive(target, { keepMs: 1, nowMs: testPorts.clock.wallMs() + DAY_MS });
    assert.equal(await restoreKeys(target), { keys: KEYS, notes: [] });
  }));

const auditOf = (target: MemoryTarget, rereadBytesPerDay?: number): ArchiveAudit =>
  new ArchiveAudit({
    rereadBytesPerDay,
    ...{ target, ports: testPorts, seal: { compress: false, random: testPorts.random } },
    ...{ snapshotEveryMs: DAY_MS, keepMs: undefined, onDamage: () => undefined },
  });

test('verifies a bounded amount of the backup per round and every object eventually', () =>
  withLab(1, async (lab) => {
    const target = new MemoryTarget();
    await archiveOnce(target, new LabSource(lab), keyNames(0, 12));
    const [get, list] = [target.get.bind(target), target.list.bind(target)];
    let reads: string[] = [];
    target.get = (name) => {
      if (name.endsWith('.log')) reads.push(name);
      return get(name);
    };
    target.list = async function* (prefix) {
      for await (const object of list(prefix))
        yield object.name.endsWith('.log') ? { ...object, sizeBytes: ROUND_BYTES / 2 } : object;
    };
    const audit = auditOf(target);
    const seen = new Set<string>();
    for (let round = 0; round < 7; round++) {
      reads = [];
      await audit.run(new AbortController().signal);
      assert.ok(reads.length <= Math.min(2, ROUND_OBJECTS), `${reads.length} segments`);
      for (const name of reads) seen.add(name);
    }
    assert.is(seen.size, 12);
    for (const [bytesPerDay, expected] of [
      [0, 0],
      [(ROUND_BYTES / 8) * (DAY_MS / AUDIT_INTERVAL_MS), 2],
    ]) {
      reads = [];
      const frugal = auditOf(target, bytesPerDay);
      for (let round = 0; round < 8; round++) await frugal.run(new AbortController().signal);
      assert.is(reads.length, expected);
    }
  }));

test.run();
