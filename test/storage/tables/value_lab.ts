/** A tree with separated values beside a model, for the tests of value tables. */
import * as assert from 'uvu/assert';
import { FLAG_TOMBSTONE, type ScanRequest, type StoredRecord } from '../../../src/foundation/record.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { tablePath } from '../../../src/storage/tables/format/format.ts';
import type { Levels } from '../../../src/storage/tables/format/levels.ts';
import { readManifest } from '../../../src/storage/tables/format/manifest.ts';
import type { TablesTree, TablesTreeSettings } from '../../../src/storage/tables/tables_tree.ts';
import { verifyTree } from '../../../src/storage/tables/verify_tree.ts';
import { seeded } from '../../support/seeded.ts';
import { testPorts } from '../../support/virtual_time.ts';
import { formatRecords, plainRecord } from '../record_model.ts';
import { flushMemtable, keyOf, NEWEST, openTestTree, PATH, stateAt } from './tree_lab.ts';

export const KIB = 1024;
export const TABLES = `${PATH}/tables`;
export const SETTINGS = {
  tableSizeBytes: 64 * KIB,
  levelBaseBytes: 256 * KIB,
  blockSizeBytes: 4 * KIB,
  growth: 10,
};
export const EVERYTHING: ScanRequest = {
  start: new Uint8Array(0),
  end: undefined,
  revision: NEWEST,
  reverse: false,
  limit: 1_000_000,
  maxBytes: NEWEST,
  keysOnly: false,
};

/** A tree with the newest record of each key beside it. */
export class Lab {
  readonly newest = new Map<number, StoredRecord>();
  readonly disk = new MemoryDisk();
  tree!: TablesTree;
  revision = 0;

  static async open(settings: Partial<TablesTreeSettings> = {}, separates = true): Promise<Lab> {
    const lab = new Lab();
    await lab.reopen(settings, separates);
    return lab;
  }

  async reopen(settings: Partial<TablesTreeSettings> = {}, separates = true): Promise<void> {
    await this.tree?.close();
    const minSeparatedBytes = separates ? 64 : undefined;
    this.tree = await openTestTree({
      disk: this.disk,
      ports: testPorts,
      settings: { ...SETTINGS, minSeparatedBytes, mayWriteLongHandles: () => true, ...settings },
    });
  }

  /** Flushes a put of each key, or a delete without `valueBytes`, and drops all history. */
  async write(ids: readonly number[], valueBytes?: number): Promise<void> {
    const list = ids.map((id) => {
      const value = Buffer.alloc(valueBytes ?? 0, `${id}@${++this.revision};`);
      const record = plainRecord(keyOf(id), this.revision, value);
      if (valueBytes === undefined) this.newest.delete(id);
      else this.newest.set(id, record);
      return valueBytes === undefined ? { ...record, flags: FLAG_TOMBSTONE } : record;
    });
    await flushMemtable(this.tree, list, stateAt(this.revision), this.revision);
    this.tree.compact(this.revision);
    await this.tree.settled();
  }

  /** Loads the keys below `count` in random order, 60 to a flush. */
  async load(count: number): Promise<void> {
    const random = seeded(count);
    const ids = range(count)
      .map((id) => ({ id, place: random() }))
      .sort((a, b) => a.place - b.place)
      .map(({ id }) => id);
    for (let at = 0; at < count; at += 60) await this.write(ids.slice(at, at + 60), KIB);
  }

  expected(): string[] {
    return formatRecords([...this.newest].sort(([a], [b]) => a - b).map(([, record]) => record));
  }

  async assertContent(): Promise<void> {
    assert.equal(formatRecords((await this.tree.scan(EVERYTHING)).records), this.expected());
    for (const [id, record] of this.newest)
      assert.equal(formatRecords([(await this.tree.get(keyOf(id), NEWEST))!]), formatRecords([record]));
    assert.equal((await verifyTree(this.disk, PATH)).damages, []);
  }

  async levels(): Promise<Levels> {
    return (await readManifest(this.disk, PATH))!.levels;
  }

  async formatVersions(): Promise<number[]> {
    const [table] = (await this.levels()).all();
    const bytes = await this.disk.readFile(tablePath(TABLES, table!.info.fileNumber));
    return [(await this.disk.readFile(`${PATH}/MANIFEST`))[8]!, bytes[bytes.length - 64 + 36]!];
  }

  async overwrite(path: string, bytes: Uint8Array, offset = 0): Promise<void> {
    const file = await this.disk.open(path, 'open');
    await file.write([bytes], offset);
    await file.close();
  }
}

export const range = (count: number, from = 0): number[] => Array.from({ length: count }, (_, i) => from + i);
