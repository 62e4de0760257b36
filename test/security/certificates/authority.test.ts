/** Verifies generated certificates and revocation lists with openssl, and checks the names they contain. */
// needs: openssl
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { issueCertificate, makeAuthority } from '../../../src/security/certificates/authority.ts';
import { namesOf } from '../../../src/security/certificates/names.ts';
import { pemBlocks } from '../../../src/security/certificates/pem.ts';
import {
  issueRevocationList,
  readRevocationList,
} from '../../../src/security/certificates/revocation_list.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';

const certificates = testCertificates();
const { ca, node, server, client, revoked, revocationList, directory } = certificates;
test.after(() => certificates.remove());

const YEAR_MS = 365 * 86_400_000;
const nowMs = Date.now();
const STRICT_VERIFY_ARGS = ['verify', '-x509_strict', '-CAfile'];

function openssl(...args: string[]): string {
  const { stdout, stderr } = spawnSync('openssl', args, { encoding: 'utf8', cwd: directory });
  return stdout + stderr;
}

const isInvalidArgument = (pattern: RegExp) => (error: unknown) =>
  error instanceof KvError && error.code === 'INVALID_ARGUMENT' && pattern.test(error.message);

test('issues certificates that openssl verifies, each only for its intended purpose', () => {
  const all = [ca, node, server, client, revoked].map(({ certificate }) => certificate);
  assert.is(
    openssl(...STRICT_VERIFY_ARGS, ca.certificate, ...all),
    all.map((path) => `${path}: OK\n`).join(''),
  );
  const isFor = (purpose: string, path: string): boolean =>
    openssl(...STRICT_VERIFY_ARGS, ca.certificate, '-purpose', purpose, path).includes(': OK');
  const purposes = [node, server, client].map(({ certificate }) => [
    isFor('sslserver', certificate),
    isFor('sslclient', certificate),
  ]);
  assert.equal(purposes, [
    [true, true],
    [true, false],
    [false, true],
  ]);
});

test('issues certificates with dates after 2049, many SANs and a chosen serial number', () => {
  const old = makeAuthority({ name: 'Prüfstelle', days: 36_500, nowMs });
  const hosts = Array.from({ length: 300 }, (_, i) => `host-${i}.example.com`);
  const made = issueCertificate(old, {
    commonName: '名',
    usage: 'server',
    hosts,
    days: 30_000,
    serial: 255n,
    nowMs,
  });
  writeFileSync(join(directory, 'old.pem'), old.certificatePem);
  writeFileSync(join(directory, 'long.pem'), made.certificatePem);
  assert.is(openssl(...STRICT_VERIFY_ARGS, 'old.pem', 'long.pem'), 'long.pem: OK\n');
  const { serialNumber, validTo, raw } = new X509Certificate(made.certificatePem);
  assert.is(serialNumber, 'FF');
  assert.is(Date.parse(validTo), Math.floor((nowMs + 30_000 * 86_400_000) / 1000) * 1000);
  assert.equal(namesOf(raw), { commonName: '名', hosts, uris: [] });
});

test('issues certificates from a CA created by openssl', () => {
  const curve = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-384', '-nodes'];
  const files = ['-keyout', 'own-key.pem', '-out', 'own.pem'];
  openssl(
    'req',
    '-x509',
    ...curve,
    ...files,
    '-subj',
    '/O=Own, Inc./CN=own authority',
    '-addext',
    'keyUsage=critical,keyCertSign',
    '-days',
    '30',
  );
  const [certificatePem, keyPem] = ['own.pem', 'own-key.pem'].map((file) =>
    readFileSync(join(directory, file), 'utf8'),
  ) as [string, string];
  const made = issueCertificate({ certificatePem, keyPem }, { commonName: 'ann', usage: 'client', nowMs });
  writeFileSync(join(directory, 'of-own.pem'), made.certificatePem);
  assert.is(openssl(...STRICT_VERIFY_ARGS, 'own.pem', 'of-own.pem'), 'of-own.pem: OK\n');
  // The certificate expires no later than its CA.
  assert.is(new X509Certificate(made.certificatePem).validTo, new X509Certificate(certificatePem).validTo);
  const swapped = { certificatePem, keyPem: ca.keyPem };
  const issue = (authority: typeof swapped) => () =>
    issueCertificate(authority, { commonName: 'ann', usage: 'client', nowMs });
  assert.throws(issue(swapped), isInvalidArgument(/key does not match the CA certificate/));
  assert.throws(issue(client), isInvalidArgument(/is not a CA certificate/));
  assert.throws(
    issue({ certificatePem: 'x', keyPem: '' }),
    isInvalidArgument(/cannot read the CA certificate/),
  );
});

