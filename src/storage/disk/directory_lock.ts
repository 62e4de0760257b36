/**
 * Exclusive use of a directory by one opener at a time: over processes, containers that share a volume, and hosts that share it over NFS.
 *
 * LOCK (docs/formats/lock.md) is locked by the kernel (file_lock.ts) and says who the holder is. Where files cannot be locked, a socket in the directory takes its place
 * (lock_socket.ts). The kernel frees both when the holder dies, however it dies, so nothing that is left behind keeps a store shut.
 *
 * Earlier releases know neither. They and this one keep each other out by what they do use: on Linux an abstract unix socket named after the directory's device and inode,
 * which is seen within one network namespace, and the process number in LOCK, which means something within one pid namespace. Windows has a named pipe instead.
 */

import * as fs from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { messageOf } from '../../errors.ts';
import { DiskError } from './disk.ts';
import { type FileLock, isAt, openLocked } from './file_lock.ts';
import { errnoOf, type Holder, type LockKind, lifeOf, readHolder, thisProcess } from './lock_holder.ts';
import { claimSocket, hasLivingSocket, listen, type Release, stopListening } from './lock_socket.ts';

/** A process that was killed has its files until the last of its threads has ended, which is after it counts as dead: whoever starts it again at once waits up to two and a half seconds for them. */
const FIRST_WAIT_MS = 10;
const LAST_WAIT_MS = 1_280;

export interface LockOptions {
  /** Whether to take the abstract socket or named pipe as well, where the platform has them. Only a test says no. */
  readonly sockets?: boolean;
}

/**
 * Takes `path` for this opener. Throws DiskError LOCKED, naming the holder, while somebody else (this process too) has it.
 * REQUIRES: the directory exists, and `lockFile` is LOCK in it.
 */
export async function lockDirectory(
  path: string,
  lockFile: string,
  options: LockOptions = {},
): Promise<{ release(): Promise<void> }> {
  const kernelName = options.sockets === false ? undefined : kernelNameOf(path);
  const before = readHolder(lockFile);
  for (let waitMs = FIRST_WAIT_MS; ; waitMs *= 2) {
    const taken = new Taken();
    try {
      if (await takeAll(taken, path, lockFile, kernelName, before)) return taken;
    } catch (error) {
      await taken.release();
      throw error;
    }
    await taken.release();
    const holder = readHolder(lockFile);
    const mayBeDying =
      holder !== undefined &&
      isDeepStrictEqual(holder, before) &&
      (await lifeOf(holder, lockFile)) !== 'alive';
    if (!mayBeDying || waitMs > LAST_WAIT_MS) throw locked(path, holder);
    await sleep(waitMs);
  }
}

/** What an opener has so far, given back in reverse order. */
class Taken {
  readonly #releases: (() => void | Promise<void>)[] = [];

  add(release: () => void | Promise<void>): void {
    this.#releases.push(release);
  }

  async release(): Promise<void> {
    const failures: unknown[] = [];
    for (const release of this.#releases.splice(0).reverse()) {
      try {
        await release();
      } catch (error) {
        failures.push(error);
      }
    }
    if (failures.length > 0) throw failures[0];
  }
}

/** False when somebody else has the directory. */
async function takeAll(
  taken: Taken,
  path: string,
  lockFile: string,
  kernelName: string | undefined,
  before: Holder | undefined,
): Promise<boolean> {
  if (kernelName !== undefined) {
    const server = await listen(kernelName);
    if (server === undefined) return false;
    taken.add(() => stopListening(server));
  }
  const file = await openLockFile(lockFile);
  if (file.state === 'held') return false;
  const { fd } = file;
  const close = once(() => fd !== undefined && fs.closeSync(fd));
  taken.add(close);
  let lock: LockKind = 'file';
  if (file.state === 'locked') {
    if (await hasLivingSocket(path)) return false;
  } else {
    const socket = await claimSocketOrWarn(path, file.why, kernelName);
    if (socket === undefined) return false;
    lock = socket === 'impossible' ? 'process' : 'socket';
    if (socket !== 'impossible') taken.add(socket);
  }
  const holder = readHolder(lockFile);
  // Somebody has had the directory since we asked. We are refused even if it is free again: the answer must not depend on how long it takes to lock.
  if (before !== undefined && !isDeepStrictEqual(holder, before)) return false;
  if (holder !== undefined) await assertLeftBehind(path, lockFile, holder, lock, kernelName);
  if (fd !== undefined) {
    taken.add(() => {
      // Another directory may have this one's name by now.
      if (!isAt(lockFile, fd)) return;
      // Windows removes no file that is open.
      if (process.platform === 'win32') close();
      fs.rmSync(lockFile, { force: true });
    });
    writeHolder(fd, { ...thisProcess(), lock });
  }
  sweep(path);
  return true;
}

