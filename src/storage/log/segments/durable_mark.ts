/**
 * How far the log is known to be durable, kept outside of the log: the evidence that its end was lost, or a file with it. docs/formats/log.md has the bytes.
 *
 *     log.durable := slot slot        512 bytes each: the slot with the lower position is overwritten, so that a write that is cut off leaves the other
 *     slot        := magic[8] version:u32 crc:u32 position:u64 offset:u64 segment[32] zeros
 *
 * Invariants: a mark is written after the sync that it tells of, so it is a lower bound; positions only grow, also when entries are replaced, cut or begun anew after a
 * snapshot, so a mark never speaks against a healthy log. A mark that is missing or cannot be read says nothing.
 */
import { crc32 } from '../../crc32.ts';
import { type Disk, DiskError } from '../../disk/disk.ts';
import { parentOf } from '../../disk/durable_directory.ts';
import { readU64, writeU64 } from './format.ts';
import { isNoSpace } from './storage_failure.ts';

const SUFFIX = '.durable';
const MAGIC = new TextEncoder().encode('KVLMARK\n');
const VERSION = 1;
const NAME_AT = 32;
const NAME_BYTES = 32;
const USED_BYTES = NAME_AT + NAME_BYTES;
const SLOT_BYTES = 512;
const SLOTS = 2;

/** Everything before `position` was durable: in the file `segment`, the bytes up to `offset`. */
export interface DurablePlace {
  readonly position: number;
  readonly segment: string;
  readonly offset: number;
}

/** The mark of the log in the directory `logPath` lies beside that directory. */
export function markPath(logPath: string): string {
  return `${logPath}${SUFFIX}`;
}

function encode({ position, segment, offset }: DurablePlace): Uint8Array {
  const bytes = new Uint8Array(SLOT_BYTES);
  const view = new DataView(bytes.buffer);
  bytes.set(MAGIC);
  view.setUint32(8, VERSION, true);
  writeU64(view, 16, position);
  writeU64(view, 24, offset);
  bytes.set(new TextEncoder().encode(segment), NAME_AT);
  view.setUint32(12, crc32(bytes.subarray(0, USED_BYTES)), true);
  return bytes;
}

function decode(slot: Uint8Array): DurablePlace | undefined {
  if (slot.byteLength < USED_BYTES) return undefined;
  const bytes = slot.slice(0, USED_BYTES);
  const view = new DataView(bytes.buffer);
  const crc = view.getUint32(12, true);
  view.setUint32(12, 0, true);
  if (crc !== crc32(bytes) || MAGIC.some((byte, at) => bytes[at] !== byte)) return undefined;
  if (view.getUint32(8, true) !== VERSION) return undefined;
  const name = bytes.subarray(NAME_AT);
  const end = name.indexOf(0);
  const segment = new TextDecoder().decode(end < 0 ? name : name.subarray(0, end));
  return { position: readU64(view, 16), offset: readU64(view, 24), segment };
}

export class DurableMark {
  readonly #disk: Disk;
  readonly #path: string;
  /** What the file says. */
  #place: DurablePlace | undefined;
  /** The slot that is written next. */
  #slot = 0;
  #next: DurablePlace | undefined;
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

  get place(): DurablePlace | undefined {
    return this.#place;
  }

  async #read(): Promise<void> {
    let bytes: Uint8Array;
    try {
      bytes = await this.#disk.readFile(this.#path);
    } catch (error) {
      // Older logs have none, and one that the disk does not give back says as little.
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

  /** Notes a place; the newest one counts. A full disk may leave it out. REQUIRES: everything before it is durable. @throws DiskError */
  write(place: DurablePlace): Promise<void> {
    this.#next = place;
    this.#writing ??= this.#run().finally(() => {
      this.#writing = undefined;
    });
    return this.#writing;
  }

  /** Resolves when nothing is being written, whatever came of it. */
  async idle(): Promise<void> {
    // Whoever asked for the write hears of its failure.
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
        // The mark of before still holds.
        if (isNoSpace(error)) continue;
        throw error;
      }
      this.#place = place;
      this.#slot = (this.#slot + 1) % SLOTS;
    }
  }

  async #store(place: DurablePlace): Promise<void> {
    const file = await this.#disk.open(this.#path, 'open');
    try {
      const isNew = file.sizeBytes() < SLOTS * SLOT_BYTES;
      // The whole file at once: later marks then take no room.
      if (isNew) await file.write([new Uint8Array(SLOTS * SLOT_BYTES)], 0);
      await file.write([encode(place)], this.#slot * SLOT_BYTES);
      await file.sync();
      if (isNew) await this.#disk.syncDirectory(parentOf(this.#path) || '.');
    } finally {
      await file.close();
    }
  }
}
