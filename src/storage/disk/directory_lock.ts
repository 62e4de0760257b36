/**
 * Locks a directory exclusively across processes, containers that share a volume, and hosts that share it
 * over NFS.
 *
 * The LOCK file (docs/formats/lock.md) carries a kernel file lock (file_lock.ts) and identifies the holder.
 * The directory itself carries one too, which removing LOCK does not lift.
 * If file locks are unavailable, a socket in the directory is used instead (lock_socket.ts). The kernel
 * releases all when the holder dies, so leftover files never block a store.
 *
 * Earlier releases use neither, so this module also honors their two mechanisms:
 * - An abstract Unix socket named after the directory's device and inode, visible within one Linux network
 *   namespace. Windows uses a named pipe.
 * - The PID in LOCK, valid within one PID namespace.
 */

import * as fs from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { messageOf } from '../../foundation/errors.ts';
import { DiskError } from './disk.ts';
import { createLockedSync, type FileLock, isSameFile, openLocked } from './file_lock.ts';
import {
  errnoOf,
  type Holder,
  holderLiveness,
  type LockKind,
  readHolder,
  thisProcess,
} from './lock_holder.ts';
import { claimSocket, hasLiveSocket, listen, type Release, stopListening } from './lock_socket.ts';
import type { HeldLock } from './write_guard.ts';

/**
 * A killed process looks dead before its last thread exits and releases its files. An immediate restart
 * therefore retries for up to 2.5 seconds.
 */
const FIRST_WAIT_MS = 10;
const LAST_WAIT_MS = 1_280;

export interface LockOptions {
  /**
   * Whether to also bind the abstract socket or named pipe, if the platform has one. Only tests disable this.
   */
  readonly sockets?: boolean;
}

/**
 * Locks the directory `path` exclusively.
 * REQUIRES: the directory exists, and `lockFile` is the path of its LOCK file.
 * @throws DiskError LOCKED, naming the holder, if it is already locked, even by this process.
 */
export async function lockDirectory(
  path: string,
  lockFile: string,
  options: LockOptions = {},
): Promise<HeldLock & { release(): Promise<void> }> {
  const socketName = options.sockets === false ? undefined : abstractSocketName(path);
  const initialHolder = readHolder(lockFile);
  for (let waitMs = FIRST_WAIT_MS; ; waitMs *= 2) {
    const acquired = new AcquiredLocks();
    try {
      if (await acquireAll(acquired, path, lockFile, socketName, initialHolder)) return acquired;
    } catch (error) {
      await acquired.release();
      throw error;
    }
    await acquired.release();
    const holder = readHolder(lockFile);
    const mayBeDying =
      holder !== undefined &&
      isDeepStrictEqual(holder, initialHolder) &&
      (await holderLiveness(holder, lockFile)) !== 'alive';
    if (!mayBeDying || waitMs > LAST_WAIT_MS) throw lockedError(path, holder);
    await sleep(waitMs);
  }
}

