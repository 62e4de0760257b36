/**
 * Corrupts the files of a closed tree, one case at a time. Every read must then return the correct data or
 * throw a CORRUPT KvError with file and offset. The offline checker must report the corruption.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { copyRecord, type StoredRecord } from '../../../src/foundation/record.ts';
import type { Disk } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import type { Tree } from '../../../src/storage/tree.ts';
import { seeded } from '../../support/seeded.ts';
import { formatRecord, type RecordModel } from '../record_model.ts';
import type { Progress, Workload } from './crash_workload.ts';
import { HarnessPorts } from './harness_ports.ts';
import { allVersions, assertValidRecords, LAST_REVISION, scanToEnd } from './tree_checks.ts';
import type { Section } from './tree_subject.ts';
import { namesIn, TREE_PATH, type TreeOptions, type TreeSubject } from './tree_subject.ts';

/** How far a read may exceed the file size. A larger read means that the tree trusted a corrupt length. */
const READ_SLACK_BYTES = 256 * 1024;
const MAX_RSS_BYTES = 1.5 * 1024 ** 3;

export type Damage =
  | { readonly type: 'flip'; readonly file: string; readonly offset: number; readonly mask: number }
  | { readonly type: 'cut'; readonly file: string; readonly sizeBytes: number }
  | { readonly type: 'append'; readonly file: string; readonly bytes: number }
  /** A misdirected write: `length` bytes meant for offset `from` land at offset `to`. */
  | {
      readonly type: 'misdirect';
      readonly file: string;
      readonly from: number;
      readonly to: number;
      readonly length: number;
    }
  | {
      readonly type: 'swap';
      readonly file: string;
      readonly a: number;
      readonly b: number;
      readonly length: number;
    }
  | { readonly type: 'replace'; readonly file: string; readonly by: string }
  | { readonly type: 'remove'; readonly file: string };

/** The directory of a closed tree, with its expected contents. */
export interface TreeImage {
  readonly subject: TreeSubject;
  readonly options: TreeOptions;
  readonly disk: MemoryDisk;
  readonly model: RecordModel;
  readonly compactRevision: number;
  /** File contents by path. */
  readonly files: ReadonlyMap<string, Uint8Array>;
}

async function collectFiles(disk: Disk, path: string, into: Map<string, Uint8Array>): Promise<void> {
  for (const name of await namesIn(disk, path)) {
    const file = `${path}/${name}`;
    const isDirectory = await disk.list(file).then(
      () => true,
      () => false,
    );
    if (isDirectory) await collectFiles(disk, file, into);
    else into.set(file, await disk.readFile(file));
  }
}

export async function buildTreeImage(
  subject: TreeSubject,
  options: TreeOptions,
  workload: Workload,
): Promise<TreeImage> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/data');
  const ports = new HarnessPorts();
  const opened = await subject.open(disk, TREE_PATH, ports, options);
  let progress: Progress = { acknowledged: 0, begun: 0, compactions: [] };
  await workload.run(subject, opened, (now) => {
    progress = now;
  });
  await opened.settled();
  await opened.tree.checkpoint();
  await opened.tree.close();
  ports.stop();
  disk.crash('none', () => 0); // No writes remain pending.
  const files = new Map<string, Uint8Array>();
  await collectFiles(disk, TREE_PATH, files);
  const index = progress.begun;
  const model = workload.history.modelAt(index);
  const compactRevision = workload.compactRevision(progress, index);
  return { subject, options, disk, model, compactRevision, files };
}

async function apply(disk: MemoryDisk, damage: Damage): Promise<void> {
  const { file } = damage;
  switch (damage.type) {
    case 'flip':
      return disk.damage(file, damage.offset, damage.mask);
    case 'cut':
      return disk.cutShort(file, damage.sizeBytes);
    case 'append': {
      const size = (await disk.readFile(file)).length;
      return rewrite(disk, file, size, new Uint8Array(damage.bytes).fill(0x5a));
    }
    case 'misdirect':
      return disk.misdirect(file, damage.from, damage.to, damage.length);
    case 'swap': {
      const bytes = await disk.readFile(file);
      await rewrite(disk, file, damage.a, bytes.slice(damage.b, damage.b + damage.length));
      return rewrite(disk, file, damage.b, bytes.slice(damage.a, damage.a + damage.length));
    }
    case 'replace': {
      const bytes = await disk.readFile(damage.by);
      disk.cutShort(file, 0);
      return rewrite(disk, file, 0, bytes);
    }
    case 'remove':
      return disk.remove(file);
  }
}

