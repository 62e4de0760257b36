/**
 * Reserves the disk space that a store needs to recover from a full disk.
 *
 * Freeing space needs space: a delete must be logged and flushed, and compaction writes new files before
 * removing old ones. The store therefore stops writes that could grow it once only `neededBytes` remain
 * (`released`), and resumes at a slightly higher threshold. Such writes wait while the store reclaims space
 * (`isReclaiming`), and are rejected once it has nothing left to reclaim (`isExhausted`). Free space is
 * remeasured after a share of it has been written. Writes that get too far ahead wait for the next
 * measurement.
 *
 * Other processes may fill the disk too, so a zero-filled file holds part of the reserve. It scales with the
 * store and is truncated when space is low.
 *
 *     reserve      := zeros      an empty file means that the reserve was released
 *     reserve.new  := zeros      a reserve being created, so that a new `reserve` is never empty
 *
 * Invariants:
 * - The file takes only a small share of the free space.
 * - An error on the file costs only the reserve and never fails the store.
 * - After a crash at any point, the store accepts writes if there is space.
 */
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import type { SpaceGate } from '../../storage/engine/write_throttle.ts';

const MIB = 1024 * 1024;
const NAME = 'reserve';
const NEW_NAME = 'reserve.new';
/** A smaller reserve file would be useless. */
const MIN_BYTES = MIB;
/** Maximum growth of the file per round. */
const STEP_BYTES = 4 * MIB;
/** The file's target size is the data size divided by this, capped at `maxBytes`. */
const DATA_SIZE_DIVISOR = 8;
/** The file grows only while free space is at least this multiple of its target size. */
const FREE_FACTOR = 4;
/** Writes resume at this multiple of `neededBytes`. The hysteresis prevents flapping with each new table. */
const RESUME_FACTOR = 1.25;
/** Throttling starts when the space beyond `neededBytes` drops below this multiple of it. */
const THROTTLE_FACTOR = 2;
/** This share of `neededBytes` must be free at all times, for the log and a flush. */
const HEADROOM_SHARE = 2 / 3;
/**
 * Remeasure after writing the spare space divided by `REMEASURE_DIVISOR`. After the spare space divided by
 * `BLOCK_DIVISOR`, writes wait for the result: each byte goes into the log and into a table.
 */
const REMEASURE_DIVISOR = 8;
const BLOCK_DIVISOR = 3;
const MIN_MEASURE_INTERVAL_BYTES = MIB;
/** Bytes that may be written before the first measurement. */
const MAX_UNMEASURED_BYTES = 8 * MIB;
/** Reclaiming ends after this long without a gain in free space: if idle, and if still busy. */
const IDLE_RECLAIM_MS = 1_000;
const BUSY_RECLAIM_MS = 10_000;

export interface DiskReserveOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly maxBytes: number;
  readonly dataBytes: () => number;
  /** Returns the minimum free space that the store currently needs to recover from a full disk. */
  readonly neededBytes: () => number;
  /** Returns the space that running compactions use temporarily. */
  readonly compactionTempBytes: () => number;
  /** Counts the cumulative bytes written. */
  readonly applier: { readonly appliedBytes: number };
  /** Throttles writes as space runs low, and blocks them while a measurement is overdue. */
  readonly gate: SpaceGate;
  /** Whether a log write or a flush has run out of space. */
  readonly isFull: () => boolean;
  /** Whether work that may free space is pending: a history compaction, a flush or a merge. */
  readonly isBusy: () => boolean;
  /** Reads the monotonic clock. */
  readonly nowMs: () => number;
  /** Called when reclaiming ends in vain, and with false when writes resume. */
  readonly onExhausted: (isExhausted: boolean) => void;
  readonly warn: (message: string, error: unknown) => void;
}

