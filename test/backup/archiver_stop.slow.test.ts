/** Tests what an archiver reports when it stops, and what its failed snapshots leave in the archive. */
import * as assert from 'uvu/assert';
import { PARTS, parsePart, parseSnapshot } from '../../src/backup/archive/archive_format.ts';
import { OF_TARGET } from '../../src/backup/archive/archive_target.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { type ClusterLab, WAIT_MS, withLab } from '../node/cluster_lab.ts';
import { SteppedPorts } from '../storage/stepped_ports.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import {
  archiveOnce,
  LabSource,
  MemoryTarget,
  problemsOf,
  put,
  type RunningArchiver,
  restoreKeys,
  startArchiver,
  waitForCatchUp,
} from './archive_lab.ts';

useVirtualTime();

const OUTAGE = new KvError('UNAVAILABLE', 'the location is gone', { details: OF_TARGET });

const claimsSuccess = ({ logger }: RunningArchiver): boolean =>
  logger.messagesAt('info').some((message) => message.includes('archived everything'));

const hasProblem = ({ archiver }: RunningArchiver, text: string): Promise<void> =>
  until(() => archiver.problem.includes(text), text, WAIT_MS);

/** Returns the indexes of the snapshots that have parts in the archive. */
const uploadsIn = ({ objects }: MemoryTarget): number[] => [
  ...new Set([...objects.keys()].flatMap((name) => parsePart(name)?.index ?? [])),
];

/** Makes every snapshot fail at its last step. Returns a function that counts the attempts. */
function failSnapshots(target: MemoryTarget): () => number {
  let attempts = 0;
  target.beforePut = (name) => {
    if (parseSnapshot(name) === undefined) return;
    attempts++;
    throw OUTAGE;
  };
  return () => attempts;
}

/** Writes until the condition holds, so that each attempt at a snapshot has another index. */
const writeUntil = (lab: ClusterLab, condition: () => boolean): Promise<void> =>
  until(() => put(lab, ['key']).then(condition), 'attempts at a snapshot', WAIT_MS);

test('fails when it stops with entries that it could not archive, and its successor archives them', async () => {
  await withLab(1, async (lab) => {
    const [target, source] = [new MemoryTarget(), new LabSource(lab)];
    const running = startArchiver(target, source);
    await waitForCatchUp(lab, running, target);
    target.outageError = OUTAGE;
    await put(lab, ['late']);
    await hasProblem(running, 'cannot write to the archive');
    assert.match((await failureOf(running.stop())).message, /incomplete.*the location is gone/);
    assert.not.ok(claimsSuccess(running));
    target.outageError = undefined;
    assert.ok(claimsSuccess(await archiveOnce(target, source)));
    assert.equal((await restoreKeys(target)).keys, ['late']);
  });
});

test('takes its first snapshot and fetches new entries without a pause when it is hurried', async () => {
  await withLab(1, async (lab) => {
    // No timer of this archiver fires.
    const ports = new SteppedPorts();
    const source = new LabSource(lab);
    const page = source.page.bind(source);
    let fetchedFrom = 0;
    source.page = (request, signal) => {
      if (request.maxBytes > 1) fetchedFrom = request.from;
      return page({ ...request, waitMs: 0 }, signal);
    };
    const running = startArchiver(new MemoryTarget(), source, { ports });
    const hurryUntil = (isDone: () => boolean): Promise<void> =>
      until(
        () => {
          running.archiver.hurry();
          return isDone();
        },
        'the hurried archiver',
        WAIT_MS,
      );
    await hurryUntil(() => !!running.archiver.progress?.snapshotIndex);
    const before = fetchedFrom;
    await put(lab, ['late']);
    await hurryUntil(() => fetchedFrom > before);
    await running.stop();
    assert.ok(claimsSuccess(running));
  });
});

test('gets the answer to a poll without waiting for a tick of the node', () =>
  withLab(1, async (lab) => {
    const { node, store } = await lab.leader();
    await store.put('a', 'b');
    const { applier, clock } = node.parts.replication;
    const startMs = clock.monotonicMs();
    const request = { from: applier.appliedIndex + 1, archived: 0, maxBytes: 1, waitMs: 0, reader: 'poll' };
    const { entries } = await node.service.archiveLog(request);
    assert.equal([entries, Math.floor(clock.monotonicMs() - startMs)], [[], 0]);
  }));

test('fails when it stops while the location is unwritable and it has nothing to archive', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const running = startArchiver(target, new LabSource(lab));
    await waitForCatchUp(lab, running, target);
    target.outageError = OUTAGE;
    assert.match((await failureOf(running.stop())).message, 'cannot release the lease');
    assert.not.ok(claimsSuccess(running));
  });
});

