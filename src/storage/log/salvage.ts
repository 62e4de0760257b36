/**
 * Recovers the readable entries of a log that may be too corrupt to open, and measures what is lost.
 *
 * The scan resumes at the next valid record after each unreadable stretch, so damage to anything that the
 * caller does not need costs nothing.
 *
 * Invariant: the entries that are kept follow each other without a gap in one history. Readable entries after
 * a missing one are lost too, because their outcome depended on it.
 */
import { KvError } from '../../foundation/errors.ts';
import { ENTRY_NOOP, type Entry, type EntryKind } from '../../raft/types.ts';
import type { Disk } from '../disk/disk.ts';
import { closeAll, expectedEndOf, openSegmentFiles, type SegmentFile } from './recovery/recovery.ts';
import { DurableMark } from './segments/durable_mark.ts';
import {
  HEADER_BYTES,
  KIND_CUT,
  KIND_FIRST_ENTRY,
  KIND_HARD_STATE,
  KIND_LAST_ENTRY,
  RECORD_HEADER_BYTES,
  type RecordHeader,
  recordBytes,
  type SegmentHeader,
} from './segments/format.ts';
import { RecordReader } from './segments/record_reader.ts';

const PAGE_BYTES = 1024 * 1024;
/** The size of a hard state record, and of a no-op with its term's mark. Every command takes more. */
const HARD_STATE_BYTES = recordBytes(8);

export interface SalvagedEntries {
  /** The newest term and commit index that the log records. */
  readonly term: number;
  readonly commit: number;
  /** The log starts after this entry. */
  readonly startIndex: number;
  /** The number of entries that the log is known to have had after the last one kept. */
  readonly lostEntries: number;
  /** Whether the end of the log is unreadable or gone, so that it may have had more. */
  readonly isEndLost: boolean;
}

interface SalvageScanOptions {
  /** The term of the entry at `index`. Entries that follow another entry there are superseded. */
  readonly term?: number;
  /** Receives the lost entries that are still readable. */
  readonly onLost?: (entries: readonly Entry[]) => Promise<void>;
}

/**
 * Passes the consecutive entries after `index` to `onPage`, page by page, without modifying the log.
 * @throws DiskError; KvError UNSUPPORTED_VERSION
 */
export async function salvageEntries(
  disk: Disk,
  path: string,
  index: number,
  onPage: (entries: readonly Entry[]) => Promise<void>,
  { term, onLost }: SalvageScanOptions = {},
): Promise<SalvagedEntries> {
  const { place: mark } = await DurableMark.read(disk, path);
  const all = (await disk.exists(path)) ? await openSegmentFiles(disk, path, 'read') : [];
  try {
    const newer = all.find(({ header }) => header === 'version');
    if (newer !== undefined)
      throw new KvError('UNSUPPORTED_VERSION', `${newer.path} was written in a newer log format`);
    const reset = all.findLastIndex(
      ({ header, name }) => typeof header === 'object' && header.lowestSequence === name.sequence,
    );
    const files = all.slice(Math.max(0, reset));
    const scan = new Scan(index, term, mark?.position ?? 0);
    for (const [at, file] of files.entries()) {
      const markedPosition = mark?.segment === file.name.name ? mark.position - mark.offset : undefined;
      await scan.addSegment(file, expectedEndOf(files, at), markedPosition);
    }
    await readPages(scan.kept, onPage);
    if (onLost !== undefined) await readPages(scan.stranded, onLost);
    return scan.finish();
  } finally {
    await closeAll(all);
  }
}

/** The location of an entry. Without `segment`, a damaged no-op, which holds no write. */
interface Place {
  readonly index: number;
  readonly term: number;
  readonly segment: SegmentFile | undefined;
  readonly offset: number;
}

class Scan {
  readonly kept: Place[] = [];
  readonly stranded: Place[] = [];
  readonly #base: { readonly index: number; readonly term: number | undefined };
  readonly #durablePosition: number;
  #term = 0;
  #commit = 0;
  #startIndex = 0;
  #lastIndex = 0;
  #synced = 0;
  /** The position after the last valid header or record. */
  #end = 0;
  /** Unreadable bytes since the last entry or segment header. */
  #gapBytes = 0;
  /** The last entry kept may have been replaced in an unreadable stretch. */
  #isInDoubt = false;
  /** The log has another entry than the caller at the base index: a snapshot has replaced it. */
  #isSuperseded = false;
  /** An unreadable stretch follows that other entry, and may hold the caller's. */
  #mayHoldBase = false;

  constructor(index: number, term: number | undefined, durablePosition: number) {
    this.#base = { index, term };
    this.#durablePosition = durablePosition;
  }

