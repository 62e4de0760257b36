/**
 * Corrupts the disk of a stopped machine: bit rot, a misdirected write, a truncated or missing file, or a
 * missing tree.
 *
 * Corruption at the very end of the log is indistinguishable from a torn write, so recovery truncates it
 * (docs/formats/log.md, "What stays ambiguous"). Such a silent loss could let a quorum elect a leader that
 * lacks the entry. The log is therefore damaged only where the offline check detects it. In other files, any
 * byte may be hit.
 */

import type { Damage } from '../../node/offline/check_directory.ts';
import { DiskError } from '../../storage/disk/disk.ts';
import type { MemoryDisk } from '../../storage/disk/memory_disk.ts';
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
