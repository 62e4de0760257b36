/**
 * Shows that no record has two entries in a range of an index, so that the node's count of keys is exact.
 *
 * Any writer may store an array at any time, and those of earlier releases note that nowhere. So a background
 * pass verifies that each entry is the only one of its record, and a count verifies the entries that were
 * written since that pass began. The node finds those while it counts.
 *
 * Invariants:
 * - Of two entries of one record, at least one is newer than `revision`, or is stale.
 * - The passes read about as much as the counts that they could have spared, so a rare count starts none.
 */
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { Snapshot } from '../../client/transactions/snapshot.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { type CollectionContext, scanOf } from './context.ts';
import { type Computable, storedEntriesOf } from './indexes.ts';
import { MAX_READS_IN_FLIGHT, type Reader, readerOf, readRecords } from './matches.ts';
import { ownerOf } from './rules.ts';

/** The cost of passing over an entry, where reading its record costs 1. */
const SKIP_COST = 1 / 8;
/** A pass that meets an array tries again only after this much more work of counts. */
const RETRY_COST = 16 * MAX_READS_IN_FLIGHT;

export class SoleEntries {
  /** The revision at which the last complete pass began, or 0. */
  revision = 0;
  readonly #context: CollectionContext;
  readonly #index: Computable;
  #pass: { readonly revision: number; readonly next: string } | undefined;
  #credit = 0;
  #isRunning = false;

  constructor(context: CollectionContext, index: Computable) {
    this.#context = context;
    this.#index = index;
  }

  /** Whether the record of each entry implies that entry and no other. */
  async areSole(reader: Reader, entries: readonly StoredRecord[]): Promise<boolean> {
    for (let from = 0; from < entries.length; from += MAX_READS_IN_FLIGHT) {
      const batch = entries.slice(from, from + MAX_READS_IN_FLIGHT);
      const ids = batch.map(ownerOf);
      const records = await readRecords(reader, this.#context.keys, ids);
      const isSole = ({ key }: StoredRecord, at: number): boolean => {
        const implied = ids[at] && storedEntriesOf(this.#index, ids[at], storedValueOf(records[at]));
        return implied?.size === 1 && implied.has(nameOf(key));
      };
      if (!batch.every(isSole)) return false;
    }
    return true;
  }

  /** Continues the pass for a count that has had to read this many entries. */
  advance(entries: number): void {
    this.#credit += entries;
    if (this.#isRunning || this.#credit < MAX_READS_IN_FLIGHT) return;
    this.#isRunning = true;
    this.#run()
      .catch(() => {
        // Counts are right without the pass, and report what is wrong with the store. A later one resumes it.
        this.#credit = -RETRY_COST;
      })
      .finally(() => (this.#isRunning = false));
  }

  async #run(): Promise<void> {
    const { core } = this.#context;
    const { start, end } = below(this.#index.prefix);
    while (this.#credit > 0) {
      await nextTurn(core.ports.timers);
      core.checkOpen();
      const snapshot = new Snapshot(core, (own = NO_OPTIONS) => own);
      const range = { start: this.#pass?.next ?? start, end };
      const { records, more } = await snapshot.scan(scanOf(range, MAX_READS_IN_FLIGHT, false));
      const revision = this.#pass?.revision ?? snapshot.at!.revision;
      const next = more && records.length > 0 ? `${nameOf(records.at(-1)!.key)}\0` : undefined;
      const fresh = records.filter(({ modRevision }) => modRevision > this.revision);
      this.#credit -= fresh.length + records.length * SKIP_COST;
      if (!(await this.areSole(readerOf(this.#context, snapshot, 0), fresh))) this.#credit = -RETRY_COST;
      else if (next !== undefined) this.#pass = { revision, next };
      else [this.revision, this.#pass, this.#credit] = [revision, undefined, 0];
    }
  }
}
