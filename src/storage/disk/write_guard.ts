/**
 * Stops a process from writing once its directory is no longer its own: removed, renamed, replaced, or opened
 * by a process that the locks did not keep out. Writes to files that are still open would succeed otherwise,
 * and be lost.
 *
 * Invariants:
 * - Every sync is preceded by a check, and every write by one that is at most `CHECK_INTERVAL_MS` old.
 * - A failed check is final.
 */
import * as fs from 'node:fs';
import { DirectoryLostError } from './disk.ts';

/** Far less than an opener needs to lock a directory and read its log. */
const CHECK_INTERVAL_MS = 0.5;
/** A write that has passed its check may take this long to set the file's modification time. */
const OWN_WRITE_MS = 20;

/** What the guard needs of a lock that is held (directory_lock.ts). */
export interface HeldLock {
  /** `removed`: only LOCK is gone, and the lock on the directory itself still holds. */
  state(): 'held' | 'removed' | 'lost';
  /** Creates and locks LOCK again. Returns false if that fails. */
  renew(): boolean;
}

export class WriteGuard {
  readonly path: string;
  /** The paths of the files that are open for writing and must stay in place, by descriptor. */
  readonly files = new Map<number, string>();
  readonly #lock: HeldLock;
  readonly #nextCheckMs = new Map<number, number>();
  #heldAtMs = Date.now();
  #failure: DirectoryLostError | undefined;

  constructor(path: string, lock: HeldLock) {
    this.path = path;
    this.#lock = lock;
  }

  /** Exempts the open files at or below `path`, which this process itself removes or renames. */
  forget(path: string): void {
    for (const [fd, file] of this.files) if (`${file}/`.startsWith(`${path}/`)) this.files.delete(fd);
  }

  /** Like `check`, but cheap enough for every write. */
  checkSoon(fd: number): void {
    const nowMs = performance.now();
    if (this.#failure === undefined && nowMs < (this.#nextCheckMs.get(fd) ?? 0)) return;
    this.check(fd);
    this.#nextCheckMs.set(fd, nowMs + CHECK_INTERVAL_MS);
  }

  /** @throws DirectoryLostError if the directory, or the open file `fd`, is no longer in place */
  check(fd?: number): void {
    const problem = this.#failure === undefined ? this.#findProblem(fd) : undefined;
    if (problem !== undefined) {
      const remedy =
        'Make sure that only one process uses it, and that its files are in place; then start again';
      this.#failure = new DirectoryLostError(
        'IO',
        this.path,
        `${this.path}: ${problem} while it was open. ${remedy}`,
      );
    }
    if (this.#failure !== undefined) throw this.#failure;
  }

  #findProblem(fd: number | undefined): string | undefined {
    const state = this.#lockState();
    if (state === 'lost') return 'the directory or its LOCK was replaced, moved or removed';
    if (fd !== undefined && this.files.has(fd) && fs.fstatSync(fd).nlink === 0)
      return 'a file of the directory was moved or removed';
    if (state === 'removed' && !(this.#isUntouched() && this.#lock.renew()))
      return 'LOCK was removed, and the files were changed or could not be locked again';
    this.#heldAtMs = Date.now();
    return undefined;
  }

  #lockState(): ReturnType<HeldLock['state']> {
    try {
      return this.#lock.state();
    } catch {
      // The path no longer leads to a directory that this process may enter.
      return 'lost';
    }
  }

  /** Earlier releases ignore the lock on the directory, so one may have come and gone without LOCK. */
  #isUntouched(): boolean {
    const stats = [...this.files.keys()].map((fd) => fs.fstatSync(fd));
    return stats.every(({ nlink, mtimeMs }) => nlink > 0 && mtimeMs <= this.#heldAtMs + OWN_WRITE_MS);
  }
}