test('reads certificate names back in normalized form', () => {
  const hosts = [
    'DB1.example.com.',
    '*.example.com',
    'jörg.example',
    '10.0.0.1',
    '[::1]',
    '2001:DB8:0:0:1::',
    '::ffff:10.0.0.1',
  ];
  const uris = ['kvorum://main/1', 'https://a.example/,DNS:b'];
  const made = certificates.issue('names', { hosts, uris });
  assert.equal(namesOf(new X509Certificate(made.certificatePem).raw), {
    commonName: 'names',
    hosts: [
      'db1.example.com',
      '*.example.com',
      'xn--jrg-sna.example',
      '10.0.0.1',
      '::1',
      '2001:db8:0:0:1::',
      '::ffff:a00:1',
    ],
    uris,
  });
  assert.match(
    openssl('x509', '-in', made.certificate, '-noout', '-text'),
    /IP Address:2001:DB8:0:0:1:0:0:0/,
  );
});

test('rejects values that are not valid in a certificate', () => {
  for (const host of [
    '',
    'a:7400',
    'http://a',
    'a/b',
    'ö/b',
    '10.0.0',
    '10.0.0.256',
    'fe80::1%eth0',
    'a b',
    '*',
  ])
    assert.throws(
      () => certificates.issue('x', { hosts: [host] }),
      isInvalidArgument(/^the host is .* without port$/),
      host,
    );
  for (const commonName of ['', 'a\nb', 'a\0', 'x'.repeat(65)])
    assert.throws(() => certificates.issue('x', { commonName }), isInvalidArgument(/^the name is /));
  assert.throws(() => certificates.issue('x', { uris: ['kvorum'] }), isInvalidArgument(/^the URI is /));
  for (const days of [0, -1, Number.NaN, 1e9])
    assert.throws(() => certificates.issue('x', { days }), isInvalidArgument(/^days is /));
  assert.throws(() => certificates.issue('x', { serial: 0n }), isInvalidArgument(/^serial is /));
  assert.throws(
    () => certificates.issue('x', { nowMs: nowMs + 20 * YEAR_MS }),
    isInvalidArgument(/CA certificate expired/),
  );
});

test('adds each revoked certificate to the CRL once, and only if its CA issued it', () => {
  const first = readFileSync(revocationList, 'utf8');
  const pems = [client, revoked].map(({ certificatePem }) => certificatePem);
  const second = issueRevocationList(ca, pems, { nowMs: nowMs + 1, earlier: first });
  writeFileSync(join(directory, 'second.pem'), second);
  const text = openssl('crl', '-in', 'second.pem', '-noout', '-text', '-CAfile', ca.certificate);
  assert.match(text, /verify OK/);
  assert.match(text, /Version 2/);
  const serials = [revoked, client].map((one) => new X509Certificate(one.certificatePem).serialNumber);
  assert.equal(
    [...text.matchAll(/Serial Number: (\w+)/g)].map(([, serial]) => serial),
    serials,
  );
  assert.equal(readRevocationList(pemBlocks(second)[0]!.der).serials, serials);
  const check = [...STRICT_VERIFY_ARGS, ca.certificate, '-crl_check_all', '-CRLfile'];
  assert.match(openssl(...check, 'second.pem', client.certificate), /certificate revoked/);
  assert.is(openssl(...check, 'second.pem', node.certificate), `${node.certificate}: OK\n`);

  const other = makeAuthority({ name: 'test authority', nowMs });
  assert.throws(
    () => issueRevocationList(other, pems, { nowMs }),
    isInvalidArgument(/not issued by this CA/),
  );
  assert.throws(
    () => issueRevocationList(other, [], { nowMs, earlier: first }),
    isInvalidArgument(/not signed by this CA/),
  );
  assert.throws(
    () => issueRevocationList(ca, [ca.certificatePem], { nowMs }),
    isInvalidArgument(/cannot revoke itself/),
  );
  const empty = issueRevocationList(ca, [], { nowMs, days: 1 });
  writeFileSync(join(directory, 'empty.pem'), empty);
  assert.is(openssl(...check, 'empty.pem', client.certificate), `${client.certificate}: OK\n`);
});

test('parses a truncated or corrupted certificate or CRL, or throws a KvError', () => {
  const list = pemBlocks(readFileSync(revocationList, 'utf8'))[0]!.der;
  const read = (bytes: Buffer): void => {
    for (const reader of [namesOf, readRevocationList])
      try {
        reader(bytes);
      } catch (error) {
        assert.instance(error, KvError);
        assert.is((error as KvError).code, 'CORRUPT');
      }
  };
  for (const whole of [new X509Certificate(node.certificatePem).raw, list])
    for (let at = 0; at < whole.length; at++) {
      assert.throws(
        () => namesOf(whole.subarray(0, at)),
        (error: unknown) => error instanceof KvError,
      );
      for (const value of [0x30, 0x84]) {
        const changed = Buffer.from(whole);
        changed[at] = value;
        read(changed);
      }
    }
});

if (requireBinaries(['openssl']) !== undefined) test.run();
