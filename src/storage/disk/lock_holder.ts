/**
 * Reads the holder recorded in LOCK (docs/formats/lock.md) and checks whether that process is still running.
 *
 * Invariant: a process is reported as dead only if that is certain.
 */
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join } from 'node:path';

/** The locking mechanism that a holder uses. Empty if an earlier release wrote LOCK. */
export type LockKind = 'file' | 'socket' | 'process' | '';

export interface Holder {
  readonly pid: number;
  /**
   * Start time in clock ticks since boot (field 22 of /proc/PID/stat), used to detect PID reuse. Empty
   * without /proc.
   */
  readonly startTime: string;
  readonly bootId: string;
  /** The namespace in which `pid` is valid. Empty if unknown. */
  readonly pidNamespace: string;
  /** The hostname, usually a container name. Used only in messages. */
  readonly host: string;
  readonly lock: LockKind;
}

const LSOF_TIMEOUT_MS = 5_000;

/**
 * Returns an error's `code`, or ''. Avoids `instanceof Error`, which fails for Node's errors in test runners
 * that use VM contexts.
 */
export function errnoOf(error: unknown): string {
  return typeof error === 'object' && error !== null && 'code' in error ? String(error.code) : '';
}

function readText(path: string): string | undefined {
  try {
    return fs.readFileSync(path, 'utf8');
  } catch (error) {
    // Windows reports EBUSY because a locked file cannot be read.
    if (['ENOENT', 'ESRCH', 'EBUSY'].includes(errnoOf(error))) return undefined;
    throw error;
  }
}

/**
 * Returns a process's start time, or undefined if it is gone or a zombie (field 3), so that an unreaped
 * process cannot keep a store locked. Fields are counted from the last ')' because the command name in field
 * 2 may contain spaces and parentheses.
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

/** Parses LOCK. Returns undefined if it is missing or invalid, for example after a crash during the write. */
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

/** Checks whether the holder is still running. Returns `unknown` if it is in another PID namespace. */
export async function holderLiveness(
  holder: Holder,
  lockFile: string,
): Promise<'alive' | 'dead' | 'unknown'> {
  const me = thisProcess();
  if (holder.bootId !== me.bootId) return 'dead';
  if (me.startTime !== '') {
    if (!['', me.pidNamespace].includes(holder.pidNamespace)) return 'unknown';
    return startTimeOf(holder.pid) === holder.startTime ? 'alive' : 'dead';
  }
  try {
    process.kill(holder.pid, 0);
  } catch (error) {
    // EPERM means that the process exists but belongs to another user.
    if (errnoOf(error) === 'ESRCH') return 'dead';
  }
  return (await hasDirectoryOpen(holder, lockFile)) ? 'alive' : 'dead';
}

/**
 * Returns true if the process has a file open in the directory of `lockFile`, or if that cannot be
 * determined. Every holder has one, so this detects a PID reused after a power loss. LOCK itself does not
 * count for holders from earlier releases: they do not keep it open, but contenders do.
 */
async function hasDirectoryOpen({ pid, lock }: Holder, lockFile: string): Promise<boolean> {
  const path = fs.realpathSync(lockFile);
  const files = await openFilesOf(pid);
  const isSibling = (file: string): boolean => file !== path && file.startsWith(join(dirname(path), '/'));
  return files?.some((file) => isSibling(file) || (lock !== '' && file === path)) ?? true;
}

async function openFilesOf(pid: number): Promise<readonly string[] | undefined> {
  try {
    if (fs.existsSync('/proc/self/fd')) {
      const links = fs.readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`);
      return links.flatMap((link) => (fs.existsSync(link) ? [fs.readlinkSync(link)] : []));
    }
  } catch {
    // The process belongs to another user or is exiting.
    return undefined;
  }
  return new Promise((resolve) => {
    const options = { timeout: LSOF_TIMEOUT_MS, maxBuffer: 64 * 1024 * 1024 };
    // With -Fn, lsof prints one line per file: 'n' followed by the path.
    execFile('lsof', ['-nPw', '-Fn', '-p', String(pid)], options, (error, stdout) => {
      const lines = stdout.split('\n').filter((line) => line.startsWith('n'));
      resolve(error !== null && lines.length === 0 ? undefined : lines.map((line) => line.slice(1)));
    });
  });
}
