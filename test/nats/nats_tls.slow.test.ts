/**
 * Connections to a NATS server over TLS with a client certificate, which is replaced while the bus is in use.
 */
// needs: nats-server
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { NatsBus } from '../../src/nats/nats_bus.ts';
import { realPorts } from '../../src/real_ports.ts';
import { requireBinaries } from '../binaries.ts';
import { type CertificateFiles, testCertificates } from '../certificates.ts';
import { test } from '../suite.ts';
import { until } from '../waiting.ts';
import { NatsServer } from './nats_server.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  test('a replaced certificate is shown from the next connection on', async () => {
    const certificates = testCertificates();
    const { ca, server, directory, issue } = certificates;
    const tls = `tls { cert_file: "${server.certificate}", key_file: "${server.key}", ca_file: "${ca.certificate}", verify_and_map: true }`;
    const users = `authorization { users [ { user: "CN=first" }, { user: "CN=second" } ] }`;
    const broker = await NatsServer.start(binaries['nats-server'], `${tls}\n${users}`);
    const [tlsCertFile, tlsKeyFile] = [join(directory, 'used.pem'), join(directory, 'used-key.pem')];
    const use = ({ certificate, key }: CertificateFiles): void => {
      copyFileSync(certificate, tlsCertFile);
      copyFileSync(key, tlsKeyFile);
    };
    use(issue('first', { usage: 'client' }));
    const bus = new NatsBus({
      servers: [broker.address],
      name: 'test',
      ports: realPorts(),
      tlsCaFile: ca.certificate,
      tlsCertFile,
      tlsKeyFile,
    });
    try {
      await until(() => bus.connected, 'the first connection');
      // After its restart, the server accepts only the second certificate.
      use(issue('second', { usage: 'client' }));
      await broker.kill();
      await until(() => !bus.connected, 'the connection to break');
      await broker.start(`${tls}\nauthorization { users [ { user: "CN=second" } ] }`);
      await until(() => bus.connected, 'the connection with the new certificate');
      assert.is(bus.problem, undefined);
    } finally {
      await bus.close();
      await broker.stop();
      certificates.remove();
    }
  });
}

test.run();
