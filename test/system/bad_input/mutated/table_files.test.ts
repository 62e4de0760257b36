/**
 * Fuzzes the structure of LSM tree files: splices, wrong lengths, duplicated and missing parts.
 *
 * With the original checksums, a read must return data that was written or fail with CORRUPT and the
 * location. With recomputed checksums, a table may return wrong records. Opening, reading, scanning and
 * checking must still succeed or fail with CORRUPT, and never trap, hang or allocate from an untrusted
 * length.
 *
 * test/storage/trees/byte_flip*.test.ts covers single corruptions of other kinds.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';
import { decodeManifest } from '../../../../src/storage/tables/format/manifest.ts';
import { verifyTable } from '../../../../src/storage/tables/verify_table.ts';
import { Workload } from '../../../storage/trees/crash_workload.ts';
import { buildTreeImage, type TreeImage } from '../../../storage/trees/damage_harness.ts';
import { HarnessPorts } from '../../../storage/trees/harness_ports.ts';
import { TABLES_TREE } from '../../../storage/trees/tables_subject.ts';
import {
  allVersions,
  assertValidRecords,
  LAST_REVISION,
  scanToEnd,
} from '../../../storage/trees/tree_checks.ts';
import { type OpenTree, TREE_PATH } from '../../../storage/trees/tree_subject.ts';
import { test } from '../../../support/suite.ts';
import { edgeParameters, edgeRuns, formatHex, guarded, guardedAsync, report } from './edge_guard.ts';
import { mutate, noise, type Step, steps } from './mutations.ts';
import { resealManifest, resealTable } from './resealed.ts';

const RUNS = edgeRuns(40);
const FOOTER_BYTES = 64;
/** Fixed memory allowance for a tree's caches, table memory and read windows. */
const FIXED_BYTES = 24 * 1024 * 1024;
/** Options that make every level due for compaction. */
const EAGER_COMPACTION = { l0Trigger: 1, levelBaseBytes: 1 };
const MANIFEST = `${TREE_PATH}/MANIFEST`;

const specimens: TreeImage[] = [];
for (const compression of ['none', 'lz4'])
  specimens.push(
    await buildTreeImage(
      TABLES_TREE,
      { ...TABLES_TREE.smallOptions, tableSizeBytes: 3_000, compression },
      new Workload(compression === 'lz4' ? 5 : 4, 9, 40),
    ),
  );

interface MutatedFile {
  readonly specimen: TreeImage;
  readonly file: string;
  readonly bytes: Uint8Array;
  /** Compacts everything as soon as the tree opens. */
  readonly eager: boolean;
}

async function diskWith({ specimen, file, bytes }: MutatedFile): Promise<MemoryDisk> {
  const disk = specimen.disk.fork();
  disk.cutShort(file, 0);
  const handle = await disk.open(file, 'open');
  handle.writeSync([bytes], 0);
  await handle.sync();
  await handle.close();
  return disk;
}

const inputOf = ({ file, bytes }: MutatedFile) => `${file}: ${formatHex(bytes)}`;
const sizeOf = ({ specimen, bytes }: MutatedFile) =>
  [...specimen.files.values()].reduce((sum, one) => sum + one.length, bytes.length);

/** An unknown format version counts as a later release's, unless the checksum shows corruption. */
const CODES = ['CORRUPT', 'UNSUPPORTED_VERSION'] as const;

/**
 * Runs a read under the guard. Returns its result, or undefined for an allowed error, which must name a file
 * and an offset.
 */
async function read<T>(name: string, spoiling: MutatedFile, run: () => Promise<T>): Promise<T | undefined> {
  const input = () => inputOf(spoiling);
  const outcome = await guardedAsync(name, sizeOf(spoiling), FIXED_BYTES, CODES, input, run);
  if (outcome.ok) return outcome.value;
  const { file, offset } = outcome.error.details;
  assert.type(file, 'string', `CORRUPT names no file: ${outcome.error.message}`);
  assert.type(offset, 'number', `CORRUPT names no offset: ${outcome.error.message}`);
  return undefined;
}

/** Opens the tree and runs every kind of read. If `told` is true, the results must match the written data. */
async function exerciseTree(name: string, spoiling: MutatedFile, told: boolean): Promise<void> {
  const { specimen, file } = spoiling;
  const { model, compactRevision } = specimen;
  const options = spoiling.eager ? { ...specimen.options, ...EAGER_COMPACTION } : specimen.options;
  const ports = new HarnessPorts();
  const disk = await diskWith(spoiling);
  const checked = disk.fork();
  let opened: OpenTree | undefined;
  try {
    opened = await read(name, spoiling, () => TABLES_TREE.open(disk, TREE_PATH, ports, options));
    if (opened !== undefined) await readAll(name, spoiling, opened, told ? model : undefined);
    await read(name, spoiling, () => TABLES_TREE.check(checked, TREE_PATH));
    if (file.endsWith('.kvt')) await read(name, spoiling, () => verifyTable(checked, file, undefined, {}));
    if (!told || opened === undefined) return;
    const retained = model.retained(compactRevision);
    const { tree } = opened;
    const all = await read(name, spoiling, () => allVersions(tree));
    if (all !== undefined)
      assertValidRecords(all, model.records, retained, `versions of ${inputOf(spoiling)}`);
  } catch (error) {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    throw new Error(`${name}: ${text}\n${inputOf(spoiling)}`);
  } finally {
    await opened?.tree.close().catch((error: unknown) => {
      // A tree that found corruption may report it again on close.
      if (!(error instanceof KvError)) throw error;
    });
    ports.stop();
  }
}

