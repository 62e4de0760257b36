/**
 * Finds the memory that this process may use, and the JavaScript heap that fits it.
 *
 * Node's `constrainedMemory` reads only the process's own control group, and takes a soft limit for a limit.
 * The kernel enforces the limits of all parent groups too, where ECS, systemd and Slurm set them.
 *
 * - `memory.high` (version 2) is a limit. Above it the kernel throttles every allocation until it has
 *   freed the excess, which it cannot do for a process's own memory without swap.
 * - `memory.soft_limit_in_bytes` (version 1) is none. It only says whose pages go first when the machine is
 *   short of memory.
 *
 * Invariant: the files are read once, so a later call needs no file descriptor.
 */

import { existsSync, readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { unlessFailed } from '../foundation/process/process_usage.ts';

const MIB = 1024 * 1024;
const MOUNT = '/sys/fs/cgroup';

/** V8 gives its heap half of the memory that Node reports, and a little more for new objects. */
const HEAP_SHARE = 131 / 256;
const MIN_HEAP_BYTES = 259 * MIB;
/** The objects of an idle server. */
const IDLE_HEAP_BYTES = 28 * MIB;
/** The shares of the heap are chosen for the smallest default heap, whose old generation has 256 MiB. */
const HEAP_PER_FREE_BYTE = MIN_HEAP_BYTES / (256 * MIB - IDLE_HEAP_BYTES);
const MIN_FREE_HEAP_BYTES = 4 * MIB;

export interface Machine {
  readonly totalBytes: number;
  /** Node's view of the control group. Without a limit it is 0, undefined or a huge number. */
  readonly constrainedBytes: number | undefined;
  /** V8's limit of the heap. */
  readonly heapBytes: number;
  /** Node's flags, from the environment and then from the command line. */
  readonly flags: string;
  exists(path: string): boolean;
  /** Returns an empty text if the file cannot be read. */
  read(path: string): string;
}

interface MemoryLimit {
  /** The least of the machine's memory and the limits of the control groups. */
  readonly limitBytes: number;
  /** V8's limit, or less if V8 has sized its heap for more memory than there is. */
  readonly heapBytes: number;
  /**
   * The heap from which long-lived objects take their shares. It is less than `heapBytes` after a small
   * `--max-old-space-size`, because V8's limit also counts the young generation.
   */
  readonly lastingHeapBytes: number;
}

let ofProcess: MemoryLimit | undefined;

export function memoryLimit(): MemoryLimit {
  ofProcess ??= findLimit({
    totalBytes: totalmem(),
    constrainedBytes: process.constrainedMemory(),
    heapBytes: getHeapStatistics().heap_size_limit,
    flags: `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`,
    // A sandbox or Node's permission model may hide the files. The limit that Node reports then counts.
    exists: (path) => process.platform === 'linux' && unlessFailed(() => existsSync(path)) === true,
    read: (path) => unlessFailed(() => readFileSync(path, 'latin1')) ?? '',
  });
  return ofProcess;
}

export function findLimit(machine: Machine): MemoryLimit {
  const { hard, soft } = limitsOfGroups(machine);
  const reportedBytes = Math.min(machine.totalBytes, machine.constrainedBytes || Number.POSITIVE_INFINITY);
  const limitBytes = Math.min(soft.includes(reportedBytes) ? machine.totalBytes : reportedBytes, ...hard);
  const isHeapSet = /--max.(old.space|heap).size/.test(machine.flags);
  const fittingBytes = Math.max(MIN_HEAP_BYTES, Math.floor(limitBytes * HEAP_SHARE));
  const heapBytes =
    limitBytes >= reportedBytes || isHeapSet ? machine.heapBytes : Math.min(machine.heapBytes, fittingBytes);
  // The last flag counts, and 0 means none.
  const oldMib = Number([...machine.flags.matchAll(/--max.old.space.size[= ](\d+)/g)].at(-1)?.[1]);
  const freeBytes = Math.max(
    MIN_FREE_HEAP_BYTES,
    (oldMib || Number.POSITIVE_INFINITY) * MIB - IDLE_HEAP_BYTES,
  );
  const lastingHeapBytes = Math.min(heapBytes, Math.round(freeBytes * HEAP_PER_FREE_BYTE));
  return { limitBytes, heapBytes, lastingHeapBytes };
}

function limitsOfGroups(machine: Machine): { hard: number[]; soft: number[] } {
  // An exception for each missing file would slow `open` down.
  const read = (path: string): string => (machine.exists(path) ? machine.read(path) : '');
  const sizesIn = (folders: string[], file: string, pattern = /^(\d+)$/m): number[] =>
    folders
      .map((folder) => Number(pattern.exec(read(`${folder}/${file}`))?.[1]))
      .filter((bytes) => bytes > 0);
  const groups = read('/proc/self/cgroup');
  // On a machine with both versions, the memory controller belongs to version 1 if that lists it.
  const [, controllers, oldGroup] = /^\d+:((?:[^:\n]*,)?memory(?:,[^:\n]*)?):(.*)$/m.exec(groups) ?? [];
  if (oldGroup !== undefined) {
    const folders = foldersOf(machine, `${MOUNT}/${controllers}`, oldGroup);
    // This also covers the parents that a container cannot see.
    const inherited = sizesIn(folders.slice(0, 1), 'memory.stat', /^hierarchical_memory_limit (\d+)$/m);
    return {
      hard: [...inherited, ...sizesIn(folders, 'memory.limit_in_bytes')],
      soft: sizesIn(folders, 'memory.soft_limit_in_bytes'),
    };
  }
  const group = /^0::(.*)$/m.exec(groups)?.[1];
  const folders = group === undefined ? [] : foldersOf(machine, MOUNT, group);
  return { hard: [...sizesIn(folders, 'memory.max'), ...sizesIn(folders, 'memory.high')], soft: [] };
}

/** Returns the folders of a group and of its visible parents, the group's own first. */
function foldersOf({ exists }: Machine, mount: string, group: string): string[] {
  const names = group.split('/').filter((name) => name !== '');
  // The process is outside of its cgroup namespace, whose groups are therefore not its parents.
  if (names.includes('..')) return [];
  const folderOf = (path: string[]): string => [mount, ...path].join('/');
  // A container's mount begins at its own group, so the first names of the path are missing in it.
  const hidden = names.findIndex((_, count) => exists(folderOf(names.slice(count))));
  const visible = names.slice(Math.max(0, hidden));
  const folders = visible.map((_, up) => folderOf(visible.slice(0, visible.length - up)));
  return [...folders.filter((folder) => exists(folder)), mount];
}
