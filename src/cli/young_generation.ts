/**
 * Bounds the young generation of a process that runs a node and nothing else. Node lets each of its halves
 * reach 64 MiB, and dead buffers wait as long for their collection.
 *
 * V8 reads that limit only when it starts, so the process replaces itself and keeps its ID. The new one
 * also shares one arena of glibc among its threads, each of which would keep its own free memory.
 */
import { holdsLock } from '../storage/disk/held_locks.ts';
import { memoryLimit } from '../storage/memory_limit.ts';

const MAX_SEMI_SPACE_MIB = 8;
const BYTES_PER_SEMI_SPACE_MIB = 256 * 1024 * 1024;
/** The operator has sized the heap, or a restart would disturb a debugger or profiler, or be denied. */
const OWN_FLAGS = /semi.space|heap.size|--inspect|-prof|--permission/;
/** Only the three standard descriptors survive, so `--config <(command)` would find no file. */
const INHERITED_FILE = /\/(dev|proc\/self)\/fd\//;

export const semiSpaceFlag = (limitBytes: number): string =>
  `--max-semi-space-size=${Math.max(1, Math.min(MAX_SEMI_SPACE_MIB, Math.floor(limitBytes / BYTES_PER_SEMI_SPACE_MIB)))}`;

/** Returns only if the process stays as it is: also on Windows, and under `fork`. */
export function restartWithSmallYoungGeneration(): void {
  const { argv, env, execArgv, execPath, execve } = process;
  const isNode = !('Bun' in globalThis || 'Deno' in globalThis);
  if (execve === undefined || !isNode || process.platform === 'win32' || 'send' in process) return;
  if (OWN_FLAGS.test(`${env['NODE_OPTIONS']} ${execArgv}`)) return;
  if (INHERITED_FILE.test(`${argv} ${execArgv} ${Object.values(env)}`)) return;
  // A restart would give up the lock of a wrapper such as `flock`.
  if (holdsLock()) return;
  const flag = semiSpaceFlag(memoryLimit().limitBytes);
  try {
    execve(execPath, [execPath, flag, ...execArgv, ...argv.slice(1)], { MALLOC_ARENA_MAX: '1', ...env });
  } catch (error) {
    // Under an emulator, the kernel cannot start this binary. The node then only takes more memory.
    if ((error as NodeJS.ErrnoException).code !== 'ENOEXEC') throw error;
  }
}
