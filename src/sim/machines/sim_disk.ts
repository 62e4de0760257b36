/**
 * The disk of a simulated machine: a MemoryDisk whose operations take virtual time and can be slow or stall.
 * Each node incarnation uses its own view of it. The MemoryDisk (`memory`) simulates data loss, I/O errors
 * and corruption.
 *
 * Invariants:
 * - An operation completes as an event of the calling process, so not while that process is paused.
 * - Pending operations of a dead process never execute or complete.
 */
import { type Disk, DiskError, type DiskFile } from '../../storage/disk/disk.ts';
import { type DiskOperation, type LossRule, MemoryDisk } from '../../storage/disk/memory_disk.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import type { SimProcess } from '../core/sim_process.ts';
import type { Trace } from '../core/trace.ts';

/** Latency ranges in virtual milliseconds, sampled uniformly. */
export interface DiskSpeed {
  readonly readMs: readonly [number, number];
  readonly writeMs: readonly [number, number];
  readonly syncMs: readonly [number, number];
  /** Metadata operations: create, rename, link, remove, makeDirectory, truncate. */
  readonly nameMs: readonly [number, number];
}

const DEFAULT_DISK_SPEED: DiskSpeed = {
  readMs: [0.05, 0.4],
  writeMs: [0.02, 0.2],
  syncMs: [0.2, 2],
  nameMs: [0.02, 0.2],
};

interface SimDiskOptions {
  readonly lane: string;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly speed?: DiskSpeed | undefined;
}

/**
 * A node's simulated disk, which can be slow, stall or lose power, as `World.disk` returns it. The types of
 * `memory`, of `view` and of the constructor's options are internal.
 */
export class SimDisk {
  readonly memory: MemoryDisk;
  readonly lane: string;
  readonly random: SeededRandom;
  readonly #baseSpeed: DiskSpeed;
  /** The active overrides, oldest first. */
  #overrides: { readonly speed: DiskSpeed }[] = [];
  /** Multiplies the latency of every operation. */
  slowness = 1;
  /** Called before a file or a directory is removed. */
  onRemove: ((path: string) => void) | undefined;
  readonly #trace: Trace;
  #owner: SimProcess | undefined;
  #stuck = false;
  /** Operations that are blocked until the stall ends. */
  #waiting: (() => void)[] = [];

  constructor(options: SimDiskOptions) {
    this.lane = options.lane;
    this.random = options.random;
    this.#baseSpeed = options.speed ?? DEFAULT_DISK_SPEED;
    this.#trace = options.trace;
    this.memory = new MemoryDisk({ delay: (operation) => this.#delay(operation) });
    this.memory.observer = {
      operation: (operation, path) => {
        const text = this.#trace.recording ? `${operation} ${path}` : undefined;
        this.#trace.add('disk', this.lane, operation, path.length, undefined, 0, text);
        if (operation === 'remove') this.onRemove?.(path);
      },
    };
  }

  /** Number of operations that are blocked because the disk is stuck. */
  get waiting(): number {
    return this.#waiting.length;
  }

  get stuck(): boolean {
    return this.#stuck;
  }

  /** True stalls all asynchronous operations. False resumes them. */
  setStuck(stuck: boolean): void {
    this.#stuck = stuck;
    if (stuck) return;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resume of waiting) resume();
  }

  get speed(): DiskSpeed {
    return this.#overrides.at(-1)?.speed ?? this.#baseSpeed;
  }

  /** Returns a function that ends the override. Overrides end in any order; the newest active one applies. */
  overrideSpeed(speed: DiskSpeed): () => void {
    const override = { speed };
    this.#overrides.push(override);
    return () => {
      this.#overrides = this.#overrides.filter((other) => other !== override);
    };
  }

  /**
   * Simulates power loss. `rule` determines which unsynced data is lost.
   * REQUIRES: the process that used the disk is dead.
   */
  crash(rule: LossRule): void {
    this.#waiting = [];
    this.#owner = undefined;
    this.memory.crash(rule, () => this.random.next());
  }

  /** Simulates a process exit without power loss. All written data survives, synced or not. */
  processEnded(): void {
    this.#waiting = [];
    this.#owner = undefined;
    this.memory.processEnded();
  }

  /** Returns a view of the disk for one node incarnation. */
  view(process: SimProcess): Disk {
    this.#owner = process;
    const { memory } = this;
    const alive = <T>(path: string, operation: () => Promise<T>): Promise<T> => {
      // Operations of a dead process never complete.
      if (!process.alive) return new Promise(() => undefined);
      if (this.#owner !== process)
        return Promise.reject(new DiskError('IO', path, `${path}: the disk has another owner`));
      return operation();
    };
    return {
      open: (path, mode) =>
        alive(path, async () => bindFileToProcess(await memory.open(path, mode), process)),
      readFile: (path) => alive(path, () => memory.readFile(path)),
      list: (path) => alive(path, () => memory.list(path)),
      exists: (path) => alive(path, () => memory.exists(path)),
      makeDirectory: (path) => alive(path, () => memory.makeDirectory(path)),
      rename: (from, to) => alive(from, () => memory.rename(from, to)),
      link: (from, to) => alive(from, () => memory.link(from, to)),
      remove: (path) => alive(path, () => memory.remove(path)),
      removeTree: (path) => alive(path, () => memory.removeTree(path)),
      syncDirectory: (path) => alive(path, () => memory.syncDirectory(path)),
      spaceLeftBytes: (path) => alive(path, () => memory.spaceLeftBytes(path)),
      lock: (path) => alive(path, () => memory.lock(path)),
    };
  }

  #delay(operation: DiskOperation | 'read'): Promise<void> | undefined {
    const process = this.#owner;
    // No process owns the disk, so the test itself is inspecting the directory.
    if (process === undefined) return undefined;
    const [from, to] = this.#range(operation);
    const delayMs = this.random.between(from, to) * this.slowness;
    return new Promise((resolve) => {
      process.after(delayMs, () => {
        if (this.#stuck) this.#waiting.push(() => process.after(0, resolve));
        else resolve();
      });
    });
  }

  #range(operation: DiskOperation | 'read'): readonly [number, number] {
    switch (operation) {
      case 'read':
        return this.speed.readMs;
      case 'write':
        return this.speed.writeMs;
      case 'sync':
      case 'syncDirectory':
        return this.speed.syncMs;
      default:
        return this.speed.nameMs;
    }
  }
}

/** Wraps an open file so that it performs no I/O once its process is dead. */
function bindFileToProcess(file: DiskFile, process: SimProcess): DiskFile {
  const forever = new Promise<never>(() => undefined);
  const dead = (): DiskError => new DiskError('IO', file.path, `${file.path}: the process has ended`);
  return {
    path: file.path,
    readSync(target, offset) {
      if (!process.alive) throw dead();
      return file.readSync(target, offset);
    },
    read: (target, offset) => (process.alive ? file.read(target, offset) : forever),
    writeSync(parts, offset) {
      if (!process.alive) throw dead();
      file.writeSync(parts, offset);
    },
    write: (parts, offset) => (process.alive ? file.write(parts, offset) : forever),
    sync: () => (process.alive ? file.sync() : forever),
    syncSync() {
      if (!process.alive) throw dead();
      file.syncSync();
    },
    truncate: (sizeBytes) => (process.alive ? file.truncate(sizeBytes) : forever),
    sizeBytes: () => file.sizeBytes(),
    close: () => (process.alive ? file.close() : forever),
  };
}