export class DiskReserve {
  readonly #options: DiskReserveOptions;
  /** Size of the reserve file. Undefined until it is first checked. */
  #bytes: number | undefined;
  #released = false;
  #isExhausted = false;
  /** While reclaiming: the most free space so far, when it was reached, and when the store was last busy. */
  #progress = { freeBytes: 0, gainedMs: 0, busyMs: 0 };
  #currentRound: Promise<void> | undefined;
  /** Bytes that can be written before space is low, as last measured. */
  #spareBytes = Number.POSITIVE_INFINITY;
  /** Like `#spareBytes`, but without the space that the reserve file and a running merge still hold. */
  #writableBytes = Number.POSITIVE_INFINITY;
  /** Free disk space, as last measured. */
  freeBytes: number | undefined;
  /** The `appliedBytes` thresholds for starting the next measurement and for blocking writes on it. */
  #measureAtBytes = 0;
  #holdAtBytes = MAX_UNMEASURED_BYTES;

  constructor(options: DiskReserveOptions) {
    this.#options = options;
  }

  /**
   * True while only writes that free space are allowed. Check it before every write, because it also triggers
   * measurements.
   */
  get released(): boolean {
    const writtenBytes = this.#options.applier.appliedBytes;
    if (writtenBytes >= this.#measureAtBytes) {
      this.#measureAtBytes = Number.POSITIVE_INFINITY;
      this.run();
    }
    if (writtenBytes >= this.#holdAtBytes && this.#currentRound !== undefined) {
      this.#holdAtBytes = Number.POSITIVE_INFINITY;
      this.#options.gate.hold(this.#currentRound);
    }
    return this.#released;
  }

  /** True while space is low and the store may still free enough by itself. Triggers measurements, too. */
  get isReclaiming(): boolean {
    return this.released && !this.#isExhausted;
  }

  /** True while space is low and the store has reclaimed what it can. */
  get isExhausted(): boolean {
    return this.#isExhausted;
  }

  /** Bytes that can be written before space is low. */
  get spareBytes(): number {
    return this.#spareBytes;
  }

  /** Whether the file is well below its target size, or has not been looked at. */
  get isGrowing(): boolean {
    const target = this.#target();
    return this.#bytes === undefined || (target >= MIN_BYTES && this.#bytes < target - MIN_BYTES / 2);
  }

  /** Starts a round unless one is running. Called about once a second, and every tick while reclaiming. */
  run(): void {
    this.#start(() => this.#round());
  }

