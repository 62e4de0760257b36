/**
 * Connects the engine's counts of history (history_counts.ts) to the tree, which frees the space, and keeps
 * them across restarts. Where they are missing, it counts the tree's versions once, in the background.
 *
 * Invariant: saved counts are used only with the flush that they were saved for.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Ports } from '../../foundation/ports.ts';
import { compareKeys, liveRecord, type StoredRecord, valueLengthOf } from '../../foundation/record.ts';
import { type Tree, VERSION_OVERHEAD_BYTES } from '../tree.ts';
import type { CountsFile } from './counts_file.ts';
import { EarlierHistory, HistoryCounts, type SavedHistory } from './history_counts.ts';
import type { SpaceGate } from './write_throttle.ts';

/** A tree that has not been flushed to for this long has time to spare. */
const QUIET_MS = 10_000;
const PAGE_RECORDS = 1024;
/** A store that closes waits for the count of this many records, which takes under a second. */
const MAX_AWAITED_RECORDS = 500_000;

export class SpaceKeeper {
  history = new HistoryCounts();
  readonly #tree: Tree;
  readonly #ports: Ports;
  readonly #file: CountsFile | undefined;
  readonly #onFailure: (error: unknown) => void;
  /** The counts as of each frozen memtable, oldest first, and before them those of the tree. */
  #frozen: HistoryCounts[] = [];
  #durable = new HistoryCounts();
  #isCounted: boolean;
  readonly #wasOverdue: boolean;
  #flushedAtMs: number;
  #counting: Promise<void> | undefined;
  #isClosed = false;

  constructor(tree: Tree, ports: Ports, file: CountsFile | undefined, onFailure: (error: unknown) => void) {
    this.#tree = tree;
    this.#ports = ports;
    this.#file = file;
    this.#onFailure = onFailure;
    this.#flushedAtMs = ports.clock.monotonicMs();
    const saved = tree.durable && file?.savedFor(tree.durable);
    this.#isCounted = saved !== undefined || tree.durable === undefined;
    if (saved !== undefined) {
      this.#load(saved.history);
      tree.space?.count(saved.hiddenBytes);
    }
    this.#wasOverdue = tree.space?.isOverdue === true;
  }

  /** Declares that the tree holds the versions up to `revision`. */
  restoredAt(revision: number): void {
    if (!this.#isCounted && this.#tree.space?.mayHoldHistory === true)
      for (const counts of [this.history, this.#durable]) counts.startAfter(revision);
    this.#isCounted = true;
  }

  /** Call when a snapshot has replaced the tree's content. */
  installed(): void {
    this.#load(undefined);
    this.#isCounted = false;
  }

  frozen(): void {
    this.#frozen.push(new HistoryCounts(this.history.save()));
  }

  /** Call when the oldest frozen memtable has been flushed with this compact revision. */
  flushed(compactRevision: number): void {
    this.#durable = this.#frozen.shift()!;
    this.#flushedAtMs = this.#ports.clock.monotonicMs();
    this.compact(compactRevision);
    this.#save();
  }

  /** Lets the tree drop what was superseded up to `revision`. */
  compact(revision: number): void {
    if (revision === 0) return;
    this.#durable.flushed(revision);
    const garbageBytes = this.history.flushed(revision);
    this.#tree.space?.count(garbageBytes);
    this.#tree.compact(revision);
  }

  tidy({ isShort, isPinned }: SpaceGate): void {
    const isQuiet = this.#ports.clock.monotonicMs() - this.#flushedAtMs >= QUIET_MS;
    this.#tree.space?.setNeed(isShort ? 'short' : isQuiet ? 'quiet' : 'busy');
    this.#tree.space?.setPinned(isPinned && !isShort);
    void this.#count();
  }

  /** Resolves when the history of a small tree is counted. Never rejects. */
  async counted(): Promise<void> {
    if (this.history.uncountedRevision > 0 && this.#tree.stats().recordCount <= MAX_AWAITED_RECORDS)
      await this.#count();
  }

  /** Work that this run has caused is left to the next, which may well have the time. */
  async finishOverdue(forMs: number): Promise<void> {
    if (this.#wasOverdue) await this.#tree.space?.catchUp(forMs);
  }

  /** REQUIRES: the tree is closed. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#counting;
    this.#save();
    await this.#file?.idle();
  }

  #load(saved: SavedHistory | undefined): void {
    this.history = new HistoryCounts(saved);
    this.#durable = new HistoryCounts(saved);
    this.#frozen = [];
  }

  #save(): void {
    const applied = this.#tree.durable;
    if (applied === undefined || !this.#isCounted) return;
    this.#file?.save(applied, {
      history: this.#durable.save(),
      hiddenBytes: this.#tree.space?.hiddenBytes ?? 0,
    });
  }

  #count(): Promise<void> | undefined {
    if (this.history.uncountedRevision === 0 || this.#isClosed) return undefined;
    this.#counting ??= this.#countEarlier()
      .catch((error: unknown) => {
        // A later call tries again.
        const isPassing = error instanceof KvError && ['CLOSED', 'UNAVAILABLE'].includes(error.code);
        if (!isPassing && !this.#isClosed) this.#onFailure(error);
      })
      .finally(() => {
        this.#counting = undefined;
      });
    return this.#counting;
  }

  async #countEarlier(): Promise<void> {
    const { history } = this;
    const earlier = new EarlierHistory(this.#tree.compactRevision, history.uncountedRevision);
    try {
      await this.#readVersions(history, earlier);
    } catch (error) {
      // The tree has reported the damage. What lies behind it stays uncounted.
      if (!isCorruptionError(error)) throw error;
    }
    if (history !== this.history) return;
    const { compactRevision } = this.#tree;
    for (const counts of [this.#durable, ...this.#frozen]) counts.addEarlier(earlier, compactRevision);
    this.#tree.space?.count(history.addEarlier(earlier, compactRevision));
    this.#save();
  }

  async #readVersions(history: HistoryCounts, earlier: EarlierHistory): Promise<void> {
    const all = { start: new Uint8Array(0), end: undefined, minRevision: 0, lengths: true };
    const request = {
      ...all,
      maxRevision: history.uncountedRevision,
      limit: PAGE_RECORDS,
      maxBytes: 4 << 20,
    };
    let newer: StoredRecord | undefined;
    for (let more = true; more && history === this.history;) {
      const page = await this.#tree.versions({ ...request, after: newer });
      for (const record of page.records) {
        const bytes = record.key.length + valueLengthOf(record) + VERSION_OVERHEAD_BYTES;
        if (
          newer !== undefined &&
          liveRecord(record) !== undefined &&
          compareKeys(newer.key, record.key) === 0
        )
          earlier.add(newer.modRevision, bytes);
        newer = record;
      }
      more = page.more;
      await nextTurn(this.#ports.timers);
    }
  }
}
