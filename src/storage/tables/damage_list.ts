/**
 * Tracks table damage found by reads and compactions: the file, the offset and the affected key range.
 *
 * Invariants:
 * - Only the first damage found in each table is recorded.
 * - A table that has left the tree is not listed.
 */
import type { KvError } from '../../foundation/errors.ts';
import { parseTableName } from './format/format.ts';
import type { Levels } from './format/levels.ts';

export interface DamagedTable {
  readonly file: string;
  readonly fileNumber: number;
  /** Undefined for a value table. */
  readonly level: number | undefined;
  readonly offset: number;
  readonly problem: string;
  /** Only reads of keys from `smallestKey` to `largestKey`, inclusive, may fail. */
  readonly smallestKey: Uint8Array;
  readonly largestKey: Uint8Array;
}

interface Damage {
  readonly file: string;
  readonly offset: number;
  readonly problem: string;
}

export class DamageList {
  readonly #tables = new Map<number, Damage>();

  /** A live view of the damaged tables' file numbers. */
  get fileNumbers(): ReadonlySet<number> {
    return this.#fileNumbers;
  }
  readonly #fileNumbers = new Set<number>();

  /** Records a CORRUPT error. Returns false if it names no table file or the table is already listed. */
  record(error: KvError): boolean {
    const file = String(error.details['file'] ?? '');
    const table = parseTableName(file.slice(file.lastIndexOf('/') + 1));
    if (table === undefined || this.#tables.has(table.fileNumber)) return false;
    const { offset, problem } = error.details;
    this.#tables.set(table.fileNumber, {
      file,
      offset: Number(offset ?? 0),
      problem: String(problem ?? error.message),
    });
    this.#fileNumbers.add(table.fileNumber);
    return true;
  }

  /** Removes the entries of tables that are no longer in `levels`. */
  keepOnly(levels: Levels): void {
    if (this.#tables.size === 0) return;
    const present = new Set(levels.files().map((info) => info.fileNumber));
    for (const fileNumber of [...this.#tables.keys()]) {
      if (present.has(fileNumber)) continue;
      this.#tables.delete(fileNumber);
      this.#fileNumbers.delete(fileNumber);
    }
  }

  list(levels: Levels): DamagedTable[] {
    if (this.#tables.size === 0) return [];
    return levels.files().flatMap(({ fileNumber, smallestKey, largestKey }) => {
      const damage = this.#tables.get(fileNumber);
      if (damage === undefined) return [];
      const level = levels.fileNumbers().findIndex((numbers) => numbers.includes(fileNumber));
      return { ...damage, fileNumber, level: level < 0 ? undefined : level, smallestKey, largestKey };
    });
  }
}
