/** What the parsers of the file formats share: their interface, the choice of columns, and their errors. */

import { encodeTuple } from '../client/requests/tuples.ts';
import { roundedNumberError, roundedNumberIn } from '../foundation/encoding/json_numbers.ts';
import { invalidArgument, type KvError, shortened } from '../foundation/errors.ts';
import { MAX_VALUE_BYTES } from '../kv/model/limits.ts';
import type { ImportFormat } from './formats.ts';
import type { TransferRecord } from './records.ts';

/** Several columns hold the parts of a tuple. */
export type KeyColumns = string | readonly string[];

export const keyColumnsOf = (given: KeyColumns = []): string[] => [...new Set([given].flat())];

export interface Columns {
  /** Without it, the records must have the fields of an export. */
  readonly keyColumn?: KeyColumns | undefined;
  /** Without it, the whole record is the value. */
  readonly valueColumn?: string | undefined;
  /** The columns of a table whose cells are JSON instead of text. */
  readonly jsonColumns?: readonly string[] | undefined;
  /** The collection that the records are for. */
  readonly collection?: string | undefined;
  /** What the user has named. Without it, the forms of other tools are recognised. */
  readonly format?: ImportFormat | undefined;
}

const MAX_NAMED_FIELDS = 30;

/** What a parser has to say about its file. */
export class Findings {
  readonly leftOut: Record<string, number> = {};
  /** The first sign that the file may not mean what it says. */
  warning: string | undefined;
  /** The other tool's form that the file was found to have. */
  readAs: string | undefined;
  readonly #fields = new Set<string>();

  leaveOut(what: string, count = 1): undefined {
    this.leftOut[what] = (this.leftOut[what] ?? 0) + count;
    return undefined;
  }

  leaveOutFields(names: readonly string[]): void {
    for (const name of names) if (this.#fields.size < MAX_NAMED_FIELDS) this.#fields.add(name);
  }

  get notes(): string[] {
    const fields = [...this.#fields];
    return [
      ...(this.readAs === undefined ? [] : [`read as ${this.readAs}`]),
      ...(fields.length === 0 ? [] : [`left out the field${fields.length > 1 ? 's' : ''} ${listed(fields)}`]),
    ];
  }
}

/** Is created from the first text of a file, which `parse` then gets like the rest. */
export interface RecordParser {
  /**
   * Appends the records that `text` completes.
   * @throws KvError INVALID_ARGUMENT, once the records before the problem are appended
   */
  parse(text: string, isLast: boolean, records: TransferRecord[]): void;
  readonly findings: Findings;
}

/** JSON writes a byte of the largest value as up to six characters. */
export const MAX_RECORD_LENGTH = 7 * MAX_VALUE_BYTES;

export const badLine = (line: number, problem: string): KvError =>
  invalidArgument(`line ${line}: ${problem}`);

/** No value that can be stored has more, since each takes two bytes. */
export const MAX_ITEMS = MAX_VALUE_BYTES / 2;

export const listed = (texts: readonly string[]): string =>
  shortened(texts.map((text) => JSON.stringify(shortened(text, 200))).join(', '), 200);
export const quoted = (text: string): string => listed([text]);

/** The form in which the names of columns are compared. */
export const plainName = (name: string): string => name.trim().normalize().toLowerCase().replace(/\s+/g, ' ');

export const COLUMNS_HINT =
  'name the key with --key-column, and the value with --value-column unless it is the whole record';

/** @throws KvError INVALID_ARGUMENT */
export function checkedExpiry(given: unknown, line: number): number | undefined {
  if (given === undefined || given === null) return undefined;
  // Smaller numbers are seconds or a TTL, and the key would count as expired.
  if (typeof given === 'number' && Number.isSafeInteger(given) && given >= 1e11) return given;
  const shown = typeof given === 'object' ? 'an object or array' : shortened(JSON.stringify(given), 100);
  throw badLine(line, `expiresAtMs is ${shown}, allowed: milliseconds since 1970`);
}

/** @throws KvError INVALID_ARGUMENT, where Node.js would skip what it cannot read */
export function fromBase64(text: unknown, line: number): Uint8Array {
  const bytes = Buffer.from(String(text), 'base64');
  if (bytes.toString('base64') === text) return bytes;
  throw badLine(line, `${quoted(String(text))} is not base64`);
}

export const toBase64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');

/** A larger integer may have been rounded, and would name another record's key. */
export const isExact = (part: unknown): boolean =>
  typeof part === 'number' && Math.abs(part) <= Number.MAX_SAFE_INTEGER;

const isPart = (part: unknown): part is string | number | boolean =>
  typeof part === 'string' ? part.isWellFormed() : typeof part === 'boolean' || isExact(part);

/**
 * Rejects the JSON of a tuple, or of a part of one, if it has a number that would be rounded.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkDigits(source: string, line: number): void {
  const rounded = roundedNumberIn(source);
  if (rounded !== undefined) throw badLine(line, roundedNumberError(rounded, 'write it as a string').message);
}

/**
 * Returns the tuple of the values of several key columns.
 * @throws KvError INVALID_ARGUMENT
 */
export function keyOfParts(parts: readonly unknown[], columns: readonly string[], line: number): Uint8Array {
  if (parts.every((part) => part === '')) throw badLine(line, `the key columns ${listed(columns)} are empty`);
  if (parts.every(isPart)) return encodeTuple(parts);
  const column = columns[parts.findIndex((part) => !isPart(part))]!;
  throw badLine(
    line,
    `the key column ${quoted(column)} must hold a string, a boolean or a number below 2^53`,
  );
}

/**
 * Returns the key that a JSON value other than a string stands for.
 * @throws KvError INVALID_ARGUMENT
 */
export function keyOfJson(
  key: unknown,
  source: string,
  line: number,
): Pick<TransferRecord, 'key' | 'isNumber'> {
  if (typeof key === 'number') return { key: source, isNumber: true };
  if (Array.isArray(key) && key.every(isPart)) {
    checkDigits(source, line);
    return { key: encodeTuple(key) };
  }
  throw badLine(
    line,
    `the key is ${quoted(source)}, allowed: a string, a number, or a tuple of strings, booleans and numbers below 2^53`,
  );
}
