/**
 * Sends the same random requests to Kvorum and a real etcd 3.4 and 3.5, over gRPC and JSON. Every response
 * field must match, including errors and their messages. intended.ts lists the deliberate differences.
 *
 * `KVORUM_DIFFERENTIAL_REQUESTS` sets the number of requests for each release; `--full` raises the default.
 * `KVORUM_DIFFERENTIAL_SEED` and `KVORUM_DIFFERENTIAL_KIND` (keys, rights) repeat one run, or select the
 * first run if the number of requests is also set.
 */
// waits: for the disk of the other server
// needs: etcd, etcd35

import * as assert from 'uvu/assert';
import { requireBinaries } from '../../../support/binaries.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { ETCD_METHODS as methods } from '../../../system/bad_input/requests/etcd.ts';
import { generateRun, type Kind, ROOT_PASSWORD } from './generate.ts';
import { ServerPair } from './pair.ts';
import { ETCD_RELEASES, startEtcd, startFollower, startKvorum } from './servers.ts';

const {
  KVORUM_DIFFERENTIAL_REQUESTS: REQUESTS,
  KVORUM_DIFFERENTIAL_SEED: SEED,
  KVORUM_DIFFERENTIAL_KIND: KIND,
  KVORUM_FULL: FULL,
} = process.env;
/** The smaller number takes four runs, which include one with auth and one through a follower. */
const REQUEST_COUNT = FULL === '1' ? 12_000 : 500;
const RUN_LENGTH = 150;
/** Only one run in this many uses auth, because password hashing is slow. */
const AUTH_RUN_INTERVAL = 4;
/**
 * One run in this many goes through a follower of a three-node cluster. Reads at any consistency level must
 * see the writes made through that follower.
 */
const FOLLOWER_RUN_INTERVAL = 3;
/** Calls whose responses differ between a three-node cluster and a single node. */
const TOPOLOGY_DEPENDENT_CALLS = /^(Cluster|Maintenance)\//;
const MAX_OPERATIONS = 40;
const binaries = requireBinaries(['etcd', 'etcd35']);

if (binaries !== undefined) {
  for (const [index, { release, binary }] of ETCD_RELEASES.entries())
    test(`returns the same responses as etcd ${release} to random requests`, async () => {
      const [kvorum, follower, etcd] = await Promise.all([
        startKvorum(MAX_OPERATIONS),
        startFollower(MAX_OPERATIONS),
        startEtcd(binaries[binary], MAX_OPERATIONS),
      ]);
      const alone = new ServerPair(kvorum.url, etcd.url, release, methods);
      const behind = new ServerPair(follower.url, etcd.url, release, methods);
      const intended = new Map<string, number>();
      let asked = 0;
      const wanted = Number(REQUESTS ?? (SEED === undefined ? REQUEST_COUNT : 1));
      // In a short test, the releases get different runs.
      const firstRun = FULL === '1' ? 1 : 1 + index * AUTH_RUN_INTERVAL;
      for (let seed = Number(SEED ?? firstRun); asked < wanted; seed++) {
        const kind: Kind =
          KIND === 'keys' || KIND === 'rights' ? KIND : seed % AUTH_RUN_INTERVAL === 0 ? 'rights' : 'keys';
        const isBehind = kind === 'keys' && seed % FOLLOWER_RUN_INTERVAL === 0;
        const pair = isBehind ? behind : alone;
        const all = generateRun(seed, kind, RUN_LENGTH);
        const asks = isBehind ? all.filter(({ call }) => !TOPOLOGY_DEPENDENT_CALLS.test(call)) : all;
        const outcome = await pair.run(asks, kind);
        asked += outcome.asked;
        // Print progress during long runs.
        if (wanted > 50_000 && seed % 50 === 0) console.log(`${asked} requests, up to seed ${seed}`);
        for (const { what } of outcome.intended) intended.set(what, (intended.get(what) ?? 0) + 1);
        if (outcome.difference === '') continue;
        console.log(`seed ${seed}, ${kind}: ${outcome.difference}`);
        const shortest = await pair.shrink(asks, kind);
        const { difference } = await pair.run(shortest, kind);
        const lines = shortest.map((ask) => `    ${JSON.stringify(ask)}`).join('\n');
        assert.unreachable(`seed ${seed}, ${kind}: ${difference || outcome.difference}\n  after\n${lines}`);
      }
      assert.is(await alone.expire(), '');
      console.log(`${asked} requests; different on purpose: ${JSON.stringify([...intended])}`);
      assert.ok(asked >= wanted);
      alone.close();
      behind.close();
      await Promise.all([kvorum.stop(), follower.stop()]);
      await etcd.stop();
    });

  test('checks the right to grant a permission before the permission itself, as etcd 3.5 does', async () => {
    const servers = await Promise.all([
      startKvorum(MAX_OPERATIONS),
      startEtcd(binaries.etcd35, MAX_OPERATIONS),
    ]);
    const pair = new ServerPair(servers[0].url, servers[1].url, '3.5', methods);
    const grants = ['', 'stranger', 'root'].flatMap((as) =>
      [{}, { perm: { key: '' } }].map((more) => ({
        call: 'Auth/RoleGrantPermission',
        message: { name: 'r', ...more },
        as,
      })),
    );
    const root = { name: 'root', password: ROOT_PASSWORD };
    const outcome = await pair.run(
      [
        { call: 'Auth/UserAdd', message: root },
        { call: 'Auth/UserGrantRole', message: { user: 'root', role: 'root' } },
        { call: 'Auth/AuthEnable', message: {} },
        { call: 'Auth/Authenticate', message: root },
        ...grants,
      ],
      'rights',
    );
    pair.close();
    await Promise.all(servers.map((server) => server.stop()));
    assert.equal(outcome, { asked: 10, difference: '', intended: [] });
  });

  test.after(killAll);
}

test.run();
