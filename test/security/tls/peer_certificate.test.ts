/** Tests how peer certificates are matched to nodes. */
import { X509Certificate } from 'node:crypto';
import * as assert from 'uvu/assert';
import type { CertificateOptions } from '../../../src/cli/certificates/authority.ts';
import type { PeerClaim } from '../../../transports/connector.ts';
import { checkPeerCertificate, type PeerCertificateRules } from '../../../transports/peer_certificate.ts';
import { FIRST_PROBE_ID } from '../../../transports/peer_handshake.ts';
import { testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';

const certificates = await testCertificates();
test.after(() => certificates.remove());

const issue = async (options: Partial<CertificateOptions>): Promise<X509Certificate> =>
  new X509Certificate((await certificates.issue('db', { usage: 'node', ...options })).certificatePem);
const rejectionReason = (
  certificate: X509Certificate | undefined,
  claim: PeerClaim,
  rules: Partial<PeerCertificateRules> = {},
  invalid?: string,
): string | undefined =>
  checkPeerCertificate({ certificate, invalid }, claim, { cluster: 'main', ...rules })?.message;

const peerClaim = (id: number, ...places: string[]): PeerClaim => ({ id, places });

test('accepts a certificate with a node id for that node only, at any address', async () => {
  const two = await issue({ uris: ['kvorum://main/2'] });
  assert.is(rejectionReason(two, peerClaim(2, '10.0.0.2:7401')), undefined);
  assert.is(
    rejectionReason(two, peerClaim(3, '10.0.0.3:7401')),
    'node 3 presented the certificate of db for kvorum://main/2; it should be for kvorum://main/3',
  );
  // The claimed id must match the certificate even if this node does not know the id yet.
  assert.match(rejectionReason(two, peerClaim(9)) ?? '', /should be for kvorum:\/\/main\/9$/);
  assert.is(rejectionReason(two, peerClaim(FIRST_PROBE_ID + 5)), undefined);
});

test('rejects a certificate of another cluster, even from a joining node', async () => {
  const other = await issue({ uris: ['kvorum://other/2'], hosts: ['10.0.0.2'] });
  assert.match(
    rejectionReason(other, peerClaim(2, '10.0.0.2:7401')) ?? '',
    /it should be for kvorum:\/\/main\/2$/,
  );
  assert.match(
    rejectionReason(other, peerClaim(FIRST_PROBE_ID)) ?? '',
    /^a joining node presented .* should be for kvorum:\/\/main$/,
  );
  assert.match(
    rejectionReason(await issue({ uris: ['kvorum://mainly/2'] }), peerClaim(2)) ?? '',
    /should be/,
  );
});

test("accepts a certificate without a node id only for the node's registered hosts", async () => {
  for (const uris of [[], ['kvorum://main']]) {
    const names = await issue({ uris, hosts: ['db2.example', '*.dc1.example', '10.0.0.2', '::1'] });
    for (const place of ['db2.example:1', 'x.dc1.example:1', '10.0.0.2:1', '[::1]:1', 'DB2.example.:1'])
      assert.is(rejectionReason(names, peerClaim(2, '192.0.2.1:1', place)), undefined, place);
    assert.match(
      rejectionReason(names, peerClaim(2, 'db3.example:1')) ?? '',
      /should be for kvorum:\/\/main\/2, or for the node's registered host db3.example$/,
    );
    assert.is(rejectionReason(names, peerClaim(9)), undefined, 'a node that is not known yet');
  }
  // The common name does not count as a host name.
  assert.ok(rejectionReason(await issue({ commonName: 'db3.example' }), peerClaim(2, 'db3.example:1')));
});

test("also checks the peer certificate's common name or host name when configured to", async () => {
  const certificate = await issue({ uris: ['kvorum://main/2'], hosts: ['peers.example'] });
  const claim = peerClaim(2, '10.0.0.2:1');
  assert.is(
    rejectionReason(certificate, claim, { allowedCn: 'db', allowedHostname: 'peers.example' }),
    undefined,
  );
  assert.match(rejectionReason(certificate, claim, { allowedCn: 'other' }) ?? '', /common name other/);
  assert.match(rejectionReason(certificate, claim, { allowedHostname: 'x.example' }) ?? '', /host x.example/);
});

test('describes a TLS verification error in readable words of bounded length', async () => {
  const long = await issue({ hosts: Array.from({ length: 50 }, (_, i) => `host-${i}.example`) });
  const claim = peerClaim(2, 'db.example:1');
  assert.match(rejectionReason(undefined, claim) ?? '', /^node 2 presented no certificate/);
  assert.match(rejectionReason(long, claim, {}, 'CERT_REVOKED') ?? '', /of db, which is revoked$/);
  assert.match(
    rejectionReason(long, claim, {}, 'SELF_SIGNED_CERT_IN_CHAIN') ?? '',
    /a CA that the other node does not trust/,
  );
  assert.match(rejectionReason(long, claim, {}, 'SOMETHING_NEW') ?? '', /SOMETHING_NEW$/);
  assert.ok((rejectionReason(long, claim) ?? '').length < 400);
});

test.run();
