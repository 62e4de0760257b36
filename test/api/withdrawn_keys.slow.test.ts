/** A withdrawn signing key ends its tokens in caches, on connections and in watches. */
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { INTERNAL_IDENTITY } from '../../src/service/identity.ts';
import {
  ecKeys,
  type KeyPair,
  keySet,
  privatePem,
  publicPem,
  signedJwt,
  writePrivateFile,
} from '../security/jwt/jwt_lab.ts';
import { base64 } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { startTestServer } from './conformance/one_server.ts';

const [old, next] = [ecKeys(), ecKeys()];
const exp = Math.floor(Date.now() / 1_000) + 3_600;

interface KeySource {
  /** Writes the files so that they hold these keys. The first signs the node's own tokens. */
  publish(directory: string, keys: readonly KeyPair[]): Promise<ConfigInput['auth']>;
  readonly claims: object;
}

const SOURCES: Readonly<Record<string, KeySource>> = {
  'an issuer': {
    async publish(directory, keys) {
      const jwks = writePrivateFile(
        directory,
        'jwks',
        JSON.stringify(await keySet(Object.fromEntries(keys.entries()))),
      );
      return { jwks, issuer: 'id', audience: 'kvorum' };
    },
    claims: { iss: 'id', aud: 'kvorum', sub: 'ann', exp },
  },
  'the cluster': {
    async publish(directory, keys) {
      const pub = writePrivateFile(directory, 'pub', keys.map(publicPem).join(''));
      const priv = writePrivateFile(directory, 'priv', privatePem(keys[0]!));
      return { token: `jwt,pub-key=${pub},priv-key=${priv},sign-method=ES256` };
    },
    claims: { username: 'ann', exp },
  },
};

/** Opens a watch over HTTP. The promise in `ended` resolves to the body when the node ends the watch. */
async function httpWatch(url: string, token: string, body?: object): Promise<{ ended: Promise<string> }> {
  const post = body && { method: 'POST', body: JSON.stringify(body) };
  const response = await fetch(url, { headers: { token }, signal: AbortSignal.timeout(15_000), ...post });
  assert.is(response.status, 200);
  const read = async (): Promise<string> => {
    let text = '';
    for await (const chunk of response.body!) {
      text += Buffer.from(chunk);
      if (text.includes('"canceled"')) break;
    }
    return text;
  };
  return { ended: read().catch(String) };
}

for (const [name, { publish, claims }] of Object.entries(SOURCES))
  test(`ends only the affected connections and watches when ${name} withdraws a JWT signing key`, async () => {
    const directory = temporaryDirectory();
    const node = await startTestServer({ auth: await publish(directory, [old, next]) });
    const stores: Store[] = [];
    try {
      const { auth } = node.server.service;
      for (const user of ['root', 'ann']) {
        await auth.change({ type: 'userAdd', user, password: 'secret' });
        await auth.change({ type: 'userGrantRole', user, role: 'root' });
      }
      await auth.change({ type: 'enable' });
      const [token, nextToken] = [await signedJwt({ ...claims }, old), await signedJwt({ ...claims }, next)];
      let current = token;
      for (const login of [{ token }, { token: () => current }, { user: 'ann', password: 'secret' }])
        stores.push(await connect({ endpoints: [node.tcp], ...login }));
      const [stale, ...renewing] = stores as [Store, ...Store[]];
      await stale.put('key', 'first');
      const watches = stores.map((store) =>
        store.watch({ key: 'key', fromRevision: 1 })[Symbol.asyncIterator](),
      );
      for (const watch of watches) await watch.next();
      const url = `http://${node.tcp}`;
      const events = await httpWatch(`${url}/v1/watch?key=key`, token);
      const etcd = await httpWatch(`${url}/v3/watch`, token, { create_request: { key: base64('key') } });
      const other = await httpWatch(`${url}/v1/watch?key=key`, nextToken);

      current = nextToken;
      await publish(directory, [next]);
      await until(
        async () => (await fetch(`${url}/v1/kv/key`, { method: 'HEAD', headers: { token } })).status === 401,
      );
      assert.is(await codeOf(stale.put('key', 'stale', { timeoutMs: 2_000 })), 'UNAUTHENTICATED');
      for (const store of renewing) await store.put('key', 'second');
      const [staleWatch, ...renewingWatches] = watches;
      assert.is(await codeOf(staleWatch!.next()), 'UNAUTHENTICATED');
      for (const watch of renewingWatches) assert.is((await watch.next()).done, false);
      assert.match(await events.ended, /UNAUTHENTICATED/);
      assert.not.match(await events.ended, /second/);
      assert.match(await etcd.ended, /invalid auth token/);
      await auth.change({ type: 'userDelete', user: 'ann' }, { identity: INTERNAL_IDENTITY });
      assert.match(await other.ended, /second/);
    } finally {
      await Promise.all(stores.map((store) => store.close()));
      await node.stop();
    }
  });

test.after(killAll);
test.run();
