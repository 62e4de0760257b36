/** Tests TLS on the client port with invalid or untrusted certificates and with non-TLS connections. */

import { randomBytes } from 'node:crypto';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { KvError } from '../../../src/foundation/errors.ts';
import { readTlsFiles, type TlsFiles } from '../../../src/security/tls/tls_files.ts';
import { helloFrame } from '../../api/raw_client.ts';
import { type CertificateFiles, testCertificates } from '../../support/certificates.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { sendHttp, type TlsClient } from '../../system/bad_input/clients/http.ts';
import { sendRawHttp } from '../../system/bad_input/clients/http_bytes.ts';
import { checkRows, type Row } from '../../system/bad_input/rows.ts';
import { Target } from '../../system/bad_input/target.ts';

const DAY_MS = 86_400_000;
const REFUSED = 'refused';
/** Status of the plain HTTP response that explains why the connection is rejected. */
const BAD_REQUEST = '400';

const trustedCerts = await testCertificates();
const untrustedCerts = await testCertificates();
const { ca, client, server, revoked } = trustedCerts;
const expired = await trustedCerts.issue('late', { nowMs: Date.now() - 30 * DAY_MS, days: 1 });
const notYetValid = await trustedCerts.issue('early', { nowMs: Date.now() + 30 * DAY_MS });

const tlsOptionsFor = (one: CertificateFiles, more: TlsClient = {}): TlsClient => ({
  ca: ca.certificatePem,
  cert: one.certificatePem,
  key: one.keyPem,
  ...more,
});

