/** Tests that the audit log continues in a new file when the current one is removed or changed. */
import * as fs from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { AuditLog } from '../../../src/security/audit/audit_log.ts';
import { verifyLog } from '../../../src/security/audit/verify_log.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { codeOf } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { until as waitUntil } from '../../support/waiting.ts';
import { AuditLab, FOLDER } from './audit_lab.ts';

const FIRST = 'audit-001.jsonl';
const put = (key: string): string => `"event":"call","operation":"put","keys":["${key}"],"result":"OK"`;

/** Opens a log on the real disk and writes one record. */
async function openOnDisk() {
  const { ports, logger, settings } = new AuditLab();
  const directory = join(temporaryDirectory(), 'audit');
  const open = () => AuditLog.open({ directory, disk: new NodeDisk(), ports, logger, settings });
  const log = await open();
  const until = (what: string, holds: () => boolean) =>
    waitUntil(() => ports.advance(1_000).then(holds), what);
  const has = (name: string, text: string): boolean =>
    fs.existsSync(join(directory, name)) && fs.readFileSync(join(directory, name), 'utf8').includes(text);
  log.add('put', put('before'));
  await until('the first record', () => has(FIRST, 'before'));
  return { log, logger, directory, file: join(directory, FIRST), open, until, has };
}

const MISHAPS: Readonly<Record<string, (file: string, directory: string) => void>> = {
  'the file is removed': (file) => fs.rmSync(file),
  'the file is renamed': (file) => fs.renameSync(file, `${file}.1`),
  'the file is truncated': (file) => fs.truncateSync(file),
  'the file is overwritten': (file) => fs.writeFileSync(file, 'other\n'.repeat(1_000)),
  'the file is replaced by its copy': (file) => {
    fs.copyFileSync(file, `${file}.1`);
    fs.renameSync(`${file}.1`, file);
  },
  'the folder is removed': (_, directory) => fs.rmSync(directory, { recursive: true }),
  'the folder is renamed': (_, directory) => fs.renameSync(directory, `${directory}.1`),
};

const MOVABLE = 'open files that other programs can move or remove';

for (const [name, mishap] of Object.entries(MISHAPS))
  test(`logs an error and continues the audit log in a new file when ${name}`, async () => {
    if (skipOnWindows(MOVABLE)) return;
    const { log, logger, directory, file, open, until, has } = await openOnDisk();
    mishap(file, directory);
    log.add('put', put('after'));
    await until('the second record', () => has('audit-002.jsonl', 'after'));
    assert.match(logger.messagesAt('error').join(), FIRST);
    assert.ok(has('audit-002.jsonl', '"reason":"file lost"'));
    assert.is(await codeOf(open), 'LOCKED');
    await log.close();
    assert.is((await verifyLog(new NodeDisk(), directory)).sound, name.includes('copy'));
  });

test('detects a lost audit file while idle, and verifies again once the file is restored', async () => {
  const { log, directory, file, until, has } = await openOnDisk();
  fs.renameSync(file, `${file}.1`);
  await until('a new file', () => has('audit-002.jsonl', 'file lost'));
  await log.close();
  fs.renameSync(`${file}.1`, file);
  assert.is((await verifyLog(new NodeDisk(), directory)).sound, true);
});

test('stops accepting calls while the audit directory cannot be recreated', async () => {
  if (skipOnWindows(MOVABLE)) return;
  const { log, directory, until, has } = await openOnDisk();
  fs.rmSync(directory, { recursive: true });
  fs.writeFileSync(directory, '');
  log.add('put', put('after'));
  await until('the failure', () => !log.accepts);
  fs.rmSync(directory);
  await until('the recovery', () => log.accepts && has('audit-002.jsonl', 'after'));
  await log.close();
});

test('keeps buffered audit records when the file is deleted to free a full disk', async () => {
  const lab = new AuditLab();
  await lab.fill(3);
  const log = await lab.open();
  lab.disk.takeSpace(10);
  log.add('put', put('waiting'));
  await lab.flush();
  assert.is(log.accepts, false);
  await lab.disk.remove(`${FOLDER}/${FIRST}`);
  lab.disk.makeSpace();
  await log.close();
  assert.equal(
    (await lab.records()).map(({ sequence, keys }) => [sequence, keys]),
    [
      [5, undefined],
      [6, ['waiting']],
    ],
  );
});

test('continues to prune old audit files when one is already gone', async () => {
  const lab = new AuditLab({ maxFiles: 2 });
  const log = await lab.open();
  for (let day = 1; day <= 5; day++) {
    log.add('put', put('k'));
    await lab.flush();
    if (day === 2) await lab.disk.remove(`${FOLDER}/${FIRST}`);
    lab.ports.nowMs += 86_400_000;
  }
  await log.close();
  assert.equal(await lab.fileNames(), ['audit-004.jsonl', 'audit-005.jsonl']);
});

test.run();
