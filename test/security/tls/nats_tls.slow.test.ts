/** TLS to a NATS server: when it is required, and which certificates are accepted and shown. */
// needs: nats-server
import { execFile } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { messageOf } from '../../../src/foundation/errors.ts';
import { NatsBus } from '../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);

const tlsOf = ({ certificate, key }: CertificateFiles): string =>
  `tls { cert_file: "${certificate}", key_file: "${key}" }`;

/** Returns 'connected', or the first problem of a new bus. */
async function outcomeOf(servers: readonly string[], tlsCaFile?: string): Promise<string> {
  const bus = new NatsBus({ servers, name: 'test', ports: realPorts(), tlsCaFile });
  await until(() => bus.connected || bus.problem !== undefined, 'an outcome');
  const outcome = bus.problem ?? 'connected';
  await bus.close();
  return outcome;
}

/** The same in a process whose default CAs include `caFile`, so that the bus needs no TLS option. */
async function outcomeWithDefaultCa(server: string, caFile: string): Promise<string> {
  const program = `
    const { NatsBus } = await import('${new URL('../../../src/foundation/nats/nats_bus.js', import.meta.url)}');
    const { realPorts } = await import('${new URL('../../../src/foundation/real_ports.js', import.meta.url)}');
    const report = (message) => (console.log(message), process.exit());
    new NatsBus({ servers: ['${server}'], name: 'test', ports: realPorts(), report });`;
  const options = { env: { ...process.env, NODE_EXTRA_CA_CERTS: caFile }, timeout: 20_000 };
  return (await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], options))
    .stdout;
}

if (binaries !== undefined) {
  test('rejects a NATS server without TLS when any address begins with tls://', async () => {
    await using broker = await NatsServer.start(binaries['nats-server']);
    const { address } = broker;
    assert.is(await outcomeOf([`nats://${address}`]), 'connected');
    for (const servers of [[`tls://${address}`], [` TLS://a:b@${address}`], [address, `tls://${address}`]])
      assert.match(await outcomeOf(servers), /does not support 'tls'/);
    const client = connect({ nats: { servers: [`tls://${address}`] }, timeoutMs: 1_000 });
    assert.match(await client.then(() => 'connected', messageOf), /does not support 'tls'/);
  });

  test('verifies the NATS server certificate against the dialed IP address or host name', async () => {
    const { ca, issue, remove } = await testCertificates();
    const hosts = ['127.0.0.1', 'localhost'];
    try {
      for (const certified of hosts) {
        const certificate = await issue(certified, { usage: 'server', hosts: [certified] });
        await using broker = await NatsServer.start(binaries['nats-server'], tlsOf(certificate));
        for (const host of hosts) {
          const outcome = await outcomeOf([broker.address.replace('127.0.0.1', host)], ca.certificate);
          assert.is(outcome === 'connected', host === certified, `${certified} at ${host}: ${outcome}`);
        }
        const expected = certified === '127.0.0.1' ? /^connected/ : /IP: 127.0.0.1 is not in the cert/;
        for (const scheme of ['tls://', ''])
          assert.match(await outcomeWithDefaultCa(scheme + broker.address, ca.certificate), expected);
      }
    } finally {
      remove();
    }
  });

  test('presents a rotated client certificate on the next NATS connection', async () => {
    const certificates = await testCertificates();
    const { ca, server, directory, issue } = certificates;
    const tls = `tls { cert_file: "${server.certificate}", key_file: "${server.key}", ca_file: "${ca.certificate}", verify_and_map: true }`;
    const users = `authorization { users [ { user: "CN=first" }, { user: "CN=second" } ] }`;
    const broker = await NatsServer.start(binaries['nats-server'], `${tls}\n${users}`);
    const [tlsCertFile, tlsKeyFile] = [join(directory, 'used.pem'), join(directory, 'used-key.pem')];
    const use = ({ certificate, key }: CertificateFiles): void => {
      copyFileSync(certificate, tlsCertFile);
      copyFileSync(key, tlsKeyFile);
    };
    use(await issue('first', { usage: 'client' }));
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
      use(await issue('second', { usage: 'client' }));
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
