/** Tests a folder of `certs init` in use: revoking, its traces in the logs, and the hints of commands. */
// waits: for processes to start and end
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import * as assert from 'uvu/assert';
import { initFolder, issueForClient, revoke } from '../../src/cli/certificates/certificate_folder.ts';
import { parseAddress } from '../../src/foundation/streams/address.ts';
import {
  Command,
  killAll,
  kvorum,
  localBasePort,
  MAIN,
  reuseCommandProcess,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();

const WAIT_MS = 30_000;

test.after(killAll);

async function newFolder(): Promise<string> {
  const folder = temporaryDirectory();
  await initFolder(folder, {});
  return folder;
}

async function serveWith(folder: string) {
  const data = join(temporaryDirectory(), 'node');
  const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];
  const node = new Command(['serve', '--data', data, '--certs-dir', folder, ...listen]);
  const endpoint: string = JSON.parse(await node.line(/"event":"listening"/)).clients;
  const run = (...args: string[]) => kvorum(['--certs-dir', folder, '--endpoints', endpoint, ...args]);
  return { node, endpoint, run, audit: join(data, 'audit') };
}

test('refuses a local cluster without the CRL, and says when the CRL is recreated', async () => {
  const folder = await newFolder();
  const list = join(folder, 'revoked.pem');
  rmSync(list);
  const local = await kvorum([
    'local',
    '--secure',
    '--certs-dir',
    folder,
    '--data',
    temporaryDirectory(),
    '--base-port',
    String(await localBasePort(3)),
  ]);
  assert.match(local.stderr, 'revoked.pem is missing');
  for (const command of ['init', 'revoke']) {
    assert.match((await kvorum(['certs', command, '--dir', folder])).stderr, 'revoked.pem was missing');
    rmSync(list);
  }
  assert.not.match((await kvorum(['certs', 'init', '--dir', temporaryDirectory()])).stderr, 'missing');
});

test('names the user in the server log and audit log when a certificate is revoked', async () => {
  const folder = await newFolder();
  const { certificate, key } = await issueForClient(folder, 'ann', undefined);
  const { node, endpoint, run, audit } = await serveWith(folder);
  const [ca, cert, secret] = [join(folder, 'ca.pem'), certificate, key].map((file) => readFileSync(file));
  const socket = connectTls({ ...parseAddress(endpoint), ca, cert, key: secret });
  socket.on('error', () => socket.destroy());
  socket.write('GET /v1/kv/a HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await once(socket, 'data');
  await revoke(folder, [certificate]);
  await until(() => socket.closed, 'the connection is closed', WAIT_MS);
  const { stderr } = await run('get', 'a', '--user', 'ann');
  const log = (await node.stop()).stderr.split('\n');
  assert.match(log.find((line) => line.includes('its certificate was revoked'))!, 'ann');
  assert.not.match(log.join(), 'is missing');
  const denied = (await kvorum(['audit', 'show', audit, '--denied', '--user', 'ann'])).stdout;
  const records = denied.match(/127\.0\.0\.1 +certificate +AUTH_FAILED .*CERT_REVOKED/g) ?? [];
  assert.ok(records.length >= 2, `the closed connection and the refused one: ${denied}`);
  assert.match(stderr, 'kvorum certs client NAME');
  assert.match((await kvorum(['audit', 'show', `${audit}/..`])).stderr, 'holds no audit records');
});

test('keeps the old certificate for later revocation when it is reissued', async () => {
  const folder = await newFolder();
  const certs = (...args: string[]) => kvorum(['certs', ...args, '--dir', folder]);
  const { certificate } = await issueForClient(folder, 'ann', undefined);
  const first = readFileSync(certificate, 'utf8');
  const { stderr } = await certs('client', 'ann');
  const kept = readdirSync(folder).filter((name) => name.startsWith('client-ann.pem.'));
  assert.is(kept.length, 1);
  const earlier = join(folder, kept[0]!);
  assert.is(readFileSync(earlier, 'utf8'), first);
  assert.match(stderr, earlier);
  assert.match((await certs('revoke', certificate)).stderr, `not revoked: ${earlier}`);
  const both = await certs('revoke', certificate, earlier);
  assert.match(both.stderr, '2 revoked in all');
  assert.not.match(both.stderr, 'not revoked');
  assert.match((await certs('node', '--name', 'shared')).stderr, 'node-shared.pem.');
});

test('audit verify checks signatures when given the certificate directory', async () => {
  const folder = await newFolder();
  const { node, audit } = await serveWith(folder);
  await node.stop();
  const verify = (...args: string[]) => kvorum(['audit', 'verify', audit, ...args]);
  assert.match((await verify('--certs-dir', folder)).stdout, 'signed up to');
  const other = await newFolder();
  assert.is((await kvorum(['audit', 'verify', audit], { env: { KVORUM_CERTS_DIR: other } })).status, 1);
  assert.is((await verify('--certs-dir', other, '--key', join(folder, 'audit-pub.pem'))).status, 0);
  assert.is((await verify('--certs-dir', temporaryDirectory())).status, 2);
});

test('audit verify exits with 2 on a usage error', async () => {
  for (const args of [['x', '--kye', 'y'], ['x', '--key'], []])
    assert.is((await kvorum(['audit', 'verify', ...args])).status, 2, args.join(' '));
});

test('suggests adding the user when a client certificate names an unknown one', async () => {
  const folder = await newFolder();
  await issueForClient(folder, 'eve', undefined);
  const { node, run } = await serveWith(folder);
  await run('auth', 'enable', '--add-root');
  const { stderr } = await run('get', 'a', '--user', 'eve');
  await node.stop();
  assert.match(stderr, 'kvorum user add NAME --no-password');
});

test('reports that the certificate directory is complete when init runs again', async () => {
  const { stderr } = await kvorum(['certs', 'init', '--dir', await newFolder()]);
  assert.match(stderr, /no file is missing.*certs client/);
});

test('suggests a runnable command when the CLI runs outside the source checkout', () => {
  const hintIn = (cwd: string): string => {
    const script = '"$0" "$1" certs init --dir "$2" 2>&1';
    const args = ['-c', script, process.execPath, MAIN, temporaryDirectory()];
    return /^ {2}(.*) local --secure/m.exec(execFileSync('sh', args, { cwd, encoding: 'utf8' }))![1]!;
  };
  const cwd = temporaryDirectory();
  execFileSync('sh', ['-c', `test -x ${hintIn(cwd)}`], { cwd });
  assert.is(hintIn(join(MAIN, '../../../..')), './kvorum');
});

test.run();
