/**
 * The records of a file or a stream, in any format.
 *
 * Invariant: it holds one chunk and one unfinished record, whatever the size of the file.
 */
import { invalidArgument, KvError, messageOf } from '../../foundation/errors.ts';
import { formatOfName } from '../formats.ts';
import type { Columns, RecordParser } from '../record_parser.ts';
import type { RecordSource, TransferRecord } from '../records.ts';
import { JsonParser } from './json_parser.ts';
import { TableParser } from './table_parser.ts';
import { textOf } from './text_input.ts';

/**
 * The format is by default that of the file's name, else JSON if the text begins with a bracket, else a
 * table.
 */
export interface FileOptions extends Columns {
  readonly encoding?: string | undefined;
}

/** The text from which the format, a table's header and the shape of JSON are recognised. */
export const HEAD_LENGTH = 64 * 1024;

/** @throws KvError INVALID_ARGUMENT */
export function fileSource(
  name: string,
  open: (signal: AbortSignal) => AsyncIterable<Uint8Array>,
  options: FileOptions,
): RecordSource {
  checkOptions(options);
  let parser: RecordParser | undefined;
  let head = '';
  function* parse(text: string, isLast: boolean): Iterable<TransferRecord[]> {
    head += text;
    if (parser === undefined && head.length < HEAD_LENGTH && !isLast) return;
    // The decoder removes one byte order mark. A program that adds one to a file that has one leaves two.
    if (parser === undefined) head = head.replace(/^\ufeff+/, '');
    parser ??= parserFor(name, head, options);
    const records: TransferRecord[] = [];
    try {
      parser.parse(head, isLast, records);
    } finally {
      head = '';
      if (records.length > 0) yield records;
    }
  }
  return {
    name,
    leftOut: () => parser?.findings.leftOut ?? {},
    warning: () => parser?.findings.warning,
    notes: () => parser?.findings.notes ?? [],
    async *read(signal) {
      try {
        for await (const text of textOf(open(signal), options.encoding)) yield* parse(text, false);
        yield* parse('', true);
      } catch (error) {
        if (error instanceof KvError) throw new KvError(error.code, `${name}: ${error.message}`);
        if ((error as NodeJS.ErrnoException).syscall === undefined) throw error;
        throw invalidArgument(`cannot read ${name}: ${messageOf(error)}`);
      }
    },
  };
}

function checkOptions({
  keyColumn,
  valueColumn,
  jsonColumns,
  collection,
  encoding,
  format,
}: FileOptions): void {
  if (format === 'object' && keyColumn !== undefined)
    throw invalidArgument('--format object takes the names of the fields as keys: omit --key-column');
  if (collection === '') throw invalidArgument('the name of the collection is empty');
  const whole = collection !== undefined ? '--collection' : jsonColumns && '--json-columns';
  if (whole && valueColumn !== undefined)
    throw invalidArgument(`${whole} stores whole rows: omit --value-column`);
  if (whole && keyColumn === undefined) throw invalidArgument(`${whole} requires --key-column`);
  if (valueColumn !== undefined && keyColumn === undefined)
    throw invalidArgument('--value-column requires --key-column');
  if ([keyColumn, valueColumn].flat().some((name) => name?.trim() === ''))
    throw invalidArgument('the name of a column is empty');
  try {
    new TextDecoder(encoding);
  } catch {
    throw invalidArgument(`--encoding is ${JSON.stringify(encoding)}, allowed: a name such as windows-1252`);
  }
}

function parserFor(name: string, head: string, options: FileOptions): RecordParser {
  // A program that fails at the other end of a pipe leaves this.
  if (head.length < HEAD_LENGTH && head.trim() === '') throw invalidArgument('there is nothing to read');
  const { format = formatOfName(name) ?? (/^\s*[[{]/.test(head) ? 'json' : 'csv') } = options;
  if (format !== 'json' && format !== 'jsonl' && format !== 'object') return new TableParser(head, options);
  if (options.jsonColumns !== undefined)
    throw invalidArgument('--json-columns is for tables, and this is JSON');
  return new JsonParser(head, options, format === 'jsonl');
}
