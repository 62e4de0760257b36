/**
 * Tests the Kvorum client over TLS: authentication and identity, the errors that rejected clients get, and
 * certificate rotation.
 */
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { type ConnectOptions, connect } from '../../../src/index.ts';
import type { TlsOptions } from '../../../src/security/tls/tls_options.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { codeOf, failureOf } from '../../support/outcomes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { TcpProxy } from '../../support/tcp_proxy.ts';
import { eventually } from '../../support/waiting.ts';
import { sendHttp } from '../../system/bad_input/clients/http.ts';

const DAY_MS = 86_400_000;
const certificates = await testCertificates();
const untrustedCertificates = await testCertificates();
const { ca, client, server, directory, revoked, revocationList } = certificates;
const activeFiles = {
  certFile: join(directory, 'in-use.pem'),
  keyFile: join(directory, 'in-use-key.pem'),
  trustedCaFile: join(directory, 'in-use-ca.pem'),
};
const installCertificate = ({ certificate, key }: CertificateFiles): void => {
  copyFileSync(certificate, activeFiles.certFile);
  copyFileSync(key, activeFiles.keyFile);
};
installCertificate(server);
copyFileSync(ca.certificate, activeFiles.trustedCaFile);
const logger = new RecordedLogger();
const node = await startTestServer({ tls: { ...activeFiles, crlFile: revocationList } }, logger);
const mixedModeNode = await startTestServer({
  tls: {
    certFile: server.certificate,
    keyFile: server.key,
    trustedCaFile: ca.certificate,
    mode: 'both',
    clientCertAuth: 'optional',
  },
});

const tlsOptionsFor = ({ certificate: certFile, key: keyFile }: CertificateFiles): TlsOptions => ({
  caFile: ca.certificate,
  certFile,
  keyFile,
});
const connectClient = (tls: ConnectOptions['tls'], endpoint = node.tcp): Promise<Store> =>
  connect({ endpoints: [endpoint], tls, timeoutMs: 5_000 });
/** A client that retries a rejection until its timeout makes the test hang. */
const connectError = async (tls: ConnectOptions['tls'], endpoint = node.tcp): Promise<string> => {
  const { code, message } = await failureOf(connect({ endpoints: [endpoint], tls, timeoutMs: DAY_MS }));
  return `${code} ${message}`;
};

test('the client reads and writes over TLS with a certificate given as files or PEM strings', async () => {
  await using store = await connectClient(tlsOptionsFor(client));
  await store.put('a', 'b');
  const { certificatePem: cert, keyPem: key } = client;
  await using other = await connectClient({ ca: ca.certificatePem, cert, key }, `https://${node.tcp}`);
  assert.equal(await other.get('a'), Buffer.from('b'));
});

