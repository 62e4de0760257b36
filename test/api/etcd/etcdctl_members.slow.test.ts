/**
 * Tests membership changes with etcdctl: `member update` with a restart at the new address, and `member add`
 * with the new node's first start. Also tests `check datascale`.
 */
// needs: etcdctl
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { freePort, freePorts } from '../../support/free_ports.ts';
import { killAll, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { Etcdctl, ThreeNodeCluster } from './etcdctl.ts';

const binaries = requireBinaries(['etcdctl']);

let cluster: ThreeNodeCluster;
let all: Etcdctl;

const etcdctlFor = (endpoints: readonly string[]): Etcdctl =>
  new Etcdctl(binaries!.etcdctl, endpoints, ['--command-timeout', '25s']);

/** Asserts that peers can reach node `id`: stops another node, so that the quorum needs `id`, then writes. */
async function assertPeerReachable(id: number, value: string): Promise<void> {
  const other = [1, 2, 3].find((one) => one !== id)!;
  await cluster.stopNode(other);
  const both = etcdctlFor(cluster.otherEndpoints(other));
  await eventually('a write through two', async () =>
    (await both.run(['put', 'moved', value])).status === 0 ? true : undefined,
  );
  assert.equal(await etcdctlFor([cluster.endpoint(id)]).lines(['get', 'moved', '--print-value-only']), [
    value,
  ]);
  await cluster.startNode(other);
  await cluster.leader();
}

async function memberListLine(id: number): Promise<string> {
  const line = (await all.lines(['member', 'list'])).find((one) => one.startsWith(`${id},`));
  return /, http:\/\/127\.0\.0\.1:(\d+), /.exec(line ?? '')?.[1] ?? `no member ${id}`;
}

if (binaries !== undefined) {
  test('moves a follower that is stopped, updated by etcdctl and restarted at a new address', async () => {
    cluster = await ThreeNodeCluster.start();
    all = etcdctlFor(cluster.endpoints);
    const leader = await cluster.leader();
    const id = [1, 2, 3].find((one) => one !== leader)!;
    const port = await freePort();
    await cluster.stopNode(id);
    await all.lines(['put', 'while', 'away']);
    const [said] = await all.lines([
      'member',
      'update',
      String(id),
      '--peer-urls',
      `http://127.0.0.1:${port}`,
    ]);
    assert.match(said!, new RegExp(`^Member\\s+${id} updated in cluster`));
    cluster.setPeerPort(id, port);
    await cluster.startNode(id);
    await cluster.leader();
    assert.equal(await etcdctlFor([cluster.endpoint(id)]).lines(['get', 'while', '--print-value-only']), [
      'away',
    ]);
    assert.is(await memberListLine(id), String(port));
    await assertPeerReachable(id, 'follower');
  });

  test('moves the leader when etcdctl updates its address and it restarts there', async () => {
    const id = await cluster.leader();
    const port = await freePort();
    await all.lines(['member', 'update', String(id), '--peer-urls', `http://127.0.0.1:${port}`]);
    assert.equal(await all.lines(['put', 'still', 'led']), ['OK']);
    cluster.setPeerPort(id, port);
    await cluster.stopNode(id, 'SIGKILL');
    await cluster.startNode(id);
    await cluster.leader();
    assert.is(await memberListLine(id), String(port));
    await assertPeerReachable(id, 'leader');
  });

  test('reconnects to a member that has already moved once etcdctl updates its address', async () => {
    const leader = await cluster.leader();
    const id = [1, 2, 3].find((one) => one !== leader)!;
    const port = await freePort();
    await cluster.stopNode(id);
    cluster.setPeerPort(id, port);
    await cluster.startNode(id);
    // The moved node receives no responses from its peers, so it cannot forward the update.
    const others = etcdctlFor(cluster.otherEndpoints(id));
    await others.lines(['member', 'update', String(id), '--peer-urls', `http://127.0.0.1:${port}`]);
    await cluster.leader();
    await assertPeerReachable(id, 'late');
  });

  test('a member added by etcdctl joins the cluster and is promoted', async () => {
    const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
    const [added] = await all.lines([
      ...['member', 'add', 'fourth', '--learner', '--peer-urls', `http://127.0.0.1:${peerPort}`],
    ]);
    const id = /^Member\s+([0-9a-f]+) added to cluster/.exec(added!)?.[1];
    const row = async () => (await all.lines(['member', 'list'])).find((one) => one.startsWith(`${id},`));
    assert.is(await row(), `${id}, unstarted, , http://127.0.0.1:${peerPort}, , true`);
    const node = await serve({
      data: `${temporaryDirectory()}/node-4`,
      clientPort,
      peerPort,
      args: ['--join', cluster.endpoint(1), '--learner', '--etcd-listen', 'none'],
    });
    assert.is(node.id.toString(16), id);
    await eventually('the vote', async () =>
      (await all.run(['member', 'promote', id!])).status === 0 ? true : undefined,
    );
    assert.is(
      await row(),
      `${id}, started, node-${node.id}, http://127.0.0.1:${peerPort}, http://${node.endpoint}, false`,
    );
    assert.match((await all.run(['member', 'promote', id!])).errors, 'can only promote a learner member');
    assert.equal(await etcdctlFor([node.endpoint]).lines(['get', 'while', '--print-value-only']), ['away']);
    await all.lines(['member', 'remove', id!]);
    assert.is((await node.command.ended).status, 0);
  });

  test('etcdctl check datascale writes 10,000 keys, reports their memory use and deletes them', async () => {
    const { out, errors } = await all.run([
      'check',
      'datascale',
      '--load',
      's',
      '--auto-compact',
      '--auto-defrag',
    ]);
    // Accept either verdict: etcdctl's memory threshold is meant for etcd.
    assert.match(out, /(PASS: Approximate|FAIL: .*) .*[\d.]+ MB/, out + errors);
    assert.not.match(out, /ERROR|too many errors/, out + errors);
    assert.equal(await all.lines(['get', '--prefix', '/etcdctl-check-datascale/']), ['']);
    await cluster.stop();
  });

  test.after(killAll);
}

test.run();
