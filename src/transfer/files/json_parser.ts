/**
 * Reads JSON and JSON lines piece by piece.
 *
 *     file   := record* | ('[' record,* ']')+ | '{' (key ':' value),* '}'
 *     record := { key | keyBase64, value | valueBase64, expiresAtMs? } | any object, with a key column
 *             | { "kvorum": "export", "format": 1, ... } | { "kvorum": "end", "records": N }
 *
 * It also reads the records of other tools (other_tools.ts), and etcdctl's object with its array `kvs`.
 *
 * Invariants:
 * - A string stands for its text. Any other value stands for its source, so no number is rounded.
 * - The scanner only finds where a value ends. `JSON.parse` checks all that is imported.
 * - The start of an export must be followed by its end, with that many records between them.
 */

import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { invalidArgument, messageOf } from '../../foundation/errors.ts';
import { MAX_VALUE_BYTES } from '../../kv/model/limits.ts';
import { fieldsOf, itemsIn, skipSpace, sourceOf, valueEnd } from '../../wire/bytes/json_scanner.ts';
import {
  badLine,
  COLUMNS_HINT,
  type Columns,
  checkDigits,
  checkedExpiry,
  Findings,
  fromBase64,
  keyColumnsOf,
  keyOfJson,
  keyOfParts,
  listed,
  MAX_ITEMS,
  MAX_RECORD_LENGTH,
  plainName,
  quoted,
  type RecordParser,
} from '../record_parser.ts';
import type { TransferRecord } from '../records.ts';
import { ETCDCTL, ETCDCTL_START, type MongoId, mongoIdOf, type Tool, toolOf } from './other_tools.ts';
import { lineEndsIn } from './text_input.ts';

export const EXPORT_FORMAT = 1;
const FIELDS: ReadonlySet<string> = new Set(['key', 'keyBase64', 'value', 'valueBase64', 'expiresAtMs']);
const AS_IT_IS = 'to store the text as it is, add --format json --key-column key --value-column value';
const COLON = 0x3a;
/** A first object with more fields is taken for keys and values, without waiting for its end. */
const MAX_RECORD_FIELDS = 1_000;

type Fields = Record<string, unknown>;

/**
 * Whether a file that begins with `text` is one object of keys and values, rather than records. Returns
 * undefined if only more text can tell.
 */
