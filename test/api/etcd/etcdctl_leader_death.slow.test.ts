/**
 * Tests etcdctl across a leader failure. Running commands resume. Every command works with the dead node
 * listed as the first endpoint, and again after that node restarts.
 *
 * `etcdctl check perf` writes through the two surviving nodes throughout. Only writes in flight when the
 * leader dies may fail. For user commands, see etcdctl_users.slow.test.ts.
 */
// waits: for elections and time-outs of clients
// needs: etcdctl
import { statSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, type ServedNode, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { Etcdctl, type EtcdctlProcess, interrupt, ThreeNodeCluster, waitForOutput } from './etcdctl.ts';

/** `etcdctl check perf` itself runs for one minute. */
const CHECK_TIMEOUT_MS = 100_000;
/** `check perf` uses this many clients, each with one write in flight. */
const CHECK_CLIENTS = 50;
const LEASE_TTL_SECONDS = 6;
const WATCHERS = 3;
const binaries = requireBinaries(['etcdctl']);

let cluster: ThreeNodeCluster;
let killedId: number;
let mirror: ServedNode;
/** Uses all three endpoints. The node that will be killed is listed first. */
let all: Etcdctl;
/** Uses only the two surviving nodes. */
let survivors: Etcdctl;
let one: Etcdctl;
let perfCheck: EtcdctlProcess;

const etcdctl = (endpoints: readonly string[], flags: readonly string[] = []): Etcdctl =>
  new Etcdctl(binaries!.etcdctl, endpoints, flags);
const text = (lines: readonly string[]): string => lines.join('\n');
const countMatches = (pattern: RegExp, { out }: EtcdctlProcess): number => out().match(pattern)?.length ?? 0;

async function grantLease(ttlSeconds: number): Promise<string> {
  const [line] = await all.lines(['lease', 'grant', String(ttlSeconds)]);
  const id = /^lease ([0-9a-f]+) granted/.exec(line!)?.[1];
  assert.ok(id, line);
  return id;
}

async function revisionNow(): Promise<number> {
  const [json] = await all.lines(['get', 'nothing', '-w', 'json']);
  return JSON.parse(json!).header.revision;
}

if (binaries !== undefined) {
  test('running etcdctl commands continue when the leader is killed', async () => {
    cluster = await ThreeNodeCluster.start();
    killedId = await cluster.leader();
    const living = cluster.otherEndpoints(killedId);
    all = etcdctl([cluster.endpoint(killedId), ...living], ['--command-timeout', '25s']);
    survivors = etcdctl(living);
    one = etcdctl(living.slice(0, 1));
    perfCheck = survivors.runInBackground(['check', 'perf']);
    const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
    mirror = await serve({
      data: temporaryDirectory(),
      clientPort,
      peerPort,
      args: ['--etcd-listen', 'none'],
    });
    const mirrored = etcdctl([mirror.endpoint]);

    const lease = await grantLease(LEASE_TTL_SECONDS);
    await all.lines(['put', 'kept', 'alive', '--lease', lease]);
    await all.lines(['put', 'm/before', '1']);
    // Each process picks its own node.
    const watchers = Array.from({ length: WATCHERS }, () => all.runInBackground(['watch', '--prefix', 'w/']));
    const keeper = all.runInBackground(['lease', 'keep-alive', lease]);
    const holder = all.runInBackground(['lock', 'resource']);
    await waitForOutput('the lock', holder, /^resource\/[0-9a-f]+\n/);
    const waiter = all.runInBackground(['lock', 'resource']);
    const leading = all.runInBackground(['elect', 'post', 'one']);
    await waitForOutput('the first leads', leading, /^post\/[0-9a-f]+\none\n/);
    const second = all.runInBackground(['elect', 'post', 'two']);
    const observer = all.runInBackground(['elect', '-l', 'post']);
    await waitForOutput('one is seen', observer, /\none\n/);
    const copier = all.runInBackground(['make-mirror', '--prefix', 'm/', mirror.endpoint]);
    await eventually('all stand in line', async () => {
      const keys = text(await all.lines(['get', '--prefix', '', '--keys-only']));
      return keys.match(/^(resource|post)\//gm)?.length === 4 ? true : undefined;
    });
    const copied = (key: string, value: string): Promise<true> =>
      eventually(`${key} at the mirror`, async () =>
        (await mirrored.lines(['get', key, '--print-value-only']))[0] === value ? true : undefined,
      );
    await copied('m/before', '1');
    // etcdctl prints nothing when a watch is established, so write until it prints an event.
    for (const [i, watcher] of watchers.entries()) {
      await eventually('a watch', async () => {
        if (countMatches(/ready/g, watcher) > 0) return true;
        await all.lines(['put', `w/ready${i}`, '']);
        return undefined;
      });
    }
    await waitForOutput('the lease to be kept', keeper, /keepalived with TTL/);

    await cluster.stopNode(killedId, 'SIGKILL');
    const keptBefore = countMatches(/keepalived/g, keeper);
    await eventually('a write', async () =>
      (await all.run(['put', 'first', ''])).status === 0 ? true : undefined,
    );
    await all.lines(['put', 'w/after', 'a']);
    await all.lines(['put', 'm/after', '2']);
    await all.lines(['del', 'm/before']);
    for (const watcher of watchers) await waitForOutput('what came after', watcher, /PUT\nw\/after\na\n/);
    await copied('m/after', '2');
    await copied('m/before', '');
    await eventually('the lease to be kept again and again', () =>
      countMatches(/keepalived/g, keeper) >= keptBefore + 4 ? true : undefined,
    );
    assert.equal(await all.lines(['get', 'kept', '--print-value-only']), ['alive']);
    assert.is(waiter.out(), '', 'two hold the lock');
    assert.is(second.out(), '', 'two lead');
    await all.lines(['del', 'w/after']);
    for (const watcher of watchers) {
      await waitForOutput('the last event', watcher, /DELETE\nw\/after\n/);
      assert.is(countMatches(/w\/after/g, watcher), 2, 'each event once');
    }

    await interrupt(holder);
    await waitForOutput('the lock goes to the next', waiter, /^resource\/[0-9a-f]+\n/);
    await interrupt(leading);
    await waitForOutput('the next leads', second, /^post\/[0-9a-f]+\ntwo\n/);
    await waitForOutput('two is seen', observer, /\ntwo\n/);
    for (const running of [waiter, second, observer, copier, keeper, ...watchers]) {
      assert.is(running.child.exitCode, null, `${running.child.spawnargs.join(' ')}: ${running.errors()}`);
      await interrupt(running);
    }
    await all.lines(['lease', 'revoke', lease]);
    assert.equal(await all.lines(['get', 'kept']), ['']);
  });

  for (const when of ['while the leader is dead', 'when it is back']) {
    test(`every etcdctl command works after a leader failover (${when})`, async () => {
      const back = when === 'when it is back';
      if (back) {
        await cluster.startNode(killedId);
        await cluster.leader();
        assert.equal(
          await etcdctl([cluster.endpoint(killedId)]).lines(['get', 'v/1', '--print-value-only']),
          ['1'],
        );
      }
      await checkWriteCommands();
      await checkEndpointCommands(back);
      await checkAdminCommands();
    });
  }

  test('etcdctl check perf fails only the in-flight writes during a leader failover', async () => {
    const status = await eventually(
      'the check to end',
      () => perfCheck.child.exitCode ?? undefined,
      CHECK_TIMEOUT_MS,
    );
    // Strip the progress bar, which redraws its line.
    const said = perfCheck.out().replaceAll(/^.*\r/gm, '') + perfCheck.errors();
    // Do not require the figures to pass. They depend on the machine, and an election exceeds the 0.5 s limit
    // for the slowest write.
    for (const figure of ['Throughput', 'Slowest request', 'Stddev'])
      assert.match(said, new RegExp(`${figure} .*\\d`), said);
    // As in etcd, writes in flight to the dying leader have an unknown outcome and are not retried.
    const failed = [...said.matchAll(/ERROR\((.*)\) -> (\d+)/g)];
    for (const [, error] of failed) assert.match(error!, 'possibly due to previous leader failure');
    assert.ok(failed.reduce((sum, [, , count]) => sum + Number(count), 0) <= CHECK_CLIENTS, said);
    assert.is(status === 0, /^PASS$/m.test(said), said);
    assert.equal(await all.lines(['get', '--prefix', '/etcdctl-check-perf/']), ['']);
    assert.is((await mirror.command.stop()).status, 0);
    await cluster.stop();
  });

  test.after(killAll);
}

async function checkWriteCommands(): Promise<void> {
  await all.lines(['put', 'v/1', '1']);
  await all.lines(['put', 'v/2', '2']);
  assert.equal(await all.lines(['get', '--prefix', 'v/']), ['v/1', '1', 'v/2', '2']);
  assert.equal(await all.lines(['get', '--prefix', 'v/', '--consistency', 's', '--keys-only']), [
    ...['v/1', '', 'v/2'],
  ]);
  const txn = 'value("v/2") = "2"\n\nput v/2 3\nget v/2\n\nget v/2\n\n';
  assert.equal(await all.lines(['txn'], txn), ['SUCCESS', '', 'OK', '', 'v/2', '3']);
  assert.equal(await all.lines(['txn'], txn), ['FAILURE', '', 'v/2', '3']);
  const from = (await revisionNow()) + 1;
  assert.equal(await all.lines(['del', 'v/2', '--prev-kv']), ['1', 'v/2', '3']);
  const watcher = all.runInBackground(['watch', 'v/2', '--prev-kv', '--rev', String(from)]);
  await waitForOutput('history', watcher, /DELETE\nv\/2\n3\nv\/2\n/);
  await interrupt(watcher);

  const lease = await grantLease(600);
  await all.lines(['put', 'v/3', 'x', '--lease', lease]);
  assert.match(text(await all.lines(['lease', 'timetolive', lease, '--keys'])), 'attached keys([v/3])');
  assert.match(text(await all.lines(['lease', 'keep-alive', '--once', lease])), 'keepalived with TTL(600)');
  assert.ok((await all.lines(['lease', 'list'])).includes(lease));
  assert.equal(await all.lines(['lease', 'revoke', lease]), [`lease ${lease} revoked`]);
  assert.equal(await all.lines(['get', 'v/3']), ['']);

  const [key] = await all.lines(['lock', 'short', '--', 'sh', '-c', 'echo $ETCD_LOCK_KEY']);
  assert.match(key!, /^short\/[0-9a-f]+$/);
  const candidate = all.runInBackground(['elect', 'office', 'me']);
  await waitForOutput('it leads', candidate, /^office\/[0-9a-f]+\nme\n/);
  await interrupt(candidate);
  assert.equal(await all.lines(['get', '--prefix', 'office/']), ['']);

  const revision = await revisionNow();
  assert.equal(await all.lines(['compaction', String(revision)]), [`compacted revision ${revision}`]);
  assert.match(await all.failure(['get', 'v/1', '--rev', String(revision - 1)]), 'has been compacted');
}

/**
 * Checks the commands that query each node in turn. They must report the dead node and print results for the
 * others.
 */
async function checkEndpointCommands(back: boolean): Promise<void> {
  const eachNode = etcdctl(
    [cluster.endpoint(killedId), ...cluster.otherEndpoints(killedId)],
    [...['--command-timeout', back ? '25s' : '2s']],
  );
  const living = back ? 3 : 2;
  const ask = async (args: readonly string[], pattern: RegExp): Promise<string> => {
    const { out, errors, status } = await eachNode.run(args);
    assert.is(status === 0, back, `${args.join(' ')}: ${out}${errors}`);
    assert.is(`${out}${errors}`.match(pattern)?.length, living, `${args.join(' ')}: ${out}${errors}`);
    if (!back) assert.match(errors, cluster.endpoint(killedId));
    return out;
  };
  await ask(['endpoint', 'health'], /is healthy/g);
  const status = await ask(['endpoint', 'status'], /, 3\.\d\.\d+, /g);
  assert.is(status.match(/, true, false, /g)?.length, 1, `one leads: ${status}`);
  await ask(['endpoint', 'status', '--cluster'], /, 3\.\d\.\d+, /g);
  await ask(['defrag'], /Finished defragmenting/g);
  // Hash at a fixed revision, because `check perf` is still writing.
  const revision = String(await revisionNow());
  const hashes = await ask(['endpoint', 'hashkv', '--rev', revision], /:\d+, \d+/g);
  assert.is(new Set(hashes.match(/, \d+/g)).size, 1, hashes);
  const members = await all.lines(['member', 'list']);
  assert.is(members.length, 3);
  for (const endpoint of cluster.endpoints) assert.match(text(members), `http://${endpoint}, false`);
}

async function checkAdminCommands(): Promise<void> {
  assert.equal(await all.lines(['alarm', 'list']), ['']);
  assert.equal(await all.lines(['alarm', 'disarm']), ['']);
  const [first, other] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`) as [string, string];
  const [added] = await all.lines(['member', 'add', 'more', '--learner', '--peer-urls', first]);
  const id = /^Member\s+([0-9a-f]+) added to cluster/.exec(added!)?.[1];
  assert.ok(id, added);
  await all.lines(['member', 'update', id, '--peer-urls', other]);
  assert.match(text(await all.lines(['member', 'list'])), other);
  assert.match(await all.failure(['member', 'promote', id]), 'in sync with leader');
  await all.lines(['member', 'remove', id]);
  assert.is((await all.lines(['member', 'list'])).length, 3);
  // `move-leader` queries each endpoint in turn and `snapshot save` uses only one. Both fail on a dead
  // endpoint, as they do against etcd.
  const leader = await cluster.leader();
  const next = [1, 2, 3].find((one) => one !== leader && one !== killedId)!;
  assert.match(
    text(await survivors.lines(['move-leader', String(next)])),
    `Leadership transferred from ${leader} to ${next}`,
  );
  const file = `${temporaryDirectory()}/saved`;
  await one.lines(['snapshot', 'save', file]);
  assert.is(statSync(file).size % 512, 32);

  await all.lines(['role', 'add', 'reader']);
  await all.lines(['role', 'grant-permission', 'reader', 'read', 'pub/', '--prefix']);
  assert.match(text(await all.lines(['role', 'get', 'reader'])), '[pub/, pub0) (prefix pub/)');
  assert.equal(await all.lines(['role', 'list']), ['reader']);
  await all.lines(['user', 'add', 'joe:pw']);
  await all.lines(['user', 'passwd', 'joe', '--interactive=false'], 'changed\n');
  await all.lines(['user', 'grant-role', 'joe', 'reader']);
  assert.match(text(await all.lines(['user', 'get', 'joe'])), 'Roles: reader');
  assert.equal(await all.lines(['user', 'list']), ['joe']);
  await all.lines(['user', 'revoke-role', 'joe', 'reader']);
  await all.lines(['role', 'revoke-permission', 'reader', 'pub/', 'pub0']);
  await all.lines(['role', 'delete', 'reader']);
  await all.lines(['user', 'delete', 'joe']);
}

test.run();
