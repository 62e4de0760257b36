/**
 * Tests third-party clients over TLS on both ports of a node: etcdctl, curl, and the Node.js HTTP client
 * during certificate rotation.
 */
// needs: etcdctl, curl
import { execFile } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { Agent, request } from 'node:https';
import { join } from 'node:path';
import { connect as connectTls } from 'node:tls';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { Etcdctl, waitForOutput } from '../../api/etcd/etcdctl.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { testCertificates } from '../../support/certificates.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const certificates = await testCertificates();
const { ca, client, server: shown, directory } = certificates;
const [certFile, keyFile] = [join(directory, 'in-use.pem'), join(directory, 'in-use-key.pem')];
const installCertificate = ({ certificate, key }: typeof shown): void => {
  copyFileSync(certificate, certFile);
  copyFileSync(key, keyFile);
};
installCertificate(shown);
const node = await startTestServer({ tls: { certFile, keyFile, trustedCaFile: ca.certificate } });
const binaries = requireBinaries(['etcdctl']);
const run = promisify(execFile);
const pem = { ca: ca.certificatePem, cert: client.certificatePem, key: client.keyPem };

if (binaries !== undefined) {
  const as = (one: typeof client, address = node.tcp): Etcdctl =>
    new Etcdctl(
      binaries.etcdctl,
      [address],
      ['--cacert', ca.certificate, '--cert', one.certificate, '--key', one.key],
    );

  test('etcdctl reads and writes with a client certificate on the etcd and client ports', async () => {
    for (const address of [node.tcp, node.etcd]) {
      assert.equal(await as(client, address).lines(['put', 'a', address]), ['OK']);
      assert.equal(await as(client, address).lines(['get', 'a']), ['a', address]);
    }
    const [member] = await as(client).lines(['member', 'list']);
    assert.match(member!, `https://${node.tcp}`);
    assert.match((await as(client).lines(['endpoint', 'status', '--cluster']))[0]!, `https://${node.tcp}`);
  });

  test("authenticates etcdctl as the user in its certificate's common name", async () => {
    const root = as(await certificates.issue('root', {}));
    for (const words of [
      'user add root:secret',
      'user grant-role root root',
      'user add ann:secret',
      'auth enable',
    ])
      await root.lines(words.split(' '));
    assert.equal(await root.lines(['put', 'a', 'b']), ['OK']);
    assert.match(await as(client).failure(['put', 'a', 'b']), 'permission denied');
    assert.match(await as(await certificates.issue('carl', {})).failure(['get', 'a']), 'user name is empty');
    await root.lines(['auth', 'disable']);
  });

  test('an etcdctl watch continues when certificates are rotated', async () => {
    const watch = as(client).runInBackground(['watch', 'w', '--prefix']);
    await eventually('the watch has begun', async () => {
      await as(client).lines(['put', 'w0', 'first']);
      return /first/.test(watch.out()) ? true : undefined;
    });
    installCertificate(await certificates.issue('server-2', { usage: 'server', hosts: ['127.0.0.1'] }));
    await eventually('the new certificate is shown', async () =>
      (await presentedCertificate()) === 'server-2' ? true : undefined,
    );
    await as(client).lines(['put', 'w1', 'second']);
    await waitForOutput('the watch has gone on', watch, /second/);
    watch.child.kill();
    await watch.ended;
  });
}

const curl = requireBinaries(['curl'])?.curl;
if (curl !== undefined) {
  const flags = ['-sS', '--cacert', ca.certificate];
  const files = ['--cert', client.certificate, '--key', client.key];
  const format = ['-w', ' %{http_code} %{http_version}'];
  for (const version of ['1.1', '2']) {
    test(`serves curl over TLS with HTTP/${version}`, async () => {
      for (const address of [node.tcp, node.etcd]) {
        const words = [...flags, ...files, `--http${version}`, ...format, `https://${address}/version`];
        assert.match((await run(curl, words)).stdout, new RegExp(`etcdserver.* 200 ${version}$`));
      }
    });
  }

  test('gives curl the reason when its connection to a TLS port is rejected', async () => {
    const { stdout } = await run(curl, [...flags, '--http1.1', ...format, `https://${node.tcp}/version`]);
    assert.match(stdout, /the node requires a client certificate: .* 400 1\.1$/s);
    assert.match((await run(curl, ['-sS', `http://${node.tcp}/version`])).stdout, /over TLS only/);
  });
}

/**
 * Sends a GET through `agent`, which reuses its connection. Returns the status and the Connection header,
 * which shows whether the connection stays open.
 */
function get(agent: Agent): Promise<{ status: number | undefined; connection: string | undefined }> {
  return new Promise((resolve, reject) => {
    const asked = request(`https://${node.tcp}/version`, { agent }, (answer) => {
      answer.resume();
      answer.on('end', () => resolve({ status: answer.statusCode, connection: answer.headers.connection }));
    });
    asked.on('error', reject);
    asked.end();
  });
}

function presentedCertificate(): Promise<string> {
  const [host, port] = node.tcp.split(':');
  return new Promise((resolve, reject) => {
    const socket = connectTls({ host: host!, port: Number(port), ...pem }, () => {
      resolve(String(socket.getPeerCertificate().subject.CN));
      socket.destroy();
    });
    socket.on('error', reject);
  });
}

test('causes no process warning when an HTTP/1.1 client has a certificate', async () => {
  const warnings: string[] = [];
  const record = ({ name }: Error): unknown => warnings.push(name);
  process.on('warning', record);
  await new Promise((resolve, reject) => {
    const options = { ...pem, agent: false, ALPNProtocols: ['http/1.1'] };
    request(`https://${node.tcp}/version`, options, (response) => response.resume().on('end', resolve))
      .on('error', reject)
      .end();
  });
  process.off('warning', record);
  assert.equal(warnings, []);
});

test('drains HTTP/1.1 and HTTP/2 connections on certificate rotation without a failed request', async () => {
  const agent = new Agent({ keepAlive: true, maxSockets: 1, ...pem });
  assert.equal(await get(agent), { status: 200, connection: 'keep-alive' });
  const session = connectHttp2(`https://${node.tcp}`, pem);
  let isAskedToLeave = false;
  session.on('goaway', () => {
    isAskedToLeave = true;
  });
  await new Promise((resolve) => session.once('remoteSettings', resolve));
  installCertificate(await certificates.issue('server-3', { usage: 'server', hosts: ['127.0.0.1'] }));
  const closing = await eventually('HTTP/1.1 ends its connection', async () => {
    const { status, connection } = await get(agent);
    assert.is(status, 200);
    return connection === 'close' ? true : undefined;
  });
  assert.ok(closing);
  await eventually('HTTP/2 is told', () => (isAskedToLeave ? true : undefined));
  assert.equal(await get(agent), { status: 200, connection: 'keep-alive' });
  agent.destroy();
  session.destroy();
});

test.after(async () => {
  await node.stop();
  certificates.remove();
  await killAll();
});
test.run();