const CLIENTS: readonly Row<TlsClient | undefined>[] = [
  ['the right certificate', tlsOptionsFor(client), '200'],
  ['no certificate', { ca: ca.certificatePem }, BAD_REQUEST],
  ['the certificate of another authority', tlsOptionsFor(untrustedCerts.client), BAD_REQUEST],
  ['another authority itself', tlsOptionsFor(untrustedCerts.ca), BAD_REQUEST],
  ['a certificate that has expired', tlsOptionsFor(expired), BAD_REQUEST],
  ['a certificate that is not valid yet', tlsOptionsFor(notYetValid), BAD_REQUEST],
  ['a certificate that was revoked', tlsOptionsFor(revoked), BAD_REQUEST],
  ['the certificate of a server', tlsOptionsFor(server), BAD_REQUEST],
  ['TLS 1.2', tlsOptionsFor(client, { minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' }), REFUSED],
  ['no TLS', undefined, BAD_REQUEST],
];

/** Builds a TLS handshake record whose header declares `length` bytes. */
const handshakeRecord = (length: number, ...rest: number[]): Buffer =>
  Buffer.from([22, 3, 1, length >> 8, length & 255, ...rest]);
const greeting = helloFrame();

const MALFORMED_TLS: readonly Row<Uint8Array>[] = [
  ['a request without TLS', Buffer.from('GET /v1/status HTTP/1.1\r\nHost: a\r\n\r\n'), BAD_REQUEST],
  ['the greeting of a client without TLS', greeting, 'closed'],
  ['a handshake of zeros', handshakeRecord(200, ...Buffer.alloc(200)), 'closed'],
  ['a handshake of noise', handshakeRecord(200, ...randomBytes(200)), 'closed'],
  ['a record longer than one may be', handshakeRecord(0xffff, ...Buffer.alloc(1_000)), 'closed'],
  ['data before the handshake', Buffer.from([23, 3, 3, 0, 5, 1, 2, 3, 4, 5]), 'closed'],
  ['an alert', Buffer.from([21, 3, 3, 0, 2, 2, 40]), 'closed'],
];

const writeTestFile = (name: string, content: string | Uint8Array, mode = 0o600): string => {
  const path = join(trustedCerts.directory, name);
  writeFileSync(path, content);
  chmodSync(path, mode);
  return path;
};
const { certificate: certFile, key: keyFile } = server;
const missingFile = join(trustedCerts.directory, 'nothing.pem');

const FILES: readonly Row<() => TlsFiles>[] = [
  ['a certificate without its key', () => ({ certFile }), 'CONFIG_INVALID'],
  ['a key that does not fit', () => ({ certFile, keyFile: client.key }), 'CONFIG_INVALID'],
  ['a key that is not there', () => ({ certFile, keyFile: missingFile }), 'CONFIG_INVALID'],
  ['a key in place of the certificate', () => ({ certFile: keyFile, keyFile }), 'CONFIG_INVALID'],
  [
    'a certificate in place of the key',
    () => ({ certFile, keyFile: writeTestFile('public.pem', server.certificatePem) }),
    'CONFIG_INVALID',
  ],
  [
    'a key that everybody can read',
    () => ({ certFile, keyFile: writeTestFile('open.pem', server.keyPem, 0o644) }),
    'CONFIG_INVALID',
  ],
  [
    'a key that is cut off',
    () => ({ certFile, keyFile: writeTestFile('half.pem', server.keyPem.slice(0, 100)) }),
    'CONFIG_INVALID',
  ],
  [
    'a certificate that is cut off',
    () => ({ certFile: writeTestFile('cut.pem', server.certificatePem.slice(0, 300)), keyFile }),
    'CONFIG_INVALID',
  ],
  [
    'a certificate with a byte changed',
    () => ({ certFile: writeTestFile('flip.pem', server.certificatePem.replace('MII', 'MIJ')), keyFile }),
    'CONFIG_INVALID',
  ],
  [
    'no authority in the file',
    () => ({ certFile, keyFile, caFile: writeTestFile('empty.pem', '') }),
    'CONFIG_INVALID',
  ],
  [
    'a revocation list that is a certificate',
    () => ({ certFile, keyFile, crlFile: ca.certificate }),
    'CONFIG_INVALID',
  ],
];

let target: Target;
test.before(async () => {
  const env = {
    KVORUM_TLS_CERT_FILE: certFile,
    KVORUM_TLS_KEY_FILE: keyFile,
    KVORUM_TLS_TRUSTED_CA_FILE: ca.certificate,
    KVORUM_TLS_CRL_FILE: trustedCerts.revocationList,
  };
  target = await Target.start({ env, tls: tlsOptionsFor(client) });
});

test('accepts only TLS clients with a valid, trusted certificate', () =>
  checkRows(CLIENTS, (tls) =>
    sendHttp(target.clients, '/v1/kv/a', { tls }).then(
      ({ status }) => String(status),
      // With TLS 1.3 the rejection appears as an alert or as a dropped connection, whichever arrives first.
      () => REFUSED,
    ),
  ));

test('rejects plaintext and malformed TLS connections on a TLS port', () =>
  checkRows(MALFORMED_TLS, (bytes) => sendRawHttp(target.clients, bytes)));

test('rejects a TLS connection on a plaintext peer port', () =>
  checkRows([['for other nodes', tlsOptionsFor(client), REFUSED]], (tls) =>
    sendHttp(target.peers, '/', { tls }).then(
      () => 'served',
      () => REFUSED,
    ),
  ));

test('rejects invalid TLS files without leaking the private key in the error', () =>
  checkRows(FILES, async (files) => {
    try {
      readTlsFiles(files());
      return 'taken';
    } catch (error) {
      if (!(error instanceof KvError)) return `thrown: ${error}`;
      const [, secret = ''] = readFileSync(keyFile, 'utf8').split('\n');
      return error.message.includes(secret.slice(0, 20)) ? 'the key is shown' : error.code;
    }
  }));

test('keeps its data and serves other clients after invalid TLS connections', async () =>
  target.checkUnharmed());

test.after(async () => {
  trustedCerts.remove();
  untrustedCerts.remove();
  await killAll();
});
test.run();
