/** Tests loading certificates and keys in common file formats, and the error messages for unusable ones. */
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { filesVersion, readTlsFiles, type TlsFiles } from '../../../src/security/tls/tls_files.ts';
import { testCertificates } from '../../support/certificates.ts';
import { failureOf } from '../../support/outcomes.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';

const certificates = await testCertificates();
const { ca, client, server, directory, revocationList } = certificates;
const fileOf = (name: string, content: string | Uint8Array): string => {
  const path = join(directory, name);
  writeFileSync(path, content, { mode: 0o600 });
  return path;
};
const loadError = async (files: TlsFiles): Promise<string> =>
  (await failureOf(Promise.resolve().then(() => readTlsFiles(files)))).message;

test('reads TLS files with a BOM, CRLF, text between PEM blocks, or DER encoding', () => {
  const asWindows = (pem: string): string => `\ufeffsubject=x\r\n${pem.replaceAll('\n', '\r\n')}`;
  const der = Buffer.from(client.certificatePem.replaceAll(/-----.*-----|\s/g, ''), 'base64');
  const key = fileOf('windows-key.pem', asWindows(client.keyPem));
  for (const certFile of [
    fileOf('windows.pem', asWindows(client.certificatePem)),
    fileOf('client.der', der),
  ]) {
    const { certificate, options } = readTlsFiles({
      certFile,
      keyFile: key,
      caFile: fileOf('windows-ca.pem', asWindows(ca.certificatePem + server.certificatePem)),
      crlFile: revocationList,
    });
    assert.is(certificate?.subject, 'CN=ann');
    assert.is(options.minVersion, 'TLSv1.3');
    assert.is([options.ca].flat().length, 2, 'all authorities of the file count');
  }
});

test('rejects invalid TLS files with the file name and the reason', async () => {
  const { certificate: certFile, key: keyFile } = client;
  assert.match(await loadError({ certFile }), /must be set together/);
  assert.match(
    await loadError({ certFile, keyFile: server.key }),
    /server-key\.pem does not match the certificate in/,
  );
  assert.match(await loadError({ certFile: keyFile, keyFile }), /ann-key\.pem contains no certificate/);
  assert.match(await loadError({ certFile, keyFile: certFile }), /ann\.pem/);
  assert.match(await loadError({ caFile: join(directory, 'none.pem') }), /none\.pem can't be read/);
  assert.match(await loadError({ crlFile: certFile }), /no PEM revocation list/);
  const damaged = client.certificatePem.replace(/\n.{10}/, '\nAAAAAAAAAA');
  assert.match(await loadError({ caFile: fileOf('damaged.pem', damaged) }), /malformed certificate/);
  const encrypted = '-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n';
  assert.match(
    await loadError({ certFile, keyFile: fileOf('locked.pem', encrypted) }),
    /encrypted: decrypt it with `openssl/,
  );
});

test('rejects a TLS private key that other users can read', async () => {
  if (skipOnWindows('file modes')) return;
  const keyFile = fileOf('open-key.pem', client.keyPem);
  chmodSync(keyFile, 0o644);
  assert.match(await loadError({ certFile: client.certificate, keyFile }), /chmod 600/);
});

test('detects that a TLS file was replaced', () => {
  const caFile = fileOf('changing.pem', ca.certificatePem);
  const before = filesVersion({ caFile });
  assert.is(filesVersion({ caFile }), before);
  writeFileSync(caFile, ca.certificatePem + server.certificatePem);
  assert.is.not(filesVersion({ caFile }), before);
});

test.after(() => certificates.remove());
test.run();
