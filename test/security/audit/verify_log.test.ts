/**
 * Tests that `verifyLog` detects and locates any tampering with an audit log line, and reports the ranges
 * that are still intact.
 */
import { generateKeyPairSync } from 'node:crypto';
import * as assert from 'uvu/assert';
import {
  type ChainedRecord,
  chainedLine,
  FIRST_HASH,
  HeadSigner,
  HeadVerifier,
  headText,
  parseRecord,
} from '../../../src/security/audit/chain.ts';
import { readHead } from '../../../src/security/audit/log_files.ts';
import { verifyLog } from '../../../src/security/audit/verify_log.ts';
import { firstSeed } from '../../support/budget.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { AuditLab, FOLDER } from './audit_lab.ts';

const SEEDS = 20;
const RECORDS = 250;

/** The position of a line in the audit log. */
interface LinePosition {
  readonly file: string;
  readonly index: number;
}

type Damage = (lines: string[], index: number, random: () => number) => void;

const DAMAGES: Readonly<Record<string, Damage>> = {
  removed: (lines, index) => void lines.splice(index, 1),
  doubled: (lines, index) => void lines.splice(index, 0, lines[index]!),
  swapped: (lines, index) => {
    const [one, other] = [lines[index]!, lines[index + 1]!];
    lines.splice(index, 2, other, one);
  },
  changed: (lines, index, random) => {
    const line = lines[index]!;
    const at = Math.floor(random() * line.length);
    const sign = String.fromCharCode((line.charCodeAt(at) + 1 + Math.floor(random() * 90)) % 128);
    lines[index] = `${line.slice(0, at)}${sign === '\n' ? ' ' : sign}${line.slice(at + 1)}`;
  },
  'cut in its middle': (lines, index, random) => {
    lines[index] = lines[index]!.slice(0, Math.floor(random() * lines[index]!.length));
  },
  'changed together with its hash': (lines, index) => {
    const before = index === 0 ? FIRST_HASH : parseRecord(Buffer.from(lines[index - 1]!))!.hash;
    const { sequence } = parseRecord(Buffer.from(lines[index]!))!;
    lines[index] = chainedLine(
      sequence,
      '"time":"2026-12-24T08:00:00.000Z","event":"stop"',
      before,
    ).line.trimEnd();
  },
};

async function linePositions(lab: AuditLab): Promise<LinePosition[]> {
  const spots: LinePosition[] = [];
  for (const file of await lab.fileNames()) {
    const { length } = (await lab.text(file)).trimEnd().split('\n');
    for (let index = 0; index < length; index++) spots.push({ file, index });
  }
  return spots;
}

for (const [name, damage] of Object.entries(DAMAGES)) {
  test(`audit verification detects a line that was ${name}`, async () => {
    const lab = new AuditLab({ fileSizeBytes: 9_000 });
    await lab.fill(RECORDS);
    const whole = new Map<string, string>();
    for (const file of await lab.fileNames()) whole.set(file, await lab.text(file));
    assert.ok(whole.size >= 4);
    // Skip the last two lines: no later record would reveal the damage. Saved heads detect that case (tested
    // below).
    const spots = (await linePositions(lab)).slice(0, -2);
    for (let seed = firstSeed(); seed < firstSeed() + SEEDS; seed++) {
      const random = seeded(seed);
      const { file, index } = spots[Math.floor(random() * spots.length)]!;
      const lines = whole.get(file)!.trimEnd().split('\n');
      if (name === 'swapped' && index === lines.length - 1) continue;
      damage(lines, index, random);
      const text = `${lines.join('\n')}\n`;
      if (text === whole.get(file)) continue;
      await lab.replace(file, text);
      const result = await verifyLog(lab.disk, FOLDER);
      const about = `seed ${seed}: ${file}, line ${index + 1}: ${JSON.stringify(result.problems)}`;
      assert.is(result.sound, false, about);
      const [first] = result.problems;
      // The problem is reported within one line of the damage, or at the start of the next file.
      const isNear = first?.file === file ? Math.abs(first.line - (index + 1)) <= 1 : first?.line === 1;
      assert.ok(isNear, about);
      const [sound] = result.stretches;
      assert.ok(index === 0 || (sound !== undefined && sound.to.sequence >= sound.from.sequence), about);
      await lab.replace(file, whole.get(file)!);
    }
    assert.is((await verifyLog(lab.disk, FOLDER)).sound, true);
  });
}

test('detects a truncated audit log by comparing it with a previously saved head', async () => {
  const lab = new AuditLab({ fileSizeBytes: 9_000 });
  await lab.fill(RECORDS);
  const head = await readHead(lab.disk, FOLDER);
  const heads = [head];
  assert.is((await verifyLog(lab.disk, FOLDER, { heads })).sound, true);
  const names = await lab.fileNames();
  const last = names.at(-1)!;
  const lines = (await lab.text(last)).trimEnd().split('\n');
  await lab.replace(last, `${lines.slice(0, -1).join('\n')}\n`);
  assert.is((await verifyLog(lab.disk, FOLDER)).sound, true);
  const cut = await verifyLog(lab.disk, FOLDER, { heads });
  assert.match(cut.problems[0]?.message ?? '', `the saved head is record ${head.sequence}`);
  await lab.disk.remove(`${FOLDER}/${last}`);
  assert.is((await verifyLog(lab.disk, FOLDER, { heads })).problems[0]?.kind, 'cut off');
  const foreign: ChainedRecord = { sequence: 5, hash: 'f'.repeat(64) };
  assert.is((await verifyLog(lab.disk, FOLDER, { heads: [foreign] })).problems[0]?.kind, 'wrong head');
});

test('detects an audit log forged without the key, with signatures omitted or copied', async () => {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  const signer = new HeadSigner(privateKey.export({ type: 'pkcs8', format: 'pem' }), 'key');
  const keys = [new HeadVerifier(publicKey.export({ type: 'spki', format: 'pem' }), 'key')];
  for (const isCopied of [true, false]) {
    const lab = new AuditLab({}, signer);
    await lab.fill(2_500);
    const [file] = await lab.fileNames();
    const lines = (await lab.text(file!)).trimEnd().split('\n');
    let last: ChainedRecord = { sequence: 0, hash: FIRST_HASH };
    let text = '';
    for (const line of lines) {
      const isHead = line.includes('"event":"head"');
      if (isHead && !isCopied) continue;
      let fields = line.slice(line.indexOf(',') + 1, line.lastIndexOf(',')).replace('"ann"', '"bob"');
      if (isHead) fields = fields.replace(/"head":"[^"]+"/, `"head":"${headText(last)}"`);
      const sequence = last.sequence + 1;
      const made = chainedLine(sequence, fields, last.hash);
      text += made.line;
      last = { sequence, hash: made.hash };
    }
    await lab.replace(file!, text);
    assert.is((await verifyLog(lab.disk, FOLDER)).sound, true, 'without the key nothing is to be seen');
    const result = await verifyLog(lab.disk, FOLDER, { keys });
    assert.is(result.sound, false);
    assert.is(result.signedUpTo, undefined);
    // A restarted node signs the log that it finds, but verification must still fail.
    await lab.fill(1);
    assert.is((await verifyLog(lab.disk, FOLDER, { keys })).problems[0]?.kind, 'not signed');
  }
});

test.run();
