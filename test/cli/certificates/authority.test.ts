/** Verifies generated certificates and revocation lists with openssl, and checks the names they contain. */
// needs: openssl
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import {
  type CertificateAndKey,
  issueCertificate,
  makeAuthority,
} from '../../../src/cli/certificates/authority.ts';
import { issueRevocationList } from '../../../src/cli/certificates/revocation.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { childElements } from '../../../src/security/certificates/der.ts';
import { namesOf } from '../../../src/security/certificates/names.ts';
import { pemBlocks, pemOf } from '../../../src/security/certificates/pem.ts';
import { parseCrlFields, readRevocationList } from '../../../src/security/certificates/revocation_list.ts';
import { fieldsOf } from '../../../src/security/certificates/x509.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { testCertificates } from '../../support/certificates.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const certificates = await testCertificates();
const { ca, node, server, client, revoked, revocationList, directory } = certificates;
test.after(() => certificates.remove());

const YEAR_MS = 365 * 86_400_000;
const nowMs = Date.now();
const STRICT_VERIFY_ARGS = ['verify', '-x509_strict', '-CAfile'];

function openssl(...args: string[]): string {
  const { stdout, stderr } = spawnSync('openssl', args, { encoding: 'utf8', cwd: directory });
  return stdout + stderr;
}

async function refused(work: Promise<unknown>, message: RegExp): Promise<void> {
  assert.match((await rejects(work, 'INVALID_ARGUMENT')).message, message);
}

const read = (file: string): string => readFileSync(join(directory, file), 'utf8');
const save = (file: string, text: string): void => writeFileSync(join(directory, file), text);

/** Lets openssl create own.pem and own-key.pem. */
function opensslAuthority(curve: string): CertificateAndKey {
  openssl(
    ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', `ec_paramgen_curve:${curve}`, '-nodes', '-days', '30'],
    ...['-keyout', 'own-key.pem', '-out', 'own.pem', '-addext', 'keyUsage=critical,keyCertSign,cRLSign'],
    ...['-utf8', '-multivalue-rdn', '-subj', '/C=DE/DC=example/O=Öwn, "Inc."+OU=#1/CN=own authority'],
  );
  return { certificatePem: read('own.pem'), keyPem: read('own-key.pem') };
}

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

test('issues certificates with dates after 2049 and many SANs', async () => {
  const old = await makeAuthority({ name: 'Prüfstelle', days: 36_500, nowMs });
  const hosts = Array.from({ length: 300 }, (_, i) => `host-${i}.example.com`);
  const made = await issueCertificate(old, {
    commonName: '名',
    usage: 'server',
    hosts,
    days: 30_000,
    nowMs,
  });
  writeFileSync(join(directory, 'old.pem'), old.certificatePem);
  writeFileSync(join(directory, 'long.pem'), made.certificatePem);
  assert.is(openssl(...STRICT_VERIFY_ARGS, 'old.pem', 'long.pem'), 'long.pem: OK\n');
  const { serialNumber, validTo, raw } = new X509Certificate(made.certificatePem);
  assert.match(serialNumber, /^[4-7][0-9A-F]{31}$/);
  assert.is(Date.parse(validTo), Math.floor((nowMs + 30_000 * 86_400_000) / 1000) * 1000);
  assert.equal(namesOf(raw), { commonName: '名', hosts, uris: [] });
});

for (const curve of ['P-256', 'P-384', 'P-521', 'secp256k1', 'brainpoolP512r1'])
  test(`issues and revokes with a CA that openssl has created on ${curve}`, async () => {
    const own = opensslAuthority(curve);
    const { certificatePem } = await issueCertificate(own, { commonName: 'ann', usage: 'client', nowMs });
    save('of-own.pem', certificatePem);
    const check = [...STRICT_VERIFY_ARGS, 'own.pem', '-crl_check', '-CRLfile', 'list.pem', 'of-own.pem'];
    save('list.pem', await issueRevocationList(own, [], { nowMs }));
    assert.is(openssl(...check), 'of-own.pem: OK\n');
    save('list.pem', await issueRevocationList(own, [certificatePem], { nowMs }));
    assert.match(openssl(...check), /certificate revoked/);
    const [made, authority] = [new X509Certificate(certificatePem), new X509Certificate(own.certificatePem)];
    const name = fieldsOf(authority.raw).subject.whole;
    assert.equal(fieldsOf(made.raw).issuer.whole, name);
    assert.equal(readRevocationList(pemBlocks(read('list.pem'))[0]!.der).issuer.name, name);
    assert.is(made.validTo, authority.validTo, 'it expires no later than its CA');
  });

