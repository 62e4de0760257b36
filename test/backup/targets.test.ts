/** Tests the archive targets: a local directory, and S3 against a strict stub. */

import { readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { type FileHandle, open as openFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import * as assert from 'uvu/assert';
import type { ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import { probeTarget } from '../../src/backup/archiver/archiver.ts';
import { openTarget, parseS3Url } from '../../src/backup/targets/open_target.ts';
import { issueCertificate, makeAuthority } from '../../src/cli/certificates/authority.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { failureOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { skipOnWindows } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { ACCESS_KEY, portsWithoutBackoff, S3Stub, SECRET_KEY } from './s3_stub.ts';
import { checkTarget, listNames } from './target_conformance.ts';

const bytes = Buffer.from('content');

async function withStub(use: (stub: S3Stub, target: ArchiveTarget) => Promise<void>): Promise<void> {
  await using stub = await S3Stub.start();
  await use(
    stub,
    await openTarget('s3://bucket/some/place', { ports: portsWithoutBackoff(), env: stub.env }),
  );
}

test('a directory passes the conformance checks for backup targets, with owner-only access', async () => {
  const path = temporaryDirectory();
  const root = join(path, 'new', 'archive');
  const target = await openTarget(` ${root} `, { ports: realPorts(), env: {}, create: true });
  await checkTarget(target);
  if (!skipOnWindows('file modes')) assert.is(statSync(join(root, 'c', 'empty')).mode & 0o777, 0o600);
  assert.equal(readdirSync(join(root, 'unfinished')), []);
  target.close();
  assert.is((await failureOf(target.get('c/empty'))).code, 'CANCELLED');
});

test('writes a backup to a directory on Windows, where the fsync of a directory fails', async () => {
  const path = temporaryDirectory();
  const sample = await openFile(path);
  const handles: FileHandle = Object.getPrototypeOf(sample);
  await sample.close();
  const [{ sync }, { platform }] = [handles, process];
  handles.sync = async function (this: FileHandle) {
    if ((await this.stat()).isDirectory()) throw Object.assign(new Error('fsync'), { code: 'EPERM' });
    return sync.call(this);
  };
  try {
    const target = await openTarget(join(path, 'a'), { ports: realPorts(), env: {}, create: true });
    Object.defineProperty(process, 'platform', { value: 'linux' });
    assert.is((await failureOf(target.put('a/b/two', bytes))).code, 'PERMISSION_DENIED');
    await target.delete('a/b/two');
    Object.defineProperty(process, 'platform', { value: 'win32' });
    await checkTarget(target);
  } finally {
    handles.sync = sync;
    Object.defineProperty(process, 'platform', { value: platform });
  }
});

test('reports an error instead of an empty backup when the backup directory is missing', async () => {
  const path = temporaryDirectory();
  const target = await openTarget(join(path, 'unmounted'), { ports: realPorts(), env: {} });
  for (const work of [listNames(target), target.get('a'), target.put('a', bytes)]) {
    const error = await failureOf(work);
    assert.is(error.code, 'UNAVAILABLE');
    assert.match(error.message, /is its disk mounted/);
  }
});

test('writes to a copied backup directory that lacks the empty staging directory', async () => {
  const path = temporaryDirectory();
  const target = await openTarget(path, { ports: realPorts(), env: {}, create: true });
  await target.put('leases/a', bytes);
  rmSync(join(path, 'unfinished'), { recursive: true });
  await target.put('b', bytes);
  assert.equal(await listNames(target), ['b', 'leases/a']);
  for (const name of readdirSync(path)) rmSync(join(path, name), { recursive: true });
  assert.is((await failureOf(target.put('b', bytes))).code, 'UNAVAILABLE');
});

test('removes the stale temporary files of a killed backup run', async () => {
  const path = temporaryDirectory();
  const later = { ...realPorts(), clock: { ...realPorts().clock, wallMs: () => Date.now() + 7_200_000 } };
  await openTarget(path, { ports: realPorts(), env: {}, create: true });
  writeFileSync(join(path, 'unfinished', 'part'), 'x');
  await openTarget(path, { ports: realPorts(), env: {}, create: true });
  assert.equal(readdirSync(join(path, 'unfinished')), ['part']);
  await openTarget(path, { ports: later, env: {}, create: true });
  assert.equal(readdirSync(join(path, 'unfinished')), []);
});

test('removes the temporary file of a killed backup run when its successor has run for an hour', async () => {
  const path = temporaryDirectory();
  let aheadMs = 0;
  const ports = { ...realPorts(), clock: { ...realPorts().clock, wallMs: () => Date.now() + aheadMs } };
  const target = await openTarget(path, { ports, env: {}, create: true });
  writeFileSync(join(path, 'unfinished', 'part'), 'x');
  aheadMs = 7_200_000;
  await target.put('a', bytes);
  assert.equal(readdirSync(join(path, 'unfinished')), []);
});

test("removes a snapshot's folder when its last part is deleted", async () => {
  const path = temporaryDirectory();
  const target = await openTarget(path, { ports: realPorts(), env: {}, create: true });
  for (const name of ['0.part', '1.part']) await target.put(`parts/g/s/${name}`, bytes);
  await target.delete('parts/g/s/0.part');
  assert.equal(await listNames(target, 'parts/'), ['parts/g/s/1.part']);
  await target.delete('parts/g/s/1.part');
  await target.delete('parts/g/s/1.part');
  assert.equal(readdirSync(join(path, 'parts', 'g')), []);
});

test('an S3 target passes the conformance checks, pages its listings and stays in its prefix', async () =>
  withStub(async (stub, target) => {
    stub.pageSize = 2;
    stub.objects.set('other', { bytes, modified: new Date() });
    await checkTarget(target);
    assert.ok([...stub.objects.keys()].every((key) => key === 'other' || key.startsWith('some/place/')));
  }));

test('retries transient S3 errors and does not report a conflict when a success response is lost', async () =>
  withStub(async (stub, target) => {
    let left = 3;
    stub.fault = () => (left-- > 0 ? 'refuse' : 'none');
    await target.put('a', bytes);
    left = 2;
    stub.fault = () => (left-- > 0 ? 'break after' : 'none');
    assert.ok(await target.putIfAbsent('lease', bytes));
    stub.fault = () => 'refuse';
    const error = await failureOf(target.get('a'));
    assert.is(error.code, 'UNAVAILABLE');
    assert.match(
      error.message,
      /s3:\/\/bucket\/some\/place\/a: the object store answered 503 SlowDown: as told/,
    );
    stub.fault = () => 'break';
    const waiting = failureOf(target.get('a'));
    target.close();
    assert.is((await waiting).code, 'CANCELLED');
  }));

test('retries when S3 reports a timeout, throttling or a body corrupted in transit', async () =>
  withStub(async (stub, target) => {
    const codes = [
      'RequestTimeout',
      'IncompleteBody',
      'BadDigest',
      'XAmzContentSHA256Mismatch',
      'Throttling',
    ];
    const transient = [
      ...codes.map((code) => [400, code] as const),
      [408, ''],
      [409, 'OperationAborted'],
    ] as const;
    for (const fault of transient) {
      const faults = [fault];
      stub.fault = () => faults.pop() ?? 'none';
      await target.put(`after${fault.join('')}`, bytes);
    }
    assert.is(stub.objects.size, transient.length);
    stub.requests.length = 0;
    stub.fault = () => [400, 'InvalidArgument'];
    assert.is((await failureOf(target.put('a', bytes))).code, 'INVALID_ARGUMENT');
    assert.is(stub.requests.length, 1);
  }));

test('writes to an S3 bucket with Object Lock and reports its refusal to delete', async () =>
  withStub(async (stub, target) => {
    stub.fault = ({ method, headers }) =>
      method === 'PUT' && headers['content-md5'] === undefined ? [400, 'InvalidRequest'] : 'none';
    await checkTarget(target);
    stub.fault = ({ method }) => (method === 'DELETE' ? [400, 'ObjectLocked'] : 'none');
    assert.match((await probeTarget(target, realPorts().random)).undeletable ?? '', /ObjectLocked/);
  }));

test('reports conditional writes as unsupported when the object store rejects If-None-Match', async () =>
  withStub(async (stub, target) => {
    const { random } = realPorts();
    for (const fault of [
      [501, 'NotImplemented'],
      [400, 'InvalidArgument'],
    ] as const) {
      stub.fault = ({ headers }) => ('if-none-match' in headers ? fault : 'none');
      assert.equal(await probeTarget(target, random), { isConditional: false, undeletable: undefined });
      assert.is((await failureOf(target.putIfAbsent('a', bytes))).code, 'INVALID_ARGUMENT');
      assert.is(stub.objects.size, 0);
    }
    stub.fault = () => [400, 'InvalidRequest'];
    assert.match((await failureOf(probeTarget(target, random))).message, /InvalidRequest/);
    stub.fault = ({ headers }) => ('if-none-match' in headers ? 'refuse' : 'none');
    assert.is((await failureOf(probeTarget(target, random))).code, 'UNAVAILABLE', 'an outage proves nothing');
  }));

test('trusts only the certificate authorities in AWS_CA_BUNDLE or ca_bundle when one is set', async () => {
  const home = temporaryDirectory();
  const nowMs = Date.now();
  const ca = await makeAuthority({ name: 'store', nowMs });
  const own = await issueCertificate(ca, { commonName: 's3', usage: 'node', hosts: ['127.0.0.1'], nowMs });
  writeFileSync(join(home, 'ca'), ca.certificatePem);
  writeFileSync(join(home, 'other'), (await makeAuthority({ name: 'other', nowMs })).certificatePem);
  writeFileSync(join(home, 'config'), `[default]\nca_bundle = ${join(home, 'ca')}\n`);
  await using stub = await S3Stub.start({ cert: own.certificatePem, key: own.keyPem });
  const put = async (env: Record<string, string>): Promise<void> =>
    (await openTarget('s3://bucket', { ports: portsWithoutBackoff(), env: { ...stub.env, ...env } })).put(
      'a',
      bytes,
    );
  await put({ AWS_CA_BUNDLE: join(home, 'ca') });
  await put({ AWS_CONFIG_FILE: join(home, 'config') });
  for (const env of [
    {},
    ...['other', 'config', 'missing'].map((name) => ({ AWS_CA_BUNDLE: join(home, name) })),
  ])
    assert.match((await failureOf(put(env))).message, /AWS_CA_BUNDLE/);
  assert.is(stub.requests.length, 2);
});

test('fails at once without leaking secrets when the S3 keys, bucket or token are wrong', async () =>
  withStub(async (stub) => {
    const refusal = async (env: Record<string, string>, place = 's3://bucket'): Promise<string> => {
      const target = await openTarget(place, { ports: portsWithoutBackoff(), env: { ...stub.env, ...env } });
      const { code, message } = await failureOf(target.get('a'));
      assert.not.match(message, /wrong-secret/);
      return `${code} ${message}`;
    };
    assert.match(
      await refusal({ AWS_SECRET_ACCESS_KEY: 'wrong-secret' }),
      /PERMISSION_DENIED .*SignatureDoesNotMatch/,
    );
    assert.match(await refusal({ AWS_SESSION_TOKEN: 'x' }), /PERMISSION_DENIED .*InvalidToken/);
    assert.match(await refusal({}, 's3://nobody'), /NOT_FOUND .*create the bucket first/);
    assert.match(await refusal({ AWS_ACCESS_KEY_ID: '' }), /CONFIG_INVALID .*AWS_ACCESS_KEY_ID/);
  }));

test('reads S3 credentials from the environment, profile files or the container service', async () =>
  withStub(async (stub) => {
    const home = temporaryDirectory();
    const { AWS_ENDPOINT_URL_S3: endpoint = '' } = stub.env;
    const credentials = join(home, 'credentials');
    const config = join(home, 'config');
    writeFileSync(
      credentials,
      `\ufeff[default]\r\naws_access_key_id = nobody\r\naws_secret_access_key = x\r\n[ work ]\r\naws_access_key_id=${ACCESS_KEY}\r\naws_secret_access_key = ${SECRET_KEY}\r\n`,
    );
    writeFileSync(
      config,
      `[profile  work]\nregion = eu-test-1\nendpoint_url = ${endpoint}\n[default]\nregion = x\n`,
    );
    const files = { AWS_SHARED_CREDENTIALS_FILE: credentials, AWS_CONFIG_FILE: config };
    const ports = portsWithoutBackoff();
    const put = async (env: Record<string, string>): Promise<void> =>
      (await openTarget('S3://bucket/', { ports, env })).put('a', bytes);
    await put({ ...files, AWS_PROFILE: 'work' });
    assert.is((await failureOf(put({ ...files, AWS_ENDPOINT_URL: endpoint }))).code, 'PERMISSION_DENIED');

    stub.sessionToken = 'session';
    const asked: (string | undefined)[] = [];
    const service = createServer((request, response) => {
      const Expiration = new Date(Date.now() + 3_600_000).toISOString();
      if (request.method === 'POST') {
        const body: Buffer[] = [];
        request.on('data', (chunk: Buffer) => body.push(chunk));
        request.on('end', () => {
          asked.push(Buffer.concat(body).toString());
          if (request.url === '/refuse')
            response.writeHead(403).end('<Error><Code>AccessDenied</Code></Error>');
          else
            response.end(
              `<Credentials><AccessKeyId>${ACCESS_KEY}</AccessKeyId><SecretAccessKey>${SECRET_KEY}</SecretAccessKey><SessionToken>session</SessionToken><Expiration>${Expiration}</Expiration></Credentials>`,
            );
        });
        return;
      }
      asked.push(request.headers.authorization);
      const answer = { AccessKeyId: ACCESS_KEY, SecretAccessKey: SECRET_KEY, Token: 'session', Expiration };
      response.end(JSON.stringify(answer));
    });
    await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve));
    const { port } = service.address() as AddressInfo;
    await put({
      ...{ HOME: home, AWS_ENDPOINT_URL: endpoint, AWS_CONTAINER_AUTHORIZATION_TOKEN: 'who' },
      AWS_CONTAINER_CREDENTIALS_FULL_URI: `http://127.0.0.1:${port}/creds`,
    });
    assert.equal(asked, ['who']);
    writeFileSync(join(home, 'token'), 'account\n');
    const role = {
      ...{ HOME: home, AWS_ENDPOINT_URL: endpoint, AWS_ROLE_ARN: 'arn:role' },
      ...{
        AWS_WEB_IDENTITY_TOKEN_FILE: join(home, 'token'),
        AWS_ENDPOINT_URL_STS: `http://127.0.0.1:${port}/sts`,
      },
    };
    await put(role);
    assert.match(
      asked.at(-1) ?? '',
      /RoleArn=arn%3Arole&RoleSessionName=kvorum-backup&WebIdentityToken=account/,
    );
    const refused = await failureOf(
      put({ ...role, AWS_ENDPOINT_URL_STS: `http://127.0.0.1:${port}/refuse` }),
    );
    assert.match(refused.message, /from the role arn:role: it answered 403 AccessDenied/);
    service.closeAllConnections();
    service.close();
  }));

test('parses the common forms of a backup target location and rejects others', async () => {
  assert.equal(parseS3Url('S3://my.bucket//a/b/'), { bucket: 'my.bucket', root: 'a/b/' });
  assert.equal(parseS3Url('s3://bucket'), { bucket: 'bucket', root: '' });
  for (const wrong of ['s3://', 's3:///x', 's3://bucket/a b', 's3://bucket/../x', 'gs://bucket', ''])
    assert.is(
      (await failureOf(openTarget(wrong, { ports: realPorts(), env: {} }))).code,
      'INVALID_ARGUMENT',
      wrong,
    );
  const env = { AWS_ENDPOINT_URL_S3: 'localhost:9000', HOME: '/nonexistent' };
  const error = await failureOf(openTarget('s3://bucket', { ports: realPorts(), env }));
  assert.match(error.message, /must be a URL/);
});

test('rejects an ambiguous backup target location', async () => {
  const open = (place: string) => openTarget(place, { ports: realPorts(), env: {} });
  const urls = ['s3:/bucket', 's3:bucket', 's3//bucket', 'gs://b', 'https://b.example/x', 'arn:aws:s3:::b'];
  const files = [
    'file://',
    'file://backup/x',
    'file:backup',
    'file:///a#b',
    'file:///100%',
    'file:///%ff',
    'file:///a%2fb',
  ];
  const paths = ['~', '~/x', '$HOME/x', '"x"', 'nas:/backup', 'me@nas:backup', '', ' '];
  for (const place of [...urls, ...files, ...paths])
    assert.is((await failureOf(open(place))).code, 'INVALID_ARGUMENT', place);
  for (const place of ['./~/x', './s3:/bucket', 's3/bucket', 'backup-10:00'])
    assert.is((await open(place)).displayName, join(process.cwd(), place));
  assert.is((await open(`${pathToFileURL('/mnt')}/a%20b`)).displayName, resolve('/mnt/a b'));
});

test.run();
