/**
 * Runs an export to a file or to standard output.
 *
 * Invariant: a file gets its name only when it is complete and on the disk.
 */
import { rmSync } from 'node:fs';
import { open, rename, rm, writeFile } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { pipeline } from 'node:stream';
import { createGzip } from 'node:zlib';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../real_ports.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { exportText } from '../../transfer/export_text.ts';
import { FORMATS, type Format, formatOfName } from '../../transfer/formats.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { parseKey } from '../keys/key_syntax.ts';
import { note, print, printJson, progressReporter } from '../terminal/output.ts';
import { fileToReplace, inheritAccess, newDraftOf } from '../terminal/replaced_file.ts';
import { endCommand, onSignals } from '../terminal/signals.ts';

export interface ExportFlags {
  readonly format?: Format;
  readonly gzip?: boolean;
  readonly prefix?: string;
  readonly tuple?: boolean;
  readonly leased?: boolean;
}

const OTHER_FORMATS = /\.(xlsx?|ods|xml|ya?ml|sql|parquet|zip|zst|xz|bz2)$/i;

type Pieces = AsyncIterable<string | Uint8Array>;

export async function runExport(
  globals: GlobalOptions,
  file: string | undefined,
  flags: ExportFlags,
): Promise<void> {
  const { format = formatOfName(file) ?? 'jsonl', gzip = /\.gz$/i.test(file ?? ''), leased } = flags;
  if (flags.tuple && flags.prefix === undefined) throw invalidArgument('--tuple requires --prefix');
  if (flags.format === undefined && OTHER_FORMATS.test(file ?? ''))
    throw invalidArgument(`an export cannot have the format of ${file}; allowed: .${FORMATS.join(', .')}`);
  if (file === '') throw invalidArgument('the name of the file is empty');
  if (file === undefined && globals.json)
    throw invalidArgument('--json prints a summary, so it needs a file; for JSON data use --format json');
  if (file === undefined && gzip && process.stdout.isTTY)
    throw invalidArgument('--gzip needs a file or a pipe, not a terminal');
  const prefix = flags.prefix === undefined ? undefined : parseKey(flags.prefix, flags);
  const counts = { revision: 0, records: 0, leased: 0 };
  const report = progressReporter(realPorts().clock, () => `${counts.records} records so far`);
  await withStore(globals, (store) => {
    async function* text(): Pieces {
      for await (const piece of exportText(store, { format, prefix, leased }, counts)) {
        yield piece;
        if (!globals.json) report();
      }
    }
    async function* compressed(): Pieces {
      // A failure also destroys the last stream, whose iteration throws it.
      yield* pipeline(text, createGzip(), () => undefined);
    }
    const pieces = gzip ? compressed() : text();
    return file === undefined ? writeOutput(pieces) : replaceFile(file, pieces);
  });
  if (globals.json) return printJson({ file: resolve(file!), ...counts });
  const say = file === undefined ? note : print;
  say(`exported ${counts.records} records at revision ${counts.revision}`);
  if (counts.leased > 0) say(`left out ${counts.leased} keys with a lease; --leased exports them without it`);
}

/** The program handles the errors of standard output. */
async function writeOutput(pieces: Pieces): Promise<void> {
  for await (const piece of pieces) await new Promise((done) => process.stdout.write(piece, done));
}

/** @throws KvError INVALID_ARGUMENT, NO_SPACE, STORAGE_FAILED, or that of `pieces` */
async function replaceFile(file: string, pieces: Pieces): Promise<void> {
  let draft: string | undefined;
  const stopListening = onSignals((signal) => {
    if (draft !== undefined) rmSync(draft, { force: true });
    note(`interrupted: ${file} was not written`);
    endCommand(signal);
  });
  try {
    const target = fileToReplace(resolve(file));
    const path = newDraftOf(target, realPorts());
    const handle = await open(path, 'wx', 0o600);
    draft = path;
    try {
      await writeFile(handle, pieces);
      await handle.sync();
    } finally {
      await handle.close();
    }
    inheritAccess(draft, target, 0o666);
    await rename(draft, target);
    await new NodeDisk().syncDirectory(dirname(target));
  } catch (error) {
    if (draft !== undefined) await rm(draft, { force: true });
    const { code, syscall, message } = error as NodeJS.ErrnoException;
    if (syscall === undefined) throw error;
    const problem = `cannot write ${file}: ${message.split(',')[0]}`;
    throw new KvError(code === 'ENOSPC' ? 'NO_SPACE' : 'STORAGE_FAILED', problem, { cause: error });
  } finally {
    stopListening();
  }
}
