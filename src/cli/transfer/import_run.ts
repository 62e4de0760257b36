/**
 * Runs an import from any source: connects, reports progress, and says what was done.
 *
 * Invariants:
 * - An import that stops early says how far it came, and has a status other than 0.
 * - No store is created for a source whose first records cannot be read, or in a dry run.
 */
import { flatKey, keyText, storedPrefixOf } from '../../client/requests/key_range.ts';
import { encodeTuple, isTuple } from '../../client/requests/tuples.ts';
import type { Store } from '../../client/types/store_types.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { fileTime } from '../../transfer/file_time.ts';
import type { KeyColumns } from '../../transfer/record_parser.ts';
import { RecordWriter, type WriteCounts, type WriteOptions } from '../../transfer/record_writer.ts';
import type { RecordSource, TransferRecord } from '../../transfer/records.ts';
import { MAX_SEEN_KEYS } from '../../transfer/seen_keys.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { type KeyFlags, keyIn } from '../keys/key_syntax.ts';
import { noteRefusals, refusalsJson } from '../refused_records.ts';
import { EXIT_FAILED, note, print, printJson, progressReporter } from '../terminal/output.ts';
import { onSignals, signalExitStatus } from '../terminal/signals.ts';

export interface WriteFlags extends KeyFlags {
  /** Absent for a file, whose records keep their order and have their expiry by `fileTime`. */
  readonly from?: string;
  readonly prefix?: string;
  readonly collection?: string | undefined;
  readonly keyColumn?: KeyColumns | undefined;
  readonly overwrite?: boolean;
  readonly dryRun?: boolean;
  readonly skip?: string;
}

/** These come again unless the source or the command changes. */
const LASTING_ERRORS = [
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'VALUE_TOO_LARGE',
  'PERMISSION_DENIED',
  'NO_SPACE',
  'QUOTA_EXCEEDED',
];

type Ending = 'complete' | 'interrupted' | 'failed';
type Groups = AsyncIterable<readonly TransferRecord[]>;

export async function runImport(
  globals: GlobalOptions,
  source: RecordSource,
  flags: WriteFlags,
): Promise<void> {
  const { overwrite, dryRun } = flags;
  const skip = flags.skip === undefined ? 0 : positiveInteger('--skip', flags.skip, 0);
  const onProgress = progressReporter(
    realPorts().clock,
    ({ records }: WriteCounts) => `${records} records done`,
  );
  const stop = new AbortController();
  const iterator = source.read(stop.signal)[Symbol.asyncIterator]();
  // A read from a named pipe cannot be cancelled, so an interruption must not wait for it.
  const nextGroup = (): ReturnType<typeof iterator.next> =>
    new Promise((resolve, reject) => {
      stop.signal.onabort = () => resolve({ done: true, value: undefined });
      iterator.next().then(resolve, reject);
    });

  const write = async (store: Store, groups: Groups): Promise<void> => {
    const nowMs = async (): Promise<number> =>
      flags.from === undefined ? (await fileTime(store)).nowMs : Date.now();
    const report = globals.json ? () => undefined : onProgress;
    const writer = new RecordWriter(store, {
      ...(await placeOf(store, flags)),
      overwrite,
      dryRun,
      skip,
      nowMs,
      onProgress: report,
    });
    // A closed pipe ends the process with the status that is set.
    const { exitCode } = process;
    process.exitCode = EXIT_FAILED;
    // The second signal finds no listener, and ends the process at once.
    const stopListening = onSignals((signal) => {
      stopListening();
      process.exitCode = signalExitStatus(signal);
      stop.abort();
    });
    let ending: Ending = 'interrupted';
    try {
      await writer.write(groups);
      ending = 'complete';
      if (writer.loader.refused === 0) process.exitCode = exitCode;
    } catch (error) {
      if (hasCode(error, ...LASTING_ERRORS)) ending = 'failed';
      if (!stop.signal.aborted || (error instanceof KvError && error.maybeApplied)) throw error;
    } finally {
      stopListening();
      const [warning, notes, isComplete] = [
        warningOf(writer, source),
        notesOf(writer, source),
        ending === 'complete',
      ];
      const repeated = writer.repeats.unchanged + writer.repeats.differing + writer.repeats.written;
      if (warning !== undefined && !globals.json) note(`warning: ${warning}`);
      if (globals.json)
        printJson({
          complete: isComplete,
          ...writer.counts,
          leftOut: source.leftOut(),
          warning,
          ...(repeated > 0 && { repeated }),
          ...(notes.length > 0 && { notes }),
          ...refusalsJson(writer.loader),
        });
      else for (const line of summary(writer, source, flags, ending)) (isComplete ? print : note)(line);
      if (!globals.json) noteRefusals(writer.loader);
    }
    const shortfall = ending === 'complete' ? source.shortfall?.() : undefined;
    if (shortfall !== undefined) throw new KvError('INVALID_ARGUMENT', shortfall);
  };

  try {
    let next = await iterator.next();
    async function* groups(): Groups {
      for (; !next.done; next = await nextGroup()) {
        yield next.value;
        stop.signal.throwIfAborted();
      }
      stop.signal.throwIfAborted();
    }
    await withStore(globals, (store) => write(store, groups()), { creates: !dryRun }).catch(async (error) => {
      if (!dryRun || globals.data === undefined || error?.code !== 'NOT_FOUND') throw error;
      if (!globals.json) note(`${globals.data} has no store yet: the import would create one`);
      await using empty = await (await import('../../embedded/open.ts')).open({ memory: true });
      await write(empty, groups());
    });
  } finally {
    stop.abort();
    await iterator.return?.();
  }
}

