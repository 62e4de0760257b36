/**
 * Tests the alert rules on synthetic series with `promtool test rules`. A healthy cluster fires no alert, and
 * each fault fires the matching one.
 */
// needs: promtool
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { stringify } from 'yaml';
import { queue } from '../../../src/layers/queue.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { makeOverdue } from '../../api/overdue_schedule.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { PROMETHEUS_FOLDER } from './deploy_files.ts';

const MINUTES = 60;
const NODES = ['a', 'b', 'c'] as const;
const GB = 1e9;
const DAY = 86_400;

/**
 * Samples by series name and labels, one per minute, in promtool notation: `1x60` stays at 1, and `0+5x60`
 * grows by 5 per minute.
 */
type Values = Readonly<Record<string, string>>;

const steady = (value: number): string => `${value}x${MINUTES}`;
const growing = (by: number): string => `0+${by}x${MINUTES}`;

/** The metrics of a healthy node. */
const HEALTHY_METRICS: Values = {
  up: steady(1),
  kvorum_up: steady(1),
  kvorum_has_leader: steady(1),
  'kvorum_raft_members{role="voter"}': steady(3),
  'kvorum_raft_members{role="learner"}': steady(0),
  kvorum_raft_leader_changes_total: steady(1),
  kvorum_raft_proposals_committed_total: growing(6_000),
  kvorum_raft_proposals_failed_total: growing(0),
  'kvorum_alarms{type="nospace"}': steady(0),
  kvorum_import_unfinished: steady(0),
  kvorum_uptime_seconds: growing(60),
  'kvorum_log_fsync_duration_seconds_bucket{le="0.256"}': growing(1_000),
  'kvorum_log_fsync_duration_seconds_bucket{le="1.024"}': growing(1_000),
  'kvorum_log_fsync_duration_seconds_bucket{le="+Inf"}': growing(1_000),
  kvorum_apply_backlog_bytes: steady(1_000),
  kvorum_storage_damaged_tables: steady(0),
  kvorum_disk_free_bytes: steady(50 * GB),
  kvorum_disk_reserve_in_use: steady(0),
  kvorum_disk_stalled: steady(0),
  kvorum_healthy: steady(1),
  kvorum_revision: growing(6_000),
  kvorum_data_bytes: steady(10 * GB),
  'kvorum_certificate_expiry_time_seconds{use="clients"}': steady(300 * DAY),
  kvorum_audit_failing: steady(0),
  kvorum_backup_active: steady(1),
  kvorum_backup_failing: steady(0),
  kvorum_backup_lag_seconds: steady(2),
  kvorum_backup_damage_total: steady(0),
  kvorum_backup_gaps: steady(0),
  kvorum_clock_offset_seconds: steady(0.1),
};

/** Service discovery drops the target after ten minutes. */
const VANISHED: Values = Object.fromEntries(
  Object.entries(HEALTHY_METRICS).map(([name, values]) => [name, values.replace(`x${MINUTES}`, 'x10 stale')]),
);

interface AlertCase {
  readonly alert: string;
  /** Whether the values apply to the first node or to all nodes. */
  readonly on: 'one node' | 'all nodes';
  readonly values: Values;
  readonly isArchiver?: boolean;
}