async function rewrite(disk: MemoryDisk, path: string, offset: number, bytes: Uint8Array): Promise<void> {
  const file = await disk.open(path, 'open');
  file.writeSync([bytes], offset);
  await file.sync();
  await file.close();
}

/** Returns true for a CORRUPT error with a file and an offset. Throws for any other error. */
function assertCorruptError(error: unknown): true {
  if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
  const { file, offset } = error.details;
  assert.type(file, 'string', `CORRUPT names no file: ${error.message}`);
  assert.type(offset, 'number', `CORRUPT names no offset: ${error.message}`);
  return true;
}

/**
 * Reads all data through every read method. Returns the number of reads that reported corruption. Throws on
 * wrong data.
 */
async function readEverything(specimen: TreeImage, tree: Tree): Promise<number> {
  const { model, compactRevision } = specimen;
  let told = 0;
  const attempt = async (read: () => Promise<void>): Promise<void> => {
    try {
      await read();
    } catch (error) {
      if (assertCorruptError(error)) told++;
    }
  };
  const keys = new Map<string, Uint8Array>();
  for (const { key } of model.records) keys.set(Buffer.from(key).toString('latin1'), key);
  for (const key of keys.values()) {
    for (const revision of [LAST_REVISION, compactRevision]) {
      await attempt(async () => {
        const answer = tree.get(key, revision);
        const found = formatRecord(answer instanceof Promise ? await answer : answer);
        const wanted = model.get(key, revision);
        const mayBeGone = wanted !== undefined && wanted.flags !== 0 && wanted.modRevision <= compactRevision;
        if (found !== formatRecord(wanted) && !(found === 'none' && mayBeGone))
          throw new Error(`wrong data: got ${found}, expected ${formatRecord(wanted)}`);
        if (found !== 'none') assert.ok(tree.mayContain(key), 'mayContain denies a key that is there');
      });
    }
  }
  for (const reverse of [false, true]) {
    for (const limit of [7, 1e9]) {
      const bounds = { start: new Uint8Array(0), end: undefined };
      const request = {
        ...bounds,
        revision: LAST_REVISION,
        reverse,
        limit,
        maxBytes: LAST_REVISION,
        keysOnly: false,
      };
      await attempt(async () => {
        const found = (await scanToEnd(tree, request)).map(formatRecord);
        const wanted = model.scan({ ...request, limit: 1e9 }).records.map(formatRecord);
        assert.equal(found, wanted, 'wrong data in a scan');
      });
    }
  }
  const retained = model.retained(compactRevision);
  await attempt(async () => assertValidRecords(await allVersions(tree), model.records, retained, 'versions'));
  await attempt(async () => {
    const snapshot = await tree.snapshot();
    const records: StoredRecord[] = [];
    try {
      for (;;) {
        const page = await snapshot.next(3_000);
        if (page.length === 0) break;
        records.push(...page.map(copyRecord));
      }
    } finally {
      snapshot.release();
    }
    assertValidRecords(records, model.records, retained, 'snapshot');
  });
  return told;
}

export interface Outcome {
  readonly refused: boolean;
  /** The number of reads that reported the corruption. */
  readonly told: number;
  /** The number of findings from the offline checker. */
  readonly found: number;
}

/**
 * Applies one corruption and checks how the tree handles it.
 * @throws on wrong data, an error other than CORRUPT, an oversized read, or corruption that the checker
 * misses.
 */
export async function checkDamage(specimen: TreeImage, damage: Damage): Promise<Outcome> {
  const { subject, options } = specimen;
  const ports = new HarnessPorts();
  try {
    const disk = specimen.disk.fork();
    await apply(disk, damage);
    const checked = disk.fork();
    let oversized = '';
    disk.observer = {
      read: (path, wanted, sizeBytes) => {
        if (wanted > sizeBytes + READ_SLACK_BYTES)
          oversized ||= `${wanted} B of ${path}, which has ${sizeBytes} B`;
      },
    };
    checked.observer = disk.observer;
    const outcome = await openAndRead(specimen, disk, ports, options);
    const findings = await subject.check(checked, TREE_PATH);
    for (const { file, problem } of findings) assert.ok(file.startsWith(TREE_PATH) && problem !== '');
    assert.ok(findings.length > 0, 'the offline checker does not see it');
    assert.is(oversized, '', 'asked to read far more than there is');
    const rss = process.memoryUsage.rss();
    assert.ok(rss < MAX_RSS_BYTES, `the process holds ${rss} B`);
    return { ...outcome, found: findings.length };
  } catch (error) {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    throw new Error(`${subject.name}, ${JSON.stringify(damage)}: ${text}`);
  } finally {
    ports.stop();
  }
}

