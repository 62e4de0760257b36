/** Tests certificate rotation in a running process. */
import { chmodSync, copyFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { TlsCredentials } from '../../../src/security/tls/tls_credentials.ts';
import { testCertificates } from '../../support/certificates.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';

const DAY_MS = 86_400_000;
const certificates = await testCertificates();
const { client, server, directory } = certificates;
const [certFile, keyFile] = [join(directory, 'used.pem'), join(directory, 'used-key.pem')];

function openCredentials(nowMs = Date.now()) {
  copyFileSync(client.certificate, certFile);
  copyFileSync(client.key, keyFile);
  const [time, logger] = [new TestTime(), new RecordedLogger()];
  time.nowMs = nowMs;
  const credentials = new TlsCredentials({ files: { certFile, keyFile }, ports: time.ports(), logger });
  let changes = 0;
  credentials.onChange(() => changes++);
  return { time, logger, credentials, changes: () => changes };
}

test('loads a new certificate only once its key is also present', async () => {
  const { time, logger, credentials, changes } = openCredentials();
  const before = credentials.clientContext;
  assert.is(credentials.clientContext, before, 'the context is made once');
  copyFileSync(server.certificate, certFile);
  await time.advance(1_000);
  assert.is(credentials.material.certificate?.subject, 'CN=ann');
  copyFileSync(server.key, keyFile);
  await time.advance(2_000);
  assert.is(credentials.material.certificate?.subject, 'CN=server');
  assert.is.not(credentials.clientContext, before);
  assert.is(changes(), 1);
  assert.equal(logger.messagesAt('error'), [], 'half a change is no mistake yet');
  credentials.close();
  assert.is(time.timers, 0);
});

test('keeps the previous certificate and logs once when the new key does not match', async () => {
  const { time, logger, credentials, changes } = openCredentials();
  writeFileSync(keyFile, server.keyPem);
  await time.advance(5_000);
  assert.is(credentials.material.certificate?.subject, 'CN=ann');
  assert.is(changes(), 0);
  assert.is(logger.messagesAt('error').length, 1);
  assert.match(
    String(logger.lines.find(({ level }) => level === 'error')?.facts?.['reason']),
    'does not match the certificate',
  );
  assert.not.match(JSON.stringify(logger.lines), 'PRIVATE');
  credentials.close();
});

const OUTAGES: Readonly<Record<string, readonly [begin: () => void, end: () => void]>> = {
  'the folder cannot be read': [
    () => {
      renameSync(directory, `${directory}.away`);
      writeFileSync(directory, 'no folder');
    },
    () => {
      rmSync(directory);
      renameSync(`${directory}.away`, directory);
      writeFileSync(keyFile, server.keyPem);
      writeFileSync(certFile, server.certificatePem);
    },
  ],
  'a chain is half-written': [
    () => {
      writeFileSync(keyFile, server.keyPem);
      writeFileSync(certFile, server.certificatePem + certificates.ca.certificatePem.slice(0, 200));
    },
    () => writeFileSync(certFile, server.certificatePem + certificates.ca.certificatePem),
  ],
  'the new key is not private yet': [
    () => {
      writeFileSync(keyFile, server.keyPem);
      writeFileSync(certFile, server.certificatePem);
      chmodSync(keyFile, 0o644);
    },
    () => chmodSync(keyFile, 0o600),
  ],
};
for (const [outage, [begin, end]] of Object.entries(OUTAGES))
  test(`keeps the previous TLS files, logs once and recovers when ${outage}`, async () => {
    if (outage.includes('not private') && skipOnWindows('file modes')) return;
    const { time, logger, credentials, changes } = openCredentials();
    begin();
    await time.advance(5_000).finally(end);
    assert.equal([credentials.material.certificate?.subject, changes()], ['CN=ann', 0]);
    await time.advance(5_000);
    assert.equal([credentials.material.certificate?.subject, changes()], ['CN=server', 1]);
    assert.is(logger.messagesAt('error').length, 1);
    credentials.close();
  });

test('warns once a day about a certificate that expires soon', async () => {
  const { time, logger, credentials } = openCredentials(Date.now() + 360 * DAY_MS);
  assert.equal(logger.messagesAt('warn'), ['the certificate expires soon']);
  await time.advance(10_000);
  assert.is(logger.messagesAt('warn').length, 1);
  time.nowMs += 10 * DAY_MS;
  await time.advance(1_000);
  assert.equal(logger.messagesAt('warn')[1], 'the certificate has expired');
  credentials.close();
});

test.after(() => certificates.remove());
test.run();