  /** Call it when the store may free what it had to keep. Writes then wait again instead of failing. */
  reclaimAgain(): void {
    const now = this.#options.nowMs();
    this.#progress = { freeBytes: this.freeBytes ?? 0, gainedMs: now, busyMs: now };
    if (!this.#isExhausted) return;
    this.#isExhausted = false;
    this.#options.onExhausted(false);
  }

  /** Shrinks the file to its target at once, which a round does only from twice that. */
  async trim(): Promise<void> {
    while (this.#currentRound !== undefined) await this.#currentRound;
    this.#start(async () => {
      await this.#round();
      if ((this.#bytes ?? 0) > this.#target()) await this.#shrink(this.#target());
    });
    await this.idle();
  }

  #start(round: () => Promise<void>): void {
    this.#currentRound ??= round()
      .catch((error: unknown) => this.#options.warn('failed to maintain the disk space reserve', error))
      .finally(() => {
        this.#currentRound = undefined;
      });
  }

  /** Resolves when the current round, if any, has finished. */
  async idle(): Promise<void> {
    await this.#currentRound;
  }

  async #round(): Promise<void> {
    const { isFull } = this.#options;
    const bytes = this.#bytes ?? (await this.#loadState());
    await this.#measure();
    if (this.#released) {
      if (!this.#canResume()) return this.#checkProgress();
      await this.#remove();
      this.#setReleased(false);
    } else if (this.#writableBytes <= 0 || (isFull() && bytes > 0)) return this.#release();
    // The log's full flag may be stale. It clears the next time the log allocates space.
    if (!isFull()) await this.#grow();
  }

  async #measure(): Promise<void> {
    const { disk, path, compactionTempBytes, applier, gate } = this.#options;
    const before = applier.appliedBytes;
    const left = await disk.spaceLeftBytes(path);
    this.freeBytes = left;
    const neededBytes = this.#options.neededBytes();
    this.#spareBytes = Math.max(0, left + (this.#bytes ?? 0) + compactionTempBytes() - neededBytes);
    // The space that compaction uses temporarily is not free yet, so also limit writes by actual free space.
    const headroomBytes = left - HEADROOM_SHARE * neededBytes;
    this.#writableBytes = Math.min(this.#spareBytes, headroomBytes);
    const share = Math.min(this.#spareBytes / (THROTTLE_FACTOR * neededBytes), left / neededBytes);
    gate.pressure = this.#released ? 0 : Math.max(0, 1 - share);
    const after = (share: number): number =>
      before + Math.max(MIN_MEASURE_INTERVAL_BYTES, this.#writableBytes / share);
    this.#measureAtBytes = after(REMEASURE_DIVISOR);
    this.#holdAtBytes = after(BLOCK_DIVISOR);
  }

  /** Recovers the state that the previous process left, and returns the reserve file's size. */
  async #loadState(): Promise<number> {
    const { disk, path } = this.#options;
    if (await disk.exists(`${path}/${NEW_NAME}`)) await disk.remove(`${path}/${NEW_NAME}`);
    const size = await sizeOf(disk, path);
    if (size === 0) {
      await this.#measure();
      // Space may have been freed since, in which case no write should be rejected.
      if (this.#canResume()) await this.#remove();
      else this.#setReleased(true);
    }
    this.#bytes = size ?? 0;
    return this.#bytes;
  }

  #checkProgress(): void {
    if (this.#isExhausted) return;
    const { nowMs, isBusy, isFull, onExhausted } = this.#options;
    const now = nowMs();
    const freeBytes = this.freeBytes ?? 0;
    if (freeBytes >= this.#progress.freeBytes + MIB)
      this.#progress = { freeBytes, gainedMs: now, busyMs: now };
    // Work that has itself run out of space frees nothing.
    else if (isBusy() && !isFull()) this.#progress.busyMs = now;
    const { gainedMs, busyMs } = this.#progress;
    if (now - busyMs < IDLE_RECLAIM_MS && now - gainedMs < BUSY_RECLAIM_MS) return;
    this.#isExhausted = true;
    onExhausted(true);
  }

  #canResume(): boolean {
    return this.#writableBytes >= (RESUME_FACTOR - 1) * this.#options.neededBytes();
  }

  async #remove(): Promise<void> {
    const { disk, path } = this.#options;
    // The file is missing if the disk was too full even to create it.
    if (await disk.exists(`${path}/${NAME}`)) await disk.remove(`${path}/${NAME}`);
  }

  async #release(): Promise<void> {
    const { disk, path } = this.#options;
    // Restrict writes first, so that they cannot consume the released space.
    this.#setReleased(true);
    await emptyFile(disk, path);
    this.#bytes = 0;
  }

  #target(): number {
    return Math.min(this.#options.maxBytes, Math.floor(this.#options.dataBytes() / DATA_SIZE_DIVISOR));
  }

  async #grow(): Promise<void> {
    const { disk, path } = this.#options;
    const bytes = this.#bytes ?? 0;
    const target = this.#target();
    if (bytes > 2 * target) return this.#shrink(target);
    if (!this.isGrowing) return;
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
    // Remove the file instead of emptying it, because an empty file means "released".
    if (target < MIN_BYTES) await this.#remove();
    else await resize(this.#options.disk, this.#options.path, target);
    this.#bytes = target < MIN_BYTES ? 0 : target;
  }

  #setReleased(released: boolean): void {
    if (released === this.#released) return;
    this.#released = released;
    this.#options.gate.isShort = released;
    this.#isExhausted = false;
    const now = this.#options.nowMs();
    this.#progress = { freeBytes: this.freeBytes ?? 0, gainedMs: now, busyMs: now };
    if (!released) this.#options.onExhausted(false);
  }
}

/** Releases the reserve before the node starts. Returns false if there was none. */
export async function releaseDiskReserve(disk: Disk, path: string): Promise<boolean> {
  const size = await sizeOf(disk, path);
  if (size === undefined || size === 0) return false;
  await emptyFile(disk, path);
  return true;
}

/**
 * Truncates the reserve, because unlinking needs free space on some file systems. Creates the file if it is
 * missing, so that low-space mode survives a restart.
 */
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

/** Returns the size of the reserve file, or undefined if it does not exist. */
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
