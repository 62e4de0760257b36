/**
 * Adds advice to the error of a single node that cannot start because a table is corrupt. Such a node has no
 * peer to repair from, so the operator must act: the error gains the table's key range, taken from the
 * manifest, and the advice to salvage.
 */
import type { KvError } from '../../foundation/errors.ts';
import { keySpanText, withSalvageAdvice } from '../../foundation/wording/salvage_advice.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { parseTableName } from '../../storage/tables/format/format.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';

/** @param path The data directory. */
export async function withOpenAdvice(error: KvError, disk: Disk, path: string): Promise<KvError> {
  const table = parseTableName(String(error.details['file']).split('/').at(-1)!);
  const manifest = table && (await readManifest(disk, `${path}/tree`));
  const info = manifest?.levels.files().find(({ fileNumber }) => fileNumber === table?.fileNumber);
  return info === undefined
    ? error
    : withSalvageAdvice(error, keySpanText(info.smallestKey, info.largestKey), path);
}
