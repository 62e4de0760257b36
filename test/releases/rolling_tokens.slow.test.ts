/** Tests that clients with a password see no failure while nodes upgrade or change their kind of token. */
// waits: for nodes that start and stop
import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { RestClient } from '../api/rest/rest_client.ts';
import { writePrivateFile } from '../security/jwt/jwt_lab.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { sleep, until } from '../support/waiting.ts';
import { previousLibrary, unpackProgram } from './kept_program.ts';
import { RollingCluster } from './rolling_cluster.ts';

const ROOT = { user: 'root', password: 'secret' };
const LIMIT_MS = 60_000;
const CURRENT_BUILD = undefined;

function jwtArguments(): string[] {
  const key = writePrivateFile(temporaryDirectory(), 'key', randomBytes(32).toString('hex'));
  return ['--auth-token', `jwt,priv-key=${key},sign-method=HS256`];
}

/** Starts the previous release with `before`, and restarts each node with the current build and `after`. */
async function upgrade(before: string[], after: string[]): Promise<void> {
  const { main } = unpackProgram();
  const old = await previousLibrary();
  const cluster = await RollingCluster.start(3, main, before);
  const { endpoints } = cluster;
  {
    await using first = await old.connect({ endpoints });
    await first.auth.addUser(ROOT.user, ROOT.password);
    await first.auth.grantRole('root', 'root');
    await first.auth.enable();
  }
  await cluster.logIn(ROOT);
  const options = { endpoints, ...ROOT, timeoutMs: LIMIT_MS };
  const stores = [await old.connect(options), await connect(options)];
  const written = stores.map(() => 0);
  const watched = stores.map(() => 0);
  const failures: string[] = [];
  const stopping = new AbortController();
  const { signal } = stopping;
  const loads = stores.flatMap((store, at) =>
    [
      async () => {
        for await (const _ of store.watch({ key: `count/${at}`, fromRevision: 1, signal })) watched[at]!++;
      },
      async () => {
        while (!signal.aborted) {
          await store.put(`count/${at}`, String(written[at]! + 1));
          assert.is(Number(Buffer.from((await store.get(`count/${at}`))!)), ++written[at]!);
          await sleep(5);
        }
      },
    ].map((load) => load().catch((error) => signal.aborted || failures.push(`client ${at}: ${error}`))),
  );
  const progress = async (): Promise<void> => {
    const goals = written.map((count) => count + 5);
    const isReached = () => goals.every((goal, at) => watched[at]! >= goal);
    await until(() => failures.length > 0 || isReached(), 'both clients to go on', LIMIT_MS);
    assert.equal(failures, []);
  };

  await progress();
  cluster.args = after;
  for (const member of cluster.members) {
    await cluster.restartWith(member, CURRENT_BUILD);
    await cluster.admin.moveLeader(member.id);
    await progress();
  }
  await cluster.admin.finishUpgrade();
  await stores[1]!.auth.rotate();
  await progress();
  stopping.abort();
  await Promise.all(loads);
  for (const [at, store] of stores.entries()) {
    assert.is((await store.getEntry(`count/${at}`))?.version, written[at]);
    await store.close();
  }
  await cluster.close();
}

test('fails no call when nodes with simple tokens are upgraded', () => upgrade([], []));

test('fails no call when nodes with JWTs are upgraded', () => {
  const jwt = jwtArguments();
  return upgrade(jwt, jwt);
});

test('fails no call when the upgrade also changes to JWTs', () => upgrade([], jwtArguments()));

test('ends a token on members of both releases under a leader of either, and after the upgrade', async () => {
  const cluster = await RollingCluster.start(3, unpackProgram().main, []);
  {
    await using store = await connect({ endpoints: cluster.endpoints });
    for (const user of [ROOT.user, 'ann']) await store.auth.addUser(user, ROOT.password);
    await store.auth.grantRole('root', 'root');
    await store.auth.enable();
  }
  await cluster.logIn(ROOT);
  const [upgraded, old] = cluster.members;
  const nodes = cluster.endpoints.map((endpoint) => new RestClient(endpoint));
  await cluster.restartWith(upgraded!, CURRENT_BUILD);
  const basic = { authorization: `Basic ${btoa(`ann:${ROOT.password}`)}` };
  const logOut = async (): Promise<void> => {
    const headers = { token: (await nodes[0]!.json('login', { method: 'POST', headers: basic })).token };
    await nodes[0]!.json('logout', { method: 'POST', headers });
    for (const node of nodes) await node.json('whoami', { headers }, 401);
  };
  for (const leader of [old!, upgraded!]) {
    await cluster.admin.moveLeader(leader.id);
    await logOut();
  }
  for (const member of cluster.members.slice(1)) await cluster.restartWith(member, CURRENT_BUILD);
  await cluster.admin.finishUpgrade();
  await logOut();
  await nodes[1]!.json('login', { method: 'POST', headers: basic });
  await cluster.close();
});

test.after(() => killAll());

test.run();