function isMap(text: string, isLast: boolean): boolean | undefined {
  const start = skipSpace(text, 0);
  if (text[start] !== '{' || /^\s*\{\s*"kvorum"\s*:\s*"(export|end)"/.test(text))
    return start === text.length && !isLast ? undefined : false;
  const end = valueEnd(text, start);
  if (end < 0) {
    let count = 0;
    for (const _ of fieldsOf(text)) if (++count > MAX_RECORD_FIELDS) return true;
    if (!isLast && text.length <= MAX_RECORD_LENGTH) return undefined;
    return !/^\s*\{\s*"(key|value)(Base64)?"/.test(text);
  }
  const next = /[^\s,]/.exec(text.slice(end))?.[0];
  if (next === '{') return false;
  if (next === undefined && !isLast && text.length <= MAX_RECORD_LENGTH) return undefined;
  // Read as a record, an invalid object is reported before any of it is imported.
  if (end <= MAX_VALUE_BYTES && tryParseJson(Buffer.from(text.slice(start, end))) === undefined) return false;
  const fields = new Map(Array.from(fieldsOf(text), ([name, value]) => [name, value]));
  const isRecord = ['key', 'value'].every((name) => fields.has(`"${name}"`) || fields.has(`"${name}Base64"`));
  return !isRecord && !/^\{\s*"\$(oid|uuid|binary|type)"/.test(fields.get('"_id"') ?? '');
}

export class JsonParser implements RecordParser {
  readonly findings = new Findings();
  private readonly columns: Columns;
  private readonly keyColumns: readonly string[];
  /** Undefined until the text has shown it. */
  private isMap: boolean | undefined;
  private readonly isEtcdctl: boolean;
  /** Whether the columns leave the meaning of a record to the tool that wrote it. */
  private readonly knowsTools: boolean;
  /** The tool that wrote all records. */
  private tool: Tool | undefined;
  private isFirst = true;
  /** The text that is not parsed yet. It begins in `line`. */
  private pending = '';
  private line = 1;
  /** Waiting for twice the text keeps the time for a long record linear. */
  private retryLength = 0;
  /** The bracket that ends the outer array or object, while it is open. */
  private closer: string | undefined;
  private needsComma = false;
  /** The records since the start of an export, until its end. */
  private exported: number | undefined;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(head: string, columns: Columns, isLines: boolean) {
    const { keyColumn, valueColumn = '', format } = columns;
    this.columns = columns;
    this.keyColumns = keyColumnsOf(keyColumn);
    const isPlain =
      keyColumn === undefined ||
      (plainName(this.keyColumns.join()) === 'key' && plainName(valueColumn) === 'value');
    this.knowsTools = isPlain && (format === undefined || keyColumn === undefined);
    this.isEtcdctl = ETCDCTL_START.test(head) && this.knowsTools && format !== 'object';
    this.isMap =
      this.isEtcdctl || format === 'object' || (isLines || keyColumn !== undefined ? false : undefined);
    if (this.isEtcdctl) [this.tool, this.findings.readAs] = [ETCDCTL, ETCDCTL.name];
  }

  parse(more: string, isLast: boolean, records: TransferRecord[]): void {
    this.pending += more;
    if (this.pending.length < this.retryLength && !isLast) return;
    this.isMap ??= isMap(this.pending, isLast);
    this.retryLength = Math.min(2 * this.pending.length, MAX_RECORD_LENGTH);
    if (this.isMap === undefined) return;
    const text = this.pending;
    let at = 0;
    let lineEnd = text.indexOf('\n');
    for (;;) {
      at = skipSpace(text, at);
      for (; lineEnd >= 0 && lineEnd < at; lineEnd = text.indexOf('\n', lineEnd + 1)) this.line++;
      const end = at === text.length ? -1 : this.step(text, at, records);
      if (end < 0) break;
      at = end;
    }
    this.pending = text.slice(at);
    this.retryLength = Math.min(2 * this.pending.length, MAX_RECORD_LENGTH);
    if (this.pending.length > MAX_RECORD_LENGTH)
      throw this.bad(
        `the record is longer than ${MAX_RECORD_LENGTH} characters, or lacks a quote or bracket`,
      );
    if (!isLast) return;
    if (this.pending !== '')
      throw this.bad('the record does not end: the file is cut short, or a quote or bracket is missing');
    if (this.closer !== undefined)
      throw this.bad(`the file is cut short: its last ${this.closer} is missing`);
    if (this.exported !== undefined) throw this.bad('the export is cut short: its last line is missing');
  }

  /** Reads one punctuation mark or record. Returns the offset after it, or -1 if it needs more text. */
  private step(text: string, at: number, records: TransferRecord[]): number {
    const char = text[at];
    const opener = this.isMap ? '{' : '[';
    if (this.closer === undefined && char === opener) this.closer = this.isMap ? '}' : ']';
    else if (char === ']' && this.closer === ']' && this.isEtcdctl) {
      [this.isMap, this.closer, this.needsComma] = [true, '}', true];
      return at + 1;
    } else if (char === this.closer) this.closer = undefined;
    else if (!this.needsComma) return this.item(text, at, records);
    else if (char !== ',') throw this.unexpected(text, at, `a comma or ${this.closer}`);
    this.needsComma = false;
    return at + 1;
  }

  private item(text: string, at: number, records: TransferRecord[]): number {
    if (this.isMap && this.closer === undefined)
      throw this.unexpected(
        text,
        at,
        this.columns.format === 'object' ? 'a JSON object' : 'the end of the file',
      );
    if (text[at] !== (this.isMap ? '"' : '{'))
      throw this.unexpected(text, at, this.isMap ? 'a key in double quotes' : 'a JSON object');
    let end = valueEnd(text, at);
    if (end < 0) return -1;
    const source = text.slice(at, end);
    if (this.isMap) {
      const colon = skipSpace(text, end);
      if (colon === text.length) return -1;
      if (text.charCodeAt(colon) !== COLON) throw this.unexpected(text, colon, 'a colon');
      const start = skipSpace(text, colon + 1);
      if (this.isEtcdctl && source === '"kvs"' && text[start] === '[') {
        [this.isMap, this.closer] = [false, ']'];
        return start + 1;
      }
      end = valueEnd(text, start);
      if (end < 0) return -1;
      const value = this.parsed(text.slice(start, end));
      const stored = typeof value === 'string' ? this.wellFormed(value) : text.slice(start, end);
      if (!this.isEtcdctl) records.push({ key: String(this.parsed(source)), value: stored, line: this.line });
      else if (source === '"more"' && value === true)
        throw this.bad('etcdctl has left keys out of this file: make it again without --limit');
    } else {
      const object = this.parsed(source) as Fields;
      const isAlone = this.isFirst && this.closer === undefined && skipSpace(text, end) === text.length;
      try {
        const record = this.isFrame(object) ? undefined : this.record(object, source);
        if (record !== undefined) records.push(record);
      } catch (error) {
        if (!isAlone || this.columns.keyColumn !== undefined) throw error;
        throw invalidArgument(`${messageOf(error)}; to import each field as a key, add --format object`);
      }
    }
    this.needsComma = this.closer !== undefined;
    return end;
  }

  /** Checks the first and the last line of an export, and counts the records between them. */
  private isFrame({ kvorum, format, records }: Fields): boolean {
    const { exported } = this;
    if (kvorum === 'export') {
      if (exported !== undefined) throw this.bad('the export before this line is cut short');
      if (format !== EXPORT_FORMAT)
        throw this.bad(`this release reads exports of format ${EXPORT_FORMAT} only`);
      this.exported = 0;
    } else if (kvorum === 'end') {
      if (exported !== undefined && exported !== records)
        throw this.bad(
          `the export had ${records} records, but ${exported} are left; if you edited it, remove its first line`,
        );
      this.exported = undefined;
    } else {
      if (exported !== undefined) this.exported = exported + 1;
      return false;
    }
    return true;
  }

  /** Returns undefined for a record that is left out. */
  private record(object: Fields, source: string): TransferRecord | undefined {
    const { line, findings } = this;
    const { keyColumn, valueColumn } = this.columns;
    const tool = this.tool ?? (this.knowsTools ? toolOf(object, this.isFirst) : undefined);
    this.isFirst = false;
    if (tool !== undefined) {
      if (!tool.has(object))
        throw this.bad(`the file began as ${tool.name}, and this record is not; ${AS_IT_IS}`);
      if (tool.isUniform) this.tool = tool;
      findings.readAs ??=
        this.tool === undefined || tool === ETCDCTL ? tool.name : `${tool.name}; ${AS_IT_IS}`;
      return tool.read(object, line, findings);
    }
    if (keyColumn !== undefined) {
      const keyNames = this.keyColumns.map((column) => this.field(object, column));
      const { key, isNumber } =
        keyNames.length === 1 ? this.key(object, source, keyNames[0]!) : this.tuple(object, source, keyNames);
      if (valueColumn === undefined) return { key, isNumber, value: source, line };
      const valueName = this.field(object, valueColumn);
      findings.leaveOutFields(
        Object.keys(object).filter((name) => !keyNames.includes(name) && name !== valueName),
      );
      return { key, isNumber, value: this.value(object, source, valueName), line };
    }
    for (const name in object) {
      if (FIELDS.has(name)) continue;
      if (/^expiration(_ttl)?$/.test(name) && 'key' in object)
        throw this.bad(
          'in a file of wrangler, expiration is in seconds since 1970, expiration_ttl in seconds, and the value is a string',
        );
      const hint = '_id' in object ? 'for a file of mongoexport, add --key-column _id' : COLUMNS_HINT;
      throw this.bad(`the record has the fields ${listed(Object.keys(object))}: ${hint}`);
    }
    const { keyBase64, valueBase64 } = object;
    if ((keyBase64 !== undefined && 'key' in object) || (valueBase64 !== undefined && 'value' in object))
      throw this.bad('the record has a key or value both as text and as base64');
    return {
      key: keyBase64 === undefined ? this.key(object, source, 'key').key : fromBase64(keyBase64, line),
      value: valueBase64 === undefined ? this.value(object, source, 'value') : fromBase64(valueBase64, line),
      expiresAtMs: checkedExpiry(object['expiresAtMs'], line),
      line,
    };
  }

  private field(object: Fields, column: string): string {
    if (Object.hasOwn(object, column)) return column;
    const names = Object.keys(object);
    const similar = names.filter((name) => plainName(name) === plainName(column));
    if (similar.length === 1) return similar[0]!;
    throw this.bad(`the record has no field ${quoted(column)}; its fields are: ${listed(names) || 'none'}`);
  }

  private key(object: Fields, source: string, column: string): Pick<TransferRecord, 'key' | 'isNumber'> {
    const name = this.field(object, column);
    const key = object[name];
    if (typeof key === 'string') return { key };
    return this.mongoId(key) ?? keyOfJson(key, sourceOf(source, name), this.line);
  }

  private tuple(
    object: Fields,
    source: string,
    names: readonly string[],
  ): Pick<TransferRecord, 'key' | 'isNumber'> {
    const parts = names.map((name) => {
      const id = this.mongoId(object[name]);
      return id?.isNumber ? Number(id.key) : (id?.key ?? object[name]);
    });
    const key = keyOfParts(parts, names, this.line);
    for (const name of names)
      if (typeof object[name] === 'number') checkDigits(sourceOf(source, name), this.line);
    return { key };
  }

  private mongoId(value: unknown): MongoId | undefined {
    const id = mongoIdOf(value);
    if (id !== undefined)
      this.findings.readAs = "mongoexport's JSON; the values keep forms such as $oid and $date";
    if (id?.isLegacyUuid)
      this.findings.warning ??= `line ${this.line} has a UUID of subtype 03, which is read in its stored byte order; the legacy Java and C# drivers show it in another`;
    return id;
  }

  private value(object: Fields, source: string, column: string): string {
    const name = this.field(object, column);
    const value = object[name];
    return typeof value === 'string' ? this.wellFormed(value) : sourceOf(source, name);
  }

  private wellFormed(value: string): string {
    if (value.isWellFormed()) return value;
    throw this.bad('the value has a lone surrogate, which UTF-8 cannot hold: give its bytes as valueBase64');
  }

  private parsed(source: string): unknown {
    if (source.length > MAX_VALUE_BYTES && itemsIn(source) > MAX_ITEMS)
      throw this.bad(`the record has more than ${MAX_ITEMS} items and fields`);
    try {
      return JSON.parse(source);
    } catch (error) {
      const [, problem, position = 0] = /^(.*?)(?: at position (\d+).*)?$/s.exec(messageOf(error))!;
      throw badLine(this.line + lineEndsIn(source.slice(0, Number(position))), `invalid JSON: ${problem}`);
    }
  }

  private unexpected(text: string, at: number, expected: string): Error {
    return this.bad(`expected ${expected}, found ${quoted(text.slice(at, at + 20).split(/[\r\n]/)[0]!)}`);
  }

  private bad(problem: string): Error {
    return badLine(this.line, problem);
  }
}
