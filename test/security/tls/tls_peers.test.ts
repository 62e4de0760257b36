/**
 * Tests peer TLS: which nodes are rejected, the errors that both ends report, upgrades from plaintext and
 * certificate rotation.
 */
import { copyFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import * as assert from 'uvu/assert';
import type { CertificateOptions } from '../../../src/cli/certificates/authority.ts';
import { issueRevocationList } from '../../../src/cli/certificates/revocation.ts';
import { parseAddress } from '../../../src/foundation/streams/address.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import type { TestNode } from '../../transports/conformance.ts';
import { type Lab, scenariosOf } from '../../transports/tcp_lab.ts';
import { closeCredentials, type TlsNodeOptions, tlsSockets } from './tls_lab.ts';

const certificates = await testCertificates();
const untrustedCertificates = await testCertificates();
const ca = certificates.ca.certificate;
const LOOPBACK = ['127.0.0.1'];
let issued = 0;
const nodeCertificate = (
  id: number,
  from = certificates,
  more: Partial<CertificateOptions> = {},
): Promise<CertificateFiles> =>
  from.issue(`${++issued}`, {
    commonName: `node-${id}`,
    usage: 'node',
    hosts: LOOPBACK,
    uris: [`kvorum://main/${id}`],
    ...more,
  });
const [one, two, three] = [await nodeCertificate(1), await nodeCertificate(2), await nodeCertificate(3)];
test.after(() => {
  closeCredentials();
  certificates.remove();
  untrustedCertificates.remove();
});

const scenario = scenariosOf(test);
const startTlsNode = (lab: Lab, id: number, files: CertificateFiles, options: Partial<TlsNodeOptions> = {}) =>
  lab.node(id, { sockets: tlsSockets(files, { ca, ...options }), preferredEndpointRetryMs: 30 });

/** Returns the latest rejection reasons reported by the dialer and by the acceptor. */
function rejectionReasons(lab: Lab): { dialer: string; acceptor: string } {
  let [dialer, acceptor] = ['', ''];
  for (const event of lab.events) {
    if (event.type === 'connectFailed' && !event.error.retryable) dialer = event.error.message;
    if (event.type === 'incomingRefused' || event.type === 'refusedByDialer') acceptor = event.reason;
  }
  return { dialer, acceptor };
}

async function assertRejected(lab: Lab, from: TestNode, to: TestNode, reason: RegExp): Promise<void> {
  lab.events.length = 0;
  from.transport.setPeer(to.id, to.address);
  await until(
    () => rejectionReasons(lab).dialer !== '' && rejectionReasons(lab).acceptor !== '',
    'both ends know why',
  );
  const { dialer, acceptor } = rejectionReasons(lab);
  assert.match(dialer, reason);
  assert.match(acceptor, reason);
  assert.is(from.connected.size, 0);
  assert.is(to.inbox.length, 0);
  from.transport.removePeer(to.id);
}

scenario("rejects a peer with another node's certificate and logs why at both ends", async (lab) => {
  const acceptor = await startTlsNode(lab, 1, one, { crl: certificates.revocationList });
  const expired = await nodeCertificate(7, certificates, { nowMs: Date.now() - 9 * 86_400_000, days: 2 });
  const revoked = { ...certificates.revoked };
  for (const [id, files, reason] of [
    [
      3,
      two,
      /node 3 presented the certificate of node-2 for kvorum:\/\/main\/2.* should be for kvorum:\/\/main\/3/,
    ],
    [3, await nodeCertificate(3, untrustedCertificates), /issued by a CA that the other node does not trust/],
    [
      3,
      await nodeCertificate(3, certificates, { uris: ['kvorum://other/3'] }),
      /should be for kvorum:\/\/main\/3/,
    ],
    [7, expired, /has expired/],
    [5, revoked, /is revoked/],
  ] as const) {
    const dialer = await startTlsNode(lab, id, files);
    await assertRejected(lab, dialer, acceptor, reason);
  }
  connect({ ...parseAddress(acceptor.address), maxVersion: 'TLSv1.2', rejectUnauthorized: false }).on(
    'error',
    () => {},
  );
  await until(
    () => /the TLS handshake failed/.test(rejectionReasons(lab).acceptor),
    'an earlier version of TLS is reported',
  );
  const plain = await lab.node(6);
  await assertRejected(lab, plain, acceptor, /plaintext connection rejected/);
});

scenario('rejects a dialed peer that does not present its own certificate', async (lab) => {
  const dialer = await startTlsNode(lab, 1, one);
  await assertRejected(
    lab,
    dialer,
    await startTlsNode(lab, 2, three),
    /node 2 presented the certificate of node-3/,
  );
  await assertRejected(
    lab,
    dialer,
    await startTlsNode(lab, 2, await nodeCertificate(2, untrustedCertificates), { ca }),
    /a CA that the other node does not trust/,
  );
});

scenario('connects in plain text to a peer without TLS, and over TLS once it has it', async (lab) => {
  const modern = await startTlsNode(lab, 1, one, { allowsPlain: true });
  const plain = await lab.node(2);
  const { proxy, address } = await lab.proxy(plain.address);
  modern.transport.setPeer(2, address);
  plain.transport.setPeer(1, modern.address);
  await until(() => modern.connected.has(2) && plain.connected.has(1), 'both are connected');
  await modern.sendWithRetry(2, [Buffer.from('plain')]);
  await until(() => plain.inbox.length === 1, 'it arrived');
  const connectedAt = () =>
    lab.events
      .flatMap((event) => (event.type === 'connected' && event.peer === 2 ? [event.address] : []))
      .at(-1);
  assert.is(connectedAt(), `plain://${address}`);
  // The existing connection stays open while new ones reach a TLS node, as after a restart that the dialer
  // did not notice.
  const next = await startTlsNode(lab, 2, two, { allowsPlain: true });
  proxy.target = next.address;
  await until(() => connectedAt() === address, 'it is reached over TLS');
  await modern.sendWithRetry(2, [Buffer.from('over TLS')]);
  await until(() => next.inbox.length === 1, 'it arrived');
});

scenario('does not fall back to plain text when a certificate is rejected', async (lab) => {
  const dialer = await startTlsNode(lab, 1, one, { allowsPlain: true });
  await assertRejected(
    lab,
    dialer,
    await startTlsNode(lab, 2, three, { allowsPlain: true }),
    /should be for/,
  );
  assert.not(lab.events.some((event) => event.type === 'connected'));
});

/** Sets up TLS files that a test can replace while the node runs. */
function rotatableTlsFiles(name: string, files: CertificateFiles) {
  const path = (kind: string): string => join(certificates.directory, `live-${name}-${kind}.pem`);
  const [certificate, key, trusted, crl] = ['certificate', 'key', 'ca', 'crl'].map(path) as [
    string,
    string,
    string,
    string,
  ];
  const use = (next: CertificateFiles): void => {
    copyFileSync(next.certificate, certificate);
    copyFileSync(next.key, key);
  };
  use(files);
  copyFileSync(ca, trusted);
  copyFileSync(certificates.revocationList, crl);
  return { files: { ...files, certificate, key }, ca: trusted, crl, use };
}

scenario('renews peer connections without losing a frame when certificates are rotated', async (lab) => {
  const live = rotatableTlsFiles('a', one);
  const a = await startTlsNode(lab, 1, live.files, { ca: live.ca });
  const b = await startTlsNode(lab, 2, two);
  const { proxy, address } = await lab.proxy(b.address);
  a.transport.setPeer(2, address);
  b.transport.setPeer(1, a.address);
  await until(() => a.connected.has(2) && b.connected.has(1), 'both are connected');
  live.use(await nodeCertificate(1));
  const sent = { a: 0, b: 0 };
  await until(() => {
    for (let i = 0; i < 20; i++) {
      if (a.transport.send(2, [Buffer.from(String(sent.a)), Buffer.alloc(1000, ' ')])) sent.a++;
      if (b.transport.send(1, [Buffer.from(String(sent.b))])) sent.b++;
    }
    return proxy.accepted > 1 && a.tcp.stats().connections === 2 && b.tcp.stats().connections === 2;
  }, 'the connection was renewed, and more was sent');
  await until(() => b.inbox.length === sent.a && a.inbox.length === sent.b, 'everything has arrived');
  for (const { inbox } of [a, b])
    assert.ok(inbox.every(({ payload }, at) => Number(Buffer.from(payload).toString()) === at));
  assert.equal([a.lost, b.lost], [[], []]);
});

scenario('closes both connections of a peer when its certificate is revoked', async (lab) => {
  const live = rotatableTlsFiles('b', one);
  const a = await startTlsNode(lab, 1, live.files, { ca: live.ca, crl: live.crl });
  const [b, c] = [await startTlsNode(lab, 2, two), await startTlsNode(lab, 3, three)];
  for (const peer of [b, c]) {
    a.transport.setPeer(peer.id, peer.address);
    peer.transport.setPeer(1, a.address);
  }
  await until(() => a.connected.size === 2 && b.connected.has(1) && c.connected.has(1), 'all are connected');
  writeFileSync(
    live.crl,
    await issueRevocationList(certificates.ca, [two.certificatePem], { nowMs: Date.now() }),
  );
  await until(() => !a.connected.has(2) && !b.connected.has(1), 'the revoked node is out');
  await until(() => /node 2 .* is revoked/.test(rejectionReasons(lab).dialer), 'it is told why');
  await c.sendWithRetry(1, [Buffer.from('still there')]);
  await until(() => a.inbox.length === 1, 'the other one is heard');
  assert.equal([a.connected.has(3), a.lost.length, c.lost.length], [true, 1, 0]);
});

scenario('packs the small frames of one event loop turn into few TLS records', async (lab) => {
  const [a, b] = [await startTlsNode(lab, 1, one), await startTlsNode(lab, 2, two)];
  const { proxy, address } = await lab.proxy(b.address);
  a.transport.setPeer(2, address);
  await a.sendWithRetry(2, [new Uint8Array(1)]);
  await until(() => b.inbox.length === 1, 'it arrived');
  const before = proxy.bytesForwarded;
  for (let i = 0; i < 1000; i++) a.transport.send(2, [new Uint8Array(5)]);
  await until(() => b.inbox.length === 1001, 'all have arrived');
  // Each frame takes 10 bytes: a 5-byte payload, its kind and its length. One TLS record per frame would add
  // 22 bytes each.
  const overhead = proxy.bytesForwarded - before - 1000 * 10;
  assert.ok(overhead < 1000, `${overhead} bytes more`);
});

test.run();
