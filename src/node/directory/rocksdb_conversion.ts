/**
 * Converts a data directory from RocksDB to the built-in tables (docs/internals/formats/rocksdb_tree.md).
 * That keeps a store usable on a machine where RocksDB's package does not load (tree_choice.ts).
 *
 * At startup, `settleTree` reads RocksDB's files without the package, copies the records into tables,
 * verifies the copy, switches node.json to the tables, and deletes RocksDB's files. Meanwhile both trees are
 * in `tree/`, and node.json says which one is valid.
 *
 * Invariants:
 * - RocksDB's files are unchanged until node.json durably names the tables.
 * - node.json names the tables only after they were read back and compared with RocksDB's records.
 * - An interrupted conversion starts over, because RocksDB may have been written to since.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { openTree, ROCKSDB_ENTRY } from '../../storage/open_tree.ts';
import { readTreeFiles, type TreeFiles } from '../../storage/rocksdb/reader/tree_files.ts';
import { MANIFEST_NAME, MANIFEST_TEMPORARY_NAME } from '../../storage/tables/format/manifest.ts';
import { TABLES_DIRECTORY } from '../../storage/tables/table_store.ts';
import { verifyTree } from '../../storage/tables/verify_tree.ts';
import type { Tree } from '../../storage/tree.ts';
import { asStorageError } from '../stop_reason.ts';
import { type Identity, replaceIdentity } from './identity.ts';

const CACHE_BYTES = 8 * 1024 * 1024;
const PAGE_BYTES = 256 * 1024;
const TABLES_ENTRIES = [MANIFEST_NAME, MANIFEST_TEMPORARY_NAME, TABLES_DIRECTORY];

interface ConversionOptions {
  readonly disk: Disk;
  /** The data directory, which must be locked. */
  readonly path: string;
  readonly config: Config;
  readonly ports: Ports;
}

type LogRange = Pick<SegmentedLog, 'firstIndex' | 'lastIndex'>;

/**
 * Converts the directory to the tree `kind` if needed, and removes the other tree's files. Returns the
 * resulting identity.
 * REQUIRES: `kind` is "tables" if `identity.tree` is "tables".
 * @throws KvError CORRUPT, NO_SPACE, STORAGE_FAILED, UNSUPPORTED_VERSION; DiskError
 */
export async function settleTree(
  options: ConversionOptions,
  identity: Identity,
  kind: Tree['kind'],
  log: LogRange,
): Promise<Identity> {
  const { disk, path } = options;
  const settled = { ...identity, tree: kind };
  if (identity.tree === 'rocksdb') {
    await removeTables(disk, `${path}/tree`);
    if (kind === 'rocksdb') return identity;
    try {
      await copyToTables(options, log, `${path}/tree`);
    } catch (error) {
      await removeTables(disk, `${path}/tree`).catch((cause: unknown) => {
        // Ignore a failure to remove the half-built tables. The next start removes them, and the error that
        // stopped the conversion is the more useful one to report.
        if (!(cause instanceof DiskError)) throw cause;
      });
      throw conversionError(asStorageError(error), path);
    }
    await replaceIdentity(disk, path, settled);
  }
  await removeRocksDb(disk, path);
  return settled;
}

/** Copies all of RocksDB's records into new tables in the directory `target`, and verifies the copy. */
export async function copyToTables(
  { disk, path, config, ports }: ConversionOptions,
  log: LogRange,
  target: string,
): Promise<void> {
  const treePath = `${path}/tree`;
  const source = await readTreeFiles(disk, treePath);
  const { applied, droppedIndex } = source;
  // Corruption in RocksDB's own write-ahead log looks like a harmless torn tail, so RocksDB's data may
  // silently end too early. That loses nothing as long as the Raft log still has all later entries. Fail if
  // it does not.
  const index = applied?.index ?? 0;
  if (log.firstIndex() > index + 1 || log.lastIndex() < droppedIndex)
    throw corruptError(
      treePath,
      `a write-ahead log or the manifest is damaged: RocksDB is readable up to entry ${index}, and the Raft log lacks later entries`,
    );
  const withTables = async (use: (tree: Tree) => Promise<void>): Promise<void> => {
    const settings = { ...config.storage, blockCacheBytes: CACHE_BYTES };
    const tree = await openTree('tables', disk, target, ports, settings);
    await use(tree).finally(() => tree.close());
  };
  await withTables(async (tree) => applied && tree.install(applied, source.records()));
  const [damage] = (await verifyTree(disk, target)).damages;
  if (damage !== undefined) throw verificationError(`${damage.file}: ${damage.problem}`);
  await withTables((tree) => compareTrees(source, tree));
}

