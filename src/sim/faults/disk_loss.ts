/**
 * Takes from the disk of a machine that does not run what no power cut could have taken: all of a node's directory, its newer state, or the end of its log.
 *
 * REQUIRES: nobody runs on the disk, and it has no delay for whoever is nobody.
 */
import * as z from 'zod';
import { DiskError } from '../../storage/disk/disk.ts';
import type { MemoryDisk } from '../../storage/disk/memory_disk.ts';

export async function emptyDirectory(disk: MemoryDisk, path: string): Promise<void> {
  await disk.removeTree(path);
  await disk.syncDirectory('');
}

/** Brings a node's directory back from another disk. Where there is no room for it, it stays empty. */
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

/** What a node's disk knows of epochs (docs/formats/epochs.md); undefined: nothing. */
export async function epochsOn(
  disk: MemoryDisk,
  path: string,
): Promise<z.infer<typeof epochsSchema> | undefined> {
  const file = `${path}/epochs.json`;
  if (!(await disk.exists(file))) return undefined;
  return epochsSchema.parse(JSON.parse(new TextDecoder().decode(await disk.readFile(file))));
}

/** Removes the newest file of the log, or cuts off a part of what was written to it. Gives what was done; undefined: nothing could be. */
export async function shortenLog(
  disk: MemoryDisk,
  path: string,
  { whole, place }: { readonly whole: boolean; readonly place: number },
): Promise<string | undefined> {
  const log = `${path}/log`;
  for (const name of (await disk.list(log)).reverse()) {
    const file = `${log}/${name}`;
    // Behind what was written lie zeros, made ahead of need: they hold nothing, and neither does a file of zeros.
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
