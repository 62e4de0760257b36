/** `POST /v1/logout` on a cluster, with JWTs, and beside a password change. */
import { randomBytes } from 'node:crypto';
import type { Store } from '../../src/client/types/store_types.ts';
import { connect } from '../../src/index.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { RestClient } from '../api/rest/rest_client.ts';
import { killAll, localBasePort, startLocal, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { writePrivateFile } from './jwt/jwt_lab.ts';

test.after(killAll);

async function enable({ auth }: Pick<Store, 'auth'>): Promise<void> {
  for (const user of ['root', 'ann']) await auth.addUser(user, 'pw');
  await auth.grantRole('root', 'root');
  await auth.enable();
}

async function logIn(rest: RestClient, user: string, status = 200) {
  const headers = { authorization: `Basic ${btoa(`${user}:pw`)}` };
  return {
    headers: { token: String((await rest.json('login', { method: 'POST', headers }, status)).token) },
  };
}

async function logsOutOnEach(endpoints: readonly string[]): Promise<void> {
  const nodes = endpoints.map((endpoint) => new RestClient(endpoint));
  const other = await logIn(nodes[0]!, 'root');
  for (const rest of nodes) {
    const [ann, again] = [await logIn(rest, 'ann'), await logIn(rest, 'ann')];
    await rest.json('logout', { method: 'POST' }, 401);
    await rest.json('logout', { ...ann, method: 'POST' });
    for (const node of nodes) {
      for (const ended of [ann, again]) await node.json('whoami', ended, 401);
      await node.json('whoami', other);
    }
  }
}

test("ends a user's tokens on every member, and no other user's, whichever member gets the logout", async () => {
  const { endpoints } = await startLocal(3, temporaryDirectory(), await localBasePort(3));
  const store = await connect({ endpoints });
  await enable(store).finally(() => store.close());
  await logsOutOnEach(endpoints);
});

test('ends JWTs when a node has issued them', async () => {
  const key = writePrivateFile(temporaryDirectory(), 'key', randomBytes(32).toString('hex'));
  const node = await startTestServer({ auth: { token: `jwt,priv-key=${key},sign-method=HS256` } });
  await enable(node.server.store);
  await logsOutOnEach([node.tcp]).finally(() => node.stop());
});

test('does not bring a password back when its removal is proposed just before the logout', async () => {
  await using node = await startTestServer({ storage: { durability: 'fsync' } });
  const { store, service } = node.server;
  await enable(store);
  const { identity } = await service.auth.authenticate('ann', 'pw');
  const removal = store.auth.changePassword('ann', undefined);
  await new Promise(setImmediate);
  await Promise.allSettled([service.auth.logOut({ identity })]);
  await removal;
  await logIn(new RestClient(node.tcp), 'ann', 401);
});

test.run();