/** @throws KvError STORAGE_FAILED if the applied states or any two records differ */
export async function compareTrees(source: TreeFiles, tree: Tree): Promise<void> {
  const [expected, found] = [source.applied, tree.durable].map(
    (applied) => applied && `${applied.index} ${applied.term} ${Buffer.from(applied.state).toString('hex')}`,
  );
  if (expected !== found) throw verificationError('the applied state differs');
  let copies: readonly StoredRecord[] = [];
  let at = 0;
  const readPage = async (): Promise<void> => {
    const page = await tree.versions({
      start: new Uint8Array(0),
      end: undefined,
      after: copies.at(-1),
      minRevision: 0,
      maxRevision: Number.MAX_SAFE_INTEGER,
      limit: Number.MAX_SAFE_INTEGER,
      maxBytes: PAGE_BYTES,
    });
    copies = page.records;
    at = 0;
  };
  for await (const page of source.records())
    for (const record of page) {
      if (at === copies.length) await readPage();
      const copy = copies[at++];
      if (copy === undefined || !isSameRecord(record, copy))
        throw verificationError(`a record of revision ${record.modRevision} differs`);
    }
  if (at === copies.length) await readPage();
  if (at < copies.length) throw verificationError('they have too many records');
}

function isSameRecord(a: StoredRecord, b: StoredRecord): boolean {
  return (
    a.modRevision === b.modRevision &&
    a.createRevision === b.createRevision &&
    a.version === b.version &&
    a.subRevision === b.subRevision &&
    a.flags === b.flags &&
    a.lease === b.lease &&
    a.expiresAtMs === b.expiresAtMs &&
    Buffer.compare(a.key, b.key) === 0 &&
    Buffer.compare(a.value, b.value) === 0
  );
}

/**
 * Removes the built-in tables and their manifest, which an unfinished conversion from RocksDB may have left.
 */
async function removeTables(disk: Disk, treePath: string): Promise<void> {
  const names = await disk.list(treePath);
  const tables = names.includes(TABLES_DIRECTORY) ? await disk.list(`${treePath}/${TABLES_DIRECTORY}`) : [];
  if (tables.length > 0 && !names.includes('CURRENT'))
    throw corruptError(treePath, 'it holds the built-in tables, but node.json names RocksDB');
  await removeEntries(disk, treePath, (name) => TABLES_ENTRIES.includes(name));
}

async function removeRocksDb(disk: Disk, path: string): Promise<void> {
  const treePath = `${path}/tree`;
  if (!(await disk.exists(`${treePath}/${MANIFEST_NAME}`)))
    throw corruptError(treePath, 'it holds RocksDB, but node.json names the built-in tables');
  // Sync the directory before deleting RocksDB's files. A killed process may have switched node.json to the
  // built-in tables without a sync, and a power loss could then bring back the node.json that names RocksDB.
  await disk.syncDirectory(path);
  await removeEntries(disk, treePath, (name) => ROCKSDB_ENTRY.test(name));
}

async function removeEntries(disk: Disk, path: string, isChosen: (name: string) => boolean): Promise<void> {
  const names = (await disk.list(path)).filter(isChosen);
  for (const name of names) await disk.removeTree(`${path}/${name}`);
  if (names.length > 0) await disk.syncDirectory(path);
}

function corruptError(file: string, problem: string): KvError {
  return new KvError('CORRUPT', `${file}: ${problem}`, { details: { file, offset: 0, problem } });
}

function verificationError(problem: string): KvError {
  return new KvError('STORAGE_FAILED', `the new tables failed verification: ${problem}`);
}

function conversionError(cause: unknown, path: string): unknown {
  if (!(cause instanceof KvError)) return cause;
  const remedy =
    cause.code === 'NO_SPACE'
      ? 'free enough space for a second copy of the data'
      : cause.code === 'CORRUPT'
        ? 'restore a backup'
        : 'try again';
  return new KvError(
    cause.code,
    `cannot convert ${path} from RocksDB: ${cause.message}. RocksDB's files are unchanged: ${remedy}, or open the store where level-rocksdb loads`,
    { cause, details: cause.details },
  );
}
