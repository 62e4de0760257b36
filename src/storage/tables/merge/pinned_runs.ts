/**
 * Presents a table set as sorted runs for a merge, newest first.
 *
 * Invariant: adjacent level 0 tables that are disjoint and in key order, such as those of one flush, form one
 * run. Each deeper level is one run.
 */
import { compareKeys } from '../../../foundation/record.ts';
import type { TableInfo } from '../format/format.ts';
import type { TableSet } from '../lookup/table_set.ts';
import type { TableSource } from './merge_input.ts';
import type { PinnedRuns } from './open_scan.ts';

type Levels = readonly (readonly TableInfo[])[];

/** Pins a table set and returns its sorted runs. The runs are cached per version. */
export class RunPins {
  readonly #tables: TableSet;
  readonly #runs = new WeakMap<Levels, TableSource[][]>();

  constructor(tables: TableSet) {
    this.#tables = tables;
  }

  get warm(): boolean {
    return this.#tables.warm;
  }

  /**
   * Pins the current tables. They stay readable until released.
   * @throws KvError CLOSED
   */
  pinRuns(): PinnedRuns {
    const pin = this.#tables.pin();
    let runs = this.#runs.get(pin.levels);
    if (runs === undefined) {
      runs = pin.levels
        .flatMap((level, depth) => (depth === 0 ? runsOf(level) : [level]))
        .filter((run) => run.length > 0)
        .map((run) => run.map((info) => tableSource(this.#tables, info)));
      this.#runs.set(pin.levels, runs);
    }
    return { runs, release: () => pin.release() };
  }
}

/** Splits a newest-first list of tables into runs of disjoint tables in key order. */
export function runsOf(level: readonly TableInfo[]): TableInfo[][] {
  const runs: TableInfo[][] = [];
  for (const info of level) {
    const run = runs.at(-1);
    const last = run?.at(-1);
    if (run !== undefined && last !== undefined && compareKeys(last.largestKey, info.smallestKey) < 0)
      run.push(info);
    else runs.push([info]);
  }
  return runs;
}

function tableSource(tables: TableSet, info: TableInfo): TableSource {
  const { fileNumber } = info;
  return {
    info,
    open: () => ({
      file: tables.file(fileNumber),
      index: tables.index(fileNumber),
      seekBlock: (key) => tables.seekBlock(fileNumber, key),
      damage: (offset, problem) => tables.damage(fileNumber, offset, problem),
    }),
  };
}