const ALERT_CASES: readonly AlertCase[] = [
  { alert: 'KvorumNoLeader', on: 'all nodes', values: { kvorum_has_leader: steady(0) } },
  { alert: 'KvorumNodeDown', on: 'one node', values: { up: steady(0) } },
  {
    alert: 'KvorumNodeMissing',
    on: 'all nodes',
    values: { 'kvorum_raft_members{role="learner"}': steady(1) },
  },
  { alert: 'KvorumNodeCutOff', on: 'one node', values: { kvorum_has_leader: steady(0) } },
  {
    alert: 'KvorumManyLeaderChanges',
    on: 'all nodes',
    values: { kvorum_raft_leader_changes_total: growing(1) },
  },
  {
    alert: 'KvorumProposalsFailing',
    on: 'one node',
    values: { kvorum_raft_proposals_failed_total: growing(600) },
  },
  { alert: 'KvorumAlarm', on: 'all nodes', values: { 'kvorum_alarms{type="nospace"}': steady(1) } },
  { alert: 'KvorumImportUnfinished', on: 'all nodes', values: { kvorum_import_unfinished: steady(1) } },
  {
    alert: 'KvorumNodeRestarts',
    on: 'one node',
    values: { kvorum_uptime_seconds: `${'0 60 120 '.repeat(MINUTES / 3)}0` },
  },
  {
    alert: 'KvorumFsyncSlow',
    on: 'one node',
    values: { 'kvorum_log_fsync_duration_seconds_bucket{le="0.256"}': growing(900) },
  },
  {
    alert: 'KvorumQueueStalled',
    on: 'one node',
    values: { 'kvorum_queue_oldest_job_seconds{queue="q"}': growing(60) },
  },
  // The totals of a scrape without a login.
  {
    alert: 'KvorumQueueStalled',
    on: 'one node',
    values: { kvorum_queue_oldest_job_seconds: growing(60), kvorum_queue_paused: steady(0) },
  },
  {
    alert: 'KvorumLogConsumerStalled',
    on: 'one node',
    values: { 'kvorum_log_consumer_stalled_seconds{log="l",consumer="c"}': growing(60) },
  },
  {
    alert: 'KvorumLogConsumerBehind',
    on: 'one node',
    values: { kvorum_log_consumer_lag_entries: steady(20_000) },
  },
  { alert: 'KvorumDiskStalled', on: 'one node', values: { kvorum_disk_stalled: steady(1) } },
  { alert: 'KvorumNodeUnhealthy', on: 'one node', values: { kvorum_healthy: steady(0) } },
  {
    alert: 'KvorumNodeUnhealthy',
    on: 'one node',
    values: { kvorum_healthy: '0 0 0 1 '.repeat(MINUTES / 4) },
  },
  { alert: 'KvorumFollowerBehind', on: 'one node', values: { kvorum_revision: steady(100) } },
  { alert: 'KvorumFollowerBehind', on: 'one node', values: { kvorum_revision: growing(5_000) } },
  { alert: 'KvorumApplyBacklog', on: 'one node', values: { kvorum_apply_backlog_bytes: steady(60e6) } },
  {
    alert: 'KvorumWritesThrottled',
    on: 'one node',
    // The write limit is intermittently absent.
    values: { kvorum_storage_write_limit_bytes_per_second: '5e6 5e6 5e6 _ '.repeat(MINUTES / 4) },
  },
  { alert: 'KvorumTablesDamaged', on: 'one node', values: { kvorum_storage_damaged_tables: steady(1) } },
  { alert: 'KvorumDiskNearlyFull', on: 'one node', values: { kvorum_disk_free_bytes: steady(GB) } },
  {
    // Files of other programs fill the disk.
    alert: 'KvorumDiskNearlyFull',
    on: 'one node',
    values: { kvorum_disk_free_bytes: steady(0.1 * GB), kvorum_data_bytes: steady(0.1 * GB) },
  },
  { alert: 'KvorumDiskReserveInUse', on: 'one node', values: { kvorum_disk_reserve_in_use: steady(1) } },
  {
    alert: 'KvorumCertificateExpiring',
    on: 'one node',
    values: { 'kvorum_certificate_expiry_time_seconds{use="clients"}': steady(10 * DAY) },
  },
  {
    alert: 'KvorumBackupBehind',
    on: 'one node',
    values: { kvorum_backup_failing: steady(1), kvorum_backup_lag_seconds: `400+60x${MINUTES}` },
  },
  {
    // The archiver has never archived anything.
    alert: 'KvorumBackupFailing',
    on: 'one node',
    values: { kvorum_backup_failing: steady(1), kvorum_backup_lag_seconds: 'NaN '.repeat(MINUTES) },
  },
  { alert: 'KvorumBackupStopped', on: 'all nodes', values: { kvorum_backup_active: steady(0) } },
  { alert: 'KvorumClusterUnreachable', on: 'all nodes', values: VANISHED },
  { alert: 'KvorumNodeMissing', on: 'one node', values: VANISHED },
  { alert: 'KvorumBackupStopped', on: 'all nodes', values: VANISHED, isArchiver: true },
  { alert: 'KvorumBackupDamaged', on: 'one node', values: { kvorum_backup_damage_total: '0x40 1x20' } },
  // The archiver finds the damage before its first scrape.
  { alert: 'KvorumBackupDamaged', on: 'one node', values: { kvorum_backup_damage_total: '_x40 1x20' } },
  { alert: 'KvorumBackupGap', on: 'one node', values: { kvorum_backup_gaps: '0x40 1x20' } },
  { alert: 'KvorumClockOffset', on: 'one node', values: { kvorum_clock_offset_seconds: steady(3) } },
  { alert: 'KvorumClockOffset', on: 'one node', values: { kvorum_clock_offset_seconds: steady(-3) } },
  { alert: 'KvorumAuditLogFailing', on: 'one node', values: { kvorum_audit_failing: steady(1) } },
];