/** The resources acquired so far. They are released in reverse order. */
class AcquiredLocks implements HeldLock {
  state: HeldLock['state'] = () => 'held';
  renew = (): boolean => false;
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

/** Acquires all locks. Returns false if another opener holds the directory. */
async function acquireAll(
  acquired: AcquiredLocks,
  path: string,
  lockFile: string,
  socketName: string | undefined,
  initialHolder: Holder | undefined,
): Promise<boolean> {
  if (socketName !== undefined) {
    const server = await listen(socketName);
    if (server === undefined) return false;
    acquired.add(() => stopListening(server));
  }
  // Windows cannot open a directory, but it does not let anybody remove LOCK either.
  const directory = process.platform === 'win32' ? undefined : await openLocked(path, fs.constants.O_RDONLY);
  if (directory?.state === 'held') return false;
  if (directory !== undefined) acquired.add(() => fs.closeSync(directory.fd));
  const file = await openLockFile(lockFile);
  if (file.state === 'held') return false;
  let { fd } = file;
  const close = once(() => fd !== undefined && fs.closeSync(fd));
  acquired.add(close);
  let lock: LockKind = 'file';
  if (file.state === 'locked') {
    if (await hasLiveSocket(path)) return false;
  } else {
    const socket = await claimSocketOrWarn(path, file.why, socketName);
    if (socket === undefined) return false;
    lock = socket === 'impossible' ? 'process' : 'socket';
    if (socket !== 'impossible') acquired.add(socket);
  }
  const holder = readHolder(lockFile);
  // The holder changed during this call. Fail even if the directory is free again, so that the result does
  // not depend on how long locking takes.
  if (initialHolder !== undefined && !isDeepStrictEqual(holder, initialHolder)) return false;
  if (holder !== undefined) await assertHolderIsStale(path, lockFile, holder, lock, socketName);
  if (fd !== undefined) {
    acquired.add(() => {
      // The path may refer to a different directory by now.
      if (fd === undefined || !isSameFile(lockFile, fd)) return;
      // Windows cannot remove an open file.
      if (process.platform === 'win32') close();
      fs.rmSync(lockFile, { force: true });
    });
    writeHolder(fd, { ...thisProcess(), lock });
  }
  removeLeftovers(path);
  if (directory === undefined) return true;
  let written = fd === undefined ? undefined : fs.fstatSync(fd);
  acquired.state = () => {
    const found = fs.statSync(lockFile, { throwIfNoEntry: false });
    if (found !== undefined && written !== undefined) {
      // Without a file lock, the next holder overwrites LOCK in place.
      const isUnchanged = lock === 'file' || found.mtimeMs === written.mtimeMs;
      return found.ino === written.ino && found.dev === written.dev && isUnchanged ? 'held' : 'lost';
    }
    if (!isSameFile(path, directory.fd)) return 'lost';
    if (written === undefined) return 'held';
    return directory.state === 'locked' && lock === 'file' ? 'removed' : 'lost';
  };
  acquired.renew = () => {
    const renewed = createLockedSync(lockFile);
    if (renewed === undefined) return false;
    if (fd !== undefined) fs.closeSync(fd);
    fd = renewed;
    writeHolder(fd, { ...thisProcess(), lock });
    written = fs.fstatSync(fd);
    return true;
  };
  return true;
}

function once(run: () => void): () => void {
  let isDone = false;
  return () => {
    if (!isDone) run();
    isDone = true;
  };
}

/** Opens and locks LOCK. Tolerates a full disk, because a node must start before it can free space. */
async function openLockFile(
  lockFile: string,
): Promise<FileLock | { state: 'unlocked'; fd: undefined; why: string }> {
  try {
    return await openLocked(lockFile);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
    return { state: 'unlocked', fd: undefined, why: String(error) };
  }
}

function isDiskFull(error: unknown): boolean {
  return ['ENOSPC', 'EDQUOT'].includes(errnoOf(error));
}

/**
 * Locks the directory with a socket. Returns undefined if another opener holds it. Returns `impossible` if no
 * socket can be created, in which case only openers in the same network or PID namespace are excluded.
 */
async function claimSocketOrWarn(
  path: string,
  why: string,
  socketName: string | undefined,
): Promise<Release | undefined | 'impossible'> {
  try {
    return await claimSocket(path);
  } catch (error) {
    const problem = `${path} can neither be locked by a file (${why}) nor by a socket (${messageOf(error)})`;
    if (socketName === undefined) throw new DiskError('IO', path, problem, error);
    process.emitWarning(`${problem}: never open it from two containers or hosts at once`, 'KvorumWarning');
    return 'impossible';
  }
}

/**
 * Throws LOCKED unless the holder recorded in LOCK is stale. Acquiring the locks does not prove that: the
 * holder may run an earlier release, or use a lock that this process cannot test.
 */
async function assertHolderIsStale(
  path: string,
  lockFile: string,
  holder: Holder,
  lock: LockKind,
  socketName: string | undefined,
): Promise<void> {
  // Without a start time, a reused PID cannot be detected, so trust the locks.
  if (holder.startTime === '' && holder.lock !== '') return;
  const life = await holderLiveness(holder, lockFile);
  // Our own PID is a stale record: if this process still held the directory, binding `socketName` would have
  // failed.
  const isOwn = socketName !== undefined && holder.pid === process.pid;
  if (life === 'alive' && !isOwn) throw lockedError(path, holder);
  if (life === 'unknown' && holder.lock === 'file' && lock !== 'file') {
    const problem = 'and nothing here can tell whether it has ended: install the command flock';
    throw lockedError(path, holder, `, ${problem}, or remove ${lockFile} if it has`);
  }
}

function lockedError(path: string, holder: Holder | undefined, hint = ''): DiskError {
  let who = holder === undefined ? 'another process' : `process ${holder.pid}`;
  if (holder?.pid === process.pid && ['', thisProcess().pidNamespace].includes(holder.pidNamespace)) {
    who += ' (this one)';
  } else if (holder !== undefined && !['', thisProcess().host].includes(holder.host)) {
    who += ` on ${holder.host}`;
  }
  return new DiskError('LOCKED', path, `${path} is in use by ${who}${hint}`);
}

/**
 * Overwrites LOCK in place to keep the locked inode, padding with spaces to the old length. On a full disk
 * LOCK may stay empty.
 */
function writeHolder(fd: number, holder: Holder): void {
  try {
    fs.writeSync(fd, `${JSON.stringify(holder)}\n`.padEnd(fs.fstatSync(fd).size), 0);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
  }
}

/** Matches temporary files that this or an earlier release leaves behind if it is killed while locking. */
const TEMPORARY_FILE_PATTERN = /^LOCK\.(?:[0-9a-f]{12}|(?:\d+|stale)\.[0-9a-f-]{36})$/;

function removeLeftovers(path: string): void {
  for (const name of fs.readdirSync(path)) {
    if (TEMPORARY_FILE_PATTERN.test(name)) fs.rmSync(join(path, name), { recursive: true, force: true });
  }
}

/**
 * Returns the directory's abstract socket or named pipe address, or undefined if the platform has neither. It
 * needs no file and is released as soon as the holder dies.
 */
function abstractSocketName(path: string): string | undefined {
  if (process.platform !== 'linux' && process.platform !== 'win32') return undefined;
  const { dev, ino } = fs.statSync(path, { bigint: true });
  return `${process.platform === 'linux' ? '\0' : '\\\\.\\pipe\\'}kvorum-${dev}-${ino}`;
}
