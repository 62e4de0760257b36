/** Verifies a RocksDB tree without its package, and without changing a file. */
import { isCorruptionError, messageOf } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import type { TreeReport } from '../../storage/tables/verify_tree.ts';

/** Reads every record, up to the first damage. */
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
