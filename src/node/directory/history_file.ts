/**
 * The limits on history that a data directory was last given (background/history_limits.ts).
 *
 *     history.limits := { historyRevisions, historyHours, historyBytes?, checksum }    checksummed_json.ts
 *
 * The name does not end in `.json`, because nodemon restarts a program when such a file changes.
 */
import * as z from 'zod';
import { lazy } from '../../foundation/lazy.ts';
import { type CompactionRules, DISK_LIMIT_ONLY } from '../../kv/compaction.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyChecksummed, writeChecksummedJson } from './checksummed_json.ts';

const FILE = 'history.limits';
const schema = lazy(() => {
  const count = z.number().min(0);
  return z.object({ historyRevisions: count, historyHours: count, historyBytes: count.optional() });
});

/** @throws DiskError */
export async function readHistoryFile(disk: Disk, path: string): Promise<CompactionRules | undefined> {
  if (!(await disk.exists(`${path}/${FILE}`))) return undefined;
  const text = new TextDecoder().decode(await disk.readFile(`${path}/${FILE}`));
  try {
    return verifyChecksummed(JSON.parse(text), schema());
  } catch {
    // The damaged file may have kept any amount of history.
    return DISK_LIMIT_ONLY;
  }
}

/** @throws DiskError */
export function writeHistoryFile(disk: Disk, path: string, rules: CompactionRules): Promise<void> {
  return writeChecksummedJson(disk, path, FILE, rules);
}