  async addSegment(segment: SegmentFile, end: number, markedPosition: number | undefined): Promise<void> {
    const { header, file, name } = segment;
    if (typeof header === 'object') this.#addHeader(header);
    else if (markedPosition !== undefined) {
      this.#addGap(Math.max(0, markedPosition - this.#end));
      this.#end = markedPosition + HEADER_BYTES;
    }
    const position = typeof header === 'object' ? header.position : (markedPosition ?? this.#end);
    const reader = new RecordReader(file, name.seed);
    let validEnd = HEADER_BYTES;
    for (let offset = HEADER_BYTES; offset >= 0 && offset < end;) {
      const found = reader.peek(offset) ?? (await reader.at(offset));
      if (found.type !== 'record') {
        // `synced` never decreases, which rules out leftovers of earlier writes.
        const next = await reader.nextValid(offset + 8, this.#synced - 1);
        const durableEnd = next >= 0 ? next : this.#durablePosition - position;
        const sizeBytes = found.type === 'bad' ? this.#sizeIfNextEntry(found.unverified) : 0;
        if (sizeBytes > HARD_STATE_BYTES && offset + sizeBytes <= durableEnd) {
          this.#lastIndex++;
          validEnd = offset + sizeBytes;
          this.#end = position + validEnd;
        }
        offset = next;
        continue;
      }
      this.#addGap(offset - validEnd);
      this.#addRecord(found.header, segment, offset);
      offset += found.sizeBytes;
      validEnd = offset;
      this.#end = position + offset;
    }
  }

  finish(): SalvagedEntries {
    this.#addGap(Math.max(0, this.#durablePosition - this.#end));
    const lastIndex = Math.max(this.#isSuperseded && !this.#mayHoldBase ? 0 : this.#lastIndex, this.#commit);
    return {
      term: this.#term,
      commit: this.#commit,
      startIndex: this.#startIndex,
      lostEntries: Math.max(0, lastIndex - this.#base.index - this.kept.length),
      isEndLost: this.#end === 0 || this.#gapBytes > HARD_STATE_BYTES,
    };
  }

  #addHeader(header: SegmentHeader): void {
    this.#addGap(Math.max(0, header.position - this.#end));
    this.#addDamagedNoop(header.lastIndex, header.lastTerm);
    const last = this.kept.at(-1);
    this.#isInDoubt = last?.index !== header.lastIndex || last.term !== header.lastTerm;
    this.#gapBytes = 0;
    this.#end = header.position + HEADER_BYTES;
    this.#lastIndex = header.lastIndex;
    this.#startIndex = Math.max(this.#startIndex, header.startIndex);
    this.#term = Math.max(this.#term, header.term);
    this.#commit = Math.max(this.#commit, header.commit);
  }

  #addGap(bytes: number): void {
    if (bytes === 0) return;
    this.#gapBytes += bytes;
    this.#mayHoldBase = this.#isSuperseded;
    const isCommitted = this.#commit >= this.#base.index + this.kept.length;
    if (this.#gapBytes > HARD_STATE_BYTES && !isCommitted) this.#isInDoubt = true;
  }

  /** Returns the size of a damaged record whose header names the next entry, otherwise 0. */
  #sizeIfNextEntry(header: RecordHeader | undefined): number {
    if (header === undefined || header.kind > KIND_LAST_ENTRY || this.#gapBytes > 0) return 0;
    return header.index === this.#lastIndex + 1 ? recordBytes(header.length) : 0;
  }

  /** Adds the entry at `index` if it is the next one, and only a no-op fits into the gap. */
  #addDamagedNoop(index: number, term: number): void {
    if (index === this.#lastIndex + 1 && [RECORD_HEADER_BYTES, HARD_STATE_BYTES].includes(this.#gapBytes))
      this.#addEntry({
        index,
        term: index > this.#base.index ? term : (this.#base.term ?? term),
        segment: undefined,
        offset: 0,
      });
  }

  #addRecord({ kind, index, term, synced }: RecordHeader, segment: SegmentFile, offset: number): void {
    this.#synced = Math.max(this.#synced, synced);
    this.#term = Math.max(this.#term, term);
    if (kind <= KIND_LAST_ENTRY) {
      this.#addDamagedNoop(index - 1, term);
      // A term begins with a no-op. If the gap hides that, it has replaced the last entry kept.
      if (this.#gapBytes > 0 && kind !== KIND_FIRST_ENTRY + ENTRY_NOOP) this.#isInDoubt = true;
      this.#addEntry({ index, term, segment, offset });
    } else if (kind === KIND_HARD_STATE) this.#commit = Math.max(this.#commit, index);
    else if (kind === KIND_CUT) this.#startIndex = Math.max(this.#startIndex, index);
  }

  #addEntry(place: Place): void {
    const { index, term } = place;
    const base = this.#base;
    for (const places of [this.kept, this.stranded])
      while (places.length > 0 && places.at(-1)!.index >= index) places.pop();
    if (term === base.term) this.#isSuperseded = false;
    if (index <= base.index) this.#isSuperseded = index === base.index && term !== (base.term ?? term);
    else if (!this.#isSuperseded) {
      const next = base.index + this.kept.length + 1;
      // Two entries of one term are from one leader, so nothing has replaced the first.
      const follows = !this.#isInDoubt || (this.kept.at(-1)?.term ?? term) === term;
      (follows && index === next ? this.kept : this.stranded).push(place);
    }
    this.#lastIndex = index;
    this.#gapBytes = 0;
    this.#isInDoubt = false;
  }
}

async function readPages(
  places: readonly Place[],
  onPage: (entries: readonly Entry[]) => Promise<void>,
): Promise<void> {
  let current: { readonly segment: SegmentFile; readonly reader: RecordReader } | undefined;
  let page: Entry[] = [];
  let pageBytes = 0;
  for (const { index, term, segment, offset } of places) {
    if (segment === undefined) {
      page.push({ index, term, kind: ENTRY_NOOP, data: new Uint8Array(0) });
      continue;
    }
    if (current?.segment !== segment)
      current = { segment, reader: new RecordReader(segment.file, segment.name.seed) };
    const found = current.reader.peek(offset) ?? (await current.reader.at(offset));
    if (found.type !== 'record')
      throw new KvError(
        'CORRUPT',
        `${segment.path} at offset ${offset}: entry ${index} changed on disk during the salvage`,
      );
    page.push({ index, term, kind: (found.header.kind - KIND_FIRST_ENTRY) as EntryKind, data: found.data });
    pageBytes += found.sizeBytes;
    if (pageBytes < PAGE_BYTES) continue;
    await onPage(page);
    [page, pageBytes] = [[], 0];
  }
  if (page.length > 0) await onPage(page);
}
