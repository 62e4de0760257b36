/**
 * Reads an archive: its coverage, the base snapshot for a restore, and the log entries after that snapshot.
 *
 *     const reader = new ArchiveReader(target, key);
 *     const plan = await reader.plan({ timeMs });
 *     for await (const chunk of reader.snapshot(plan.snapshot)) ...  the file for `readPortable`
 *     for await (const entries of reader.entries(plan)) ...          later entries, in order, once
 *
 * Invariants:
 * - At most `PREFETCH_OBJECTS` objects are prefetched.
 * - Nothing is skipped. A missing object, a gap or term mismatch in the log, or any corruption throws an
 *   error that names the object.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Entry } from '../../raft/types.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import {
  type ArchivedSnapshot,
  damagedObject,
  GENERATIONS,
  generationOfName,
  type LogSegment,
  segmentName,
  snapshotName,
} from './archive_format.ts';
import { type ArchiveStatus, readArchiveStatus } from './archive_lease.ts';
import type { ArchiveObject, ArchiveTarget } from './archive_target.ts';
import { type Coverage, coverageOf } from './coverage.ts';
import { type GenerationRecord, readRecords } from './generation_record.ts';
import { prefetchInOrder } from './prefetch.ts';
import { planRestore, type RestorePlan, type RestorePoint } from './restore_plan.ts';
import type { EncryptionKey } from './sealed_object.ts';
import {
  isEncrypted,
  KIND_LOG,
  KIND_PART,
  KIND_SNAPSHOT,
  type ObjectKind,
  openObject,
} from './sealed_object.ts';
import { decodeSegment, type SegmentContent } from './segment_codec.ts';
import { decodeParts, type SnapshotParts } from './snapshot_parts.ts';

/** How many objects are prefetched. */
const PREFETCH_OBJECTS = 4;

/** What can be known about an archive without its key. */
export interface ListedArchive {
  readonly objects: readonly ArchiveObject[];
  readonly status: ArchiveStatus | undefined;
  /** The readable copies of each generation's record. */
  readonly records: ReadonlyMap<string, readonly GenerationRecord[]>;
  readonly coverage: Coverage;
}

/** @param prefix The default leaves out the snapshot parts, which are far more numerous. */
export async function readArchive(target: ArchiveTarget, prefix = GENERATIONS): Promise<ListedArchive> {
  // The lease is read first, so that the listing contains everything that it reports.
  const status = await readArchiveStatus(target);
  const objects = await Array.fromAsync(target.list(prefix));
  const records = new Map<string, GenerationRecord[]>();
  for (const generation of new Set(objects.flatMap(({ name }) => generationOfName(name)?.name ?? [])))
    records.set(generation, await readRecords(target, generation));
  return { objects, status, records, coverage: coverageOf(objects, { status, records }) };
}

export class ArchiveReader {
  readonly #target: ArchiveTarget;
  readonly #key: EncryptionKey | undefined;
  readonly #rejectsPlain: boolean;

  /** @param rejectsPlain Whether an unencrypted object counts as damaged: anyone could have written it. */
  constructor(target: ArchiveTarget, key?: EncryptionKey, rejectsPlain = false) {
    this.#rejectsPlain = rejectsPlain;
    this.#target = target;
    this.#key = key;
  }

  async coverage(): Promise<Coverage> {
    return (await readArchive(this.#target)).coverage;
  }

  /** @throws KvError as `planRestore` */
  async plan(moment: RestorePoint = {}): Promise<RestorePlan> {
    return planRestore(await this.coverage(), moment);
  }

  /**
   * Returns the list of parts that make up a snapshot file.
   * @throws KvError CORRUPT, NOT_FOUND
   */
  async parts(snapshot: ArchivedSnapshot): Promise<SnapshotParts> {
    return decodeParts(snapshot, await this.#open(snapshotName(snapshot), KIND_SNAPSHOT));
  }

  /**
   * Streams the snapshot file, including its trailer (docs/internals/formats/snapshot.md).
   * @throws KvError CORRUPT, NOT_FOUND
   */
  async *snapshot(snapshot: ArchivedSnapshot): AsyncGenerator<Uint8Array, void, undefined> {
    const { parts } = await this.parts(snapshot);
    for await (const { result } of prefetchInOrder(parts, PREFETCH_OBJECTS, (part) => this.part(part)))
      yield result;
  }

  /**
   * Fetches a snapshot part and checks its length.
   * @throws KvError CORRUPT, NOT_FOUND
   */
  async part({ name, sizeBytes }: SnapshotParts['parts'][number]): Promise<Uint8Array> {
    const content = await this.#open(name, KIND_PART);
    if (content.length !== sizeBytes) throw damagedObject(name, 'length mismatch');
    return content;
  }

  /** @throws KvError CORRUPT, NOT_FOUND */
  async segment(segment: LogSegment): Promise<SegmentContent> {
    return decodeSegment(segment, await this.#open(segmentName(segment), KIND_LOG));
  }

  /**
   * Yields the entries after the plan's snapshot, in order and without gaps, up to and including the target
   * time. For a target revision it may yield extra entries, and the caller must stop applying at that
   * revision.
   * @throws KvError CORRUPT, NOT_FOUND
   */
  async *entries(plan: RestorePlan): AsyncGenerator<readonly Entry[], void, undefined> {
    const { timeMs } = plan.moment;
    let next = plan.snapshot.index + 1;
    let term = 0;
    const fetched = prefetchInOrder(plan.segments, PREFETCH_OBJECTS, (segment) => this.segment(segment));
    for await (const { item, result } of fetched) {
      const name = segmentName(item);
      if (item.first > next) throw damagedObject(name, `the entries from ${next} on are missing before it`);
      const previousTerm =
        item.first === next ? result.previousTerm : (result.entries[next - 1 - item.first]?.term ?? 0);
      if (term !== 0 && previousTerm !== 0 && previousTerm !== term)
        throw damagedObject(name, `its entries do not follow entry ${next - 1} of term ${term}`);
      const remaining = result.entries.slice(next - item.first);
      const end = timeMs === undefined ? -1 : remaining.findIndex((entry) => entryTimeMs(entry) > timeMs);
      const selected = end < 0 ? remaining : remaining.slice(0, end);
      if (selected.length > 0) yield selected;
      if (end >= 0) return;
      next = Math.max(next, item.last + 1);
      term = remaining.at(-1)?.term ?? term;
    }
  }

  async #open(name: string, kind: ObjectKind): Promise<Uint8Array> {
    const bytes = await this.#target.get(name);
    if (bytes === undefined)
      throw new KvError('NOT_FOUND', `${name} is missing in ${this.#target.displayName}`, {
        details: { file: name },
      });
    const content = await openObject(name, kind, bytes, this.#key);
    if (this.#rejectsPlain && !isEncrypted(bytes))
      throw damagedObject(name, 'it is not encrypted, so the key does not authenticate it');
    return content;
  }
}

/** Returns when a command entry was proposed, on the store's clock. Returns 0 for other kinds of entry. */
export function entryTimeMs(entry: Entry): number {
  return entry.kind === 0 ? new EntryReader(entry.data).timeMs : 0;
}
