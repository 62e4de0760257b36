/**
 * A simulated store that applies the picker's compactions to in-memory lists of cells, so that tests can run
 * long histories quickly.
 */
import * as assert from 'uvu/assert';
import { compareKeys } from '../../../src/foundation/record.ts';
import {
  type Compaction,
  type CompactionOptions,
  pickCompaction,
} from '../../../src/storage/tables/compaction/compaction_picker.ts';
import type { TableInfo } from '../../../src/storage/tables/format/format.ts';
import { bytesOfTables, Levels, overlaps, spanOf } from '../../../src/storage/tables/format/levels.ts';
import { bytes } from '../../support/bytes.ts';
import { tableInfo } from './placed_tables.ts';

export const OPTIONS: CompactionOptions = {
  levelBaseBytes: 4_000,
  growth: 4,
  l0Trigger: 4,
  tableSizeBytes: 1_000,
};

/** Asserts that a compaction preserves the invariants that `Levels` cannot check itself. */
export function assertValidCompaction(levels: Levels, compaction: Compaction): void {
  const tables = compaction.kind === 'move' ? compaction.tables : compaction.inputs.flat();
  const chosen = new Set(tables);
  for (const table of tables) {
    const from = levels.levels.findIndex((level) => level.includes(table));
    assert.ok(from >= 0 && from <= compaction.level);
    if (from === 0 && compaction.level > 0) {
      for (const older of levels.level(0))
        if (older.flushSequence < table.flushSequence && overlaps(older.info, table.info))
          assert.ok(chosen.has(older), 'an older version would stay above');
    }
    for (let level = from + 1; level < compaction.level; level++)
      assert.is(levels.overlapping(level, table.info).length, 0, 'no level is jumped over');
    if (compaction.kind === 'move') assert.is(levels.overlapping(compaction.level, table.info).length, 0);
  }
  if (compaction.kind === 'move' || compaction.level === 0) return;
  for (const table of levels.overlapping(compaction.level, spanOf(tables)))
    assert.ok(chosen.has(table), 'the output would overlap what stays');
  for (const run of compaction.inputs)
    for (let i = 1; i < run.length; i++)
      assert.ok(compareKeys(run[i - 1]!.info.largestKey, run[i]!.info.smallestKey) < 0, 'a run is sorted');
}

export interface Cell {
  readonly key: number;
  readonly revision: number;
  readonly dead: boolean;
}

/** A simulated store whose tables are lists of cells. Its merges follow the rules of merge_job.ts. */
export class SimulatedStore {
  levels = Levels.empty;
  revision = 0;
  compactRevision = 0;
  written = 0;
  /** Peak disk usage since the test last reset this field. */
  peakBytes = 0;
  readonly cells = new Map<number, Cell[]>();

  #table(cells: Cell[]): TableInfo {
    const name = (key: number): string => String(key).padStart(5, '0');
    const keys = new Set(cells.map((cell) => cell.key)).size;
    const revisions = cells.map((cell) => cell.revision);
    const info = tableInfo(name(cells[0]!.key), name(cells.at(-1)!.key), {
      fileBytes: cells.length * 10,
      recordCount: cells.length,
      keyCount: keys,
      tombstoneCount: cells.filter((cell) => cell.dead).length,
      smallestRevision: Math.min(...revisions),
      largestRevision: Math.max(...revisions),
    });
    this.cells.set(info.fileNumber, cells);
    return info;
  }

  flush(cells: Cell[]): void {
    const inOrder = [...cells].sort((a, b) => a.key - b.key || b.revision - a.revision);
    this.levels = this.levels.withFlush([this.#table(inOrder)], 0);
  }

  apply(compaction: Compaction): void {
    if (compaction.kind === 'move') {
      const { tables, level } = compaction;
      this.levels = this.levels.withChange({ removed: tables, added: tables, level });
      return;
    }
    const inputs = compaction.inputs.flat();
    const all = inputs.flatMap((table) => this.cells.get(table.info.fileNumber)!);
    all.sort((a, b) => a.key - b.key || b.revision - a.revision);
    const outputs: TableInfo[] = [];
    let part: Cell[] = [];
    let passed = -1;
    const cuts = (compaction.cutBefore ?? []).map((key) => Number(Buffer.from(key).toString()));
    for (const cell of all) {
      const isCut = cuts.some((cut) => part.length > 0 && part.at(-1)!.key < cut && cut <= cell.key);
      if (isCut || (part.length * 10 >= compaction.tableSizeBytes && part.at(-1)!.key !== cell.key)) {
        outputs.push(this.#table(part));
        part = [];
      }
      if (cell.revision <= this.compactRevision) {
        if (passed === cell.key) continue;
        passed = cell.key;
        const key = bytes(String(cell.key).padStart(5, '0'));
        const hides = compaction.below.some((span) => overlaps(span, { smallestKey: key, largestKey: key }));
        if (cell.dead && !hides) continue;
      }
      part.push(cell);
    }
    if (part.length > 0) outputs.push(this.#table(part));
    const outputBytes = outputs.reduce((sum, info) => sum + info.fileBytes, 0);
    this.written += outputBytes;
    this.peakBytes = Math.max(this.peakBytes, bytesOfTables(this.levels.all()) + outputBytes);
    const flushSequence = Math.max(...inputs.map((table) => table.flushSequence));
    const added = outputs.map((info) => ({ info, flushSequence, cleanedRevision: this.compactRevision }));
    this.levels = this.levels.withChange({ removed: inputs, added, level: compaction.level });
  }

  /**
   * Compacts until the picker or `part` returns undefined. `part` may shrink each picked compaction. Returns
   * the number of steps.
   */
  compactUntilIdle(part: (next: Compaction) => Compaction | undefined = (next) => next): number {
    for (let steps = 0; ; steps++) {
      const picked = pickCompaction(this.levels, this.compactRevision, OPTIONS);
      const next = picked === undefined ? undefined : part(picked);
      if (next === undefined) return steps;
      assert.ok(steps < 3_000, 'it must end');
      assertValidCompaction(this.levels, next);
      this.apply(next);
    }
  }

  /**
   * Flushes random puts and deletes over `keys` keys and records them in `model`. Sometimes also moves the
   * compact revision.
   */
  flushRandom(random: () => number, keys: number, model: Map<number, number>): void {
    const cells: Cell[] = [];
    for (let i = 0; i < 80; i++) {
      const key = Math.floor(random() * keys);
      const dead = random() < 0.3;
      const revision = ++this.revision;
      cells.push({ key, revision, dead });
      if (dead) model.delete(key);
      else model.set(key, revision);
    }
    this.flush(cells);
    if (random() < 0.5) this.compactRevision = this.revision - Math.floor(random() * 200);
  }

  /** Returns the newest revision of each live key, searching the tables in the same order as a reader. */
  visible(): Map<number, number> {
    const found = new Map<number, number>();
    const seen = new Set<number>();
    for (const table of this.levels.all()) {
      for (const cell of this.cells.get(table.info.fileNumber)!) {
        if (seen.has(cell.key)) continue;
        seen.add(cell.key);
        if (!cell.dead) found.set(cell.key, cell.revision);
      }
    }
    return found;
  }
}
