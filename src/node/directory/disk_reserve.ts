/**
 * Keeps the room from which a store can work itself free.
 *
 * Making room takes room: a delete must be logged and flushed before compaction can drop what it deletes, and compaction writes before it removes. On a disk that is full to
 * the last byte nothing of this can be done. So the store stops taking what could make it larger while `neededBytes` are left (`released`), and goes on when there is somewhat more.
 * How much is left is measured again the sooner the less it was, by what has been written since; where more was written than a measure allows, writes wait for the next one.
 *
 * Others may use the disk as well. Against them a part of that room is held by a file of nothing but zeros, which grows and shrinks with the store and is emptied when room is short.
 *
 *     reserve      := zeros      empty: it was released
 *     reserve.new  := zeros      the beginning of one: a `reserve` that is empty must mean nothing else
 *
 * Invariants: the file never takes more than a small part of what is free; no failure of it is one of the store, but for the room it then lacks; a process that is killed at any
 * point leaves a store that takes writes where there is room.
 */
import { KvError } from '../../errors.ts';
import { makesRoom } from '../../kv/alarms.ts';
import type { Command } from '../../kv/model/command.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import type { SpaceGate } from '../../storage/engine/space_gate.ts';

const MIB = 1024 * 1024;
const NAME = 'reserve';
const NEW_NAME = 'reserve.new';
/** Below this it would help nobody. */
const MIN_BYTES = MIB;
/** What a round adds. */
const STEP_BYTES = 4 * MIB;
/** It is this part of the data, at most `maxBytes`. */
const DATA_SHARE = 8;
/** It grows only while so many times its size are free. */
const FREE_FACTOR = 4;
/** Writes go on when there is so much more than is needed: not to and fro with every table. */
const RESUME_FACTOR = 1.25;
/** Writes are slowed from so many times the needed room on, beside that. */
const SLOW_FACTOR = 2;
/** The next measure comes when this part of the spare room has been written; writes wait for it from the other part on. */
const MEASURE_SHARE = 8;
const HOLD_SHARE = 2;
const MIN_BETWEEN_BYTES = MIB;
/** What may be written before the first measure. */
const MAX_UNMEASURED_BYTES = 8 * MIB;

export interface DiskReserveOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly maxBytes: number;
  readonly dataBytes: () => number;
  /** The least room from which the store can work itself free, as it is now. */
  readonly neededBytes: () => number;
  /** What compaction has taken for now and gives back by itself. */
  readonly borrowedBytes: () => number;
  /** Bytes of writes so far. */
  readonly writtenBytes: () => number;
  /** Slows writes while room gets short, and has them wait for a measure. */
  readonly gate: SpaceGate;
  /** Whether the log, or a flush, has found no space. */
  readonly isFull: () => boolean;
  /** Writes are held to what makes room from now on, or are no longer. */
  readonly onReleased: (released: boolean) => void;
  readonly warn: (message: string, error: unknown) => void;
}

export class DiskReserve {
  readonly #options: DiskReserveOptions;
  /** undefined: not looked at yet. */
  #bytes: number | undefined;
  #released = false;
  #working: Promise<void> | undefined;
  /** What may be written before room is short, as last measured. */
  #spareBytes = Number.POSITIVE_INFINITY;
  /** Room on the disk, as last measured. */
  freeBytes: number | undefined;
  /** `writtenBytes` at which the room is measured again, and at which writes wait for that. */
  #measureAtBytes = 0;
  #holdAtBytes = MAX_UNMEASURED_BYTES;

  constructor(options: DiskReserveOptions) {
    this.#options = options;
  }

  /** Room is short: only what makes room may be written. To be asked before every write. */
  get released(): boolean {
    const writtenBytes = this.#options.writtenBytes();
    if (writtenBytes >= this.#measureAtBytes) {
      this.#measureAtBytes = Number.POSITIVE_INFINITY;
      this.run();
    }
    if (writtenBytes >= this.#holdAtBytes && this.#working !== undefined) {
      this.#holdAtBytes = Number.POSITIVE_INFINITY;
      this.#options.gate.hold(this.#working);
    }
    return this.#released;
  }

  /** What may be written before room is short. */
  get spareBytes(): number {
    return this.#spareBytes;
  }

