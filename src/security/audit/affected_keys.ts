/**
 * Formats the keys and ranges of an audit record as JSON fields.
 *
 * Invariants:
 * - Values are never read.
 * - At most `MAX_LISTED` keys and ranges are listed. The rest are counted in `more`.
 */
import { USER_SPACE_END, userKey } from '../../kv/model/keyspace.ts';
import { jsonBytes } from './audit_text.ts';

const MAX_LISTED = 16;

export class AffectedKeys {
  #keys = '';
  #ranges = '';
  #listed = 0;
  #more = 0;

  /** Adds a range, or a single key if `end` is undefined. Both arguments are in stored form. */
  add(key: Uint8Array, end: Uint8Array | undefined): void {
    if (this.#listed === MAX_LISTED) {
      this.#more++;
      return;
    }
    this.#listed++;
    if (end === undefined) this.#keys += `${this.#keys === '' ? '' : ','}${keyToJson(key)}`;
    else this.#ranges += `${this.#ranges === '' ? '' : ','}{"from":${keyToJson(key)}${endField(end)}}`;
  }

  /** Returns the JSON fields, each preceded by a comma. */
  fields(): string {
    const keys = this.#keys === '' ? '' : `,"keys":[${this.#keys}]`;
    const ranges = this.#ranges === '' ? '' : `,"ranges":[${this.#ranges}]`;
    return keys + ranges + (this.#more === 0 ? '' : `,"more":${this.#more}`);
  }
}

const keyToJson = (key: Uint8Array): string => jsonBytes(userKey(key));

/** Omits `to` for a range that extends to the end of the key space. */
function endField(end: Uint8Array): string {
  return end.length === 1 && end[0] === USER_SPACE_END[0] ? '' : `,"to":${keyToJson(end)}`;
}
