/**
 * Keeps the log for continuous backups (`kvorum backup start`) until they have archived it.
 *
 * Each backup asks all members in turn for entries and says how far its archive has come; entries after that are held for HOLD_MS from its last question. The file `log.archived` marks a
 * node that is being read: after a restart the log is held until the backup has found the node again.
 *
 * Invariant: the hold ends where the log is longer than `maxBytes`; whether room is short is for the caller to know.
 */
import type { Clock } from '../../ports.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';

/** An archiver that is started again by then, on another machine perhaps, goes on without a gap. */
export const HOLD_MS = 15 * 60_000;
const MAX_READERS = 16;
const MARK = 'log.archived';

export interface ArchiveHoldOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly clock: Clock;
  readonly maxBytes: number;
  readonly logBytes: () => number;
  readonly warn: (message: string, facts: Record<string, unknown>) => void;
}

interface Reader {
  readonly archived: number;
  readonly untilMs: number;
}

export class ArchiveHold {
  readonly #options: ArchiveHoldOptions;
  readonly #readers = new Map<string, Reader>();
  /** Whether the mark is on the disk; undefined: nobody has looked yet. */
  #isMarked: boolean | undefined;
  #isBusy = false;
  /** The log is too long to be held: said once. */
  #isTooLong = false;

  constructor(options: ArchiveHoldOptions) {
    this.#options = options;
  }

  /** A backup has everything up to `archived`. */
  note(reader: string, archived: number): void {
    const untilMs = this.#options.clock.monotonicMs() + HOLD_MS;
    // The one that was heard last comes last.
    this.#readers.delete(reader);
    this.#readers.set(reader, { archived, untilMs });
    const [oldest] = this.#readers.keys();
    if (this.#readers.size > MAX_READERS && oldest !== undefined) this.#readers.delete(oldest);
  }

  /** Entries after this one are to be kept; undefined: for no backup. Called about once a second. */
  neededAfter(): number | undefined {
    const { clock, maxBytes, logBytes, warn } = this.#options;
    const nowMs = clock.monotonicMs();
    for (const [name, { untilMs }] of this.#readers) if (untilMs <= nowMs) this.#readers.delete(name);
    this.#updateMark(nowMs);
    if (this.#isMarked === undefined) return 0;
    if (this.#readers.size === 0) return undefined;
    const sizeBytes = logBytes();
    const isTooLong = sizeBytes > maxBytes;
    if (isTooLong && !this.#isTooLong)
      warn('the log is cut before it is archived: the backup will have a gap', { sizeBytes, maxBytes });
    this.#isTooLong = isTooLong;
    if (isTooLong) return undefined;
    return Math.min(...[...this.#readers.values()].map(({ archived }) => archived));
  }

  #updateMark(nowMs: number): void {
    const isWanted = this.#readers.size > 0;
    if (this.#isBusy || this.#isMarked === isWanted) return;
    this.#isBusy = true;
    this.#look(isWanted, nowMs).then(
      () => {
        this.#isBusy = false;
      },
      (error) => {
        this.#isBusy = false;
        if (!(error instanceof DiskError)) throw error;
        // Without the mark a restart may cut what is not archived, no more.
        this.#isMarked = isWanted;
        this.#options.warn('the mark of a continuous backup could not be changed', { error });
      },
    );
  }

  async #look(isWanted: boolean, nowMs: number): Promise<void> {
    const { disk, path } = this.#options;
    const file = `${path}/${MARK}`;
    if (this.#isMarked === undefined) {
      this.#isMarked = await disk.exists(file);
      if (this.#isMarked && !isWanted)
        this.#readers.set('before the restart', { archived: 0, untilMs: nowMs + HOLD_MS });
      return;
    }
    if (isWanted) await (await disk.open(file, 'open')).close();
    else await disk.remove(file);
    await disk.syncDirectory(path);
    this.#isMarked = isWanted;
  }
}
