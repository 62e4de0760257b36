/**
 * Replays a log and distinguishes a torn tail, which is truncated, from corruption, which is rejected.
 *
 * Records are accepted up to the first invalid position P. Recovery then searches past P for a valid header
 * or record whose `synced` exceeds P. That proves that P was once durable, so acknowledged data may be lost
 * (CORRUPT). Without such proof, the rest counts as never acknowledged. Valid records after P prove nothing
 * on their own, because sectors of unsynced writes can reach the disk out of order.
 *
 * The durable position is also stored outside the log (durable_mark.ts), and is the same proof for any P
 * below it. It also exposes a log that ends cleanly but too early, because the newest file is missing or was
 * truncated between records.
 *
 * Repair makes each step durable before the next:
 * - Remove the segments after the truncation point, newest first.
 * - Remove the segments before the log's start, oldest first.
 * - Zero the tail.
 * - Rewrite and sync the bytes that no `synced` covers. After a failed fsync in a previous process, the page
 *   cache may hold them as clean although they never reached the disk.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { HardState } from '../../../raft/types.ts';
import type { Disk, DiskFile } from '../../disk/disk.ts';
import type { DurablePosition } from '../segments/durable_mark.ts';
import {
  decodeHeader,
  HEADER_BYTES,
  type HeaderProblem,
  KIND_CLOSE,
  KIND_CUT,
  KIND_HARD_STATE,
  KIND_LAST_ENTRY,
  parseSegmentName,
  type RecordHeader,
  readU64,
  type SegmentHeader,
  type SegmentName,
} from '../segments/format.ts';
import { RecordReader } from '../segments/record_reader.ts';
import { EntryPositions, Segment, TermRuns } from '../segments/segment.ts';

const COPY_BYTES = 1024 * 1024;

export interface SegmentFile {
  readonly name: SegmentName;
  readonly path: string;
  readonly file: DiskFile;
  readonly header: SegmentHeader | HeaderProblem;
}

/** An invalid spot in the log: at `offset` in the file with index `at`, which is log `position`. */
interface Anomaly {
  readonly at: number;
  readonly offset: number;
  readonly position: number;
  readonly problem: string;
}

interface LogImage {
  readonly replay: Replay;
  readonly files: readonly SegmentFile[];
  /** The valid segments, oldest first. Empty if no log exists yet. */
  readonly segments: Segment[];
  /** Files that a reset superseded, oldest first. */
  readonly superseded: readonly SegmentFile[];
  /** Files after the truncation point, oldest first. */
  readonly beyond: readonly SegmentFile[];
  /** Set if the log ends in a torn write. */
  readonly torn: { readonly path: string; readonly offset: number; readonly problem: string } | undefined;
  /** True if nonzero bytes follow the last record of the last segment. */
  readonly dirtyTail: boolean;
}

export function corruptLogError(path: string, offset: number, problem: string): KvError {
  return new KvError('CORRUPT', `${path} at offset ${offset}: ${problem}`, {
    details: { file: path, offset, problem },
  });
}

/** Opens all segments in the directory in sequence order and reads their headers. */
export async function openSegmentFiles(
  disk: Disk,
  path: string,
  mode: 'read' | 'open',
): Promise<SegmentFile[]> {
  const files: SegmentFile[] = [];
  try {
    for (const entry of await disk.list(path)) {
      const name = parseSegmentName(entry);
      if (name === undefined) continue;
      const filePath = `${path}/${entry}`;
      const file = await disk.open(filePath, mode);
      const bytes = new Uint8Array(HEADER_BYTES);
      files.push({ name, path: filePath, file, header: 'blank' });
      const count = await file.read(bytes, 0);
      const header = decodeHeader(bytes.subarray(0, count), name.seed);
      files[files.length - 1] = { name, path: filePath, file, header };
    }
  } catch (error) {
    await closeAll(files);
    throw error;
  }
  return files;
}

export async function closeAll(files: readonly SegmentFile[]): Promise<void> {
  for (const { file } of files) await file.close();
}

function isHeader(header: SegmentHeader | HeaderProblem | undefined): header is SegmentHeader {
  return typeof header === 'object';
}

/** Returns the offset at which the next header says that a segment ends. Stale records may follow it. */
export function expectedEndOf(files: readonly SegmentFile[], at: number): number {
  const [header, next] = [files[at]?.header, files[at + 1]?.header];
  return isHeader(header) && isHeader(next) ? next.position - header.position : Number.POSITIVE_INFINITY;
}

