/**
 * Stores the log's durable position in a separate file, so that recovery can detect a lost tail or segment.
 * See docs/internals/formats/log.md.
 *
 *     log.durable := slot slot        512 bytes each
 *     slot        := magic[8] version:u32 crc:u32 position:u64 offset:u64 segment[32] zeros
 *
 * Invariants:
 * - Each write replaces the slot with the lower position, so a torn write leaves the other intact.
 * - A mark is written after the sync that it records, so it is a lower bound.
 * - Positions only grow, even across truncation and snapshot resets, so a mark never contradicts a healthy
 *   log.
 * - A missing or unreadable mark is ignored.
 */
import { crc32 } from '../../crc32.ts';
import { type Disk, DiskError, parentOf } from '../../disk/disk.ts';
import { readU64, writeU64 } from './format.ts';
import { isNoSpace } from './segment.ts';

const SUFFIX = '.durable';
const MAGIC = new TextEncoder().encode('KVLMARK\n');
const VERSION = 1;
const NAME_OFFSET = 32;
const NAME_BYTES = 32;
const USED_BYTES = NAME_OFFSET + NAME_BYTES;
const SLOT_BYTES = 512;
const SLOTS = 2;

/** The log is durable up to `position`, which is `offset` in the file `segment`. */
export interface DurablePosition {
  readonly position: number;
  readonly segment: string;
  readonly offset: number;
}

/** Returns the path of the mark file, which is a sibling of the log directory. */
export function markPath(logPath: string): string {
  return `${logPath}${SUFFIX}`;
}

function encode({ position, segment, offset }: DurablePosition): Uint8Array {
  const bytes = new Uint8Array(SLOT_BYTES);
  const view = new DataView(bytes.buffer);
  bytes.set(MAGIC);
  view.setUint32(8, VERSION, true);
  writeU64(view, 16, position);
  writeU64(view, 24, offset);
  bytes.set(new TextEncoder().encode(segment), NAME_OFFSET);
  view.setUint32(12, crc32(bytes.subarray(0, USED_BYTES)), true);
  return bytes;
}

function decode(slot: Uint8Array): DurablePosition | undefined {
  if (slot.byteLength < USED_BYTES) return undefined;
  const bytes = new Uint8Array(slot.subarray(0, USED_BYTES));
  const view = new DataView(bytes.buffer);
  const crc = view.getUint32(12, true);
  view.setUint32(12, 0, true);
  if (crc !== crc32(bytes) || MAGIC.some((byte, at) => bytes[at] !== byte)) return undefined;
  if (view.getUint32(8, true) !== VERSION) return undefined;
  const name = bytes.subarray(NAME_OFFSET);
  const end = name.indexOf(0);
  const segment = new TextDecoder().decode(end < 0 ? name : name.subarray(0, end));
  return { position: readU64(view, 16), offset: readU64(view, 24), segment };
}

export class DurableMark {
  readonly #disk: Disk;
  readonly #path: string;
  /** The newest position stored in the file. */
  #place: DurablePosition | undefined;
  /** The slot that is written next. */
  #slot = 0;
  #next: DurablePosition | undefined;
  #writing: Promise<void> | undefined;

  private constructor(disk: Disk, path: string) {
    this.#disk = disk;
    this.#path = path;
  }

  /** @throws DiskError */
  static async read(disk: Disk, logPath: string): Promise<DurableMark> {
    const mark = new DurableMark(disk, markPath(logPath));
    await mark.#read();
    return mark;
  }

  get place(): DurablePosition | undefined {
    return this.#place;
  }

  async #read(): Promise<void> {
    let bytes: Uint8Array;
    try {
      bytes = await this.#disk.readFile(this.#path);
    } catch (error) {
      // Older logs have no mark file. Treat an unreadable one the same way.
      if (error instanceof DiskError && (error.code === 'NOT_FOUND' || error.code === 'IO')) return;
      throw error;
    }
    for (let slot = 0; slot < SLOTS; slot++) {
      const place = decode(bytes.subarray(slot * SLOT_BYTES, (slot + 1) * SLOT_BYTES));
      if (place === undefined || place.position <= (this.#place?.position ?? -1)) continue;
      this.#place = place;
      this.#slot = (slot + 1) % SLOTS;
    }
  }

  /**
   * Persists a durable position. Concurrent calls are coalesced to the newest. The write may be skipped if
   * the disk is full.
   * REQUIRES: the log is durable up to that position.
   * @throws DiskError
   */
  write(place: DurablePosition): Promise<void> {
    this.#next = place;
    this.#writing ??= this.#run().finally(() => {
      this.#writing = undefined;
    });
    return this.#writing;
  }

  /** Resolves when any write in flight has settled. Never rejects. */
  async idle(): Promise<void> {
    // The caller of `write` receives the error.
    await this.#writing?.catch(() => undefined);
  }

  async #run(): Promise<void> {
    while (this.#next !== undefined) {
      const place = this.#next;
      this.#next = undefined;
      if (place.position <= (this.#place?.position ?? -1)) continue;
      try {
        await this.#store(place);
      } catch (error) {
        // The previous mark is still a valid lower bound.
        if (isNoSpace(error)) continue;
        throw error;
      }
      this.#place = place;
      this.#slot = (this.#slot + 1) % SLOTS;
    }
  }

  async #store(place: DurablePosition): Promise<void> {
    const file = await this.#disk.open(this.#path, 'open');
    try {
      const isNew = file.sizeBytes() < SLOTS * SLOT_BYTES;
      // Allocate both slots now, so that later writes need no free space.
      if (isNew) await file.write([new Uint8Array(SLOTS * SLOT_BYTES)], 0);
      await file.write([encode(place)], this.#slot * SLOT_BYTES);
      await file.sync();
      if (isNew) await this.#disk.syncDirectory(parentOf(this.#path) || '.');
    } finally {
      await file.close();
    }
  }
}
