/**
 * Who LOCK names, and whether that process still runs.
 *
 * Invariant: a process is called dead only on proof. The format is in docs/formats/lock.md.
 */
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join } from 'node:path';

/** What keeps other openers out for a holder; '' in a LOCK of an earlier release. */
export type LockKind = 'file' | 'socket' | 'process' | '';

export interface Holder {
  readonly pid: number;
  /** Field 22 of /proc/PID/stat, in clock ticks since the boot: a process that gets the same number later has another one. '' without /proc. */
  readonly startTime: string;
  readonly bootId: string;
  /** Where `pid` means something; '' when not known. */
  readonly pidNamespace: string;
  /** For people: the name of a container, as a rule. */
  readonly host: string;
  readonly lock: LockKind;
}

const LSOF_LIMIT_MS = 5_000;

/** Not by `instanceof Error`: under test runners with contexts of their own Node's errors are none. */
export function errnoOf(error: unknown): string {
  return typeof error === 'object' && error !== null && 'code' in error ? String(error.code) : '';
}

function readText(path: string): string | undefined {
  try {
    return fs.readFileSync(path, 'utf8');
  } catch (error) {
    // EBUSY: Windows, where a locked file cannot be read either.
    if (['ENOENT', 'ESRCH', 'EBUSY'].includes(errnoOf(error))) return undefined;
    throw error;
  }
}

/**
 * The command name in field 2 may hold spaces and parentheses, so count from the last ')'. undefined, too, for a process that has ended and whose parent has not
 * asked how (field 3): a parent that never asks must not keep a store shut.
 */
function startTimeOf(pid: number): string | undefined {
  const stat = readText(`/proc/${pid}/stat`);
  const fields = stat?.slice(stat.lastIndexOf(')') + 2).split(' ');
  return fields === undefined || /^[ZXx]$/.test(fields[0]!) ? undefined : fields[19];
}

export function thisProcess(): Omit<Holder, 'lock'> {
  const linux = process.platform === 'linux';
  return {
    pid: process.pid,
    startTime: (linux ? startTimeOf(process.pid) : undefined) ?? '',
    bootId: (linux ? readText('/proc/sys/kernel/random/boot_id') : undefined)?.trim() ?? '',
    pidNamespace: linux ? fs.readlinkSync('/proc/self/ns/pid') : '',
    host: hostname(),
  };
}

/** undefined when there is no LOCK or it says nothing (a crash while it was written). */
export function readHolder(lockFile: string): Holder | undefined {
  let value: unknown;
  try {
    value = JSON.parse(readText(lockFile) ?? 'null');
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
  if (typeof value !== 'object' || value === null) return undefined;
  const fields = new Map<string, unknown>(Object.entries(value));
  const pid = fields.get('pid');
  if (typeof pid !== 'number' || !Number.isSafeInteger(pid) || pid <= 0) return undefined;
  const [startTime, bootId] = [fields.get('startTime'), fields.get('bootId')];
  if (typeof startTime !== 'string' || typeof bootId !== 'string') return undefined;
  const text = (name: string): string => {
    const field = fields.get(name);
    return typeof field === 'string' ? field : '';
  };
  const lock = (['file', 'socket', 'process'] as const).find((kind) => kind === text('lock')) ?? '';
  return { pid, startTime, bootId, pidNamespace: text('pidNamespace'), host: text('host'), lock };
}

/** `unknown`: its number belongs to another pid namespace, so nothing can be said from here. */
export async function lifeOf(holder: Holder, lockFile: string): Promise<'alive' | 'dead' | 'unknown'> {
  const me = thisProcess();
  if (holder.bootId !== me.bootId) return 'dead';
  if (me.startTime !== '') {
    if (!['', me.pidNamespace].includes(holder.pidNamespace)) return 'unknown';
    return startTimeOf(holder.pid) === holder.startTime ? 'alive' : 'dead';
  }
  try {
    process.kill(holder.pid, 0);
  } catch (error) {
    // EPERM: it is there, under another user.
    if (errnoOf(error) === 'ESRCH') return 'dead';
  }
  return (await hasDirectoryOpen(holder, lockFile)) ? 'alive' : 'dead';
}

/**
 * Whether the process has files open in the directory of `lockFile`, as every holder does: after a power loss its number may belong to any program. A holder of an earlier release does
 * not keep LOCK itself open, but whoever asks does. True when it can't be found out.
 */
async function hasDirectoryOpen({ pid, lock }: Holder, lockFile: string): Promise<boolean> {
  const path = fs.realpathSync(lockFile);
  const files = await openFilesOf(pid);
  const isBeside = (file: string): boolean => file !== path && file.startsWith(join(dirname(path), '/'));
  return files?.some((file) => isBeside(file) || (lock !== '' && file === path)) ?? true;
}

async function openFilesOf(pid: number): Promise<readonly string[] | undefined> {
  try {
    if (fs.existsSync('/proc/self/fd')) {
      const links = fs.readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`);
      return links.flatMap((link) => (fs.existsSync(link) ? [fs.readlinkSync(link)] : []));
    }
  } catch {
    // Another user's process, or one that ends just now.
    return undefined;
  }
  return new Promise((resolve) => {
    const options = { timeout: LSOF_LIMIT_MS, maxBuffer: 64 * 1024 * 1024 };
    // One line a file: n and its path.
    execFile('lsof', ['-nPw', '-Fn', '-p', String(pid)], options, (error, stdout) => {
      const lines = stdout.split('\n').filter((line) => line.startsWith('n'));
      resolve(error !== null && lines.length === 0 ? undefined : lines.map((line) => line.slice(1)));
    });
  });
}