/** Normal events in a healthy cluster, which must fire no alert. */
const NO_ALERT_CASES: readonly Omit<AlertCase, 'alert'>[] = [
  { on: 'all nodes', values: {} },
  // Elections after a restart or two.
  { on: 'all nodes', values: { kvorum_raft_leader_changes_total: `1x20 2x10 3x${MINUTES}` } },
  { on: 'all nodes', values: { kvorum_uptime_seconds: `0+60x20 0+60x20 0+60x${MINUTES}` } },
  // Some writes fail while there is no leader.
  { on: 'all nodes', values: { kvorum_raft_proposals_failed_total: `0x30 200x${MINUTES}` } },
  // An import from etcd that takes ten minutes.
  { on: 'all nodes', values: { kvorum_import_unfinished: '0x48 1x11' } },
  // A follower is scraped before the others, or catches up for three minutes.
  { on: 'one node', values: { kvorum_revision: `0 1000+6000x${MINUTES - 1}` } },
  { on: 'one node', values: { kvorum_healthy: '1x53 0x2 1x3' } },
  // A paused queue.
  {
    on: 'one node',
    values: {
      'kvorum_queue_oldest_job_seconds{queue="q"}': growing(60),
      'kvorum_queue_paused{queue="q"}': steady(1),
    },
  },
  // A consumer that is always a little behind, and one that catches up with a burst.
  {
    on: 'one node',
    values: { kvorum_log_consumer_lag_entries: steady(500), kvorum_log_consumer_stalled_seconds: steady(0) },
  },
  { on: 'one node', values: { kvorum_log_consumer_lag_entries: '0x48 50000x11' } },
  // A short bulk load.
  { on: 'all nodes', values: { kvorum_storage_write_limit_bytes_per_second: '5e6x5' } },
  // An archiver's pod is replaced.
  { on: 'one node', values: VANISHED, isArchiver: true },
  // A standby archiver.
  { on: 'one node', values: { kvorum_backup_active: steady(0) } },
];

/** Builds the series of one cluster. Each is a separate job, whose targets also differ in `node`. */
function seriesOf(job: string, { on, values }: Omit<AlertCase, 'alert'>): object[] {
  return NODES.flatMap((instance, at) => {
    const own = at === 0 || on === 'all nodes' ? { ...HEALTHY_METRICS, ...values } : HEALTHY_METRICS;
    return Object.entries(own).map(([name, numbers]) => {
      const [, metric, labels = ''] = /^(\w+)(?:\{(.*)\})?$/.exec(name)!;
      const all = `{job="${job}", instance="${instance}", node="machine-${at}"${labels && `, ${labels}`}}`;
      return { series: `${metric}${all}`, values: numbers };
    });
  });
}

