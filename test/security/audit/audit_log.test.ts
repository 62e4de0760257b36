/**
 * Tests that the audit log keeps records in order across rotation, restarts, crashes and full disks, and
 * reports dropped records.
 */
import { generateKeyPairSync } from 'node:crypto';
import * as assert from 'uvu/assert';
import { HeadSigner, HeadVerifier } from '../../../src/security/audit/chain.ts';
import { verifyLog } from '../../../src/security/audit/verify_log.ts';
import { codeOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { AuditLab, FOLDER } from './audit_lab.ts';

const DAY_MS = 86_400_000;
const put = (key: string): string => `"event":"call","operation":"put","keys":["${key}"],"result":"OK"`;

function keyPair(kind: 'ec' | 'ed25519') {
  const { privateKey, publicKey } =
    kind === 'ec' ? generateKeyPairSync('ec', { namedCurve: 'prime256v1' }) : generateKeyPairSync('ed25519');
  const [secret, open] = [
    privateKey.export({ type: 'pkcs8', format: 'pem' }),
    publicKey.export({ type: 'spki', format: 'pem' }),
  ];
  return { signer: new HeadSigner(secret, 'key.pem'), verifier: new HeadVerifier(open, 'public.pem') };
}

test('writes audit records in ordered batches, and continues the log after a restart', async () => {
  const lab = new AuditLab();
  const log = await lab.open();
  const writesBefore = lab.disk.counts.get('write') ?? 0;
  for (const key of ['a', 'b', 'c']) log.add('put', put(key));
  await lab.flush();
  // One write for the file's header record and one for all other records.
  assert.is((lab.disk.counts.get('write') ?? 0) - writesBefore, 2);
  await log.close();
  const again = await lab.open();
  again.add('put', put('d'));
  await again.close();
  const records = await lab.records();
  assert.equal(
    records.map(({ sequence, keys }) => [sequence, keys]),
    [
      [1, undefined],
      [2, ['a']],
      [3, ['b']],
      [4, ['c']],
      [5, ['d']],
    ],
  );
  assert.is((await verifyLog(lab.disk, FOLDER)).sound, true);
});

test('allows only one writer per audit log directory', async () => {
  const lab = new AuditLab();
  const log = await lab.open();
  assert.is(await codeOf(() => lab.open()), 'LOCKED');
  await log.close();
  await (await lab.open()).close();
});

test('buffers audit records while the disk is full, and logs how many were dropped', async () => {
  const lab = new AuditLab({ bufferBytes: 64 * 1024 });
  const log = await lab.open();
  log.add('put', put('before'));
  await lab.flush();
  lab.disk.takeSpace(10);
  assert.is(log.accepts, true);
  for (let i = 0; i < 200; i++) log.add(i % 2 === 0 ? 'put' : 'delete', put(`k${i}`));
  await lab.flush();
  assert.is(log.accepts, false);
  assert.is(log.stats.isFailing, true);
  const { omitted } = log.stats;
  assert.ok(omitted > 50 && omitted < 150, `${omitted}`);
  lab.disk.makeSpace();
  await lab.flush();
  assert.is(log.accepts, true);
  log.add('put', put('after'));
  await log.close();
  const records = await lab.records();
  const gap = records.find(({ event }) => event === 'omitted');
  assert.is(gap?.['calls'], omitted);
  assert.equal(Object.keys(gap?.['operations'] as object).sort(), ['delete', 'put']);
  assert.ok(String(gap?.['from']) <= String(gap?.['to']));
  assert.equal(records.at(-1)?.['keys'], ['after']);
  // No accepted record is lost or duplicated.
  assert.is(records.filter(({ event }) => event === 'call').length, 202 - omitted);
  assert.is((await verifyLog(lab.disk, FOLDER)).sound, true);
  assert.is(lab.logger.messagesAt('error').length, 1);
});

test('loses no audit record when the disk is full at startup or any disk operation fails', async () => {
  for (let operation = 1; operation <= 12; operation++) {
    const lab = new AuditLab({ fileSizeBytes: 300, maxFiles: 2 });
    lab.disk.failAt(operation);
    const log = await lab.open();
    for (const key of ['a', 'b', 'c', 'd']) {
      log.add('put', put(key));
      await lab.flush();
      await lab.flush();
    }
    await log.close();
    const result = await verifyLog(lab.disk, FOLDER);
    assert.is(result.sound, true, `${operation}: ${JSON.stringify(result.problems)}`);
    assert.equal((await lab.records()).at(-1)?.['keys'], ['d']);
  }
});

test('repairs an audit log line torn by a crash, and preserves the fragment', async () => {
  const lab = new AuditLab();
  await lab.fill(3);
  const whole = await lab.text('audit-001.jsonl');
  const start = whole.trimEnd().lastIndexOf('\n') + 1;
  for (let end = start + 1; end < whole.length; end += 40) {
    await lab.replace('audit-001.jsonl', whole.slice(0, end));
    const cut = await verifyLog(lab.disk, FOLDER);
    assert.equal(
      cut.problems.map(({ kind, line }) => [kind, line]),
      [['cut off', 4]],
    );
    const log = await lab.open();
    log.add('put', put('after'));
    await log.close();
    const records = await lab.records();
    const repaired = records.find(({ event }) => event === 'repaired');
    assert.is(repaired?.['bytes'], end - start);
    assert.is(repaired?.['text'], whole.slice(start, end));
    assert.is((await verifyLog(lab.disk, FOLDER)).sound, true);
  }
});

test('continues the audit log after a power failure at any disk operation', async () => {
  for (let operation = 1; operation <= 14; operation++) {
    const lab = new AuditLab({ fileSizeBytes: 400 });
    lab.disk.crashAt(operation);
    const log = await lab.open();
    for (const key of ['a', 'b', 'c']) {
      log.add('put', put(key));
      await lab.flush();
    }
    lab.disk.crash('all', () => 0.5);
    const again = await lab.open();
    again.add('put', put('z'));
    await again.close();
    const result = await verifyLog(lab.disk, FOLDER);
    assert.is(result.sound, true, `${operation}: ${JSON.stringify(result.problems)}`);
    assert.equal((await lab.records()).at(-1)?.['keys'], ['z']);
  }
});

test('rotates audit files by size and by day, and records which old files it deletes', async () => {
  const lab = new AuditLab({ fileSizeBytes: 2_000, maxFiles: 3 });
  await lab.fill(900);
  assert.is((await lab.fileNames()).length, 3);
  const first = (await lab.records())[0];
  assert.is(first?.['event'], 'file');
  assert.ok(Number(first?.['sequence']) > 1);
  const result = await verifyLog(lab.disk, FOLDER);
  assert.is(result.sound, true, JSON.stringify(result.problems));

  const daily = new AuditLab({ maxDays: 2 });
  const log = await daily.open();
  for (let day = 0; day < 6; day++) {
    log.add('put', put(`day${day}`));
    await daily.flush();
    daily.ports.nowMs += DAY_MS;
  }
  await log.close();
  assert.equal(await daily.fileNames(), ['audit-004.jsonl', 'audit-005.jsonl', 'audit-006.jsonl']);
  assert.is((await verifyLog(daily.disk, FOLDER)).sound, true);

  const small = new AuditLab({ fileSizeBytes: 2_000, maxTotalBytes: 100_000 });
  await small.fill(2_000);
  assert.ok(small.disk.usedBytes() < 130_000 && small.disk.usedBytes() > 50_000, `${small.disk.usedBytes()}`);
  assert.is((await verifyLog(small.disk, FOLDER)).sound, true);
});

test('audit verification reports a missing file when the first one was deleted externally', async () => {
  const lab = new AuditLab({ fileSizeBytes: 2_000 });
  await lab.fill(500);
  await lab.disk.remove(`${FOLDER}/audit-001.jsonl`);
  const { problems } = await verifyLog(lab.disk, FOLDER);
  assert.equal(
    problems.map(({ kind, file }) => [kind, file]),
    [['missing', 'audit-002.jsonl']],
  );
});

for (const kind of ['ec', 'ed25519'] as const) {
  test(`signs the audit log at start, every minute, every 1,000 records and at close (${kind} key)`, async () => {
    const { signer, verifier } = keyPair(kind);
    const lab = new AuditLab({}, signer);
    const log = await lab.open();
    log.add('put', put('a'));
    await lab.flush();
    await lab.flush();
    const heads = async () => (await lab.records()).filter(({ event }) => event === 'head').length;
    assert.is(await heads(), 1);
    log.add('put', put('b'));
    await lab.flush();
    assert.is(await heads(), 1);
    await lab.ports.advance(60_000);
    await lab.flush();
    assert.is(await heads(), 2);
    for (let i = 0; i < 2_500; i++) log.add('put', put(`k${i}`));
    await lab.flush();
    assert.is(await heads(), 4);
    await log.close();
    assert.is(await heads(), 5);
    const result = await verifyLog(lab.disk, FOLDER, { keys: [verifier] });
    assert.equal(result.problems, []);
    assert.is(result.signedUpTo?.sequence, result.records - 1);
    const other = await verifyLog(lab.disk, FOLDER, { keys: [keyPair(kind).verifier] });
    assert.equal(
      other.problems.map((problem) => problem.kind),
      ['not signed'],
    );
  });
}

test.run();
