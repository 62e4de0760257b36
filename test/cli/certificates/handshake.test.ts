/**
 * Tests TLS 1.3 handshakes with generated certificates: which clients are accepted, and CA rotation without
 * downtime.
 */
import type { AddressInfo } from 'node:net';
import { connect, createServer, type SecureContextOptions, type TLSSocket, type TlsOptions } from 'node:tls';
import * as assert from 'uvu/assert';
import {
  type CertificateAndKey,
  issueCertificate,
  makeAuthority,
} from '../../../src/cli/certificates/authority.ts';
import { issueRevocationList } from '../../../src/cli/certificates/revocation.ts';
import { namesOf } from '../../../src/security/certificates/names.ts';
import { pemBlocks } from '../../../src/security/certificates/pem.ts';
import { testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';

const certificates = await testCertificates();
const { ca, node, client, revoked, issue } = certificates;
const nowMs = Date.now();
const DAY_MS = 86_400_000;
test.after(() => certificates.remove());

const certAndKey = ({ certificatePem, keyPem }: CertificateAndKey) => ({ cert: certificatePem, key: keyPem });

/** Performs a handshake. Returns the client's common name, or the reason for the rejection. */
async function handshake(
  server: TlsOptions,
  from: SecureContextOptions,
  host = 'localhost',
): Promise<string | undefined> {
  const listener = createServer({
    minVersion: 'TLSv1.3',
    requestCert: true,
    // Lets the server report the verification error instead of just closing the connection.
    rejectUnauthorized: false,
    ...server,
  });
  const judged = new Promise<string | undefined>((resolve) => {
    listener.once('tlsClientError', (error: NodeJS.ErrnoException) => resolve(error.code));
    listener.once('secureConnection', (socket: TLSSocket) => {
      const { raw } = socket.getPeerX509Certificate()!;
      resolve(socket.authorized ? namesOf(raw).commonName : String(socket.authorizationError));
      socket.end();
    });
  });
  await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve));
  const { port } = listener.address() as AddressInfo;
  const socket = connect({ port, host: '127.0.0.1', servername: host, ...from });
  const refused = new Promise<string | undefined>((resolve) =>
    socket.once('error', (error: NodeJS.ErrnoException) => resolve(error.code)),
  );
  // If the client rejects the handshake, the server also sees an error, but the client's is more specific.
  const answer = await Promise.race([judged, refused]);
  socket.destroy();
  await new Promise((resolve) => listener.close(resolve));
  return answer;
}

const revocations = await issueRevocationList(ca, [revoked.certificatePem], { nowMs });
const serverOptions = { ...certAndKey(node), ca: ca.certificatePem, crl: revocations };

test('identifies a TLS client by name, and rejects revoked, expired and untrusted certificates', async () => {
  const from = (who: CertificateAndKey) =>
    handshake(serverOptions, { ...certAndKey(who), ca: ca.certificatePem });
  assert.is(await from(client), 'ann');
  assert.is(await from(node), 'node-1');
  assert.is(await from(revoked), 'CERT_REVOKED');
  assert.is(await from(await issue('late', { nowMs: nowMs - 10 * DAY_MS, days: 9 })), 'CERT_HAS_EXPIRED');
  assert.is(await from(certificates.server), 'INVALID_PURPOSE');
  const stranger = await makeAuthority({ name: 'test authority', nowMs });
  const foreign = await issueCertificate(stranger, { commonName: 'ann', usage: 'client', nowMs });
  assert.is(await from(foreign), 'UNABLE_TO_VERIFY_LEAF_SIGNATURE');
  const strict = { ...serverOptions, rejectUnauthorized: true };
  assert.is(await handshake(strict, { ...certAndKey(client), ca: ca.certificatePem }), 'ann');
  assert.is(await handshake(strict, { ...certAndKey(revoked), ca: ca.certificatePem }), 'ECONNRESET');
});

test('a TLS client rejects a server with the wrong name or a client-only certificate', async () => {
  const ours = { ...certAndKey(client), ca: ca.certificatePem };
  assert.is(await handshake(serverOptions, ours, 'elsewhere.example'), 'ERR_TLS_CERT_ALTNAME_INVALID');
  assert.is(await handshake({ ...serverOptions, ...certAndKey(client) }, ours), 'INVALID_PURPOSE');
});

test('trusts both CAs, each with its own CRL, during CA rotation', async () => {
  const next = await makeAuthority({ name: 'test authority', nowMs });
  const later = await issueCertificate(next, { commonName: 'eve', usage: 'client', nowMs });
  const trusted = ca.certificatePem + next.certificatePem;
  const lists = revocations + (await issueRevocationList(next, [], { nowMs }));
  // Node 20 reads only the first CRL in a PEM string.
  const crl = pemBlocks(lists).map(({ pem }) => pem);
  const both = { ...certAndKey(node), ca: trusted, crl };
  const from = (who: CertificateAndKey) => ({ ...certAndKey(who), ca: trusted });
  assert.is(await handshake(both, from(client)), 'ann');
  assert.is(await handshake(both, from(later)), 'eve');
  assert.is(await handshake(both, from(revoked)), 'CERT_REVOKED');
  // Node rejects every certificate whose CA has no CRL.
  assert.is(await handshake({ ...both, crl: revocations }, from(later)), 'UNABLE_TO_GET_CRL');
});

test.run();