/**
 * Reads the log in `path` without modifying it. `durable` is the last position known to be durable. The files
 * stay open, even after an error.
 * @throws KvError CORRUPT or UNSUPPORTED_VERSION.
 */
export async function readLog(
  all: readonly SegmentFile[],
  path: string,
  durable: DurablePosition | undefined,
): Promise<LogImage> {
  for (const { header, path } of all) {
    if (header === 'version') {
      throw new KvError('UNSUPPORTED_VERSION', `${path} was written in a newer log format`, {
        details: { file: path },
      });
    }
  }
  // The segment written by a reset starts the log. All older ones are ignored, even if damaged.
  const first = Math.max(
    0,
    all.findLastIndex(({ header, name }) => isHeader(header) && header.lowestSequence === name.sequence),
  );
  const superseded = all.slice(0, first);
  const files = all.slice(first);
  const scan = new LogScan(files);
  const anomaly = await scan.run();
  const { segments, replay } = scan;
  const end = anomaly?.position ?? segments.at(-1)?.endPosition ?? 0;
  if (durable !== undefined && end < durable.position) {
    throw lostTailError(
      all,
      path,
      durable,
      segments.at(-1),
      anomaly && { ...anomaly, file: files[anomaly.at]! },
    );
  }
  if (anomaly !== undefined && (await scan.wasDurable(anomaly))) {
    throw corruptLogError(files[anomaly.at]!.path, anomaly.offset, anomaly.problem);
  }
  if (segments.length > 0) checkStart(files[0]!, replay);
  const beyond = files.slice(segments.length);
  const last = segments.at(-1);
  const dirtyTail =
    last !== undefined && !(await new RecordReader(last.file, last.seed).isBlankFrom(last.end));
  let torn: LogImage['torn'];
  if (anomaly !== undefined && !(anomaly.offset === 0 && files[anomaly.at]!.header === 'blank')) {
    torn = { path: files[anomaly.at]!.path, offset: anomaly.offset, problem: anomaly.problem };
  } else if (dirtyTail && last !== undefined) {
    torn = { path: last.file.path, offset: last.end, problem: 'unexpected bytes after the last record' };
  }
  return { replay, files: all, segments, superseded, beyond, torn, dirtyTail };
}

/** Builds the error for a log that ends, in segment `last`, before its durable position. */
function lostTailError(
  all: readonly SegmentFile[],
  path: string,
  { position, segment, offset }: DurablePosition,
  last: Segment | undefined,
  anomaly: (Anomaly & { readonly file: SegmentFile }) | undefined,
): KvError {
  if (all.every(({ name }) => name.name !== segment)) {
    return corruptLogError(
      `${path}/${segment}`,
      0,
      `the log segment is missing; it held ${offset} synced bytes`,
    );
  }
  // If the anomaly is an unused file after the durable end, the lost data was in the previous file.
  const isUnusedFile = anomaly?.offset === 0 && anomaly.file.name.name > segment;
  if (anomaly !== undefined && !isUnusedFile) {
    return corruptLogError(anomaly.file.path, anomaly.offset, anomaly.problem);
  }
  const missing = position - (last?.endPosition ?? 0);
  const problem = `log truncated: ${missing} synced bytes are missing after this offset`;
  return corruptLogError(last?.file.path ?? `${path}/${segment}`, last?.end ?? 0, problem);
}

function checkStart(first: SegmentFile, replay: Replay): void {
  if (first.name.sequence > replay.lowestSequence) {
    throw corruptLogError(first.path, 0, `the preceding log segment ${replay.lowestSequence} is missing`);
  }
  if (!replay.finish()) {
    throw corruptLogError(first.path, 0, `entries after ${replay.startIndex} are missing`);
  }
}

/** One sequential pass over consecutive segments. */
class LogScan {
  readonly replay = new Replay();
  readonly segments: Segment[] = [];
  readonly #files: readonly SegmentFile[];

  constructor(files: readonly SegmentFile[]) {
    this.#files = files;
  }

  /** Replays records up to the first anomaly and returns it, if any. */
  async run(): Promise<Anomaly | undefined> {
    for (let at = 0; at < this.#files.length; at++) {
      const anomaly = this.#replayHeader(at) ?? (await this.#replayRecords(at));
      if (anomaly !== undefined) return anomaly;
    }
    return undefined;
  }

