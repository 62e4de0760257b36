/**
 * Keeps a transaction from writing back a number that `JSON.parse` has rounded, such as a 64-bit id.
 *
 * The application gets only the double, and may move it to any field or key, or turn it into a string. So
 * every JSON value that the transaction writes is searched for the digits of that double.
 */
import { invalidArgument, shortened } from '../../foundation/errors.ts';
import { roundedNumbersIn } from '../../foundation/json_numbers.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { tryParseJson } from '../../foundation/stored_json.ts';
import { keyText } from '../requests/key_range.ts';
import { nameOf } from './write_buffer.ts';

/** The first bytes of JSON that can hold a number. */
const OPENERS = new Set(Buffer.from('{[-0123456789 \t\r\n'));
const MAGNITUDE = /\d+(?:\.\d+)?(?:e[+-]\d+)?|Infinity/g;

export class RoundedNumbers {
  /** By the magnitude that JavaScript would write for each. */
  #read: Map<string, { readonly source: string; readonly key: string }> | undefined;

  note({ key, value }: StoredRecord): void {
    if (!OPENERS.has(value[0]!)) return;
    const sources = roundedNumbersIn(nameOf(value));
    if (sources.length === 0 || tryParseJson(value) === undefined) return;
    this.#read ??= new Map();
    for (const source of sources) {
      const double = Math.abs(Number(source));
      const forms = Number.isInteger(double) ? [double, BigInt(double)] : [double];
      for (const form of forms.map(String))
        if (form !== source.replace(/^-/, '')) this.#read.set(form, { source, key: keyText(key) });
    }
  }

  /** @throws KvError INVALID_ARGUMENT if the JSON has the rounded form of a noted number */
  check(json: Uint8Array): void {
    if (this.#read === undefined) return;
    for (const [written] of nameOf(json).matchAll(MAGNITUDE)) {
      const read = this.#read.get(written);
      if (read === undefined) continue;
      throw invalidArgument(
        `the number ${shortened(read.source, 100)} in the value of ${read.key} would be rounded to ` +
          `${Number(read.source)}: put it in quotes, in the imported file or by store.update with stringCodec ` +
          '(for a record with raw: true, and then check({ repair: true }))',
      );
    }
  }
}
