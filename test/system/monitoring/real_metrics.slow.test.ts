/**
 * Tests dashboards and alerts against real nodes. Every query returns data, a healthy cluster raises no
 * alert, and killing nodes raises the expected ones. Also covers typical etcd dashboards and alerts.
 */
// needs: prometheus
// waits: for scrapes and for the windows of rules
import * as assert from 'uvu/assert';
import { DASHBOARDS } from '../../../deploy/grafana/source/all_dashboards.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { ETCD_OPEN_WATCHES, ETCD_QUERIES, ETCD_RULES } from './etcd_rules.ts';
import { MonitoredCluster } from './monitored_cluster.ts';
import type { Prometheus, RuleState } from './prometheus.ts';

/** Substitutes dashboard variables as Grafana does with all clusters and nodes selected. */
const substituteVariables = (expr: string): string =>
  expr
    .replaceAll('$__rate_interval', '10s')
    .replaceAll('$cluster', '.*')
    .replaceAll('$job', 'kvorum-etcd')
    .replaceAll('$instance', '.*');

/** Metrics whose panels are empty in a healthy cluster. */
const EMPTY_WHEN_HEALTHY: readonly string[] = ['kvorum_storage_write_limit_bytes_per_second'];
/**
 * These alerts are ignored, because concurrent tests can slow the disk. alert_rules.slow.test.ts covers the
 * Kvorum one.
 */
const SLOW_DISK_ALERTS: readonly string[] = ['EtcdCommitsSlowly', 'EtcdSyncsSlowly', 'KvorumFsyncSlow'];
const DATA_TIMEOUT_MS = 90_000;
const ALERT_TIMEOUT_MS = 60_000;
/** At 25 ms plus one request per poll, this many polls outlast Prometheus's rule evaluation interval. */
const STABLE_POLLS = 40;

const binaries = requireBinaries(['prometheus']);
let cluster: MonitoredCluster;
let prometheus: Prometheus;

/** Returns the names of pending and firing alerts. */
async function activeAlerts(): Promise<string[]> {
  const rules = await prometheus.rules();
  const broken = rules.filter(({ health }) => health !== 'ok');
  assert.equal(
    broken.map(({ name, lastError }) => `${name}: ${lastError}`),
    [],
  );
  const isRaised = ({ name, state = 'inactive' }: RuleState): boolean =>
    state !== 'inactive' && !SLOW_DISK_ALERTS.includes(name);
  return rules
    .filter(isRaised)
    .map(({ name }) => name)
    .sort();
}

/** Waits until exactly these alerts are active for several consecutive polls. */
async function waitForAlerts(expected: readonly string[]): Promise<void> {
  let [last, looks] = [[] as string[], 0];
  const look = async (): Promise<true | undefined> => {
    last = await activeAlerts();
    looks = last.join() === expected.join() ? looks + 1 : 0;
    return looks === STABLE_POLLS ? true : undefined;
  };
  await eventually('the alerts', look, ALERT_TIMEOUT_MS).catch(() => undefined);
  assert.equal(last, expected);
}

/** Waits until all queries return data. On timeout, fails and lists the empty ones. */
async function waitForData(queries: readonly string[]): Promise<void> {
  let missing = queries;
  const ask = async (): Promise<true | undefined> => {
    const answers = await Promise.all(missing.map((query) => prometheus.query(query)));
    missing = missing.filter((_, at) => answers[at]!.length === 0);
    return missing.length === 0 ? true : undefined;
  };
  await eventually('data for all queries', ask, DATA_TIMEOUT_MS).catch(() => undefined);
  assert.equal(missing, []);
}

if (binaries !== undefined) {
  test.before(async () => {
    cluster = await MonitoredCluster.start();
    prometheus = await cluster.startPrometheus(binaries.prometheus, ETCD_RULES);
    await cluster.startLoad();
  });
  test.after(async () => {
    await cluster?.stop();
    await prometheus?.stop();
    await killAll();
  });

  test('every Grafana panel query returns data from a real cluster', async () => {
    const queries = DASHBOARDS.flatMap(({ rows }) => rows.flatMap(({ panels }) => panels)).flatMap((panel) =>
      panel.queries.map(({ expr }) => substituteVariables(expr)),
    );
    const mayBeEmpty = (query: string): boolean =>
      EMPTY_WHEN_HEALTHY.some((metric) => query.includes(metric));
    await waitForData(queries.filter((query) => !mayBeEmpty(query)));
    // Queries that may be empty must still be valid.
    await Promise.all(queries.filter(mayBeEmpty).map((query) => prometheus.query(query)));
  });

  test('etcd dashboard queries return data, including the count of open watches', async () => {
    await waitForData(ETCD_QUERIES);
    const [open] = await prometheus.query(ETCD_OPEN_WATCHES);
    assert.is(open?.value, 1);
  });

  test('fires no alert on a healthy cluster', async () => {
    await waitForAlerts([]);
  });

  test('fires only the node-down alerts when a node dies', async () => {
    await cluster.stopLoad();
    const [follower] = await prometheus.query('kvorum_is_leader == 0');
    await cluster.kill(follower!.labels['instance']!);
    await waitForAlerts(['EtcdMemberUnreachable', 'EtcdMembersDown', 'KvorumNodeDown']);
  });

  test('fires the no-leader and majority-down alerts when quorum is lost', async () => {
    const [other] = await prometheus.query('kvorum_is_leader');
    await cluster.kill(other!.labels['instance']!);
    await waitForAlerts([
      'EtcdHasNoLeader',
      'EtcdMajorityDown',
      'EtcdMemberUnreachable',
      'EtcdMembersDown',
      'KvorumNoLeader',
      'KvorumNodeDown',
    ]);
  });
}

test.run();