/** After a tuple, the text of a key column becomes a part. Other keys follow it as they do in a view. */
async function placeOf(store: Store, flags: WriteFlags): Promise<Pick<WriteOptions, 'prefix' | 'keysAs'>> {
  const { collection, keyColumn } = flags;
  const given = flags.prefix === undefined ? undefined : await keyIn(store, flags.prefix, flags, 'creates');
  const prefix = given && flatKey(given);
  if (collection === undefined) return { prefix, keysAs: isTuple(given) && keyColumn ? 'parts' : undefined };
  const records = encodeTuple(['collection', collection, 'record']);
  return { prefix: Buffer.concat([Buffer.from(prefix ?? ''), records]), keysAs: 'ids' };
}

const notesOf = ({ seen }: RecordWriter, source: RecordSource): string[] => [
  ...source.notes(),
  ...(seen.isFull ? [`counted the repeats of the first ${MAX_SEEN_KEYS} keys only`] : []),
];

function summary(
  writer: RecordWriter,
  source: RecordSource,
  { dryRun, overwrite, from, keyColumn }: WriteFlags,
  ending: Ending,
): string[] {
  const { counts, repeats, firstKey } = writer;
  const { records, written, expired, skipped, derived = 0 } = counts;
  const first = firstKey === undefined ? '' : `, beginning with the key ${keyText(storedPrefixOf(firstKey))}`;
  const read = `${ending === 'complete' ? '' : 'the first '}${counted(records, 'records')}`;
  const keep = dryRun ? 'would keep' : 'kept';
  const line = (count: number, before: string, what: string, after = ''): string[] =>
    count > 0 ? [`${before} ${counted(count, what)}${after}`] : [];
  const differing = counts.differing - repeats.differing;
  const leftOut = {
    'keys that have expired': expired,
    'index keys of collections, because indexes follow their records': derived,
    ...source.leftOut(),
  };
  const lines = [
    `${dryRun ? 'would import' : 'imported'} ${written - repeats.written} of ${read} from ${source.name}${first}`,
    ...(skipped > 0 ? [`skipped the first ${skipped}`] : []),
    ...line(counts.unchanged - repeats.unchanged, keep, 'existing keys that have the same value'),
    ...(overwrite
      ? line(differing, 'would replace', 'values that are different')
      : line(differing, keep, 'existing keys that have another value', '; --overwrite replaces them')),
    ...line(repeats.unchanged, 'left out', 'repeats', ' of an earlier record'),
    ...line(
      repeats.differing,
      'left out',
      'repeats',
      ' of an earlier key, with another value; with --overwrite the last one wins',
    ),
    ...(overwrite
      ? line(
          repeats.written,
          dryRun ? 'would replace' : 'replaced',
          'records',
          ' by a later one with the same key',
        )
      : line(repeats.written, 'would leave out', 'repeats', ' of an earlier key')),
    ...(keyColumn !== undefined && repeats.written + repeats.differing > 0
      ? ['if several columns form the key, repeat --key-column']
      : []),
    ...Object.entries(leftOut).flatMap(([what, count]) => line(count, 'left out', what)),
    ...notesOf(writer, source),
  ].map(oneLine);
  if (ending === 'complete') return lines;
  const faster = from === undefined && records > 0 ? `; --skip ${records} saves checking those` : '';
  const remedy = `${ending === 'failed' ? 'mend the error below, and then ' : ''}run it again to go on${faster}`;
  return [...lines, `stopped after ${counted(records, 'records')}${dryRun ? '' : `: ${remedy}`}`];
}

function warningOf({ loader }: RecordWriter, source: RecordSource): string | undefined {
  const { records, first } = loader.typeLosses;
  const loss = records > 0 && `records that lose a type: ${records}; ${oneLine(first)}`;
  return [source.warning?.(), loss].filter(Boolean).join('; ') || undefined;
}
