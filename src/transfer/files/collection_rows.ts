/**
 * Writes the records of a collection as rows, in the forms that an import into a collection reads.
 *
 * A table does not tell null from a missing field or from empty text.
 *
 * Invariants:
 * - All records are read at one revision. A table reads them twice, first for its columns.
 * - Every row has its record's id in the key column, or the id's parts in several.
 * - Fields keep their source, so no number is rounded.
 */

import { plainView } from '../../client/plain_view.ts';
import { storedPrefixOf, tupleKey } from '../../client/requests/key_range.ts';
import type { KeyEntry, Store } from '../../client/types/store_types.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { RecordId } from '../../layers/collections/keys.ts';
import { fieldsOf } from '../../wire/bytes/json_scanner.ts';
import type { Format } from '../formats.ts';
import { type KeyColumns, keyColumnsOf, quoted } from '../record_parser.ts';
import type { ExportCounts } from './export_text.ts';
import { mongoIdOf } from './other_tools.ts';
import { MAX_COLUMNS } from './row_splitter.ts';
import { toRecordCell } from './table_cells.ts';
import { CHUNK_BYTES } from './text_input.ts';

interface RowOptions {
  readonly format: Format;
  readonly collection: string;
  readonly keyColumn: KeyColumns;
  readonly leased?: boolean | undefined;
}

/** What the rows do not say about their records. */
interface RowFindings {
  /** The columns of a table whose cells are JSON. */
  readonly jsonColumns: Set<string>;
  expiring: number;
  /** Records with a date, map, set, bigint or bytes. */
  rich: number;
}

/** The source of each field, by its name. */
type Row = Map<string, string>;

const CONTROL = /[^\P{Cc}\t\n]/u;
const onOneLine = (json: string): string => escapeJson(json.replace(/[\t\r\n]\s*/g, ''));

/** Adds the key columns that the row lacks. @throws KvError INVALID_ARGUMENT */
function withId(row: Row, { id, json }: RecordId, keyColumn: KeyColumns): Row {
  const columns = keyColumnsOf(keyColumn);
  const parts = columns.length === 1 ? [id] : [id].flat();
  if (parts.length !== columns.length)
    throw invalidArgument(
      `the id ${json} has ${counted(parts.length, 'parts')}, but there are ${columns.length} key columns: name one --key-column for the whole id`,
    );
  const added: Row = new Map();
  for (const [at, column] of columns.entries()) {
    const [part, source] = [JSON.stringify(parts[at]), row.get(column)];
    const own: unknown = source && JSON.parse(source);
    if (source === undefined) added.set(column, part);
    else if (JSON.stringify(own) !== part && mongoIdOf(own)?.key !== String(parts[at]))
      throw invalidArgument(
        `the field ${quoted(column)} of the record ${json} is not ${columns.length > 1 ? `part ${at + 1} of ` : ''}its id: name another column for the id with --key-column`,
      );
  }
  return added.size === 0 ? row : new Map([...added, ...row]);
}

/** @throws KvError INVALID_ARGUMENT */
function rowOf({ key, value }: KeyEntry, keyColumn: KeyColumns): { row: Row; isRich: boolean } {
  const id = RecordId.checked(tupleKey(storedPrefixOf(key)), 'the id of a stored record');
  const record = tryParseJson(value);
  if (record === undefined)
    throw invalidArgument(`the record ${id.json} is not JSON: export without --collection`);
  const { bytes, damage } = plainView(value);
  if (damage !== undefined)
    throw invalidArgument(
      `cannot read the record ${id.json}: ${damage.message}; export without --collection`,
    );
  const isRich = bytes !== value;
  const source = Buffer.from(bytes).toString().trim();
  const row: Row = new Map(
    source[0] === '{'
      ? Array.from(fieldsOf(source), ([name, one]) => [JSON.parse(name), one])
      : [['value', source]],
  );
  return { row: withId(row, id, keyColumn), isRich };
}

/**
 * Yields the rows in pieces, and keeps `counts` and `findings` up to date.
 * @param view The store or view that holds the collection.
 * @throws KvError NOT_FOUND, INVALID_ARGUMENT, or one of the store
 */
export async function* collectionRows(
  view: Store,
  { format, collection, keyColumn, leased }: RowOptions,
  counts: ExportCounts,
  findings: RowFindings,
): AsyncIterable<string> {
  const { revision, entries } = await view.range(['collection', collection], { limit: 1, keysOnly: true });
  if (entries.length === 0) throw new KvError('NOT_FOUND', `there is no collection ${quoted(collection)}`);
  counts.revision = revision;
  const records = view.withPrefix(['collection', collection, 'record']);
  const isKept = ({ lease }: KeyEntry): boolean => lease === undefined || leased === true;
  const isTable = format === 'csv' || format === 'tsv';
  const columns = new Set(keyColumnsOf(keyColumn));
  for await (const entry of isTable ? records.scan({ revision }) : []) {
    for (const [name, source] of isKept(entry) ? rowOf(entry, keyColumn).row : []) {
      const isText = source === 'null' || (source[0] === '"' && !CONTROL.test(JSON.parse(source)));
      if (!isText) findings.jsonColumns.add(name);
      if (name !== name.trim() || name === '' || /\p{Cc}/u.test(name) || columns.add(name).size > MAX_COLUMNS)
        throw invalidArgument(`a table cannot have the column ${quoted(name)}: export JSON lines instead`);
    }
  }
  const line = (cells: readonly string[]): string =>
    `${cells.map(toRecordCell).join(format === 'csv' ? ',' : '\t')}\r\n`;
  const cellOf = (name: string, source = ''): string => {
    if (source === '' || findings.jsonColumns.has(name)) return onOneLine(source);
    return JSON.parse(source) ?? '';
  };
  let text = isTable ? `\ufeff${line([...columns])}` : format === 'json' ? '[' : '';
  for await (const entry of records.scan({ revision })) {
    if (!isKept(entry)) {
      counts.leased++;
      continue;
    }
    const { row, isRich } = rowOf(entry, keyColumn);
    if (isRich) findings.rich++;
    if (entry.expiresAtMs !== undefined) findings.expiring++;
    if (isTable) text += line(Array.from(columns, (name) => cellOf(name, row.get(name))));
    else {
      const object = onOneLine(
        `{${Array.from(row, ([name, one]) => `${JSON.stringify(name)}:${one}`).join()}}`,
      );
      text += format === 'json' ? `${counts.records === 0 ? '' : ','}\n${object}` : `${object}\n`;
    }
    counts.records++;
    if (text.length < CHUNK_BYTES) continue;
    yield text;
    text = '';
  }
  yield format === 'json' ? `${text}\n]\n` : text;
}
