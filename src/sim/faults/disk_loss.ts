/**
 * Injects data loss that no power cut could cause on a stopped machine: wipes the data directory, rolls it
 * back to an old copy, or truncates the log.
 *
 * REQUIRES: no process is using the disk, and access from outside a process has no simulated latency.
 */
import * as z from 'zod';
import { DiskError } from '../../storage/disk/disk.ts';
import type { MemoryDisk } from '../../storage/disk/memory_disk.ts';

export async function emptyDirectory(disk: MemoryDisk, path: string): Promise<void> {
  await disk.removeTree(path);
  await disk.syncDirectory('');
}

/** Restores a node's directory from another disk. Leaves it empty if there is not enough space. */
export async function copyDirectory(from: MemoryDisk, to: MemoryDisk, path: string): Promise<void> {
  if (!(await from.exists(path))) return;
  try {
    await copyAll(from, to, path);
  } catch (error) {
    if (!(error instanceof DiskError) || error.code !== 'NO_SPACE') throw error;
    await emptyDirectory(to, path);
  }
}

async function copyAll(from: MemoryDisk, to: MemoryDisk, path: string): Promise<void> {
  await to.makeDirectory(path);
  for (const name of await from.list(path)) {
    const file = `${path}/${name}`;
    if (await isDirectory(from, file)) {
      await copyAll(from, to, file);
      continue;
    }
    const copy = await to.open(file, 'create');
    await copy.write([await from.readFile(file)], 0);
    await copy.sync();
    await copy.close();
  }
  await to.syncDirectory(path);
}

async function isDirectory(disk: MemoryDisk, path: string): Promise<boolean> {
  try {
    await disk.list(path);
    return true;
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return false;
    throw error;
  }
}

const epochsSchema = z.looseObject({
  own: z.looseObject({ number: z.number() }),
  confirmed: z.boolean(),
  peers: z.array(z.looseObject({ id: z.number(), number: z.number() })),
});

/** Reads a node's epochs file (docs/formats/epochs.md), or returns undefined if it is missing. */
export async function readEpochs(
  disk: MemoryDisk,
  path: string,
): Promise<z.infer<typeof epochsSchema> | undefined> {
  const file = `${path}/epochs.json`;
  if (!(await disk.exists(file))) return undefined;
  return epochsSchema.parse(JSON.parse(new TextDecoder().decode(await disk.readFile(file))));
}

/** Deletes or truncates the newest log segment. Returns a description, or undefined if the log is empty. */
export async function shortenLog(
  disk: MemoryDisk,
  path: string,
  { whole, place }: { readonly whole: boolean; readonly place: number },
): Promise<string | undefined> {
  const log = `${path}/log`;
  for (const name of (await disk.list(log)).reverse()) {
    const file = `${log}/${name}`;
    // Ignore preallocated zeros at the end, and skip segments that contain only zeros.
    const written = (await disk.readFile(file)).findLastIndex((byte) => byte !== 0) + 1;
    if (written === 0) continue;
    if (whole) {
      await disk.remove(file);
      await disk.syncDirectory(log);
      return `${file} is gone`;
    }
    const sizeBytes = Math.floor(place * written);
    disk.cutShort(file, sizeBytes);
    return `${file} cut to ${sizeBytes} of ${written} bytes`;
  }
  return undefined;
}
