/**
 * Deletes the parts of snapshots that failed or were killed. Each attempt has a folder of its own, so without
 * this every retry would add a copy of the store to the archive.
 *
 * Invariants:
 * - Parts that have a manifest are kept, and so are those of a later lease term.
 * - Parts up to the newest snapshot known to be complete are kept, even if their manifest is lost.
 */
import { messageOf } from '../../foundation/errors.ts';
import {
  parsePart,
  parseSnapshot,
  partFolder,
  partsFolder,
  snapshotFolder,
} from '../archive/archive_format.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { OpenGeneration } from './open_generation.ts';

/** The failed snapshots that could not be deleted. */
export interface Leftovers {
  readonly count: number;
  /** When the last part was written, on the storage system's clock. */
  readonly newestMs: number;
  readonly reason: string;
}

/**
 * REQUIRES: this archiver is not writing a snapshot.
 * @throws KvError if the archive cannot be listed
 */
export async function deleteFailedSnapshots(
  { target, leaseTerm }: { readonly target: ArchiveTarget; readonly leaseTerm: number },
  open: Pick<OpenGeneration, 'name' | 'snapshotIndex'>,
): Promise<Leftovers | undefined> {
  const parts = await Array.fromAsync(target.list(partsFolder(open.name)));
  const manifests = await Array.fromAsync(target.list(snapshotFolder(open.name)));
  const complete = new Set(manifests.flatMap(({ name }) => parseSnapshot(name) ?? []).map(partFolder));
  const failed = parts.flatMap((object) => {
    const part = parsePart(object.name);
    if (part === undefined || part.index <= open.snapshotIndex || part.leaseTerm > leaseTerm) return [];
    return complete.has(partFolder(part)) ? [] : { ...object, folder: partFolder(part) };
  });
  try {
    for (const { name } of failed) await target.delete(name);
    return undefined;
  } catch (error) {
    return {
      count: new Set(failed.map(({ folder }) => folder)).size,
      newestMs: failed.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0),
      reason: messageOf(error),
    };
  }
}
