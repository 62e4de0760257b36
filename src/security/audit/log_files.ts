/**
 * Lists the files of an audit log (`audit-001.jsonl`, `audit-002.jsonl`, ...), reads their first and last
 * records, and streams their lines.
 *
 * Invariants:
 * - Memory use is bounded by one chunk plus one line, regardless of the log's size.
 * - An overlong line is yielded as fragments that are not valid records.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { type ChainedRecord, MAX_LINE_BYTES, parseRecord } from './chain.ts';

const FILE_NAME_PATTERN = /^audit-(\d{3,9})\.jsonl$/;
const LINE_END = 0x0a;
/** Far larger than any torn tail that a crash can leave. */
const MAX_TORN_BYTES = 256 * 1024 * 1024;

export const fileName = (number: number): string => `audit-${String(number).padStart(3, '0')}.jsonl`;

/**
 * Returns the numbers of the log files in ascending order.
 * @throws DiskError
 */
export async function listFileNumbers(disk: Disk, directory: string): Promise<number[]> {
  return (await disk.list(directory))
    .flatMap((name) => FILE_NAME_PATTERN.exec(name)?.[1] ?? [])
    .map(Number)
    .sort((a, b) => a - b);
}

export interface LogFile {
  readonly number: number;
  readonly sizeBytes: number;
  /** The sequence number of the file's first record. */
  readonly sequence: number;
  readonly timeMs: number;
}

/**
 * Reads a file's first record. Returns undefined if a crash left it incomplete. If the first line is not a
 * record, the sequence and time are 0.
 * @throws DiskError
 */
export async function readFirstRecord(
  disk: Disk,
  path: string,
  number: number,
): Promise<LogFile | undefined> {
  const file = await disk.open(path, 'read');
  try {
    const sizeBytes = file.sizeBytes();
    const bytes = Buffer.alloc(Math.min(sizeBytes, MAX_LINE_BYTES));
    await file.read(bytes, 0);
    const lineEnd = bytes.indexOf(LINE_END);
    if (lineEnd < 0 && sizeBytes < MAX_LINE_BYTES) return undefined;
    const line = bytes.subarray(0, lineEnd);
    const sequence = parseRecord(line)?.sequence;
    const time = /"time":"([^"]+)"/.exec(line.toString('latin1'))?.[1];
    if (sequence === undefined || time === undefined) return { number, sizeBytes, sequence: 0, timeMs: 0 };
    return { number, sizeBytes, sequence, timeMs: Date.parse(time) };
  } finally {
    await file.close();
  }
}

export interface LogTail {
  /** The last complete record, or undefined if there is none. */
  readonly record: ChainedRecord | undefined;
  /** The offset where that record ends. Any later bytes are a torn tail. */
  readonly endBytes: number;
  readonly torn: Buffer;
}

/** @throws DiskError, KvError CORRUPT */
export async function readTail(disk: Disk, path: string): Promise<LogTail> {
  const file = await disk.open(path, 'read');
  try {
    const sizeBytes = file.sizeBytes();
    for (let length = 2 * MAX_LINE_BYTES; ; length *= 4) {
      const from = Math.max(0, sizeBytes - length);
      const bytes = Buffer.alloc(sizeBytes - from);
      await file.read(bytes, from);
      const end = endOfLastRecord(bytes, from === 0);
      if (end !== undefined)
        return { record: end.record, endBytes: from + end.at, torn: bytes.subarray(end.at) };
      if (from === 0) return { record: undefined, endBytes: 0, torn: bytes };
      if (length > MAX_TORN_BYTES)
        throw new KvError(
          'CORRUPT',
          `${path} does not end with a valid audit record: move its directory elsewhere`,
          {
            details: { reason: 'foreignAuditLog' },
          },
        );
    }
  } finally {
    await file.close();
  }
}

/** @param atLineStart True if `bytes` begins at the start of a line. */
function endOfLastRecord(
  bytes: Buffer,
  atLineStart: boolean,
): { readonly record: ChainedRecord; readonly at: number } | undefined {
  let end = bytes.lastIndexOf(LINE_END);
  while (end > 0) {
    const before = bytes.lastIndexOf(LINE_END, end - 1);
    if (before < 0 && !atLineStart) return undefined;
    const record = parseRecord(bytes.subarray(before + 1, end));
    if (record !== undefined) return { record, at: end + 1 };
    end = before;
  }
  return undefined;
}

/**
 * Returns the newest record in a log directory.
 * @throws DiskError, KvError NOT_FOUND, CORRUPT
 */
export async function readHead(disk: Disk, directory: string): Promise<ChainedRecord> {
  for (const number of (await listFileNumbers(disk, directory)).reverse()) {
    const { record } = await readTail(disk, `${directory}/${fileName(number)}`);
    if (record !== undefined) return record;
  }
  throw new KvError('NOT_FOUND', `there is no audit log in ${directory}`);
}

const CHUNK_BYTES = 256 * 1024;

export interface LogLine {
  readonly file: string;
  /** The 1-based line number. */
  readonly line: number;
  /** The line without its LF. Valid until the next chunk is read. */
  readonly bytes: Buffer;
  /** False if the line has no LF, because the file ends or the line is too long. */
  readonly isComplete: boolean;
}

/**
 * Yields lines in batches, because awaiting each line would cost more than verifying it.
 * @throws DiskError
 */
export async function* logLines(disk: Disk, directory: string): AsyncGenerator<readonly LogLine[]> {
  for (const number of await listFileNumbers(disk, directory))
    yield* linesOf(disk, directory, fileName(number));
}

async function* linesOf(disk: Disk, directory: string, name: string): AsyncGenerator<readonly LogLine[]> {
  const file = await disk.open(`${directory}/${name}`, 'read');
  try {
    let rest = Buffer.alloc(0);
    let line = 0;
    for (let offset = 0; ;) {
      const chunk = Buffer.alloc(CHUNK_BYTES);
      const count = await file.read(chunk, offset);
      offset += count;
      const bytes = Buffer.concat([rest, chunk.subarray(0, count)]);
      const lines: LogLine[] = [];
      let at = 0;
      for (let end = bytes.indexOf(LINE_END); end >= 0; end = bytes.indexOf(LINE_END, at)) {
        lines.push({ file: name, line: ++line, bytes: bytes.subarray(at, end), isComplete: true });
        at = end + 1;
      }
      rest = bytes.subarray(at);
      if (rest.length > 0 && (count === 0 || rest.length > MAX_LINE_BYTES)) {
        lines.push({ file: name, line: ++line, bytes: rest, isComplete: false });
        rest = Buffer.alloc(0);
      }
      if (lines.length > 0) yield lines;
      if (count === 0) return;
    }
  } finally {
    await file.close();
  }
}