test('fails when it stops before the location has ever accepted its log', async () => {
  await withLab(1, async (lab) => {
    for (const prefix of ['probe/', 'leases/', 'generations/']) {
      const target = new MemoryTarget();
      target.beforePut = (name) => {
        if (name.startsWith(prefix)) throw OUTAGE;
      };
      const running = startArchiver(target, new LabSource(lab));
      await hasProblem(running, OUTAGE.message);
      assert.match((await failureOf(running.stop())).message, /incomplete.*the location is gone/, prefix);
      assert.not.ok(claimsSuccess(running), prefix);
    }
  });
});

test('succeeds when it stops with everything archived and the cluster is unreachable', async () => {
  await withLab(1, async (lab) => {
    const [target, source] = [new MemoryTarget(), new LabSource(lab)];
    const running = startArchiver(target, source);
    await waitForCatchUp(lab, running, target);
    source.page = () => Promise.reject(new KvError('UNAVAILABLE', 'no node runs'));
    await hasProblem(running, 'no node runs');
    await running.stop();
    assert.ok(claimsSuccess(running));
  });
});

test('warns instead of reporting success when it stops during its first snapshot', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const running = startArchiver(target, new LabSource(lab));
    await new Promise((resolve) => {
      target.beforePut = (name) => name.startsWith(PARTS) && resolve(running.stop());
    });
    assert.not.ok(claimsSuccess(running));
    assert.match(running.logger.messagesAt('warn').join(), 'cannot be restored');
    assert.ok(running.archiver.lacksSnapshot);
    assert.equal(uploadsIn(target), []);
  });
});

test('deletes the parts of failed snapshots, and fails when it stops without a snapshot', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const attempts = failSnapshots(target);
    const running = startArchiver(target, new LabSource(lab));
    await writeUntil(lab, () => attempts() >= 3);
    assert.ok(uploadsIn(target).length <= 1, `parts of the snapshots at ${uploadsIn(target)}`);
    assert.match((await failureOf(running.stop())).message, /incomplete.*a snapshot failed/);
    assert.equal([uploadsIn(target), claimsSuccess(running)], [[], false]);
  });
});

for (const hasSnapshot of [false, true])
  test(`deletes the parts that a killed archiver left of its ${hasSnapshot ? 'second' : 'first'} snapshot`, async () => {
    await withLab(1, async (lab) => {
      const [target, source] = [new MemoryTarget(), new LabSource(lab)];
      if (hasSnapshot) await archiveOnce(target, source);
      const complete = uploadsIn(target);
      const killed = new MemoryTarget(target.objects);
      killed.beforePut = (name) => {
        if (parseSnapshot(name) === undefined) return;
        killed.outageError = OUTAGE;
        throw OUTAGE;
      };
      const first = startArchiver(killed, source, { snapshotEveryMs: 1 });
      await writeUntil(lab, () => killed.outageError !== undefined);
      await failureOf(first.stop());
      const left = uploadsIn(target).at(-1)!;
      assert.equal(uploadsIn(target), [...complete, left]);
      await put(lab, ['later']);
      const second = startArchiver(target, source, { snapshotEveryMs: 1 });
      await until(() => (second.archiver.progress?.snapshotIndex ?? 0) > left, 'a snapshot', WAIT_MS);
      await second.stop();
      assert.equal(
        uploadsIn(target).filter((index) => index <= left),
        complete,
      );
      assert.equal(await problemsOf(target), []);
    });
  });

test('keeps the parts of a snapshot when its last write fails after it took effect', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    const write = target.put.bind(target);
    target.put = async (name, bytes) => {
      await write(name, bytes);
      if (parseSnapshot(name) !== undefined) throw OUTAGE;
    };
    await put(lab, ['kept']);
    const running = startArchiver(target, new LabSource(lab));
    await hasProblem(running, 'a snapshot failed');
    await failureOf(running.stop());
    assert.equal((await restoreKeys(target)).keys, ['kept']);
  });
});

test('postpones snapshots when it may not delete the failed ones', async () => {
  await withLab(1, async (lab) => {
    const target = new MemoryTarget();
    target.delete = () => Promise.reject(new KvError('PERMISSION_DENIED', 'write once'));
    const attempts = failSnapshots(target);
    const running = startArchiver(target, new LabSource(lab));
    await writeUntil(lab, () => running.archiver.problem.includes('cannot be deleted') || attempts() > 5);
    assert.match(running.archiver.problem, /cannot be deleted.*next attempt/);
    target.beforePut = () => undefined;
    await waitForCatchUp(lab, running, target);
    await running.stop();
  });
});

test.run();
