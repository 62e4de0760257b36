/**
 * A version of the levels for lookups: a structure in table memory that lists each level's open tables
 * (assembly/table_lookup.ts).
 *
 * Invariants:
 * - A version is immutable. Its tables stay open while it is referenced.
 * - Level 0 tables are newest first and may overlap. Tables of deeper levels are disjoint and in key order.
 */
import { KvError } from '../../../foundation/errors.ts';
import { compareKeys } from '../../../foundation/record.ts';
import type { TableInfo } from '../format/format.ts';
import type { OpenTable } from './open_table.ts';
import type { TableMemory } from './table_memory.ts';

const HEADER_BYTES = 8;
const LEVEL_BYTES = 8;
const SLOT_BYTES = 16;

export class TableVersion {
  readonly levels: readonly (readonly OpenTable[])[];
  /** Table metadata by level. */
  readonly infos: readonly (readonly TableInfo[])[];
  readonly address: number;
  /**
   * Reference count: one while this is the current version, plus one per pin and per lookup awaiting a block.
   */
  refCount = 1;
  readonly #memory: TableMemory;
  readonly #bytes: number;

  /** @throws KvError INTERNAL when a level is out of order, UNAVAILABLE when there is no memory */
  constructor(memory: TableMemory, levels: readonly (readonly OpenTable[])[]) {
    checkOrder(levels);
    this.#memory = memory;
    this.levels = levels;
    this.infos = levels.map((level) => level.map((table) => table.info));
    const tables = levels.reduce((sum, level) => sum + level.length, 0);
    this.#bytes = HEADER_BYTES + levels.length * LEVEL_BYTES + tables * SLOT_BYTES;
    this.address = memory.mustAllocate(this.#bytes);
    this.#write();
    for (const level of levels) for (const table of level) table.refCount++;
  }

  #write(): void {
    const { u32 } = this.#memory;
    const { address, levels } = this;
    u32[address >>> 2] = levels.length;
    u32[(address + 4) >>> 2] = ++this.#memory.lastVersionNumber;
    let slot = address + HEADER_BYTES + levels.length * LEVEL_BYTES;
    for (const [number, level] of levels.entries()) {
      const place = (address + HEADER_BYTES + number * LEVEL_BYTES) >>> 2;
      u32[place] = slot;
      u32[place + 1] = level.length;
      for (const table of level) {
        u32[slot >>> 2] = table.address;
        u32[(slot + 4) >>> 2] = u32[(table.address + 16) >>> 2]!;
        u32[(slot + 8) >>> 2] = u32[(table.address + 20) >>> 2]!;
        u32[(slot + 12) >>> 2] = 0;
        slot += SLOT_BYTES;
      }
    }
  }

  /**
   * Retires the version's table memory.
   * REQUIRES: the version is unreferenced and no longer published.
   */
  retire(): void {
    this.#memory.retire(this.address, this.#bytes);
  }
}

function checkOrder(levels: readonly (readonly OpenTable[])[]): void {
  for (const [number, level] of levels.entries()) {
    if (number === 0) continue;
    for (let i = 1; i < level.length; i++) {
      const before = level[i - 1]!.info;
      const { smallestKey, fileNumber } = level[i]!.info;
      if (compareKeys(before.largestKey, smallestKey) < 0) continue;
      throw new KvError(
        'INTERNAL',
        `tables ${before.fileNumber} and ${fileNumber} of level ${number} are out of order`,
      );
    }
  }
}
