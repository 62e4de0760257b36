/**
 * Measures the node's free disk space, and keeps its reserve file. It decides nothing itself. It passes each
 * measurement to the node's health logic (condition/), which decides when to empty the reserve file.
 *
 * Freeing space needs space, because a delete must be logged and flushed first. If another program fills the
 * disk, the gauge truncates the reserve file to 0 bytes ("spends" it), and the store can delete again. Once
 * space is available, the gauge grows the file back.
 *
 * The file's bytes are random, because zeros take no space on a disk that compresses.
 *
 *     reserve      := any bytes      an empty file means that the reserve was spent
 *     reserve.new  := any bytes      a reserve being created, so that a new `reserve` is never empty
 *
 * Invariants:
 * - The file takes only a small share of the free space.
 * - An error on the file costs only the reserve and never fails the store.
 * - After a crash at any point, the store accepts writes if there is space.
 */
import type { Ports } from '../../foundation/ports.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import type { SpaceGate } from '../../storage/engine/write_throttle.ts';
import type { Assessment } from '../condition/assess.ts';
import type { Facts, SpaceReading } from '../condition/facts.ts';
import type { Policy } from '../condition/policy.ts';

const MIB = 1024 * 1024;
const NAME = 'reserve';
const NEW_NAME = 'reserve.new';
/** The smallest reserve: enough to log some deletes, and then for a small flush and a new log segment. */
export const MIN_RESERVE_BYTES = MIB / 2;
/**
 * A small store writes its reserve file only after it has been open for this long, so that a short script
 * does not pay for that write.
 */
const MIN_UPTIME_MS = 500;
/** How often the reserve file is inspected, in case another program has removed or emptied it. */
const INSPECT_MS = 30_000;
/** The most that the reserve file grows after one measurement of the free space. */
const STEP_BYTES = 4 * MIB;
/**
 * The reserve file's target size is the data size divided by this, but at least `MIN_RESERVE_BYTES` and at
 * most the option `maxBytes`.
 */
const DATA_SIZE_DIVISOR = 8;
/** The reserve file grows only while free space is at least this multiple of its target size. */
const FREE_FACTOR = 4;
/**
 * These two numbers decide when the free disk space is measured again. A new measurement starts once the
 * bytes written since the last one reach the then writable space divided by `REMEASURE_DIVISOR`. If they
 * reach that space divided by `BLOCK_DIVISOR` before the measurement ends, further writes wait for it. They
 * must wait so early because each written byte takes space twice: in the log and in a table.
 */
const REMEASURE_DIVISOR = 8;
const BLOCK_DIVISOR = 3;
const MIN_MEASURE_INTERVAL_BYTES = MIB;
/**
 * After startup, this many bytes may be written before writes wait for the first measurement of the free disk
 * space.
 */
const MAX_UNMEASURED_BYTES = 8 * MIB;

export interface SpaceGaugeOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly ports: Pick<Ports, 'clock' | 'random'>;
  readonly maxBytes: number;
  readonly dataBytes: () => number;
  /** Whether a snapshot is being installed. The reserve does not grow then: the install needs the space. */
  readonly isInstalling: () => boolean;
  /**
   * Returns the facts about the store that accompany each measurement of the free disk space: how much space
   * the store needs, how much it uses only temporarily, whether a write has failed for lack of space, and
   * whether the store is freeing space.
   */
  readonly demand: () => Pick<
    SpaceReading,
    'neededBytes' | 'temporaryBytes' | 'hasFailedWrite' | 'isFreeing'
  >;
  /** Returns `SpaceReading.unflushedBytes`. */
  readonly unflushedBytes: () => number;
  readonly health: { assessment: Assessment; policy: Policy; note(news: Partial<Facts>): void };
  readonly applier: { readonly appliedBytes: number; whenApplied(bytes: number, call: () => void): void };
  /**
   * Holds writes back when so much was written since the last measurement of the free space that the disk
   * could be full.
   */
  readonly gate: Pick<SpaceGate, 'hold'>;
  readonly warn: (message: string, error: unknown) => void;
}

export class SpaceGauge {
  readonly #options: SpaceGaugeOptions;
  /** Size of the reserve file. Undefined until it is first checked. */
  #bytes: number | undefined;
  #isSpent = false;
  #inspectAtMs = 0;
  readonly #startedMs: number;
  #currentRound: Promise<void> | undefined;

  constructor(options: SpaceGaugeOptions) {
    this.#options = options;
    this.#startedMs = options.ports.clock.monotonicMs();
    this.#remeasureAt(0, MAX_UNMEASURED_BYTES);
  }

