/**
 * Tests the CLI over TLS: starting a node with etcd's flags, running commands with a client certificate and
 * joining a cluster.
 */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { testCertificates } from '../../support/certificates.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, reuseCommandProcess, serve, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

reuseCommandProcess();

const certificates = await testCertificates();
const { ca, client, server } = certificates;
const data = temporaryDirectory();
const [clientPort, peerPort, otherPort, otherPeerPort] = await freePorts(4);
const flags = ['--cacert', ca.certificate, '--cert', client.certificate, '--key', client.key];
const serverCertFlags = ['--cert-file', server.certificate, '--key-file', server.key];

test('CLI commands connect over TLS configured by flags or environment variables', async () => {
  const args = [...serverCertFlags, '--trusted-ca-file', ca.certificate, '--client-cert-auth=true'];
  const node = await serve({ data: join(data, '1'), clientPort: clientPort!, peerPort: peerPort!, args });
  assert.not.match(node.command.stderr, 'without TLS', 'loopback is silent');
  const at = ['--endpoints', node.endpoint];
  const [put, status, refused] = await Promise.all([
    kvorum([...at, ...flags, 'put', 'colour', 'blue']),
    kvorum(['status'], {
      env: {
        KVORUM_ENDPOINTS: `https://${node.endpoint}`,
        KVORUM_CACERT: ca.certificate,
        KVORUM_CERT: client.certificate,
        KVORUM_KEY: client.key,
      },
    }),
    kvorum([...at, 'get', 'colour']),
  ]);
  assert.is(put.status, 0, put.stderr);
  assert.match(status.stdout, 'leader');
  assert.is(refused.status, 1);
  assert.match(refused.stderr, /over TLS only: .* --cacert/s);
});

test('a node joins a cluster that serves clients over TLS', async () => {
  const joined = await serve({
    data: join(data, '2'),
    clientPort: otherPort!,
    peerPort: otherPeerPort!,
    args: [...serverCertFlags, '--join', `127.0.0.1:${clientPort}`, ...flags],
  });
  assert.is(joined.id, 2);
  const { stdout, stderr } = await kvorum(['--endpoints', joined.endpoint, ...flags, 'get', 'colour']);
  assert.match(stdout, 'blue', stderr);
});

test.after(async () => {
  certificates.remove();
  await killAll();
});
test.run();
