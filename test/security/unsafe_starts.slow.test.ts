/** Tests that a node refuses to start with less protection than its operator has asked for. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { initFolder, issueForClient } from '../../src/cli/certificates/certificate_folder.ts';
import { unknownVariables } from '../../src/cli/config/effective_settings.ts';
import { withDefaultPeerListen } from '../../src/cli/serve.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { silentLogger, startServer } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { Command, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

/** A documentation address, which no machine has: a node that gets as far as listening fails otherwise. */
const FAR = '192.0.2.1:7401';
const ANY_PORTS = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };

async function refusalOf(config: ConfigInput): Promise<string> {
  const path = join(temporaryDirectory(), 'data');
  const settings = { ...config, server: { ...ANY_PORTS, ...config.server } };
  const started = startServer({ path, logger: silentLogger, config: settings }).then((one) => one.stop());
  const { message } = await rejects(started, 'CONFIG_INVALID');
  assert.not(existsSync(path), 'the directory is untouched');
  return message;
}

/** Returns the error output of `kvorum serve`, or `started`. */
async function serveOutcome(env: Record<string, string>, ...args: string[]): Promise<string> {
  const ports = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];
  const node = new Command(['serve', '--data', temporaryDirectory(), ...ports, ...args], { env });
  await eventually('it starts or ends', () => node.child.exitCode ?? (node.stdout || undefined));
  const { stdout, stderr } = await node.stop();
  return stdout === '' ? stderr : 'started';
}

async function newFolder() {
  const folder = temporaryDirectory();
  await initFolder(folder, {});
  const files = {
    certFile: join(folder, 'node-shared.pem'),
    keyFile: join(folder, 'node-shared-key.pem'),
    trustedCaFile: join(folder, 'ca.pem'),
  };
  return { folder, files };
}

test('refuses a peer port beyond loopback unless it requires TLS', async () => {
  const server = { peerListen: FAR };
  assert.match(await refusalOf({ server }), /could act as a node.*peerTls.*server\.insecure/);
  assert.match(
    await refusalOf({ server, peerTls: { ...(await newFolder()).files, mode: 'both' } }),
    'to require',
  );
});

test("uses the image's peer address only on a node that has peers", () => {
  const peerListenOf = (given: ConfigInput, isMember: boolean): string | undefined =>
    withDefaultPeerListen(given, FAR, isMember).server?.peerListen;
  assert.is(peerListenOf({}, false), undefined);
  assert.is(peerListenOf({}, true), FAR);
  assert.is(peerListenOf({ peerTls: { certFile: 'a' } }, false), FAR);
  assert.is(peerListenOf({ server: { insecure: 'yes' } }, false), FAR);
  assert.is(peerListenOf({ server: { peerListen: 'none' } }, true), 'none');
});

test('refuses a certificate folder without its revocation list, however it is named', async () => {
  const { folder, files } = await newFolder();
  rmSync(join(folder, 'revoked.pem'));
  const why = /revoked\.pem is missing.*kvorum certs revoke/;
  assert.match(await refusalOf({ tls: files }), why);
  assert.match(await refusalOf({ peerTls: files }), why);
  assert.match(await serveOutcome({}, '--certs-dir', folder), why);
});

test('refuses the CA of a certificate folder without its list when the file has another name', async () => {
  const { folder, files } = await newFolder();
  const mount = temporaryDirectory();
  const renamed = { ...files, trustedCaFile: join(mount, 'ca.crt') };
  copyFileSync(files.trustedCaFile, renamed.trustedCaFile);
  for (const config of [{ tls: renamed }, { peerTls: renamed }])
    assert.match(await refusalOf(config), /revoked\.pem is missing/);
  copyFileSync(join(folder, 'client-root.pem'), join(mount, 'revoked.pem'));
  assert.match(await refusalOf({ tls: renamed }), /revoked\.pem is no revocation list/);
  copyFileSync(join(folder, 'revoked.pem'), join(mount, 'revoked.pem'));
  const config = { server: ANY_PORTS, tls: renamed, peerTls: renamed };
  await (await startServer({ path: temporaryDirectory(), logger: silentLogger, config })).stop();
});

test('refuses a misspelt setting, but not the variables of a Kubernetes service', async () => {
  assert.match(await serveOutcome({ KVORUM_TLS_AUTHORITY: 'ca.pem' }), 'KVORUM_TLS_AUTHORITY is not a known');
  for (const name of ['PEER_TLS_CA_FILE', 'TSL_CERT_FILE', 'TRUSTED_CA_FILE', 'SERVER_PORT', 'JION'])
    assert.is(unknownVariables({ [`KVORUM_${name}`]: '1' }).length, 1, name);
  const links = ['', 'NATS_', 'BACKUP_', 'NODE_1_'].flatMap((service) => [
    ...['SERVICE_HOST', 'SERVICE_PORT', 'SERVICE_PORT_CLIENT', 'PORT_7400_TCP_ADDR'].map((name) => [
      `KVORUM_${service}${name}`,
      '1',
    ]),
    [`KVORUM_${service}PORT`, 'tcp://10.0.0.1:7400'],
  ]);
  const others = { KVORUM_VERSION: '1', KVORUM_OPTIONS: '1', KVORUM_IP: '1', KVORUM_TLS_CA_FILE: '' };
  assert.equal(unknownVariables({ ...Object.fromEntries(links), ...others }), []);
});

test("refuses etcd's variables of security, and names ours without quoting a value", async () => {
  const env = { ETCD_CLIENT_CERT_AUTH: 'true', ETCD_PEER_KEY_FILE: 'secret', ETCD_ROOT_PASSWORD: 'secret' };
  const refusal = await serveOutcome(env);
  assert.match(refusal, /KVORUM_TLS_CLIENT_CERT_AUTH.*KVORUM_PEER_TLS_KEY_FILE.*ETCD_ROOT_PASSWORD/);
  assert.not.match(refusal, 'secret');
});

test('refuses NATS credentials that other users can read', async () => {
  if (process.platform === 'win32') return;
  const nkeyFile = join(temporaryDirectory(), 'seed');
  writeFileSync(nkeyFile, 'seed', { mode: 0o644 });
  assert.match(await refusalOf({ nats: { servers: '127.0.0.1:1', nkeyFile } }), 'chmod 600');
});

test('refuses a user claim other than sub without a prefix', async () => {
  const auth = { jwks: 'keys.json', issuer: 'a', audience: 'b', userClaim: 'preferred_username' };
  assert.match(await refusalOf({ auth }), /auth\.userPrefix.*must be set/);
});

test("keeps private keys out of git, and hides none of the user's files", async () => {
  const { folder } = await newFolder();
  assert.is(readFileSync(join(folder, '.gitignore'), 'utf8'), '*\n');
  assert.not(existsSync(join(folder, '.npmignore')));
  for (const own of [{ 'app.js': '' }, { 'app.js': '', '.gitignore': 'build' }]) {
    const project = temporaryDirectory();
    for (const [name, text] of Object.entries(own)) writeFileSync(join(project, name), text);
    await initFolder(project, {});
    await issueForClient(project, 'Ann', undefined);
    const others = readdirSync(project).filter((name) => !name.endsWith('-key.pem'));
    const git = (...args: string[]): string =>
      execFileSync('git', args, { cwd: project, encoding: 'utf8', stdio: 'pipe' });
    git('init');
    assert.equal(git('ls-files', '--others', '--exclude-standard').trim().split('\n').sort(), others.sort());
  }
});

test.run();
