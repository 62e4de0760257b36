/**
 * Clones an LSM tree by hard-linking its table files, which takes almost no disk space.
 *
 * Invariant: the source tree is unaffected. Tables are immutable, and each tree removes only its own links.
 */
import { type Disk, DiskError, makeDurableDirectory } from '../disk/disk.ts';
import { parseTableName } from './format/format.ts';
import { MANIFEST_NAME } from './format/manifest.ts';
import { TABLES_DIRECTORY } from './table_store.ts';

const CHUNK_BYTES = 1024 * 1024;

/**
 * REQUIRES: `from` is not open, and `to` does not exist.
 * @throws DiskError
 */
export async function linkTree(disk: Disk, from: string, to: string): Promise<void> {
  const [tables, newTables] = [`${from}/${TABLES_DIRECTORY}`, `${to}/${TABLES_DIRECTORY}`];
  await makeDurableDirectory(disk, newTables);
  if (!(await disk.exists(`${from}/${MANIFEST_NAME}`))) return;
  for (const name of await disk.list(tables))
    if (parseTableName(name)?.finished === true)
      await linkOrCopy(disk, `${tables}/${name}`, `${newTables}/${name}`);
  await disk.syncDirectory(newTables);
  await copy(disk, `${from}/${MANIFEST_NAME}`, `${to}/${MANIFEST_NAME}`);
  await disk.syncDirectory(to);
}

/** Falls back to copying on file systems without hard links. */
export async function linkOrCopy(disk: Disk, from: string, to: string): Promise<void> {
  try {
    await disk.link(from, to);
  } catch (error) {
    if (!(error instanceof DiskError && (error.code === 'PERMISSION' || error.code === 'IO'))) throw error;
    await copy(disk, from, to);
  }
}

async function copy(disk: Disk, from: string, to: string): Promise<void> {
  const source = await disk.open(from, 'read');
  try {
    const target = await disk.open(to, 'create');
    try {
      const chunk = new Uint8Array(CHUNK_BYTES);
      for (let at = 0; at < source.sizeBytes();) {
        const count = await source.read(chunk, at);
        if (count === 0)
          throw new DiskError('IO', from, `${from}: unexpected end of file at byte ${at} while copying`);
        await target.write([chunk.subarray(0, count)], at);
        at += count;
      }
      await target.sync();
    } finally {
      await target.close();
    }
  } finally {
    await source.close();
  }
}
