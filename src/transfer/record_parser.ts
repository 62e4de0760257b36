/** What the parsers of the file formats share: their interface, the choice of columns, and their errors. */
import { invalidArgument, type KvError, shortened } from '../foundation/errors.ts';
import { MAX_VALUE_BYTES } from '../kv/model/limits.ts';
import type { TransferRecord } from './records.ts';

export interface Columns {
  /** Without it, the records must have the fields of an export. */
  readonly keyColumn?: string | undefined;
  /** Without it, the whole record is the value. */
  readonly valueColumn?: string | undefined;
}

/** Is created from the first text of a file, which `parse` then gets like the rest. */
export interface RecordParser {
  /**
   * Appends the records that `text` completes.
   * @throws KvError INVALID_ARGUMENT, once the records before the problem are appended
   */
  parse(text: string, isLast: boolean, records: TransferRecord[]): void;
  /** The first sign that the file may not mean what it says. */
  readonly warning?: string | undefined;
  readonly leftOut?: Readonly<Record<string, number>>;
}

/** JSON writes a byte of the largest value as up to six characters. */
export const MAX_RECORD_LENGTH = 7 * MAX_VALUE_BYTES;

export const badLine = (line: number, problem: string): KvError =>
  invalidArgument(`line ${line}: ${problem}`);

export const quoted = (...texts: readonly string[]): string =>
  shortened(texts.map((text) => JSON.stringify(text)).join(', '), 200);

/** The form in which the names of columns are compared. */
export const plainName = (name: string): string => name.trim().normalize().toLowerCase().replace(/\s+/g, ' ');

export const COLUMNS_HINT =
  'name the key with --key-column, and the value with --value-column unless it is the whole record';

/** @throws KvError INVALID_ARGUMENT */
export function checkedExpiry(given: unknown, line: number): number | undefined {
  if (given === undefined || given === null) return undefined;
  // Smaller numbers are seconds or a TTL, and the key would count as expired.
  if (typeof given === 'number' && Number.isSafeInteger(given) && given >= 1e11) return given;
  const shown = shortened(JSON.stringify(given), 100);
  throw badLine(line, `expiresAtMs is ${shown}, allowed: milliseconds since 1970`);
}

/** @throws KvError INVALID_ARGUMENT, where Node.js would skip what it cannot read */
export function fromBase64(text: unknown, line: number): Uint8Array {
  const bytes = Buffer.from(String(text), 'base64');
  if (bytes.toString('base64') === text) return bytes;
  throw badLine(line, `${quoted(String(text))} is not base64`);
}

export const toBase64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