test('the client fails immediately with the reason when its TLS connection is rejected', async () => {
  const expired = await certificates.issue('old', { nowMs: Date.now() - 100 * DAY_MS, days: 10 });
  assert.match(
    await connectError({ caFile: ca.certificate }),
    /^AUTH_FAILED the node requires a client certificate/,
  );
  assert.match(await connectError(tlsOptionsFor(revoked)), /^AUTH_FAILED .*"bob": CERT_REVOKED/);
  assert.match(await connectError(tlsOptionsFor(expired)), /^AUTH_FAILED .*"old": CERT_HAS_EXPIRED/);
  assert.match(
    await connectError(tlsOptionsFor(untrustedCertificates.client)),
    /^AUTH_FAILED .*"ann": UNABLE_TO/,
  );
  assert.match(await connectError(tlsOptionsFor(server)), /^AUTH_FAILED .*INVALID_PURPOSE/);
  assert.match(await connectError(undefined), /^UNSUPPORTED the node accepts connections over TLS only/);
  assert.match(await connectError(true), /^AUTH_FAILED the node's certificate is not trusted/);
  assert.match(
    await connectError({ ...tlsOptionsFor(client), serverName: 'other.example' }),
    /^AUTH_FAILED .*does not match the host name/,
  );
  const plain = await startTestServer();
  assert.match(await connectError({ caFile: ca.certificate }, plain.tcp), /^UNSUPPORTED .*does not use TLS/);
  await plain.stop();
});

test('the client rejects conflicting TLS options', async () => {
  assert.match(
    await connectError({ caFile: 'a', ca: 'b' }),
    /^INVALID_ARGUMENT tls: set either ca or caFile/,
  );
  assert.match(await connectError({ cert: 'b' }), /^INVALID_ARGUMENT .*must be set together/);
  assert.match(
    await connectError({ ca: 'no certificate', cert: 'a', key: 'b' }),
    /^INVALID_ARGUMENT .*cannot load the certificates/,
  );
  assert.match(
    await connectError(true, `http://${node.tcp}`),
    /^INVALID_ARGUMENT .*contradicts the tls option/,
  );
  assert.match(await connectError({ caFile: join(directory, 'none.pem') }), /^CONFIG_INVALID .*none\.pem/);
});

test('rejects a client without a certificate when it resumes a rejected TLS session', async () => {
  const { connect: secure } = await import('node:tls');
  const [host, port] = node.tcp.split(':');
  const attempt = (session: Buffer | undefined): Promise<{ said: string; next: Buffer | undefined }> =>
    new Promise((resolve) => {
      let [said, next]: [string, Buffer | undefined] = ['', undefined];
      const options = { host: host!, port: Number(port), ca: ca.certificatePem };
      const socket = secure({ ...options, ...(session && { session }) });
      socket.on('session', (one) => {
        next = one;
      });
      socket.on('data', (bytes) => {
        said += bytes;
      });
      socket.on('error', () => undefined);
      socket.on('close', () => resolve({ said, next }));
      socket.write('GET /v1/keys/a HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n');
    });
  const first = await attempt(undefined);
  assert.match(first.said, /^HTTP\/1\.1 400 .*/);
  assert.ok(first.next);
  assert.match((await attempt(first.next)).said, /the node requires a client certificate/);
});

test('serves plaintext and TLS clients on one port when the TLS mode is "both"', async () => {
  await using plain = await connectClient(undefined, mixedModeNode.tcp);
  await using anonymous = await connectClient({ caFile: ca.certificate }, mixedModeNode.tcp);
  await using named = await connectClient(tlsOptionsFor(client), mixedModeNode.tcp);
  for (const store of [plain, anonymous, named]) await store.put('k', 'v');
  assert.match(
    await connectError(tlsOptionsFor(untrustedCertificates.client), mixedModeNode.tcp),
    /^AUTH_FAILED/,
    'what is shown is checked',
  );
});

test('the TLS client batches the calls of one event loop turn into few socket writes', async () => {
  let writes = 0;
  const proxy = await TcpProxy.start(node.tcp);
  proxy.toServer = () => {
    writes++;
    return true;
  };
  const store = await connectClient(tlsOptionsFor(client), proxy.address);
  await store.get('a');
  writes = 0;
  await Promise.all(Array.from({ length: 200 }, () => store.get('a', { level: 'eventual' })));
  assert.ok(writes <= 10, `${writes} writes for 200 calls`);
  await store.close();
  await proxy.close();
});

test('takes the user from the client certificate when authentication is enabled', async () => {
  const root = await connectClient(tlsOptionsFor(await certificates.issue('root', {})), mixedModeNode.tcp);
  await root.auth.addUser('root', 'secret');
  await root.auth.grantRole('root', 'root');
  await root.auth.addUser('ann', 'secret');
  await root.auth.addRole('app');
  await root.auth.grant('app', 'readwrite', { prefix: 'app/' });
  await root.auth.grantRole('ann', 'app');
  await root.auth.enable();
  await using ann = await connectClient(tlsOptionsFor(client), mixedModeNode.tcp);
  await ann.put('app/1', 'x');
  assert.is(await codeOf(ann.put('other', 'x')), 'PERMISSION_DENIED');
  await using nobody = await connectClient(
    tlsOptionsFor(await certificates.issue('carl', {})),
    mixedModeNode.tcp,
  );
  const refused = await failureOf(nobody.get('app/1'));
  assert.is(refused.code, 'USER_EMPTY');
  assert.match(refused.message, 'user carl of the client certificate does not exist');
  await using withPassword = await connect({
    endpoints: [mixedModeNode.tcp],
    tls: tlsOptionsFor(client),
    user: 'root',
    password: 'secret',
  });
  await withPassword.put('other', 'a password comes before the certificate');
  const tls = {
    ca: readFileSync(ca.certificate),
    cert: readFileSync(client.certificate),
    key: readFileSync(client.key),
  };
  const statusWith = async (headers = {}) =>
    (await sendHttp(mixedModeNode.tcp, '/v1/kv/app/1', { headers, tls })).status;
  assert.is(await statusWith(), 200);
  for (const authorization of ['Bearer ', 'basic', '']) assert.is(await statusWith({ authorization }), 401);
  assert.is(await statusWith({ token: '' }), 401);
  await root.auth.disable();
  await root.close();
});

test('rotates certificates without failing running calls or a watch', async () => {
  const store = await connectClient(tlsOptionsFor(client));
  let changes = 0;
  const end = new AbortController();
  const watching = (async () => {
    for await (const _ of store.watch({ prefix: 'renewed/', signal: end.signal })) changes++;
  })();
  let running = true;
  let calls = 0;
  const worker = async (name: number): Promise<void> => {
    for (; running; calls++) {
      await store.put(`renewed/${name}`, String(calls));
      await store.get(`renewed/${name}`);
    }
  };
  const work = Promise.all([0, 1, 2, 3].map(worker));
  installCertificate(await certificates.issue('server-2', { usage: 'server', hosts: ['127.0.0.1'] }));
  await eventually('the certificate is reread', () =>
    logger.messagesAt('info').includes('reloaded TLS certificates') ? true : undefined,
  );
  const before = [calls, changes] as const;
  await eventually('calls and watch go on', () =>
    calls > before[0] + 200 && changes > before[1] + 100 ? true : undefined,
  );
  running = false;
  await work;
  end.abort();
  assert.match(await codeOf(watching), /fine|CANCELLED/);
  await store.close();
});

test('rejects a client whose CA was removed, even when it resumes a TLS session', async () => {
  const store = await connectClient(tlsOptionsFor(client));
  await store.put('a', 'b');
  copyFileSync(untrustedCertificates.ca.certificate, activeFiles.trustedCaFile);
  const refused = await eventually('the client is refused', async () => {
    const { code } = await failureOf(store.get('a', { timeoutMs: 500 }));
    return code;
  });
  assert.ok(['AUTH_FAILED', 'TIMEOUT'].includes(refused), refused);
  assert.match(await connectError(tlsOptionsFor(client)), /^AUTH_FAILED/);
  await store.close();
});

test.after(async () => {
  await Promise.all([node.stop(), mixedModeNode.stop()]);
  certificates.remove();
  untrustedCertificates.remove();
});
test.run();
