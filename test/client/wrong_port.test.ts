/** Tests that a client is told the cause when it dials a port that does not serve it. */
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { startTestServer, type TestServer } from '../api/conformance/one_server.ts';
import { testCertificates } from '../support/certificates.ts';
import { freePort } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const probes = `127.0.0.1:${await freePort()}`;
let one: TestServer;
test.before(async () => {
  one = await startTestServer({ probes: { listen: probes } });
});
test.after(() => one.stop());

const failureAt = async (address: string): Promise<string> =>
  (await rejects(connect({ endpoints: [address], timeoutMs: 500 }), 'UNAVAILABLE')).message;

test('points to the client port when the client dials the etcd or probe HTTP port by mistake', async () => {
  for (const message of await Promise.all([one.etcd, probes].map(failureAt)))
    assert.match(message, /speaks HTTP.*etcd.*server\.clientListen/);
});

test('reports the mistake when the client dials the peer port', async () => {
  assert.match(await failureAt(one.server.peerAddress), 'the peer port');
});

test('suggests TLS when the client dials a TLS port without it', async () => {
  const certificates = await testCertificates();
  const own = certificates.server;
  const secure = await startTestServer({ tls: { certFile: own.certificate, keyFile: own.key } });
  try {
    const { message } = await rejects(connect({ endpoints: [secure.tcp] }), 'UNSUPPORTED');
    assert.match(message, /over TLS only: connect with tls or https:/);
  } finally {
    await secure.stop();
    certificates.remove();
  }
});

test.run();
