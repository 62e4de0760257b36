/**
 * An exclusive lock on a file that the kernel keeps for as long as this process has the file open: flock(2) or, on Windows, an open that shares nothing. Every
 * process that reaches the file sees it, whatever its network or pid namespace, and over NFS other hosts do. However the holder ends, the lock ends with it; a
 * paused holder keeps it.
 *
 * Node has no call for flock. macOS and the BSDs lock within open(2) by a flag. On Linux the command `flock` (util-linux, busybox) locks the open file that it
 * inherits: such a lock belongs to the open file and not to the process that asked for it, so it stays when the command has ended. Node opens files with
 * O_CLOEXEC, so no other child keeps it.
 */
import { spawn } from 'node:child_process';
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

/** How an open says that somebody else has the lock. */
const IN_USE = ['EAGAIN', 'EWOULDBLOCK', 'EBUSY'];

/** `unlocked`: the file is open, but nothing here can lock it; `why` says so. */
export type FileLock =
  | { readonly state: 'locked'; readonly fd: number }
  | { readonly state: 'unlocked'; readonly fd: number; readonly why: string }
  | { readonly state: 'held'; readonly fd: number | undefined };

/** Opens the file, which is created when missing, and locks it. Never waits for another holder; `held` leaves nothing open. */
export async function openLocked(path: string): Promise<FileLock> {
  for (;;) {
    const lock = lockAtOpen(path) ?? (await lockByCommand(path));
    // A holder removes its file before it unlocks it: a lock on a file that has lost its name keeps nobody out.
    const isCurrent = lock.fd === undefined || isAt(path, lock.fd);
    if (lock.fd !== undefined && (lock.state === 'held' || !isCurrent)) fs.closeSync(lock.fd);
    if (isCurrent) return lock;
  }
}

/** undefined where an open does not lock. */
function lockAtOpen(path: string): FileLock | undefined {
  const lockFlag = LOCK_AT_OPEN[process.platform];
  if (lockFlag === undefined) return undefined;
  const flags = OPEN_OR_CREATE | lockFlag | (fs.constants.O_NONBLOCK ?? 0);
  const fd = openUnlessInUse(path, flags);
  if (fd === undefined) return { state: 'held', fd };
  // A file system that ignores the flag lets the second one in, too.
  const second = openUnlessInUse(path, flags);
  if (second === undefined) return { state: 'locked', fd };
  fs.closeSync(second);
  fs.closeSync(fd);
  return undefined;
}

async function lockByCommand(path: string): Promise<FileLock> {
  const fd = fs.openSync(path, OPEN_OR_CREATE, 0o600);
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
    if (IN_USE.includes(errnoOf(error))) return undefined;
    throw error;
  }
}

/** Whether `path` still names the open file. */
export function isAt(path: string, fd: number): boolean {
  const open = fs.fstatSync(fd, { bigint: true });
  const named = fs.statSync(path, { bigint: true, throwIfNoEntry: false });
  return named !== undefined && named.ino === open.ino && named.dev === open.dev;
}

/** Without the command, or the right to run one, the complaint says so. Other reasons (no descriptors, no memory) may pass, and are thrown. */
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
      let complaint = '';
      child.stderr?.setEncoding('utf8').on('data', (text: string) => {
        complaint += text;
      });
      child.once('error', failed);
      child.once('close', (code, signal) =>
        resolve({ status: code ?? signal ?? '', complaint: complaint.trim() }),
      );
    } catch (error) {
      failed(error);
    }
  });
}