  /** Whether the reserve file is well below its target size. */
  get isGrowing(): boolean {
    return (this.#bytes ?? 0) <= this.#target() - MIN_RESERVE_BYTES;
  }

  /**
   * Measures the free space, and then grows, shrinks or empties the reserve file. If that work is already
   * running, returns its promise instead. Never rejects.
   */
  run(): Promise<void> {
    return this.#start(() => this.#round());
  }

  /**
   * Shrinks the reserve file to its target size, even if it is only a little too large. The periodic `run`
   * shrinks it only once it exceeds twice the target.
   */
  async trim(): Promise<void> {
    while (this.#currentRound !== undefined) await this.#currentRound;
    await this.#start(async () => {
      await this.#round();
      if ((this.#bytes ?? 0) > this.#target()) await this.#shrink(this.#target());
    });
  }

  /** Resolves when no measurement or resizing of the reserve file is running. */
  async idle(): Promise<void> {
    await this.#currentRound;
  }

  #start(round: () => Promise<void>): Promise<void> {
    this.#currentRound ??= round()
      .catch((error: unknown) => this.#options.warn('failed to maintain the disk space reserve', error))
      .finally(() => {
        this.#currentRound = undefined;
      });
    return this.#currentRound;
  }

  async #round(): Promise<void> {
    const { disk, path, ports, health } = this.#options;
    if (this.#bytes === undefined || (!this.#isSpent && ports.clock.monotonicMs() >= this.#inspectAtMs)) {
      this.#bytes = await this.#load();
      this.#inspectAtMs = ports.clock.monotonicMs() + INSPECT_MS;
    }
    const { freeBytes, hasFailedWrite } = await this.#measure(this.#bytes);
    // Empty the reserve file if the node's health policy asks for it. The policy has already restricted
    // clients' writes at this point, so they cannot use up the freed space.
    if (health.policy.spendsReserve) {
      if (this.#isSpent) return;
      this.#isSpent = true;
      await resize(disk, path, 0);
      this.#bytes = 0;
      return;
    }
    if (this.#isSpent) await this.#remove();
    this.#isSpent = false;
    // Do not grow the reserve file during a snapshot install, or while the log reports that a write failed on
    // a full disk. That report may be out of date, because the log clears it only when it next allocates
    // space.
    if (!hasFailedWrite && !this.#options.isInstalling()) await this.#grow(this.#bytes, freeBytes);
  }

  async #measure(reserveBytes: number): Promise<SpaceReading> {
    const { disk, path, ports, applier, demand, health } = this.#options;
    // Sample the backlog first, so that what is written during the measurement is never left out.
    const before = applier.appliedBytes;
    const backlog = { appliedBytes: before, unflushedBytes: this.#options.unflushedBytes() };
    const freeBytes = await disk.spaceLeftBytes(path);
    const atMs = ports.clock.monotonicMs();
    const space = { atMs, freeBytes, reserveBytes, isReserveSpent: this.#isSpent, ...backlog, ...demand() };
    health.note({ space });
    const after = (divisor: number): number =>
      before + Math.max(MIN_MEASURE_INTERVAL_BYTES, health.assessment.space.writableBytes / divisor);
    this.#remeasureAt(after(REMEASURE_DIVISOR), after(BLOCK_DIVISOR));
    return space;
  }

  #remeasureAt(bytes: number, holdAtBytes: number): void {
    const { applier, gate } = this.#options;
    applier.whenApplied(bytes, () => {
      void this.run();
      applier.whenApplied(holdAtBytes, () => gate.hold(this.run()));
    });
  }

  /**
   * Inspects the reserve file, which an earlier process may have left empty or half built. Returns its size.
   */
  async #load(): Promise<number> {
    const { disk, path } = this.#options;
    if (await disk.exists(`${path}/${NEW_NAME}`)) await disk.remove(`${path}/${NEW_NAME}`);
    const { sizeBytes, isZeros } = await inspect(disk, path);
    this.#isSpent = sizeBytes === 0;
    // Releases before 0.7.0 filled the file with zeros, which reserve nothing on a disk that compresses. Such
    // a file is deleted, to be written again, once there is enough free space.
    if (!sizeBytes || !isZeros || (await disk.spaceLeftBytes(path)) < FREE_FACTOR * sizeBytes)
      return sizeBytes ?? 0;
    await this.#remove();
    return 0;
  }

  async #remove(): Promise<void> {
    const { disk, path } = this.#options;
    // The file is missing if the disk was too full even to create it.
    if (await disk.exists(`${path}/${NAME}`)) await disk.remove(`${path}/${NAME}`);
  }

  #target(): number {
    const { maxBytes, dataBytes } = this.#options;
    return Math.max(MIN_RESERVE_BYTES, Math.min(maxBytes, Math.floor(dataBytes() / DATA_SIZE_DIVISOR)));
  }

  async #grow(bytes: number, freeBytes: number): Promise<void> {
    const { disk, path, ports } = this.#options;
    const target = this.#target();
    if (bytes > 2 * target) return this.#shrink(target);
    if (!this.isGrowing || freeBytes < FREE_FACTOR * target) return;
    if (target === MIN_RESERVE_BYTES && ports.clock.monotonicMs() - this.#startedMs < MIN_UPTIME_MS) return;
    const step = ports.random.bytes(Math.min(STEP_BYTES, target - bytes));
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
    await resize(this.#options.disk, this.#options.path, target);
    this.#bytes = target;
  }
}

/**
 * Empties the reserve file, to give a starting node or an offline command space on a full disk. Returns false
 * if the file is missing or already empty.
 */
export async function releaseDiskReserve(disk: Disk, path: string): Promise<boolean> {
  if (!(await inspect(disk, path)).sizeBytes) return false;
  await resize(disk, path, 0);
  return true;
}

/**
 * Truncates the reserve file to `bytes`. The node frees the reserve by truncating instead of deleting,
 * because on some file systems a delete itself needs free space. A missing file is created, because an empty
 * file tells the next start that the reserve was used up.
 */
async function resize(disk: Disk, path: string, bytes: number): Promise<void> {
  const file = await disk.open(`${path}/${NAME}`, 'open');
  try {
    await file.truncate(bytes);
  } finally {
    await file.close();
  }
}

/**
 * Returns the reserve file's size, and whether the file begins with zeros. Both are undefined if the file is
 * missing.
 */
async function inspect(disk: Disk, path: string): Promise<{ sizeBytes?: number; isZeros?: boolean }> {
  try {
    const file = await disk.open(`${path}/${NAME}`, 'read');
    try {
      const head = new Uint8Array(16);
      await file.read(head, 0);
      return { sizeBytes: file.sizeBytes(), isZeros: head.every((byte) => byte === 0) };
    } finally {
      await file.close();
    }
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return {};
    throw error;
  }
}
