/**
 * The keys and ranges that a record lists, as JSON fields.
 *
 * Invariants: values are never looked at; at most MAX_LISTED are listed, the rest is counted (`more`).
 */
import { USER_SPACE_END, userKey } from '../kv/model/keyspace.ts';
import { jsonBytes } from './shown_text.ts';

const MAX_LISTED = 16;

export class ConcernedKeys {
  #keys = '';
  #ranges = '';
  #listed = 0;
  #more = 0;

  /** Stored keys. `end` undefined: the one key. */
  add(key: Uint8Array, end: Uint8Array | undefined): void {
    if (this.#listed === MAX_LISTED) {
      this.#more++;
      return;
    }
    this.#listed++;
    if (end === undefined) this.#keys += `${this.#keys === '' ? '' : ','}${shownKey(key)}`;
    else this.#ranges += `${this.#ranges === '' ? '' : ','}{"from":${shownKey(key)}${endField(end)}}`;
  }

  /** Each begins with a comma. */
  fields(): string {
    const keys = this.#keys === '' ? '' : `,"keys":[${this.#keys}]`;
    const ranges = this.#ranges === '' ? '' : `,"ranges":[${this.#ranges}]`;
    return keys + ranges + (this.#more === 0 ? '' : `,"more":${this.#more}`);
  }
}

const shownKey = (key: Uint8Array): string => jsonBytes(userKey(key));

/** A range to the end of all keys has no `to`. */
function endField(end: Uint8Array): string {
  return end.length === 1 && end[0] === USER_SPACE_END[0] ? '' : `,"to":${shownKey(end)}`;
}