  /** One round; called about once a second. Rounds do not overlap. */
  run(): void {
    this.#working ??= this.#round()
      .catch((error: unknown) => this.#options.warn('the reserve for a full disk could not be kept', error))
      .finally(() => {
        this.#working = undefined;
      });
  }

  /** Resolves when the round under way, if any, has ended. */
  async idle(): Promise<void> {
    await this.#working;
  }

  async #round(): Promise<void> {
    const { isFull } = this.#options;
    const bytes = this.#bytes ?? (await this.#look());
    await this.#measure();
    if (this.#released) {
      if (!this.#hasRoom()) return;
      await this.#remove();
      this.#setReleased(false);
    } else if (this.#spareBytes <= 0 || (isFull() && bytes > 0)) return this.#release();
    // The log may still say so from before: it learns better when it needs room.
    if (!isFull()) await this.#grow();
  }

  async #measure(): Promise<void> {
    const { disk, path, borrowedBytes, writtenBytes, gate } = this.#options;
    const before = writtenBytes();
    const left = await disk.spaceLeftBytes(path);
    this.freeBytes = left;
    const neededBytes = this.#options.neededBytes();
    this.#spareBytes = Math.max(0, left + (this.#bytes ?? 0) + borrowedBytes() - neededBytes);
    // What compaction has borrowed comes back, but is not there yet.
    const share = Math.min(this.#spareBytes / (SLOW_FACTOR * neededBytes), left / neededBytes);
    gate.pressure = this.#released ? 0 : Math.max(0, 1 - share);
    const after = (share: number): number => before + Math.max(MIN_BETWEEN_BYTES, this.#spareBytes / share);
    this.#measureAtBytes = after(MEASURE_SHARE);
    this.#holdAtBytes = after(HOLD_SHARE);
  }

  /** What the last process left. Gives the reserve's size. */
  async #look(): Promise<number> {
    const { disk, path } = this.#options;
    if (await disk.exists(`${path}/${NEW_NAME}`)) await disk.remove(`${path}/${NEW_NAME}`);
    const size = await sizeOf(disk, path);
    if (size === 0) {
      await this.#measure();
      // There may be room again by now: then no write is refused.
      if (this.#hasRoom()) await this.#remove();
      else this.#setReleased(true);
    }
    this.#bytes = size ?? 0;
    return this.#bytes;
  }

  #hasRoom(): boolean {
    return this.#spareBytes >= (RESUME_FACTOR - 1) * this.#options.neededBytes();
  }

  async #remove(): Promise<void> {
    const { disk, path } = this.#options;
    // Not there where the disk had no room even for a name.
    if (await disk.exists(`${path}/${NAME}`)) await disk.remove(`${path}/${NAME}`);
  }

  async #release(): Promise<void> {
    const { disk, path } = this.#options;
    // Before the room is there, so that nothing else takes it.
    this.#setReleased(true);
    await emptyFile(disk, path);
    this.#bytes = 0;
  }

  #target(): number {
    return Math.min(this.#options.maxBytes, Math.floor(this.#options.dataBytes() / DATA_SHARE));
  }

  async #grow(): Promise<void> {
    const { disk, path } = this.#options;
    const bytes = this.#bytes ?? 0;
    const target = this.#target();
    if (bytes > 2 * target) return this.#shrink(target);
    if (target < MIN_BYTES || bytes >= target - MIN_BYTES / 2) return;
    if ((await disk.spaceLeftBytes(path)) < FREE_FACTOR * target) return;
    const step = new Uint8Array(Math.min(STEP_BYTES, target - bytes));
    const name = `${path}/${bytes === 0 ? NEW_NAME : NAME}`;
    const file = await disk.open(name, 'open');
    try {
      await file.write([step], bytes);
      await file.sync();
    } catch (error) {
      if (bytes === 0) await disk.remove(name);
      throw error;
    } finally {
      await file.close();
    }
    if (bytes === 0) await disk.rename(name, `${path}/${NAME}`);
    this.#bytes = bytes + step.length;
  }

  async #shrink(target: number): Promise<void> {
    // Empty it would mean something else.
    if (target < MIN_BYTES) await this.#remove();
    else await resize(this.#options.disk, this.#options.path, target);
    this.#bytes = target < MIN_BYTES ? 0 : target;
  }

  #setReleased(released: boolean): void {
    if (released === this.#released) return;
    this.#released = released;
    this.#options.gate.isShort = released;
    this.#options.onReleased(released);
  }
}

/** Gives the reserve back before a node starts. False: there was none. */
export async function releaseDiskReserve(disk: Disk, path: string): Promise<boolean> {
  const size = await sizeOf(disk, path);
  if (size === undefined || size === 0) return false;
  await emptyFile(disk, path);
  return true;
}

/** Takes no room, unlike a removal on some file systems that are full. Where there was no file there is an empty one: it is remembered over a restart that room was short. */
async function emptyFile(disk: Disk, path: string): Promise<void> {
  await resize(disk, path, 0);
}

async function resize(disk: Disk, path: string, bytes: number): Promise<void> {
  const file = await disk.open(`${path}/${NAME}`, 'open');
  try {
    await file.truncate(bytes);
  } finally {
    await file.close();
  }
}

/** While the reserve is in use. @throws KvError NO_SPACE for a command that could make the store larger */
export function assertMakesRoom(command: Command): void {
  if (makesRoom(command)) return;
  throw new KvError(
    'NO_SPACE',
    'the disk is full: until there is room, only deletes and compaction are taken; reads go on',
  );
}

/** undefined: there is none. */
async function sizeOf(disk: Disk, path: string): Promise<number | undefined> {
  try {
    const file = await disk.open(`${path}/${NAME}`, 'read');
    try {
      return file.sizeBytes();
    } finally {
      await file.close();
    }
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return undefined;
    throw error;
  }
}