test('refuses a CA that it cannot sign for', async () => {
  const issue = (authority: CertificateAndKey) =>
    issueCertificate(authority, { commonName: 'ann', usage: 'client', nowMs });
  await refused(issue({ ...ca, keyPem: client.keyPem }), /key does not match the CA certificate/);
  await refused(issue(client), /is not a CA certificate/);
  await refused(issue({ certificatePem: 'x', keyPem: '' }), /cannot read the CA certificate/);
  // OpenSSL accepts a length in the long form, which is not DER.
  const text = new X509Certificate(ca.certificatePem).raw.toString('latin1');
  const loose = Buffer.from(text.replaceAll('\x0etest authority', '\x81\x0dtest authorit'), 'latin1');
  await refused(issue({ ...ca, certificatePem: pemOf('CERTIFICATE', loose) }), /encoding of the CA name/);
});

test('writes a common name as it is given', async () => {
  for (const commonName of ['a, O=b+c', '"ann"', '#0c03626f62', 'a\\0ab', ' ann ', '\ufeffann', 'jörg 😀']) {
    const { certificatePem } = await certificates.issue('x', { commonName });
    assert.is(namesOf(new X509Certificate(certificatePem).raw).commonName, commonName);
  }
});

test('keeps the serials, dates and reasons of an earlier list, and writes no empty list of extensions', async () => {
  const own = opensslAuthority('P-256');
  const rows = [
    ['01', ''],
    ['80', ',keyCompromise'],
    ['FF'.repeat(19), ''],
  ];
  save(
    'index',
    rows
      .map(
        ([serial, reason]) => `R\t400101000000Z\t200102030405Z${reason}\t${serial}\tunknown\t/CN=${serial}\n`,
      )
      .join(''),
  );
  save('ca.cnf', '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=1\n');
  openssl(
    'ca',
    '-config',
    'ca.cnf',
    '-gencrl',
    '-cert',
    'own.pem',
    '-keyfile',
    'own-key.pem',
    '-out',
    'list.pem',
  );
  const entriesOf = (list: string): Buffer[][] =>
    parseCrlFields(pemBlocks(list)[0]!.der).entries.map((entry) =>
      childElements(entry.whole).map(({ whole }) => whole),
    );
  const earlier = read('list.pem');
  assert.equal(
    entriesOf(earlier).map(({ length }) => length),
    [2, 3, 2],
  );
  const unspecified = Buffer.from('300c300a0603551d1504030a0100', 'hex');
  assert.equal(
    entriesOf(await issueRevocationList(own, [], { nowMs, earlier })),
    entriesOf(earlier).map(([serial, date, extensions = unspecified]) => [serial, date, extensions]),
  );
});

test('refuses to revoke a negative serial number, rather than list another', async () => {
  const own = opensslAuthority('P-256');
  openssl(
    ...['req', '-x509', '-key', client.key, '-subj', '/CN=ann', '-set_serial', '-5'],
    ...['-CA', 'own.pem', '-CAkey', 'own-key.pem', '-out', 'negative.pem'],
  );
  await refused(issueRevocationList(own, [read('negative.pem')], { nowMs }), /negative serial number/);
});

test('reads certificate names back in normalized form', async () => {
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
  const made = await certificates.issue('names', { hosts, uris });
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

test('rejects values that are not valid in a certificate', async () => {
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
    await refused(certificates.issue('x', { hosts: [host] }), /^the host is .* without port$/);
  for (const commonName of ['', 'a\nb', 'a\0', 'x'.repeat(65)])
    await refused(certificates.issue('x', { commonName }), /^the name is /);
  await refused(certificates.issue('x', { uris: ['kvorum'] }), /^the URI is /);
  for (const days of [0, -1, Number.NaN, 1e9]) await refused(certificates.issue('x', { days }), /^days is /);
  await refused(certificates.issue('x', { nowMs: nowMs + 20 * YEAR_MS }), /CA certificate expired/);
});

test('adds each revoked certificate to the CRL once, and only if its CA issued it', async () => {
  const first = readFileSync(revocationList, 'utf8');
  const pems = [client, revoked].map(({ certificatePem }) => certificatePem);
  const second = await issueRevocationList(ca, pems, { nowMs: nowMs + 1, earlier: first });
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

  const other = await makeAuthority({ name: 'test authority', nowMs });
  await refused(issueRevocationList(other, pems, { nowMs }), /not issued by this CA/);
  await refused(issueRevocationList(other, [], { nowMs, earlier: first }), /not signed by this CA/);
  await refused(issueRevocationList(ca, [ca.certificatePem], { nowMs }), /cannot revoke itself/);
  const empty = await issueRevocationList(ca, [], { nowMs, days: 1 });
  writeFileSync(join(directory, 'empty.pem'), empty);
  assert.is(openssl(...check, 'empty.pem', client.certificate), `${client.certificate}: OK\n`);
});

test('parses a truncated or corrupted certificate or CRL, or throws a KvError', () => {
  const list = pemBlocks(readFileSync(revocationList, 'utf8'))[0]!.der;
  const parse = (bytes: Buffer): void => {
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
        parse(changed);
      }
    }
});

if (requireBinaries(['openssl']) !== undefined) test.run();
