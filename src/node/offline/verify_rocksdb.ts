/**
 * Verifies a RocksDB tree for `kvorum check` and `kvorum recover`. It reads the files with Kvorum's own
 * reader, so it works where RocksDB's package does not load, and changes no file.
 */
import { isCorruptionError, messageOf } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import type { TreeReport } from '../../storage/tables/verify_tree.ts';

/** Verifies RocksDB's files by reading every record. Stops at the first damage, and reports only that one. */
export async function verifyRocksDb(
  disk: Disk,
  path: string,
): Promise<Pick<TreeReport, 'applied' | 'damages' | 'notes'>> {
  const { readTreeFiles } = await import('../../storage/rocksdb/reader/tree_files.ts');
  let applied: AppliedState | undefined;
  try {
    const files = await readTreeFiles(disk, path);
    applied = files.applied;
    for await (const _ of files.records());
    return { applied, damages: [], notes: [] };
  } catch (error) {
    if (!isCorruptionError(error)) throw error;
    return { applied, damages: [{ file: path, offset: undefined, problem: messageOf(error) }], notes: [] };
  }
}
