/** Tests etcdctl against a node that issues JWTs, and a token issued by a real etcd with the same keys. */
// needs: etcd, etcdctl
import { spawn } from 'node:child_process';
import * as assert from 'uvu/assert';
import { ecKeys, privatePem, publicPem, writePrivateFile } from '../../security/jwt/jwt_lab.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { base64 } from '../../support/bytes.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, killOnExit, type ServedNode, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { Etcdctl } from './etcdctl.ts';

const binaries = requireBinaries(['etcd', 'etcdctl']);
const directory = temporaryDirectory();
const keys = ecKeys();
const pub = writePrivateFile(directory, 'pub.pem', publicPem(keys));
const priv = writePrivateFile(directory, 'priv.pem', privatePem(keys));
const AUTH_TOKEN_OPTIONS = `jwt,pub-key=${pub},priv-key=${priv},sign-method=ES256,ttl=10m`;

/** Posts to a JSON gateway. Returns the HTTP status and the token in the response, if any. */
async function postJson(url: string, call: string, body: object, headers: Record<string, string> = {}) {
  const answer = await fetch(`${url}/v3/${call}`, { method: 'POST', body: JSON.stringify(body), headers });
  return { status: answer.status, token: ((await answer.json()) as { token?: string }).token ?? '' };
}

async function startEtcd(binary: string): Promise<string> {
  const [client, peer] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`) as [string, string];
  const args = [
    ...[
      '--data-dir',
      `${directory}/etcd`,
      '--unsafe-no-fsync',
      '--bcrypt-cost',
      '4',
      '--auth-token',
      AUTH_TOKEN_OPTIONS,
    ],
    ...['--listen-client-urls', client, '--advertise-client-urls', client, '--listen-peer-urls', peer],
    ...['--initial-advertise-peer-urls', peer, '--initial-cluster', `default=${peer}`],
  ];
  killOnExit(spawn(binary, args, { stdio: 'ignore' }).pid!);
  await eventually('etcd answers', async () => ((await fetch(`${client}/health`)).ok ? true : undefined));
  return client;
}

if (binaries !== undefined) {
  let node: ServedNode;

  const withUsers = async (endpoint: string): Promise<void> => {
    const ctl = new Etcdctl(binaries.etcdctl, [endpoint]);
    await ctl.lines(['user', 'add', 'root:secret']);
    await ctl.lines(['user', 'add', 'ann:pa']);
    await ctl.lines(['auth', 'enable']);
    const root = new Etcdctl(binaries.etcdctl, [endpoint], ['--user', 'root:secret']);
    await root.lines(['role', 'add', 'app']);
    await root.lines(['role', 'grant-permission', 'app', 'readwrite', 'a']);
    await root.lines(['user', 'grant-role', 'ann', 'app']);
  };

  test('etcdctl logs in with JWT auth, reads and writes, and is denied without permission', async () => {
    const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
    const args = ['--auth-token', AUTH_TOKEN_OPTIONS, '--etcd-listen', 'none'];
    node = await serve({ data: `${directory}/node`, clientPort, peerPort, args });
    await withUsers(node.endpoint);
    const ann = new Etcdctl(binaries.etcdctl, [node.endpoint], ['--user', 'ann:pa']);
    assert.equal(await ann.lines(['put', 'a', '1']), ['OK']);
    assert.equal(await ann.lines(['get', 'a']), ['a', '1']);
    assert.match(await ann.failure(['put', 'b', '1']), 'permission denied');
    const nobody = new Etcdctl(binaries.etcdctl, [node.endpoint]);
    assert.match(await nobody.failure(['get', 'a']), 'user name is empty');
  });

  test('accepts a JWT issued by etcd', async () => {
    const [there, here] = [await startEtcd(binaries.etcd), `http://${node.endpoint}`];
    await withUsers(there.slice('http://'.length));
    const { token } = await postJson(there, 'auth/authenticate', { name: 'ann', password: 'pa' });
    const statuses = ['a', 'b'].map(
      async (key) =>
        (await postJson(here, 'kv/range', { key: base64(key) }, { authorization: token })).status,
    );
    assert.equal(await Promise.all(statuses), [200, 403]);
    await node.command.stop();
  });

  test.after(killAll);
}

test.run();
