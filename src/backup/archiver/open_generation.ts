/**
 * The generation that an archiver writes, and the choice between continuing the newest one and beginning
 * another. Its tail buffers fetched entries until they are archived, and checks that each page continues the
 * log.
 *
 * Invariants:
 * - A generation continues only with proof that the cluster's log contains its end (history_anchor.ts).
 * - A term is in the record before its entries are in the archive.
 * - `end` never moves back, even while lost entries are fetched again.
 * - Entries are contiguous and belong to one history. A term mismatch at the preceding entry indicates a
 *   diverged history (a node that lost its log tail, or a restored cluster).
 * - The caller bounds the buffer.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Entry } from '../../raft/types.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import { EMPTY_LINEAGE, type Lineage, lineageUpTo } from '../../wire/messages/lineage.ts';
import {
  generationOf,
  isDamage,
  type LogSegment,
  segmentName,
  snapshotName,
} from '../archive/archive_format.ts';
import { ArchiveReader, entryTimeMs, type ListedArchive, readArchive } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { ArchivedGeneration, ArchivePoint } from '../archive/coverage.ts';
import { type GenerationEnd, writeRecord } from '../archive/generation_record.ts';
import type { EncryptionKey } from '../archive/sealed_object.ts';
import { HistoryAnchor, isCommand, type Probe, type Verdict, type Witness } from './history_anchor.ts';

/** Beyond any real log, so that a probe there returns the store's time and no entry. */
const NO_INDEX = 2 ** 52;

export class OpenGeneration {
  readonly name: string;
  readonly clusterId: string;
  readonly anchor: HistoryAnchor;
  /** True if the generation was in the archive before. */
  readonly isResumed: boolean;
  /** The index of the newest snapshot that was archived, whether or not it is still there. */
  snapshotIndex = 0;
  readonly #beganMs: number;
  #tail: LogTail;
  #end: GenerationEnd;
  /** Identifies the lineage in the stored record. Undefined if the record must be written. */
  #storedTerms: string | undefined;

  constructor(
    { name, clusterId, beganMs }: Pick<ArchivedGeneration, 'name' | 'clusterId' | 'beganMs'>,
    anchor: HistoryAnchor,
    start: ArchivePoint,
    end?: GenerationEnd,
  ) {
    this.name = name;
    this.clusterId = clusterId;
    this.anchor = anchor;
    this.isResumed = end !== undefined;
    this.#beganMs = beganMs;
    this.#end = end ?? { index: start.index, revision: start.revision, confirmedMs: 0 };
    this.#tail = this.#tailAt(start);
  }

  get tail(): LogTail {
    return this.#tail;
  }

