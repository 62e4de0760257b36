/**
 * The generation that an archiver writes, and the choice between continuing the newest one and beginning
 * another.
 *
 * Invariants:
 * - A generation continues only with proof that the cluster's log contains its end (history_anchor.ts).
 * - A term is in the record before its entries are in the archive.
 * - `end` never moves back, even while lost entries are fetched again.
 */
import { KvError } from '../../foundation/errors.ts';
import { EMPTY_LINEAGE, type Lineage, lineageUpTo } from '../../wire/messages/lineage.ts';
import { generationOf, isDamage, segmentName, snapshotName } from '../archive/archive_format.ts';
import { ArchiveReader, type ListedArchive, readArchive } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { ArchivedGeneration, ArchivePoint } from '../archive/coverage.ts';
import type { EncryptionKey } from '../archive/encryption_key.ts';
import { type GenerationEnd, writeRecord } from '../archive/generation_record.ts';
import { HistoryAnchor, isCommand, type Probe, type Verdict, type Witness } from './history_anchor.ts';
import { LogTail } from './log_tail.ts';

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
export async function openGeneration(
  options: OpenOptions,
): Promise<{ readonly open: OpenGeneration; readonly verdict: Verdict | undefined }> {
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
      return { open, verdict };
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
    throw new KvError('CLUSTER_MISMATCH', 'the endpoints answer with different histories');
  const generation = { ...generationOf((newest?.number ?? 0) + 1, clusterId), beganMs: timeMs };
  return { open: new OpenGeneration(generation, anchor, { index, revision: 0, timeMs: 0 }), verdict };
}

/** Reads the generation's last object. Returns undefined after marking it as damaged. */
async function anchorOf(
  { target, key, markDamaged }: OpenOptions,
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
