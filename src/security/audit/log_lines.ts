/**
 * Streams the lines of all files of an audit log.
 *
 * Invariants:
 * - Memory use is bounded by one chunk plus one line, regardless of the log's size.
 * - An overlong line is yielded as fragments that are not valid records.
 */
import { join } from 'node:path';
import type { Disk } from '../../storage/disk/disk.ts';
import { MAX_LINE_BYTES } from './chain.ts';
import { fileName, listFileNumbers } from './log_files.ts';

const CHUNK_BYTES = 256 * 1024;
const LINE_END = 0x0a;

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
  const file = await disk.open(join(directory, name), 'read');
  try {
    let rest = Buffer.alloc(0);
    let line = 0;
    for (let offset = 0; ; ) {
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
