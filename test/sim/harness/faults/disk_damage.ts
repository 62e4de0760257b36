/**
 * Damages the disk of a stopped machine in ways that no power cut could: corrupts or removes files, wipes the
 * data directory, rolls it back to an old copy, or truncates the log.
 *
 * REQUIRES: no process is using the disk, and access from outside a process has no simulated latency.
 */
import * as z from 'zod';
import type { Damage } from '../../../../src/node/offline/check_directory.ts';
import { DiskError } from '../../../../src/storage/disk/disk.ts';
import type { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';
import { parseSegmentName } from '../../../../src/storage/log/segments/format.ts';
import { describeDamages, findDamage } from '../invariants/directory_check.ts';
import type { DamageArea, FaultStep } from './fault_plan.ts';

export type DamageStep = Extract<
  FaultStep,
  { kind: 'bitRot' | 'misdirectedWrite' | 'truncation' | 'lostFile' | 'lostTree' }
>;

/** The number of log offsets to try in search of one where the damage is detectable. */
const MAX_TRIES = 6;

interface FileInfo {
  readonly file: string;
  readonly sizeBytes: number;
}

/**
 * Corrupts the disk of a stopped machine: bit rot, a misdirected write, a truncated or missing file, or a
 * missing tree.
 *
 * Corruption at the very end of the log is indistinguishable from a torn write, so recovery truncates it
 * (docs/internals/formats/log.md, "What stays ambiguous"). Such a silent loss could let a quorum elect a
 * leader that lacks the entry. The log is therefore damaged only where the offline check detects it. In other
 * files, any byte may be hit.
 *
 * Applies a damage step. Returns a description, or undefined if nothing could be damaged.
 * REQUIRES: no process is using the disk, and access from outside a process has no simulated latency.
 */
export async function damageDisk(
  disk: MemoryDisk,
  path: string,
  step: DamageStep,
): Promise<string | undefined> {
  if (step.kind === 'lostTree') return loseTree(disk, path);
  const files = await filesOf(disk, path, step.area);
  if (files.length === 0) return undefined;
  let existingDamage: ReadonlySet<string> | undefined;
  for (let attempt = 0; attempt < MAX_TRIES; attempt++) {
    const shift = (fraction: number): number => (fraction + attempt / MAX_TRIES) % 1;
    const fileInfo = files[Math.floor(step.file * files.length) % files.length]!;
    const action = damageActionOf(step, fileInfo, shift);
    if (action === undefined) return undefined;
    if (step.area === 'log') {
      const trial = disk.fork({ instant: true });
      await action.on(trial);
      // The new damage must be detectable on its own, so ignore findings from earlier damage.
      existingDamage ??= new Set((await findDamage(disk, path)).map(textOf));
      if ((await findDamage(trial, path)).every((damage) => existingDamage?.has(textOf(damage)))) continue;
    }
    await action.on(disk);
    return action.description;
  }
  return undefined;
}

function textOf(damage: Damage): string {
  return describeDamages([damage]);
}

interface DamageAction {
  readonly description: string;
  readonly on: (disk: MemoryDisk) => Promise<void> | void;
}

function damageActionOf(
  step: Exclude<DamageStep, { kind: 'lostTree' }>,
  { file, sizeBytes }: FileInfo,
  shift: (fraction: number) => number,
): DamageAction | undefined {
  if (step.kind === 'lostFile') {
    return { description: `${file} is gone`, on: (disk) => loseFile(disk, file) };
  }
  if (sizeBytes === 0) return undefined;
  const offset = Math.floor(shift(step.place) * sizeBytes);
  switch (step.kind) {
    case 'bitRot': {
      const { mask } = step;
      return {
        description: `bits ${mask.toString(2)} of byte ${offset} of ${file} flipped`,
        on: (disk) => disk.damage(file, offset, mask),
      };
    }
    case 'truncation':
      return {
        description: `${file} cut to ${offset} of ${sizeBytes} bytes`,
        on: (disk) => disk.cutShort(file, offset),
      };
    case 'misdirectedWrite': {
      const bytes = Math.min(step.bytes, sizeBytes - offset);
      const from = Math.floor(step.from * (sizeBytes - bytes));
      return {
        description: `${bytes} bytes of ${file} from offset ${from} written over those at ${offset}`,
        on: (disk) => disk.misdirect(file, from, offset, bytes),
      };
    }
  }
}

async function loseFile(disk: MemoryDisk, file: string): Promise<void> {
  await disk.remove(file);
  await disk.syncDirectory(file.slice(0, file.lastIndexOf('/')));
}

async function loseTree(disk: MemoryDisk, path: string): Promise<string | undefined> {
  if (!(await disk.exists(`${path}/tree`))) return undefined;
  await disk.removeTree(`${path}/tree`);
  await disk.syncDirectory(path);
  return `${path}/tree is gone`;
}

/** Lists the files in one area of a node's data directory, in order. */
async function filesOf(disk: MemoryDisk, path: string, area: DamageArea): Promise<FileInfo[]> {
  if (area !== 'identity') return listFilesRecursive(disk, `${path}/${area}`);
  const file = `${path}/node.json`;
  return (await disk.exists(file)) ? [await statFile(disk, file)] : [];
}

async function listFilesRecursive(disk: MemoryDisk, directory: string): Promise<FileInfo[]> {
  const fileInfos: FileInfo[] = [];
  for (const name of (await listDirectory(disk, directory)) ?? []) {
    const path = `${directory}/${name}`;
    if ((await listDirectory(disk, path)) === undefined) fileInfos.push(await statFile(disk, path));
    else fileInfos.push(...(await listFilesRecursive(disk, path)));
  }
  return fileInfos;
}

/** Lists a directory. Returns undefined if `path` is not one. */
async function listDirectory(disk: MemoryDisk, path: string): Promise<string[] | undefined> {
  try {
    return await disk.list(path);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return undefined;
    throw error;
  }
}

async function statFile(disk: MemoryDisk, file: string): Promise<FileInfo> {
  const opened = await disk.open(file, 'read');
  const sizeBytes = opened.sizeBytes();
  await opened.close();
  return { file, sizeBytes };
}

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

/** Reads a node's epochs file (docs/internals/formats/epochs.md), or returns undefined if it is missing. */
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
  for (const name of (await disk.list(log)).filter(parseSegmentName).reverse()) {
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
