/**
 * Tests `kvorum certs`: output files, their permissions, names that are not valid file names, and invalid
 * files.
 */
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { asText, describeFile, writeFiles } from '../../src/cli/certificates/certificate_files.ts';
import {
  initFolder,
  issueForClient,
  issueForNode,
  revoke,
} from '../../src/cli/certificates/certificate_folder.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { namesOf } from '../../src/security/certificates/names.ts';
import { failureOf } from '../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const directory = join(temporaryDirectory(), 'certs');
const pathOf = (name: string): string => join(directory, name);
const dir = ['--dir', directory];
const nowMs = Date.now();
const namesIn = (path: string) => namesOf(new X509Certificate(readFileSync(path)).raw);
const issueNode = (request: Parameters<typeof issueForNode>[1]) => issueForNode(directory, request);

const error = (pattern: RegExp) => (thrown: unknown) =>
  thrown instanceof KvError && pattern.test(thrown.message);

async function refused(work: Promise<unknown>, isExpected: (thrown: unknown) => boolean): Promise<void> {
  const thrown = await failureOf(work);
  assert.ok(isExpected(thrown), thrown.message);
}

test('kvorum certs creates a CA, issues node and user certificates, and revokes one', async () => {
  const early = await kvorum(['certs', 'client', 'ann', ...dir]);
  assert.is(early.status, 1);
  assert.match(early.stderr, /no CA found in .*certs init/);

  const made = await kvorum(['certs', 'init', '--cluster', 'shop', ...dir]);
  assert.is(made.stdout, `${pathOf('ca.pem')}\n${pathOf('ca-key.pem')}\n`);
  assert.match(made.stderr, /certs node --dir \S+ --id 1 --host/);
  assert.is(statSync(directory).mode & 0o777, 0o700);
  for (const name of ['ca', 'node-shared', 'client-root', 'token', 'audit'])
    assert.is(statSync(pathOf(`${name}-key.pem`)).mode & 0o777, 0o600, name);

  const node = await kvorum(['certs', 'node', '--id', '2', '--host', 'db2.example.com, 10.0.0.2', ...dir]);
  assert.is(node.stdout, `${pathOf('node-2.pem')}\n${pathOf('node-2-key.pem')}\n`);
  assert.equal(namesIn(pathOf('node-2.pem')), {
    commonName: 'node-2',
    hosts: ['db2.example.com', '10.0.0.2'],
    uris: ['kvorum://shop/2'],
  });
  const ann = await kvorum(['certs', 'client', 'ann', '--days', '7', '--json', ...dir]);
  const { certificate, key } = JSON.parse(ann.stdout);
  assert.equal([certificate, key], [pathOf('client-ann.pem'), pathOf('client-ann-key.pem')]);
  const revoked = await kvorum(['certs', 'revoke', certificate, ...dir]);
  assert.is(revoked.stdout, `${pathOf('revoked.pem')}\n`);
  assert.match(revoked.stderr, /^revoked "ann", serial [0-9A-F]{32}\n1 revoked in all\. .*\n.*copy the list/);
  assert.is((await revoke(directory, [certificate])).certificates[0]?.isNew, false);

  const shown = await kvorum(['certs', 'show', certificate, key, pathOf('revoked.pem'), '--json']);
  assert.is(shown.status, 1);
  const [facts, list] = shown.stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  assert.equal([facts.subject, facts.usage, facts.daysLeft], ['CN=ann', ['client'], 6]);
  assert.equal(list.revoked, [facts.serial]);
  assert.match(shown.stderr, /is a private key, not a certificate/);
});

test('never overwrites an existing CA, even when only one of its files exists', async () => {
  const before = readFileSync(pathOf('ca.pem'));
  await refused(initFolder(directory, { cluster: 'main' }), error(/ca\.pem already exists/));
  const half = pathOf('half');
  mkdirSync(half);
  writeFileSync(join(half, 'ca-key.pem'), 'mine');
  await refused(initFolder(half, {}), error(/ca-key\.pem already exists/));
  // Simulates another command creating the file after the existence check.
  assert.throws(
    () => writeFiles([{ path: join(half, 'ca-key.pem'), text: 'new', secret: true }], false),
    error(/EEXIST/),
  );
  assert.equal([readFileSync(join(half, 'ca-key.pem'), 'utf8'), readdirSync(half)], ['mine', ['ca-key.pem']]);
  assert.equal(readFileSync(pathOf('ca.pem')), before);
  await refused(initFolder(pathOf('x'), { cluster: 'a/b' }), error(/^the cluster is "a\/b"/));
});

test('certs init adds missing files and changes no existing file when run again', async () => {
  const folder = temporaryDirectory();
  const contents = () => readdirSync(folder).map((name) => `${name} ${readFileSync(join(folder, name))}`);
  await initFolder(folder, { hosts: ['db1.example.com'] });
  await revoke(folder, [(await issueForClient(folder, 'ann', undefined)).certificate]);
  const complete = contents();
  const again = await kvorum(['certs', 'init', '--dir', folder]);
  assert.equal([again.status, contents()], [1, complete]);
  await refused(initFolder(folder, { hosts: ['db2.example.com'] }), error(/but does not cover db2/));
  for (const name of ['audit-key.pem', 'audit-pub.pem']) rmSync(join(folder, name));
  const older = contents();
  const { made } = JSON.parse((await kvorum(['certs', 'init', '--certs-dir', folder, '--json'])).stdout);
  assert.equal(made, [join(folder, 'audit-pub.pem'), join(folder, 'audit-key.pem')]);
  const others = contents().filter((one) => !one.startsWith('audit-'));
  assert.equal(others, older);
});