async function openAndRead(
  specimen: TreeImage,
  disk: MemoryDisk,
  ports: HarnessPorts,
  options: TreeOptions,
): Promise<{ refused: boolean; told: number }> {
  let opened: Awaited<ReturnType<TreeSubject['open']>>;
  try {
    opened = await specimen.subject.open(disk, TREE_PATH, ports, options);
  } catch (error) {
    return { refused: assertCorruptError(error), told: 0 };
  }
  try {
    return { refused: false, told: await readEverything(specimen, opened.tree) };
  } finally {
    await opened.tree.close();
  }
}

/**
 * Returns corruptions of every kind for one file: bit flips at `offsets`, truncation at every section
 * boundary, and block-level and file-level faults.
 */
export function damagesOf(
  specimen: TreeImage,
  file: string,
  offsets: readonly number[],
  seed: number,
): Damage[] {
  const random = seeded(seed);
  const bytes = specimen.files.get(file)!;
  const sections = specimen.subject.sections(file, bytes);
  const damages: Damage[] = offsets.map((offset, i) => ({
    type: 'flip',
    file,
    offset,
    // Cycle through the single bits, and flip all bits in every ninth case.
    mask: i % 9 === 8 ? 0xff : 1 << (i % 8),
  }));
  const edges = new Set([0, 1, bytes.length - 1, Math.floor(bytes.length / 2)]);
  for (const { start, end } of sections)
    edges
      .add(start)
      .add(start + 1)
      .add(end - 1);
  for (const sizeBytes of edges)
    if (sizeBytes >= 0 && sizeBytes < bytes.length) damages.push({ type: 'cut', file, sizeBytes });
  for (const more of [1, 8, 512, 5_000]) damages.push({ type: 'append', file, bytes: more });
  damages.push(...swaps(file, bytes, sections));
  for (let i = 0; i < 6; i++) {
    const length = 1 + Math.floor(random() * Math.min(512, bytes.length / 3));
    const from = Math.floor(random() * (bytes.length - length));
    const to = Math.floor(random() * (bytes.length - length));
    const same = Buffer.compare(bytes.subarray(from, from + length), bytes.subarray(to, to + length)) === 0;
    if (!same) damages.push({ type: 'misdirect', file, from, to, length });
  }
  const kind = specimen.subject.kindOf(file);
  for (const [by, other] of specimen.files)
    if (by !== file && specimen.subject.kindOf(by) === kind && Buffer.compare(bytes, other) !== 0)
      damages.push({ type: 'replace', file, by });
  if (specimen.subject.isMissed(file)) damages.push({ type: 'remove', file });
  return damages;
}

/** Returns corruptions that swap two blocks of equal length. */
function swaps(file: string, bytes: Uint8Array, sections: readonly Section[]): Damage[] {
  const damages: Damage[] = [];
  for (let i = 0; i < sections.length && damages.length < 8; i++) {
    const { start: a, end } = sections[i]!;
    const length = end - a;
    const other = sections.find((section) => section.start > a && section.end - section.start === length);
    if (other === undefined || length === 0) continue;
    const b = other.start;
    const same = Buffer.compare(bytes.subarray(a, a + length), bytes.subarray(b, b + length)) === 0;
    if (!same) damages.push({ type: 'swap', file, a, b, length });
  }
  return damages;
}

/**
 * Samples about `count` offsets: first those near the file's ends and section boundaries, then evenly spaced
 * ones. Returns all offsets if the file has at most `count` bytes.
 */
export function sampleOffsets(bytes: Uint8Array, sections: readonly Section[], count: number): number[] {
  const total = bytes.length;
  if (total <= count) return Array.from({ length: total }, (_, i) => i);
  const offsets = new Set<number>();
  const near = Math.max(1, Math.floor(count / 4 / (sections.length + 1)));
  for (const edge of [0, total, ...sections.map(({ start }) => start)])
    for (let at = edge - near; at < edge + near && offsets.size < count / 2; at++)
      if (at >= 0 && at < total) offsets.add(at);
  const step = total / (count - offsets.size);
  for (let at = 0; at < total; at += step) offsets.add(Math.floor(at));
  return [...offsets];
}
