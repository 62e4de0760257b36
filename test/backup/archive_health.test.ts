/** Tests the problems that `kvorum backup status` reports, and the Prometheus metrics. */
import * as assert from 'uvu/assert';
import { generationOf, segmentName, snapshotName } from '../../src/backup/archive/archive_format.ts';
import type { ArchiveStatus } from '../../src/backup/archive/archive_lease.ts';
import { coverageOf } from '../../src/backup/archive/coverage.ts';
import { healthOf } from '../../src/backup/archive_health.ts';
import { backupMetrics, serveBackupMetrics } from '../../src/cli/backup/backup_metrics.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { listingOf } from './archive_lab.ts';

const generation = generationOf(1, '7').name;
const snapshot = snapshotName({ generation, index: 5, revision: 5, timeMs: 1_000_000, leaseTerm: 1 });
const log = segmentName({
  generation,
  first: 6,
  last: 9,
  revision: 9,
  fromMs: 1_000_000,
  toMs: 1_010_000,
  leaseTerm: 1,
});
const progress = {
  ...{ generation, index: 9, revision: 9, clusterIndex: 9, confirmedMs: 2_000_000 },
  ...{ waitingBytes: 0, problem: '' },
};
const STATUS: ArchiveStatus = {
  ...{ term: 1, id: 'a', holder: 'host:1', ttlMs: 60_000, renewedMs: 2_000_000, released: false },
  progress,
};

const STANDBY = { state: 'standby', progress: undefined, problem: '', damageCount: 0 } as const;

const problems = (
  names: readonly string[],
  status: ArchiveStatus | undefined,
  nowMs = 2_010_000,
): readonly string[] =>
  healthOf(coverageOf(listingOf(names), { status }), status, { nowMs, maxLagMs: 120_000 }).problems;

test('reports a healthy backup when the archiver is alive and caught up, however idle the store', () => {
  assert.equal(problems([snapshot, log], STATUS), []);
  assert.is(
    healthOf(coverageOf(listingOf([snapshot, log]), { status: STATUS }), STATUS, { nowMs: 0, maxLagMs: 1 })
      .upToMs,
    2_000_000,
  );
});

test('lists each problem of an unhealthy backup in its status', () => {
  assert.equal(problems([], undefined), [
    'there is no snapshot: nothing can be restored',
    'no archiver has written to this location',
  ]);
  assert.equal(problems([snapshot, log], STATUS, 2_400_000), [
    'the archiver host:1 last renewed its lease 6 min 40 s ago',
    'the archive is 6 min 40 s behind',
  ]);
  assert.equal(problems([snapshot, log], { ...STATUS, released: true }), [
    'no archiver is running: the last one, host:1, was stopped',
  ]);
  const failing = { ...STATUS, progress: { ...progress, problem: 'the disk is full' } };
  assert.equal(problems([snapshot, log], failing), ['the disk is full']);
  const newer = { ...STATUS, progress: { ...progress, generation: generationOf(2, '8').name } };
  assert.ok(problems([snapshot, log], newer).includes('the newest generation has no snapshot yet'));
});

test("exposes the backup lag to Prometheus on the archiver's own listener", async () => {
  const text = backupMetrics(
    { ...STANDBY, state: 'archiving', progress: { ...progress, clusterIndex: 12 } },
    2_005_000,
  );
  assert.match(
    text,
    /^# HELP kvorum_backup_active .*\n# TYPE kvorum_backup_active gauge\nkvorum_backup_active 1\n/,
  );
  assert.match(text, /\nkvorum_backup_lag_seconds 5\n/);
  assert.match(text, /\nkvorum_backup_lag_entries 3\n/);
  assert.not.match(backupMetrics(STANDBY, 0), /^kvorum_backup_lag/m);
  const failing = backupMetrics({ ...STANDBY, problem: 'no cluster', damageCount: 2 }, 0);
  assert.match(failing, '\nkvorum_backup_failing 1\n');
  assert.match(failing, '\n# TYPE kvorum_backup_damage_total counter\nkvorum_backup_damage_total 2\n');
  const server = await serveBackupMetrics('127.0.0.1:0', STANDBY);
  const url = `http://127.0.0.1:${server.port}`;
  assert.match(await (await fetch(`${url}/metrics`)).text(), /kvorum_backup_active 0/);
  assert.is((await fetch(url)).status, 404);
  assert.is(await codeOf(serveBackupMetrics(`127.0.0.1:${server.port}`, STANDBY)), 'UNAVAILABLE');
  assert.is(await codeOf(serveBackupMetrics('9090', STANDBY)), 'INVALID_ARGUMENT');
  server.close();
});

test('reports the archiver as ready only when it is active or on standby without a problem', async () => {
  const views = [
    [STANDBY, 200],
    [{ ...STANDBY, state: 'archiving', progress }, 200],
    [{ ...STANDBY, state: 'archiving' }, 503],
    [{ ...STANDBY, state: 'archiving', progress, problem: 'permission denied' }, 503],
  ] as const;
  for (const [view, ready] of views) {
    const { port, close } = await serveBackupMetrics('127.0.0.1:0', view);
    const answers = await Promise.all(
      ['', '?ready'].map((query) => fetch(`http://127.0.0.1:${port}/metrics${query}`)),
    );
    close();
    assert.equal(
      answers.map(({ status }) => status),
      [200, ready],
    );
  }
});

test.run();
