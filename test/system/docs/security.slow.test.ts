/**
 * Runs the commands of docs/operations/security.md, and checks that the clusters they start are secure.
 */
// needs: etcdctl, curl, jq, openssl
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { type ConnectOptions, connect } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { text } from '../../support/bytes.ts';
import { freePorts } from '../../support/free_ports.ts';
import { codeOf, failureOf } from '../../support/outcomes.ts';
import {
  Command,
  killAll,
  kvorum,
  localBasePort,
  temporaryDirectory,
  UNMEASURED_MAIN,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { type Block, blocksOf } from './blocks.ts';
import { runPage, skipUnlessPagesRun } from './page_shell.ts';

const PAGE = 'docs/operations/security.md';
const [first, ...others] = blocksOf(PAGE).filter(({ language }) => language === 'sh');
const [start, join, users, jwt, revoke, newCa, audit, password, rotate, ...unwalked] = others;
/** Steps that the page gives in prose, or not at all. */
const steps = (text: string): Block => ({ ...first!, text });
const commands = first!.text
  .trim()
  .split('\n')
  .map((line) => line.split(' ').slice(1));
const [init, local, put] = commands as [string[], string[], string[]];
const basePort = await localBasePort(3);
const endpoints = [`127.0.0.1:${basePort}`];
const env = { KVORUM_ENDPOINTS: endpoints[0] };
const ports = ['--base-port', String(basePort), '--etcd-port', String((await freePorts(3, 2))[0])];
const tlsOf = (folder: string, user: string) => ({
  caFile: 'certs/ca.pem',
  certFile: `${folder}/client-${user}.pem`,
  keyFile: `${folder}/client-${user}-key.pem`,
});

async function startLocal(...more: string[]): Promise<Command> {
  const cluster = new Command([...local, ...ports, ...more]);
  await cluster.line(/^Ctrl-C stops/, 60_000);
  return cluster;
}
async function succeed(args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await kvorum(args, { env });
  assert.is(status, 0, `${args.join(' ')}: ${stdout}${stderr}`);
  return stdout;
}

test('the secure quick start accepts root, rejects unknown clients and signs the audit log', async () => {
  if (requireBinaries(['etcdctl', 'curl']) === undefined) return;
  process.chdir(temporaryDirectory());
  assert.is(commands.length, 3);
  await succeed(init);
  const cluster = await startLocal();
  await succeed(put);

  const printed = (pattern: RegExp): string => pattern.exec(cluster.stdout)![1]!;
  const runPrinted = async (pattern: RegExp): Promise<string> => {
    const line = printed(pattern).replace(
      /^('[^']*\/kvorum'|\S*\/kvorum)/,
      `"${process.execPath}" "${UNMEASURED_MAIN}"`,
    );
    return (await promisify(execFile)('bash', ['-c', line], { env: { ...process.env, ETCDCTL_API: '3' } }))
      .stdout;
  };
  for (const client of [/^ {2}(.*kvorum get .*)$/m, /^ {2}(curl .*)$/m, /^ {2}(etcdctl .*)$/m])
    assert.match(await runPrinted(client), 'hello');
  {
    const options: ConnectOptions = JSON.parse(printed(/await connect\((.*)\)$/m));
    await using store = await connect(options);
    assert.is(text(await store.get('greeting')), 'hello');
  }

  await Promise.all([succeed(['certs', 'client', 'eve']), succeed([...init, '--dir', 'foreign'])]);
  const read = async (tls: ConnectOptions['tls']): Promise<void> => {
    await using store = await connect({ endpoints, tls });
    await store.get('greeting');
  };
  assert.match((await failureOf(read(undefined))).message, 'over TLS only');
  assert.is(await codeOf(read({ caFile: 'certs/ca.pem' })), 'AUTH_FAILED');
  assert.is(await codeOf(read(tlsOf('foreign', 'root'))), 'AUTH_FAILED');
  assert.is(await codeOf(read(tlsOf('certs', 'eve'))), 'USER_EMPTY');
  const unknown = await kvorum([...put, '--user', 'mallory'], { env });
  assert.match(unknown.stderr, 'missing password', 'an unknown user must not act as root');

  assert.is((await cluster.stop('SIGINT')).status, 0);
  const verify = /^ {2}(.* audit verify .*)$/m;
  assert.match(await runPrinted(verify), /signed/);
  const forged = ['audit', 'verify', 'data/node-1/audit', '--key', 'foreign/audit-pub.pem'];
  assert.is((await kvorum(forged)).status, 1);
  assert.match(await succeed(['audit', 'show', 'data/node-1/audit', '--denied']), 'eve');

  const key = readFileSync('certs/ca-key.pem', 'utf8');
  const again = await startLocal();
  assert.match(await succeed(['get', 'greeting', '--certs-dir', 'certs']), 'hello');
  assert.is(await codeOf(read(tlsOf('certs', 'eve'))), 'USER_EMPTY');
  assert.is(readFileSync('certs/ca-key.pem', 'utf8'), key);
  await again.stop('SIGINT');
});

test('local --secure fails and leaves the data usable when root would be unable to log in', async () => {
  process.chdir(temporaryDirectory());
  const args = [...local, ...ports, '--nodes', '1'];
  const failed = await kvorum(args, { env: { KVORUM_TLS_CLIENT_CERT_AUTH: 'no' }, limitMs: 60_000 });
  assert.match(failed.stderr, 'no client could log in as root');
  assert.is(failed.status, 1);
  const cluster = await startLocal('--nodes', '1');
  await succeed(put);
  await cluster.stop('SIGINT');
  assert.match((await kvorum([...args, '--transport', 'nats'])).stderr, 'needs --transport tcp');
});

test('the documented multi-machine setup enforces permissions and certificate revocation', async () => {
  if (await skipUnlessPagesRun()) return;
  await runPage(PAGE, [start!, join!, users!, revoke!, audit!], {
    before: ['', '', '', 'kvorum put other x --user ann 2>&1 | grep PERMISSION_DENIED'],
    after: `for _ in $(seq 50); do kvorum get app/colour --user ann 2> refusal || break; sleep 0.1; done
grep CERT_REVOKED refusal
kvorum member list | grep 10.0.0.2:7401`,
  });
});

test('the steps after a theft end the certificate, the password and the tokens', async () => {
  if (requireBinaries(['curl', 'jq', 'openssl']) === undefined || (await skipUnlessPagesRun())) return;
  await runPage(PAGE, [revoke!, password!, rotate!], {
    before: [
      `kvorum certs init --host 127.0.0.1; kvorum certs client ann; kvorum certs client bob
export KVORUM_CERTS_DIR=certs
KVORUM_AUTH_TOKEN=simple kvorum serve --data ./one --client-cert-auth optional
kvorum auth enable --add-root; kvorum user add ann --password-stdin; kvorum user add bob --password-stdin
rest() { curl -s --cacert certs/ca.pem "https://HOST:PORT/v1/$@"; }
status() { rest "$@" -o /dev/null -w '%{http_code}' || true; }
token=$(rest login -X POST -u bob:secret | jq -er .token)
certificate='--cert certs/client-ann.pem --key certs/client-ann-key.pem'
[ "$(status users/ann $certificate)" = 200 ]`,
      '[ "$(status users/ann -u ann:secret)" = 200 ]',
      '[ "$(status users/bob -H "Authorization: Bearer $token")" = 200 ]',
    ],
    after: `[ "$(status users/bob -H "Authorization: Bearer $token")" = 401 ]
[ "$(status users/ann -u "ann:$(cat new-password)")" = 200 ]
[ "$(status users/ann -u ann:secret)" = 401 ]
for _ in $(seq 100); do [ "$(status users/ann $certificate)" = 200 ] || break; sleep 0.1; done
[ "$(status users/ann $certificate)" != 200 ]
kvorum audit show one/audit | grep authRotate`,
  });
});

test('a node starts with the documented keys for JWTs', async () => {
  if (requireBinaries(['openssl']) === undefined || (await skipUnlessPagesRun())) return;
  await runPage(PAGE, [jwt!], { after: 'kvorum put colour blue' });
});

test('issues, shows and revokes certificates, and bundles a new CA with the old one', async () => {
  if (await skipUnlessPagesRun()) return;
  const issue = steps(`kvorum certs init --cluster main
kvorum certs node --id 1 --host db1.example.com,10.0.0.1
kvorum certs node --name shared --host 10.0.0.1
kvorum certs client ann
kvorum certs show certs/ca.pem certs/node-1.pem certs/client-ann.pem`);
  await runPage(PAGE, [issue, revoke!, newCa!]);
});

test('a node without --certs-dir signs its audit log with a key from OpenSSL', async () => {
  if (requireBinaries(['openssl']) === undefined || (await skipUnlessPagesRun())) return;
  await runPage(PAGE, [
    steps(`openssl genpkey -algorithm ed25519 -out audit.key
openssl pkey -in audit.key -pubout -out audit.pub
KVORUM_AUDIT_SIGN_KEY_FILE=audit.key kvorum serve --data ./one --audit-dir ./audit
kvorum put colour blue
kvorum audit show ./audit --since 1h
kvorum audit show ./audit --denied --user ann
kvorum audit verify ./audit --key audit.pub --head "$(kvorum audit head ./audit)"`),
  ]);
});

test('walks every block of commands on the page', () => assert.equal(unwalked, []));

test.after(killAll);
test.run();