  #replayHeader(at: number): Anomaly | undefined {
    const { name, file, header } = this.#files[at]!;
    const before = this.segments.at(-1);
    const position = before?.endPosition ?? 0;
    if (!isHeader(header)) return { at, offset: 0, position, problem: `${header} segment header` };
    if (before === undefined) {
      this.replay.begin(header);
    } else {
      if (header.position !== position || name.sequence !== before.sequence + 1) {
        return {
          at: at - 1,
          offset: before.end,
          position,
          problem: 'log records or a segment are missing after this offset',
        };
      }
      const problem = this.replay.next(header);
      if (problem !== undefined) return { at, offset: 0, position, problem };
    }
    this.segments.push(new Segment(name, file, header.position, HEADER_BYTES, file.sizeBytes()));
    return undefined;
  }

  async #replayRecords(at: number): Promise<Anomaly | undefined> {
    const segment = this.segments.at(-1)!;
    const expectedEnd = expectedEndOf(this.#files, at);
    const reader = new RecordReader(segment.file, segment.seed);
    while (segment.end < expectedEnd) {
      const offset = segment.end;
      const position = segment.position + offset;
      const found = reader.peek(offset) ?? (await reader.at(offset));
      if (found.type === 'blank') {
        // Zeros are a clean end only if the next header agrees or, in the last file, the whole tail is zero.
        if (Number.isFinite(expectedEnd)) return { at, offset, position, problem: 'log records are missing' };
        if (await reader.isBlankFrom(offset)) return undefined;
        if (at + 1 < this.#files.length) return undefined;
        return { at, offset, position, problem: 'unexpected bytes after the last record' };
      }
      if (found.type === 'bad') return { at, offset, position, problem: found.problem };
      const problem = this.replay.record(found.header, found.data, position);
      if (problem !== undefined) return { at, offset, position, problem };
      segment.end += found.sizeBytes;
    }
    return undefined;
  }

  /** Returns true if a valid header or record after the anomaly proves that its position was durable. */
  async wasDurable(anomaly: Anomaly): Promise<boolean> {
    const { at, offset, position } = anomaly;
    const first = this.#files[at]!;
    // If the oldest file has no valid header, only segment 1 can be an interrupted creation.
    if (at === 0 && offset === 0 && first.name.sequence !== 1) return true;
    const from = offset === 0 && at > 0 ? at - 1 : at;
    for (let i = from; i < this.#files.length; i++) {
      const { name, file, header } = this.#files[i]!;
      if (isHeader(header) && header.synced > position) return true;
      const startAt = i > at ? 0 : i < at ? (this.segments.at(-1)?.end ?? 0) : offset;
      if ((await new RecordReader(file, name.seed).nextValid(startAt, position)) >= 0) return true;
    }
    return false;
  }
}

/** Performs the repairs that `readLog` identified. */
export async function repairLog(disk: Disk, path: string, image: LogImage): Promise<void> {
  const { replay, segments, superseded, beyond } = image;
  const obsolete = segments.filter((segment) => segment.sequence < replay.lowestSequence);
  for (const { path: name, file } of [...beyond].reverse()) await removeFile(disk, path, name, file);
  for (const { path: name, file } of superseded) await removeFile(disk, path, name, file);
  for (const { file } of obsolete) await removeFile(disk, path, file.path, file);
  segments.splice(0, obsolete.length);
  const last = segments.at(-1);
  if (last === undefined) return;
  if (image.dirtyTail) await zeroTail(last);
  for (const segment of segments) {
    if (segment.endPosition <= replay.synced && !(segment === last && image.dirtyTail)) continue;
    await rewrite(segment, Math.max(0, replay.synced - segment.position));
    await segment.file.sync();
  }
}

/** Removes one file durably, so that a crash between removals leaves no gap in the log. */
export async function removeFile(disk: Disk, directory: string, path: string, file: DiskFile): Promise<void> {
  await file.close();
  await disk.remove(path);
  await disk.syncDirectory(directory);
}

async function zeroTail(segment: Segment): Promise<void> {
  const zeros = new Uint8Array(COPY_BYTES);
  for (let at = segment.end; at < segment.allocatedEnd; at += COPY_BYTES) {
    await segment.file.write([zeros.subarray(0, Math.min(COPY_BYTES, segment.allocatedEnd - at))], at);
  }
  await segment.file.sync();
}