async function readAll(
  name: string,
  spoiling: MutatedFile,
  { tree, settled }: OpenTree,
  model: TreeImage['model'] | undefined,
): Promise<void> {
  for (const { key } of spoiling.specimen.model.records) {
    tree.mayContain(key);
    await read(name, spoiling, async () => tree.get(key, LAST_REVISION));
  }
  for (const reverse of [false, true]) {
    const bounds = { start: new Uint8Array(0), end: undefined, maxBytes: LAST_REVISION };
    const request = { ...bounds, revision: LAST_REVISION, reverse, limit: 1e9, keysOnly: false };
    const found = await read(name, spoiling, () => scanToEnd(tree, request));
    if (model !== undefined && found !== undefined)
      assert.equal(
        found.map(({ modRevision }) => modRevision),
        model.scan(request).records.map(({ modRevision }) => modRevision),
        `a scan of ${inputOf(spoiling)}`,
      );
  }
  await read(name, spoiling, () => allVersions(tree));
  await read(name, spoiling, async () => {
    await tree.compact(1);
    await settled();
  });
}

/** Mutates a file but keeps its length and the footer's position, so that the checksum can be recomputed. */
function mutateKeepingLength(
  bytes: Uint8Array,
  other: Uint8Array,
  how: readonly Step[],
): Uint8Array<ArrayBuffer> {
  const now = new Uint8Array(bytes);
  const changed = mutate(bytes, other, how);
  const isFooter = changed.length === bytes.length;
  now.set(changed.subarray(0, isFooter ? bytes.length : Math.max(0, bytes.length - FOOTER_BYTES)));
  if (!isFooter) now.set(bytes.subarray(bytes.length - FOOTER_BYTES), bytes.length - FOOTER_BYTES);
  return now;
}

const fileChoice = fc.record({
  which: fc.nat(specimens.length - 1),
  file: fc.nat(40),
  other: fc.nat(40),
  eager: fc.boolean(),
});

function resolveFileChoice(
  { which, file, other, eager }: { which: number; file: number; other: number; eager: boolean },
  suffix: string,
): MutatedFile & { other: Uint8Array } {
  const specimen = specimens[which]!;
  const names = [...specimen.files.keys()].filter((name) => name.endsWith(suffix));
  const chosen = names[file % names.length]!;
  return {
    specimen,
    eager,
    file: chosen,
    bytes: specimen.files.get(chosen)!,
    other: specimen.files.get(names[other % names.length]!)!,
  };
}

for (const suffix of ['.kvt', 'MANIFEST']) {
  test(`never returns wrong data from a corrupted ${suffix} file`, async () => {
    await fc.assert(
      fc.property(fileChoice, steps, async (at, how) => {
        const { bytes, other, ...rest } = resolveFileChoice(at, suffix);
        await exerciseTree(`tree, ${suffix}`, { ...rest, bytes: mutate(bytes, other, how) }, true);
      }),
      edgeParameters(RUNS),
    );
  });
}

test('safely opens, reads, merges and checks a corrupted SSTable that has valid checksums', async () => {
  await fc.assert(
    fc.property(fileChoice, steps, async (at, how) => {
      const { bytes, other, ...rest } = resolveFileChoice(at, '.kvt');
      await exerciseTree(
        'sealed table',
        { ...rest, bytes: resealTable(mutateKeepingLength(bytes, other, how)) },
        false,
      );
    }),
    edgeParameters(RUNS),
  );
});

test('safely reads a corrupted manifest that has a valid checksum', async () => {
  await fc.assert(
    fc.property(fileChoice, steps, async (at, how) => {
      const { bytes, other, ...rest } = resolveFileChoice(at, 'MANIFEST');
      const sealed = resealManifest(new Uint8Array(mutate(bytes, other, how)));
      await exerciseTree('sealed manifest', { ...rest, bytes: sealed }, false);
    }),
    edgeParameters(RUNS),
  );
});

test('the manifest decoder handles corruption, with or without a valid checksum, and truncation', async () => {
  const manifests = specimens.map((specimen) => specimen.files.get(MANIFEST)!);
  const decode = (bytes: Uint8Array) => {
    const outcome = guarded('manifest', bytes, CODES, () => decodeManifest(bytes, MANIFEST));
    if (!outcome.ok) assert.is(outcome.error.details['file'], MANIFEST);
  };
  await fc.assert(
    fc.property(fc.nat(1), steps, fc.boolean(), noise, (which, how, seal, garbage) => {
      const bytes = new Uint8Array(mutate(manifests[which]!, manifests[1 - which]!, how));
      decode(seal ? resealManifest(bytes) : bytes);
      decode(garbage);
    }),
    edgeParameters(RUNS * 20),
  );
  for (const bytes of manifests)
    for (let size = 0; size < bytes.length; size++) decode(resealManifest(bytes.slice(0, size)));
});

test('the integrity check detects an SSTable truncated at any length', async () => {
  const { specimen, file, bytes } = resolveFileChoice({ which: 0, file: 0, other: 0, eager: false }, '.kvt');
  for (let size = 0; size < bytes.length; size += 1 + Math.floor(bytes.length / (RUNS * 4))) {
    const cut = { specimen, file, eager: false, bytes: bytes.slice(0, size) };
    const disk = await diskWith(cut);
    const damages = await verifyTable(disk, file, undefined, {});
    assert.ok(damages.length > 0, `cut to ${size}`);
    const sealed = {
      specimen,
      file,
      eager: false,
      bytes: resealTable(new Uint8Array(Buffer.concat([cut.bytes, bytes.slice(-64)]))),
    };
    if (size < bytes.length - 64)
      assert.ok((await verifyTable(await diskWith(sealed), file, undefined, {})).length > 0);
  }
});

test.after(report);
test.run();