test('issues a node certificate without a node ID, by default for the local host names', async () => {
  const joining = await issueNode({ hosts: ['DB9.example.com', '::1'] });
  assert.match(joining.certificate, /node-DB9\.example\.com-[0-9a-f]{12}\.pem$/);
  assert.equal(namesIn(joining.certificate).uris, ['kvorum://shop']);
  const local = await issueNode({ name: 'local', cluster: 'other' });
  assert.is(local.certificate, pathOf('node-local.pem'));
  const { hosts, uris } = namesIn(local.certificate);
  assert.equal(uris, ['kvorum://other']);
  for (const host of ['localhost', '127.0.0.1', '::1']) assert.ok(hosts.includes(host), host);
});

test("keeps each user's certificate files separate and inside the directory, whatever the name", async () => {
  const before = readdirSync(directory).length;
  const names = [
    '../../up',
    '/etc/x',
    'a b',
    'Bob',
    'bob',
    'bob-key',
    'jörg',
    'j_rg',
    '名'.repeat(64),
    '..',
    'C:\\x',
  ];
  for (const name of names) {
    const { certificate, key } = await issueForClient(directory, name, undefined);
    assert.match(certificate.slice(directory.length), /^\/client-[\w.@-]{1,90}\.pem$/);
    assert.is(namesIn(certificate).commonName, name);
    assert.ok(
      new X509Certificate(readFileSync(certificate)).checkIssued(
        new X509Certificate(readFileSync(pathOf('ca.pem'))),
      ),
    );
    assert.match(readFileSync(key, 'utf8'), /PRIVATE KEY/);
  }
  const files = new Set(readdirSync(directory).map((file) => file.toLowerCase()));
  assert.is(files.size, before + 2 * names.length);
  await refused(issueForClient(directory, '', undefined), error(/1 to 64 characters/));
});

test('keeps earlier revocations when the CRL is rewritten', async () => {
  assert.is((await revoke(directory, [pathOf('client-bob.pem'), pathOf('client-bob.pem')])).count, 2);
  assert.is((await revoke(directory, [])).count, 2);
  await refused(
    revoke(directory, [pathOf('client-bob.pem'), pathOf('ca.pem')]),
    error(/cannot revoke itself/),
  );
  writeFileSync(pathOf('revoked.pem'), 'damaged');
  await refused(revoke(directory, [pathOf('client-j_rg.pem')]), error(/damaged/));
  assert.is(readFileSync(pathOf('revoked.pem'), 'utf8'), 'damaged');
  rmSync(pathOf('revoked.pem'));
});

test('reads certificates saved by editors and other systems, and rejects non-certificates', () => {
  const pem = readFileSync(pathOf('node-2.pem'), 'utf8');
  const [expected] = describeFile(pathOf('node-2.pem'), nowMs);
  const save = (content: string | Uint8Array): string => {
    writeFileSync(pathOf('other'), content);
    return pathOf('other');
  };
  const texts = [
    `\ufeff${pem}`,
    pem.replaceAll('\n', '\r\n'),
    Buffer.from(`\ufeff${pem}`, 'utf16le'),
    `Bag\n${pem}`,
    new X509Certificate(pem).raw,
  ];
  for (const text of texts)
    assert.equal(describeFile(save(text), nowMs), [{ ...expected, file: pathOf('other') }]);
  assert.is(describeFile(save(pem + pem), nowMs).length, 2);
  assert.match(asText(describeFile(pathOf('other'), nowMs + 1e12)[0]!), /^ {2}until .* \(EXPIRED\)$/m);
  const wrong: [string | Uint8Array, RegExp][] = [
    ['', /is empty$/],
    ['hello', /is not a PEM certificate/],
    [new X509Certificate(pem).raw.subarray(0, 300), /is DER but not a certificate/],
    [pem.slice(0, 300), /is truncated or damaged/],
    [pem.replace(/\n.{20}/, '\n'), /is damaged: /],
    [
      '-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n',
      /contains no certificate, found: PUBLIC KEY$/,
    ],
  ];
  for (const [content, message] of wrong)
    assert.throws(() => describeFile(save(content), nowMs), error(message), String(message));
  assert.throws(() => describeFile(directory, nowMs), error(/^cannot read .*EISDIR/));
  assert.throws(() => describeFile(pathOf('missing'), nowMs), error(/^cannot read .*ENOENT/));
});

test('keeps existing certificate files intact when a write fails', () => {
  const kept = readFileSync(pathOf('client-bob-key.pem'), 'utf8');
  const before = readdirSync(directory);
  const files = [
    { path: pathOf('client-bob-key.pem'), text: 'new' },
    { path: pathOf('half'), text: 'new' },
  ];
  assert.throws(() => writeFiles(files, true), error(/half: it is a folder$/));
  // A file size limit simulates a full disk.
  const main = new URL('../../src/cli/main.js', import.meta.url).pathname;
  const script = `trap '' XFSZ; ulimit -f 0; exec "$0" "$@"`;
  const args = ['-c', script, process.execPath, main, 'certs', 'client', 'bob', ...dir];
  const { status, stderr } = spawnSync('bash', args, {
    encoding: 'utf8',
    env: { ...process.env, NODE_V8_COVERAGE: '' },
  });
  assert.is(status, 1);
  assert.match(stderr, /cannot write .*client-bob-key\.pem: EFBIG/);
  assert.is(readFileSync(pathOf('client-bob-key.pem'), 'utf8'), kept);
  assert.equal(readdirSync(directory), before);
});

test.after(killAll);
test.run();