function once(run: () => void): () => void {
  let isDone = false;
  return () => {
    if (!isDone) run();
    isDone = true;
  };
}

/** A full disk may have no room for LOCK. A node has to start all the same: it could not make room either. */
async function openLockFile(
  lockFile: string,
): Promise<FileLock | { state: 'unlocked'; fd: undefined; why: string }> {
  try {
    return await openLocked(lockFile);
  } catch (error) {
    if (!isFull(error)) throw error;
    return { state: 'unlocked', fd: undefined, why: String(error) };
  }
}

function isFull(error: unknown): boolean {
  return ['ENOSPC', 'EDQUOT'].includes(errnoOf(error));
}

/** undefined: somebody else has the directory. `impossible`: only openers in the same network or pid namespace are kept out. */
async function claimSocketOrWarn(
  path: string,
  why: string,
  kernelName: string | undefined,
): Promise<Release | undefined | 'impossible'> {
  try {
    return await claimSocket(path);
  } catch (error) {
    const problem = `${path} can neither be locked by a file (${why}) nor by a socket (${messageOf(error)})`;
    if (kernelName === undefined) throw new DiskError('IO', path, problem, error);
    process.emitWarning(`${problem}: never open it from two containers or hosts at once`, 'KvorumWarning');
    return 'impossible';
  }
}

/** The locks are ours. What LOCK said before may still name a holder that they don't show: one of an earlier release, or one whose lock can't be tried from here. */
async function assertLeftBehind(
  path: string,
  lockFile: string,
  holder: Holder,
  lock: LockKind,
  kernelName: string | undefined,
): Promise<void> {
  // Without a start time the process number may be anybody's by now, and the locks know better.
  if (holder.startTime === '' && holder.lock !== '') return;
  const life = await lifeOf(holder, lockFile);
  // What this process left behind itself: if it had the directory open, it would have the kernel's name for it, too.
  const isOwn = kernelName !== undefined && holder.pid === process.pid;
  if (life === 'alive' && !isOwn) throw locked(path, holder);
  if (life === 'unknown' && holder.lock === 'file' && lock !== 'file') {
    const problem = 'and nothing here can tell whether it has ended: install the command flock';
    throw locked(path, holder, `, ${problem}, or remove ${lockFile} if it has`);
  }
}

function locked(path: string, holder: Holder | undefined, hint = ''): DiskError {
  let who = holder === undefined ? 'another process' : `process ${holder.pid}`;
  if (holder?.pid === process.pid && ['', thisProcess().pidNamespace].includes(holder.pidNamespace)) {
    who += ' (this one)';
  } else if (holder !== undefined && !['', thisProcess().host].includes(holder.host)) {
    who += ` on ${holder.host}`;
  }
  return new DiskError('LOCKED', path, `${path} is in use by ${who}${hint}`);
}

/** Written where it lies, so that it stays the file that is locked; blanks take the place of a longer text. On a full disk LOCK may stay empty. */
function writeHolder(fd: number, holder: Holder): void {
  try {
    fs.writeSync(fd, `${JSON.stringify(holder)}\n`.padEnd(fs.fstatSync(fd).size), 0);
  } catch (error) {
    if (!isFull(error)) throw error;
  }
}

/** What openers of this release and of earlier ones leave behind when they are killed while they try. */
const LEFTOVER = /^LOCK\.(?:[0-9a-f]{12}|(?:\d+|stale)\.[0-9a-f-]{36})$/;

function sweep(path: string): void {
  for (const name of fs.readdirSync(path)) {
    if (LEFTOVER.test(name)) fs.rmSync(join(path, name), { recursive: true, force: true });
  }
}

/** Nothing on the disk, and free at the moment the holder dies; undefined where the platform has no such names. */
function kernelNameOf(path: string): string | undefined {
  if (process.platform !== 'linux' && process.platform !== 'win32') return undefined;
  const { dev, ino } = fs.statSync(path, { bigint: true });
  return `${process.platform === 'linux' ? '\0' : '\\\\.\\pipe\\'}kvorum-${dev}-${ino}`;
}
