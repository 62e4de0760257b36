/**
 * Brings cold tables back into the page cache (docs/decisions/0010_warm_reads_on_this_thread.md).
 *
 * A sequential read of a table takes a small fraction of the time that random reads of its blocks would. A
 * table with many slow reads is therefore read whole, in the background, and the bytes are discarded.
 *
 * Invariants:
 * - One read runs at a time, so the thread pool stays free for the log.
 * - A table is queued at most once per period.
 * - Nothing is queued unless all tables fit in memory, because they would evict each other.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { OpenTable } from './open_table.ts';

const MIB = 1024 * 1024;
/** Large, because only one read can start per turn of the event loop, and cold turns are long. */
const CHUNK_BYTES = 8 * MIB;
/** A table is queued at one slow read for this many of its bytes. Smaller tables are left to lookups. */
const BYTES_PER_SLOW_READ = 2 * MIB;
/** A preempted read seems slow too. */
const MIN_SLOW_READS = 8;
const PERIOD_MS = 10_000;

export class TableWarmer {
  readonly #clock: Clock;
  readonly #tablesFitInMemory: () => boolean;
  /** The number of slow reads in this period. */
  readonly #slowReads = new Map<OpenTable, number>();
  #periodEndMs = 0;
  readonly #queue = new Set<OpenTable>();
  #running: { readonly table: OpenTable; readonly done: Promise<void> } | undefined;

  constructor(clock: Clock, tablesFitInMemory: () => boolean) {
    this.#clock = clock;
    this.#tablesFitInMemory = tablesFitInMemory;
  }

  /** Counts a read that has probably waited for the disk. */
  recordSlowRead(table: OpenTable): void {
    if (table.info.fileBytes < BYTES_PER_SLOW_READ) return;
    const nowMs = this.#clock.monotonicMs();
    if (nowMs >= this.#periodEndMs) {
      this.#slowReads.clear();
      this.#periodEndMs = nowMs + PERIOD_MS;
    }
    const count = (this.#slowReads.get(table) ?? 0) + 1;
    this.#slowReads.set(table, count);
    const threshold = Math.max(MIN_SLOW_READS, Math.ceil(table.info.fileBytes / BYTES_PER_SLOW_READ));
    if (count !== threshold || !this.#tablesFitInMemory()) return;
    this.#queue.add(table);
    if (this.#running === undefined) this.#warmNext(Buffer.allocUnsafeSlow(CHUNK_BYTES));
  }

  /** Cancels a table's warming. Returns the read in flight, which the caller awaits to close the file. */
  forget(table: OpenTable): Promise<void> | undefined {
    this.#slowReads.delete(table);
    this.#queue.delete(table);
    return this.#running?.table === table ? this.#running.done : undefined;
  }

  #warmNext(buffer: Uint8Array): void {
    const [table] = this.#queue;
    this.#running = table && { table, done: this.#warm(table, buffer).finally(() => this.#warmNext(buffer)) };
  }

  async #warm(table: OpenTable, buffer: Uint8Array): Promise<void> {
    const { fileBytes } = table.info;
    try {
      for (let offset = 0; offset < fileBytes && this.#queue.has(table); offset += CHUNK_BYTES)
        await table.file.read(buffer, offset);
    } catch (error) {
      // Best effort: a lookup that needs an unreadable block reports the damage itself.
      if (!(error instanceof KvError)) throw error;
    } finally {
      this.#queue.delete(table);
    }
  }
}
