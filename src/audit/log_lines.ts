/**
 * The lines of an audit log, over all its files, read piece by piece.
 *
 * Invariant: memory for one piece and one line is all it takes, whatever the size of the log; what is longer than a line may be comes as lines that are no records.
 */
import { join } from 'node:path';
import type { Disk } from '../storage/disk/disk.ts';
import { MAX_LINE_BYTES } from './chain.ts';
import { fileName, filesIn } from './log_files.ts';

const PIECE_BYTES = 256 * 1024;
const LINE_END = 0x0a;

export interface LogLine {
  readonly file: string;
  /** From 1. */
  readonly line: number;
  /** Without its end. Good until the next piece is asked for. */
  readonly bytes: Buffer;
  /** False: the file ends within it. */
  readonly isWhole: boolean;
}

/** Many at a time: waiting for each would take longer than checking it. @throws DiskError */
export async function* logLines(disk: Disk, directory: string): AsyncGenerator<readonly LogLine[]> {
  for (const number of await filesIn(disk, directory)) yield* linesOf(disk, directory, fileName(number));
}

async function* linesOf(disk: Disk, directory: string, name: string): AsyncGenerator<readonly LogLine[]> {
  const file = await disk.open(join(directory, name), 'read');
  try {
    let rest = Buffer.alloc(0);
    let line = 0;
    for (let offset = 0; ; ) {
      const piece = Buffer.alloc(PIECE_BYTES);
      const count = await file.read(piece, offset);
      offset += count;
      const bytes = Buffer.concat([rest, piece.subarray(0, count)]);
      const lines: LogLine[] = [];
      let at = 0;
      for (let end = bytes.indexOf(LINE_END); end >= 0; end = bytes.indexOf(LINE_END, at)) {
        lines.push({ file: name, line: ++line, bytes: bytes.subarray(at, end), isWhole: true });
        at = end + 1;
      }
      rest = bytes.subarray(at);
      if (rest.length > 0 && (count === 0 || rest.length > MAX_LINE_BYTES)) {
        lines.push({ file: name, line: ++line, bytes: rest, isWhole: false });
        rest = Buffer.alloc(0);
      }
      if (lines.length > 0) yield lines;
      if (count === 0) return;
    }
  } finally {
    await file.close();
  }
}