const binaries = requireBinaries(['promtool']);
if (binaries !== undefined) {
  test('each failure scenario fires its own Prometheus alert and no other', () => {
    const clusters: readonly (Omit<AlertCase, 'alert'> & { readonly alert?: string })[] = [
      ...NO_ALERT_CASES,
      ...ALERT_CASES,
    ];
    const jobOf = (at: number): string => `kvorum-${at}${clusters[at]!.isArchiver ? '-backup' : ''}`;
    const firing = clusters.flatMap(({ alert }, at) =>
      alert === undefined ? [] : [{ labels: `{alertname="${alert}", job="${jobOf(at)}"}`, value: 1 }],
    );
    checkAlerts(
      clusters.flatMap((cluster, at) => seriesOf(jobOf(at), cluster)),
      { [`${MINUTES - 1}m`]: firing },
    );
  });

  test("fires for a real node's queue when its only content is an overdue schedule", async () => {
    await using server = await startTestServer();
    /** Returns the node's queue metrics as steady series, once they show this many overdue schedules. */
    const scraped = async (job: string, overdue: number): Promise<object[]> => {
      let text = '';
      await until(async () => {
        text = await (await fetch(`http://${server.tcp}/metrics`)).text();
        return text.includes(`kvorum_queue_overdue_schedules{queue="billing"} ${overdue}\n`);
      });
      assert.is(text.match(/^kvorum_queue_jobs\{.*\} 0$/gm)?.length, 4);
      return Array.from(text.matchAll(/^(kvorum_queue_\w+)\{(.*)\} (\S+)$/gm), ([, name, labels, value]) => ({
        series: `${name}{job="${job}", instance="a", ${labels}}`,
        values: steady(Number(value)),
      }));
    };
    const store = server.embedded();
    await queue(store, 'billing').schedule('nightly', {}, { cron: '0 3 29 2 *' });
    const onTime = await scraped('kvorum-on-time', 0);
    await makeOverdue(store, 'billing', 'nightly', 11 * 60_000);
    checkAlerts([...onTime, ...(await scraped('kvorum-late', 1))], {
      '4m': [],
      '6m': [{ labels: '{alertname="KvorumQueueStalled", job="kvorum-late"}', value: 1 }],
    });
  });

  test('resolves the corruption and backup gap alerts after a while, even when the archiver moves', () => {
    const series = (name: string, instance: string, values: string) => ({
      series: `kvorum_backup_${name}{job="kvorum-backup", instance="${instance}"}`,
      values,
    });
    const alerts = (...names: string[]) =>
      names.map((name) => ({ labels: `{alertname="KvorumBackup${name}", job="kvorum-backup"}`, value: 1 }));
    checkAlerts(
      [
        series('damage_total', 'a', '0x9 1x109 stale'),
        series('gaps', 'a', '0x9 1x109 stale'),
        series('gaps', 'b', '_x122 1x59 2x20'),
      ],
      { '20m': alerts('Damaged', 'Gap'), '100m': [], '140m': [], '200m': alerts('Gap') },
    );
  });
}

/** @param firing The expected alerts by time. */
function checkAlerts(series: readonly object[], firing: Readonly<Record<string, readonly object[]>>): void {
  const expr = 'count by (alertname, job) (ALERTS{alertstate="firing"}) > bool 0';
  const checks = Object.entries(firing).map(([time, samples]) => ({
    expr,
    eval_time: time,
    exp_samples: samples,
  }));
  const input = {
    rule_files: [join(PROMETHEUS_FOLDER, 'rules.yaml')],
    tests: [{ interval: '1m', input_series: series, promql_expr_test: checks }],
  };
  const file = join(temporaryDirectory(), 'rules_test.yaml');
  writeFileSync(file, stringify(input));
  const { status, stderr, stdout } = spawnSync(binaries!.promtool, ['test', 'rules', file]);
  assert.is(status, 0, `${stdout}${stderr}`);
}

test.run();
