/**
 * An exclusive kernel lock on a file, held while this process keeps the file open: flock(2), or a non-shared
 * open on Windows. It works across network and PID namespaces, and across hosts over NFS. The kernel releases
 * it when the holder exits for any reason. A paused holder keeps it.
 *
 * Node has no flock binding. macOS and the BSDs lock through an open(2) flag. On Linux, the `flock` command
 * (util-linux, busybox) locks a descriptor that it inherits. The lock belongs to the open file description,
 * so it outlives the command. Node opens files with O_CLOEXEC, so no other child inherits it.
 */
import { spawn, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { errnoOf } from './lock_holder.ts';

/** O_EXLOCK of the BSDs and macOS, and libuv's flag of that name for Windows. */
const LOCK_AT_OPEN: Readonly<Partial<Record<NodeJS.Platform, number>>> = {
  darwin: 0x20,
  freebsd: 0x20,
  openbsd: 0x20,
  netbsd: 0x20,
  win32: 0x10000000,
};

const OPEN_OR_CREATE = fs.constants.O_RDWR | fs.constants.O_CREAT;

/** Error codes with which `open` reports that the lock is already held. */
const LOCK_HELD_CODES = ['EAGAIN', 'EWOULDBLOCK', 'EBUSY'];

/**
 * The result of a lock attempt. `unlocked` means that the file is open but locking is unavailable, for the
 * reason in `why`.
 */
export type FileLock =
  | { readonly state: 'locked'; readonly fd: number }
  | { readonly state: 'unlocked'; readonly fd: number; readonly why: string }
  | { readonly state: 'held'; readonly fd: number | undefined };

/**
 * Opens or creates the file and locks it without waiting. If the result is `held`, no descriptor stays open.
 */
export async function openLocked(path: string, flags = OPEN_OR_CREATE): Promise<FileLock> {
  for (;;) {
    const lock = lockAtOpen(path, flags) ?? (await lockByCommand(path, flags));
    // A holder unlinks its file before unlocking it. A lock on an unlinked file excludes nobody, so retry.
    const isCurrent = lock.fd === undefined || isSameFile(path, lock.fd);
    if (lock.fd !== undefined && (lock.state === 'held' || !isCurrent)) fs.closeSync(lock.fd);
    if (isCurrent) return lock;
  }
}

/** Creates the file and locks it, blocking the thread. Returns undefined if it exists or cannot be locked. */
export function createLockedSync(path: string): number | undefined {
  const lockFlag = LOCK_AT_OPEN[process.platform];
  let fd: number;
  try {
    fd = fs.openSync(path, OPEN_OR_CREATE | fs.constants.O_EXCL | (lockFlag ?? 0), 0o600);
  } catch {
    // The caller gives the directory up, whatever the reason.
    return undefined;
  }
  if (lockFlag !== undefined) return fd;
  if (spawnSync('flock', ['-n', '3'], { stdio: ['ignore', 'ignore', 'ignore', fd] }).status === 0) return fd;
  fs.closeSync(fd);
  return undefined;
}

/** Locks through an open flag. Returns undefined if the platform or file system does not support that. */
function lockAtOpen(path: string, openFlags: number): FileLock | undefined {
  const lockFlag = LOCK_AT_OPEN[process.platform];
  if (lockFlag === undefined) return undefined;
  const flags = openFlags | lockFlag | (fs.constants.O_NONBLOCK ?? 0);
  const fd = openUnlessInUse(path, flags);
  if (fd === undefined) return { state: 'held', fd };
  // If a second open also succeeds, the file system ignores the flag.
  const second = openUnlessInUse(path, flags);
  if (second === undefined) return { state: 'locked', fd };
  fs.closeSync(second);
  fs.closeSync(fd);
  return undefined;
}

async function lockByCommand(path: string, flags: number): Promise<FileLock> {
  const fd = fs.openSync(path, flags, 0o600);
  try {
    const { status, complaint } = await runFlock(fd);
    if (status === 0) return { state: 'locked', fd };
    if (status === 1 && complaint === '') return { state: 'held', fd };
    return { state: 'unlocked', fd, why: complaint || `flock ended with ${status}` };
  } catch (error) {
    fs.closeSync(fd);
    throw error;
  }
}

function openUnlessInUse(path: string, flags: number): number | undefined {
  try {
    return fs.openSync(path, flags, 0o600);
  } catch (error) {
    if (LOCK_HELD_CODES.includes(errnoOf(error))) return undefined;
    throw error;
  }
}

/** Returns true if `path` still refers to the open file. */
export function isSameFile(path: string, fd: number): boolean {
  const open = fs.fstatSync(fd, { bigint: true });
  const atPath = fs.statSync(path, { bigint: true, throwIfNoEntry: false });
  return atPath !== undefined && atPath.ino === open.ino && atPath.dev === open.dev;
}

/**
 * Runs `flock` on the descriptor. Resolves with status 'missing' if the command is absent or not permitted.
 * Rejects on other spawn errors (out of descriptors or memory), which may be transient.
 */
function runFlock(fd: number): Promise<{ readonly status: number | string; readonly complaint: string }> {
  return new Promise((resolve, reject) => {
    const failed = (error: unknown): void => {
      const missing = ['ENOENT', 'EACCES', 'EPERM', 'ERR_ACCESS_DENIED'].includes(errnoOf(error));
      if (missing)
        resolve({ status: 'missing', complaint: `the command flock cannot be run (${errnoOf(error)})` });
      else reject(error);
    };
    try {
      const child = spawn('flock', ['-n', '3'], { stdio: ['ignore', 'ignore', 'pipe', fd] });
      let stderr = '';
      child.stderr?.setEncoding('utf8').on('data', (text: string) => {
        stderr += text;
      });
      child.once('error', failed);
      child.once('close', (code, signal) =>
        resolve({ status: code ?? signal ?? '', complaint: stderr.trim() }),
      );
    } catch (error) {
      failed(error);
    }
  });
}