async function rewrite(segment: Segment, from: number): Promise<void> {
  const buffer = new Uint8Array(COPY_BYTES);
  for (let at = from; at < segment.end; at += COPY_BYTES) {
    const bytes = buffer.subarray(0, Math.min(COPY_BYTES, segment.end - at));
    const count = await segment.file.read(bytes, at);
    await segment.file.write([bytes.subarray(0, count)], at);
  }
}

/**
 * Rebuilds the log's state from its records: the live entries, the hard state and the start of the log.
 *
 * An entry at or below the last index replaces all entries from that index on. Truncation is thus append-only
 * and never done in place.
 */
export class Replay {
  readonly positions = new EntryPositions();
  readonly terms = new TermRuns();
  startIndex = 0;
  startTerm = 0;
  lastIndex = 0;
  lastTerm = 0;
  lowestSequence = 1;
  hardState: HardState = { term: 0, vote: 0, commit: 0 };
  /** The largest `synced` seen. */
  synced = 0;
  /** True if the last record marks a clean close. */
  closed = false;

  /** Initializes the state from the oldest segment's header. */
  begin(header: SegmentHeader): void {
    this.positions.reset(header.lastIndex + 1);
    this.startIndex = header.startIndex;
    this.startTerm = header.startTerm;
    this.lastIndex = header.lastIndex;
    this.lastTerm = header.lastTerm;
    this.#applyHeader(header);
  }

  /** Applies the next segment's header. Returns a problem description if it contradicts earlier segments. */
  next(header: SegmentHeader): string | undefined {
    if (header.lastIndex !== this.lastIndex || header.lastTerm !== this.lastTerm) {
      return `segment out of sequence: it begins after entry ${header.lastIndex}, but the previous segment ends at entry ${this.lastIndex}`;
    }
    if (header.startIndex > this.startIndex) {
      this.startIndex = header.startIndex;
      this.startTerm = header.startTerm;
    }
    this.#applyHeader(header);
    return undefined;
  }

  #applyHeader(header: SegmentHeader): void {
    this.lowestSequence = Math.max(this.lowestSequence, header.lowestSequence);
    this.hardState = { term: header.term, vote: header.vote, commit: header.commit };
    this.synced = Math.max(this.synced, header.synced);
    this.closed = false;
  }

  /** Applies a record with a valid checksum. Returns a problem description if it is inconsistent. */
  record(header: RecordHeader, data: Uint8Array, position: number): string | undefined {
    this.synced = Math.max(this.synced, header.synced);
    this.closed = header.kind === KIND_CLOSE;
    if (header.kind <= KIND_LAST_ENTRY) return this.#entry(header, position);
    if (header.kind !== KIND_HARD_STATE && header.kind !== KIND_CUT) return undefined;
    if (data.byteLength !== 8) return 'invalid length of a hard state or truncation record';
    const value = readU64(new DataView(data.buffer, data.byteOffset, 8), 0);
    if (header.kind === KIND_HARD_STATE) {
      if (header.term < this.hardState.term) return 'the term decreases in a hard state record';
      this.hardState = { term: header.term, vote: value, commit: header.index };
      return undefined;
    }
    if (header.index < this.startIndex || header.index > this.lastIndex)
      return 'the index of a truncation record is outside the log';
    this.startIndex = header.index;
    this.startTerm = header.term;
    this.lowestSequence = Math.max(this.lowestSequence, value);
    return undefined;
  }

  #entry(header: RecordHeader, position: number): string | undefined {
    const { index, term } = header;
    if (index <= this.startIndex || index > this.lastIndex + 1) {
      return `entry ${index} follows entry ${this.lastIndex}: out of sequence`;
    }
    const known = index === this.lastIndex + 1 || index > this.positions.first;
    const before = index === this.lastIndex + 1 ? this.lastTerm : known ? this.terms.at(index - 1) : 0;
    if (term < before) return `entry ${index} has a lower term than the previous entry`;
    this.positions.truncate(index);
    this.terms.truncate(index);
    this.positions.push(position, header.length);
    this.terms.push(index, term);
    this.lastIndex = index;
    this.lastTerm = term;
    return undefined;
  }

  /** Drops the entries before the log's start. Returns false if entries after the start are missing. */
  finish(): boolean {
    if (this.lastIndex === this.startIndex) {
      this.positions.reset(this.startIndex + 1);
      this.terms.clear();
      return true;
    }
    if (this.positions.first > this.startIndex + 1 || this.positions.next !== this.lastIndex + 1)
      return false;
    this.positions.dropBefore(this.startIndex + 1);
    this.terms.dropBefore(this.startIndex + 1);
    return true;
  }
}
