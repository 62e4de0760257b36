/**
 * Tests the etcd-compatible metrics on three real nodes while one is killed and restarted. Also validates the
 * output with promtool.
 */
// needs: promtool
// waits: for elections, and for nodes that do not answer
import { spawnSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { ThreeNodeCluster } from '../api/etcd/etcdctl.ts';
import { requireBinaries } from '../support/binaries.ts';
import { killAll } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';
import { Scrape } from './scrape.ts';

let trio: ThreeNodeCluster;

test.before(async () => {
  trio = await ThreeNodeCluster.start();
});
test.after(async () => {
  await trio.stop();
  await killAll();
});

const scrape = (id: number): Promise<Scrape> => Scrape.of(trio.endpoint(id));

test('each node exports peer metrics by member ID, and the leader exports follower lag', async () => {
  const leader = await trio.leader();
  const store = await connect({ endpoints: trio.endpoints });
  for (let i = 0; i < 20; i++) await store.put(`key-${i}`, 'x'.repeat(1_000));
  for (const id of [1, 2, 3]) {
    const others = [1, 2, 3].filter((other) => other !== id);
    const now = await eventually('an answered ping to each', async () => {
      const one = await scrape(id);
      const counts = others.map((to) =>
        one.value(`etcd_network_peer_round_trip_time_seconds_count{To="${to}"}`),
      );
      return counts.every((count) => count > 0) ? one : undefined;
    });
    assert.is(now.value('etcd_server_has_leader'), 1);
    assert.is(now.value('etcd_server_is_leader'), id === leader ? 1 : 0);
    assert.is(now.value('kvorum_raft_leader_id'), leader);
    assert.is(now.value('kvorum_raft_members{role="voter"}'), 3);
    for (const other of others) {
      assert.is(now.value(`kvorum_peer_connected{peer="${other}"}`), 1);
      const lag = now.value(`kvorum_raft_peer_lag_entries{peer="${other}"}`);
      assert.is(Number.isNaN(lag), id !== leader, 'only the leader knows');
      if (id !== leader) continue;
      assert.ok(now.value(`etcd_network_peer_sent_bytes_total{To="${other}"}`) > 20_000, 'it sends the log');
      const received = (await scrape(other)).value(`etcd_network_peer_received_bytes_total{From="${id}"}`);
      assert.ok(received > 20_000, `${received} bytes received of it`);
    }
  }
  await store.close();
});

test('promtool reports only the metric naming warnings that etcd also has', async () => {
  const found = requireBinaries(['promtool']);
  if (found === undefined) return;
  const { text } = await scrape(await trio.leader());
  const { stdout, stderr, status } = spawnSync(found.promtool, ['check', 'metrics'], { input: text });
  const remark = 'non-counter metrics should not have "_total" suffix';
  assert.equal(`${stdout}${stderr}`.trim().split('\n'), [
    `etcd_server_proposals_applied_total ${remark}`,
    `etcd_server_proposals_committed_total ${remark}`,
  ]);
  assert.is(status, 3, 'remarks, no errors');
});

test('metrics show a leader change and failed peer sends when the leader dies', async () => {
  const leader = await trio.leader();
  const left = [1, 2, 3].filter((id) => id !== leader);
  const before = new Map(await Promise.all(left.map(async (id) => [id, await scrape(id)] as const)));
  await trio.stopNode(leader, 'SIGKILL');
  const next = await trio.leader();
  const failures = `etcd_network_peer_sent_failures_total{To="${leader}"}`;
  const seen = 'etcd_server_leader_changes_seen_total';
  for (const id of left) {
    const now = await eventually('the new leader to be known', async () => {
      const one = await scrape(id);
      return one.value('etcd_server_has_leader') === 1 && one.value('kvorum_raft_leader_id') === next
        ? one
        : undefined;
    });
    assert.ok(now.value(seen) > before.get(id)!.value(seen), 'a change of leader');
    assert.is(now.value('etcd_server_is_leader'), id === next ? 1 : 0);
    assert.is(now.value(`kvorum_peer_connected{peer="${leader}"}`), 0);
  }
  const elections = 'kvorum_raft_elections_total';
  const now = await eventually('failures that go on', async () => {
    const one = await scrape(next);
    return one.value(failures) > before.get(next)!.value(failures) + 5 ? one : undefined;
  });
  assert.ok(now.value(elections) > before.get(next)!.value(elections));
  const living = left.find((id) => id !== next)!;
  const failed = `etcd_network_peer_sent_failures_total{To="${living}"}`;
  assert.is(now.value(failed), before.get(next)!.value(failed), 'the living one is reached');

  // Kill a second node. The cluster loses its leader, writes fail and the "no leader" alert fires.
  await trio.stopNode(living, 'SIGKILL');
  const alone = await eventually('the last node to step down', async () => {
    const one = await scrape(next);
    return one.value('etcd_server_has_leader') === 0 ? one : undefined;
  });
  const store = await connect({ endpoints: [trio.endpoint(next)], timeoutMs: 1_000 }).catch(() => undefined);
  await store?.put('lost', '1').then(
    () => assert.unreachable(),
    () => undefined,
  );
  await store?.close();
  assert.is(alone.value('etcd_server_is_leader'), 0);
  const failedName = 'etcd_server_proposals_failed_total';
  await trio.startNode(living);
  await trio.leader();
  const after = await scrape(next);
  assert.is(after.value('etcd_server_has_leader'), 1);
  assert.ok(after.value(seen) > now.value(seen));
  assert.ok(after.value(failedName) > now.value(failedName), 'the write that had no leader');
});

test.run();