  get end(): GenerationEnd {
    const { archivedIndex, revision, timeMs } = this.#tail;
    return {
      index: Math.max(this.#end.index, archivedIndex),
      revision: Math.max(this.#end.revision, revision),
      confirmedMs: Math.max(this.#end.confirmedMs, timeMs),
    };
  }

  /** Notes that the cluster had no unarchived entry up to this time. */
  confirm(confirmedMs: number): void {
    this.#end = { ...this.end, confirmedMs };
  }

  /** Drops the pending entries and fetches those after `point` next. */
  moveTo(point: ArchivePoint): void {
    this.#end = this.end;
    this.#tail = this.#tailAt(point);
  }

  /** Writes the record if it has changed, or if `isForced`. */
  async saveRecord(target: ArchiveTarget, isForced = false): Promise<void> {
    const { lineage } = this.anchor;
    const terms = JSON.stringify([lineage.parent, lineage.terms.map(({ term, mark }) => [term, mark])]);
    if (terms === this.#storedTerms && !isForced) return;
    await writeRecord(target, this.name, { beganMs: this.#beganMs, lineage });
    this.#storedTerms = terms;
  }

  /** Records where the generation ends. */
  close(target: ArchiveTarget): Promise<void> {
    return writeRecord(target, this.name, {
      beganMs: this.#beganMs,
      lineage: this.anchor.lineage,
      end: this.end,
    });
  }

  #tailAt(point: ArchivePoint): LogTail {
    return new LogTail({ ...point, generation: this.name, clusterId: this.clusterId, term: 0 });
  }
}

export interface OpenOptions {
  readonly target: ArchiveTarget;
  readonly key: EncryptionKey | undefined;
  readonly probe: Probe;
  /** The generation that the cluster has just been found not to continue. */
  readonly left: string | undefined;
  readonly markDamaged: (archive: ListedArchive, name: string, problem: string) => Promise<void>;
}

/**
 * Returns the generation to write, and how the cluster compares with the newest one if that was examined.
 * @throws KvError CONFIG_INVALID if the archive needs another key
 */
export async function openGeneration(options: OpenOptions): Promise<{
  readonly open: OpenGeneration;
  readonly verdict: Verdict | undefined;
  readonly archive: ListedArchive;
}> {
  const { target, probe, left } = options;
  const archive = await readArchive(target);
  const newest = archive.coverage.generations.at(-1);
  let verdict: Verdict | undefined;
  if (newest !== undefined && newest.name !== left) {
    const anchor = await anchorOf(options, archive, newest);
    if (anchor === undefined) return openGeneration(options);
    verdict = await anchor.compare(probe);
    const { index, revision, timeMs: confirmedMs } = newest.end;
    const end = { index, revision, confirmedMs };
    const start = newest.ranges.at(-1)?.to ?? { index, revision, timeMs: newest.lastObject.timeMs };
    if (verdict === 'same') {
      const open = new OpenGeneration(newest, anchor, start, end);
      const progress = archive.status?.progress;
      if (progress?.generation === open.name) open.snapshotIndex = progress.snapshotIndex ?? 0;
      return { open, verdict, archive };
    }
    await writeRecord(target, newest.name, { beganMs: newest.beganMs, lineage: newest.lineage, end });
  }
  const { clusterId, appliedIndex: index, lineage = EMPTY_LINEAGE, timeMs } = await probe(NO_INDEX);
  const anchor = new HistoryAnchor({
    clusterId,
    index,
    term: 0,
    lineage: lineageUpTo(lineage, index),
    witness: { index },
  });
  if ((await anchor.compare(probe)) !== 'same')
    throw new KvError('CLUSTER_MISMATCH', 'the endpoints report different cluster histories');
  const generation = { ...generationOf((newest?.number ?? 0) + 1, clusterId), beganMs: timeMs };
  return {
    open: new OpenGeneration(generation, anchor, { index, revision: 0, timeMs: 0 }),
    verdict,
    archive,
  };
}

/** @throws KvError CONFIG_INVALID if the archive's newest object needs another key */
export async function checkKey(
  target: ArchiveTarget,
  key: EncryptionKey | undefined,
  archive: ListedArchive,
): Promise<void> {
  const newest = archive.coverage.generations.at(-1);
  // The archiver meets a damaged object again, and reports it.
  if (newest !== undefined)
    await anchorOf({ target, key, markDamaged: async () => undefined }, archive, newest);
}

/** Reads the generation's last object. Returns undefined after marking it as damaged. */
async function anchorOf(
  { target, key, markDamaged }: Pick<OpenOptions, 'target' | 'key' | 'markDamaged'>,
  archive: ListedArchive,
  { clusterId, lineage, end, lastObject, segments, ranges }: ArchivedGeneration,
): Promise<HistoryAnchor | undefined> {
  const reader = new ArchiveReader(target, key);
  const segment = segments.findLast(({ last }) => last === lastObject.index);
  const snapshot = ranges.at(-1)?.snapshots.at(-1);
  // Names are evidence too, so a damaged object still yields a witness.
  let witness: Witness = { index: lastObject.index, timeMs: lastObject.timeMs };
  let term = 0;
  try {
    if (segment !== undefined) {
      const { entries } = await reader.segment(segment);
      witness = entries.findLast(isCommand) ?? witness;
      term = entries.at(-1)!.term;
    } else if (snapshot !== undefined) {
      const parts = await reader.parts(snapshot);
      if (snapshot.index === lastObject.index) term = parts.term;
    }
  } catch (error) {
    if (!isDamage(error)) throw error;
    await markDamaged(archive, segment ? segmentName(segment) : snapshotName(snapshot!), error.message);
    return undefined;
  }
  const needsMark = end.index > lastObject.index || lastObject.index === 0;
  if (needsMark) term = 0;
  const { index } = end;
  return new HistoryAnchor({
    clusterId,
    index,
    term,
    lineage: extendTo(lineage, index, term),
    witness,
    needsMark,
  });
}

/** Extends the last recorded term to the entry `index`, unless that entry is known to have another term. */
function extendTo(lineage: Lineage, index: number, term: number): Lineage {
  const known = lineageUpTo(lineage, index);
  const last = known.terms.at(-1);
  if (last === undefined || (term !== 0 && term !== last.term)) return known;
  return { ...known, terms: [...known.terms.slice(0, -1), { ...last, last: index }] };
}

/** The position from which archiving resumes. */
interface LogPosition {
  readonly generation: string;
  readonly clusterId: string;
  /**
   * The index and term of the last entry that is archived or covered by a snapshot. The term is 0 if unknown.
   */
  readonly index: number;
  readonly term: number;
  readonly revision: number;
  readonly timeMs: number;
}

/**
 * The result of appending a page:
 * - follows: the entries were appended.
 * - cut: the node has already compacted them.
 * - other: the node has a different history.
 */
type AppendResult = 'follows' | 'cut' | 'other';

/** How many term changes are remembered for looking up the term at a snapshot's index. */
const MAX_TERM_RUNS = 1_000;

export class LogTail {
  readonly generation: string;
  readonly clusterId: string;
  /** The tail has the entries after this index. */
  readonly startIndex: number;
  /** The position of the last archived entry. */
  #index: number;
  #timeMs: number;
  #revision: number;
  #previousTerm: number;
  /** Entries that are fetched but not yet archived. */
  #entries: Entry[] = [];
  #waitingBytes = 0;
  #lastIndex: number;
  #lastTerm: number;
  /** The revision after the last fetched entry, or 0 if unknown. */
  #lastRevision = 0;
  /** One [first index, term] pair for each term. */
  readonly #termRuns: [number, number][];

  constructor(position: LogPosition) {
    this.generation = position.generation;
    this.clusterId = position.clusterId;
    this.startIndex = this.#index = this.#lastIndex = position.index;
    this.#previousTerm = this.#lastTerm = position.term;
    this.#timeMs = position.timeMs;
    this.#revision = position.revision;
    this.#termRuns = [[position.index, position.term]];
  }

  get archivedIndex(): number {
    return this.#index;
  }
  /** The store's time at the last archived entry. */
  get timeMs(): number {
    return this.#timeMs;
  }
  get revision(): number {
    return this.#revision;
  }
  /** The next entry to be fetched. */
  get nextIndex(): number {
    return this.#lastIndex + 1;
  }
  get waitingBytes(): number {
    return this.#waitingBytes;
  }
  get hasPending(): boolean {
    return this.#entries.length > 0;
  }

  /**
   * Returns an entry's term, 0 if it is not known yet, or undefined if the entry precedes the tracked range.
   */
  termOf(index: number): number | undefined {
    return index > this.#lastIndex ? 0 : this.#termRuns.findLast(([first]) => first <= index)?.[1];
  }

  /** REQUIRES: the page was requested starting at `nextIndex`. */
  appendPage(page: LogPage): AppendResult {
    const { clusterId, appliedIndex, firstIndex, previousTerm, entries } = page;
    if (clusterId !== this.clusterId || appliedIndex < this.#lastIndex) return 'other';
    if (firstIndex > this.nextIndex) return 'cut';
    if (previousTerm !== 0 && this.#lastTerm !== 0 && previousTerm !== this.#lastTerm) return 'other';
    if (this.#lastTerm === 0 && previousTerm !== 0) this.#setInitialTerm(previousTerm);
    for (const entry of entries) {
      if (entry.term !== this.#lastTerm) this.#termRuns.push([entry.index, entry.term]);
      this.#lastTerm = entry.term;
      this.#lastIndex = entry.index;
      this.#waitingBytes += entry.data.length;
      // Each entry is a view that retains the whole page. That wastes little, because nearly all of the page
      // is buffered anyway.
      this.#entries.push(entry);
    }
    if (this.#termRuns.length > MAX_TERM_RUNS)
      this.#termRuns.splice(0, this.#termRuns.length - MAX_TERM_RUNS);
    if (entries.length > 0 || page.revision !== 0) this.#lastRevision = page.revision;
    if (!this.hasPending) this.#revision = Math.max(this.#revision, page.revision);
    return 'follows';
  }

  #setInitialTerm(term: number): void {
    this.#lastTerm = term;
    if (this.#entries.length === 0) this.#previousTerm = term;
    this.#termRuns[this.#termRuns.length - 1]![1] = term;
  }

  /** Returns the pending entries as one segment, or undefined if there are none. */
  pendingSegment(
    leaseTerm: number,
  ):
    | { readonly segment: LogSegment; readonly previousTerm: number; readonly entries: readonly Entry[] }
    | undefined {
    const first = this.#entries[0];
    if (first === undefined) return undefined;
    const times = this.#entries.map(entryTimeMs).filter((timeMs) => timeMs > 0);
    // The store's time is monotonic, but entry timestamps may step back slightly when the leader changes.
    const fromMs = Math.max(this.#timeMs, times[0] ?? 0);
    const toMs = times.reduce((latest, timeMs) => Math.max(latest, timeMs), fromMs);
    const { generation } = this;
    const segment = {
      generation,
      first: first.index,
      last: this.#lastIndex,
      revision: this.#lastRevision,
      fromMs,
      toMs,
      leaseTerm,
    };
    return { segment, previousTerm: this.#previousTerm, entries: this.#entries };
  }

  /**
   * Marks the pending segment as archived.
   * REQUIRES: no page was appended since `pendingSegment` returned this segment.
   */
  markArchived(segment: LogSegment): void {
    this.#index = segment.last;
    this.#timeMs = segment.toMs;
    this.#revision = Math.max(this.#revision, segment.revision);
    this.#previousTerm = this.#lastTerm;
    this.#entries = [];
    this.#waitingBytes = 0;
  }
}
