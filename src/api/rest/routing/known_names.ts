/**
 * Refuses the parameters and fields that a request does not take, for REST and for JSON over NATS.
 *
 * Two kinds of names ask for nothing, and pass unless the request is strict: `level` on a call that has no
 * such choice, and the fields of a result that the caller sends back.
 */
import { READ_LEVELS } from '../../../client/requests/known_options.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import { findSimilarWord } from '../../../foundation/wording/did_you_mean.ts';

/** No caller writes all the marks of a result as options. */
const ENTRY_MARKS = ['createRevision', 'modRevision', 'version'];
const ENTRY_FIELDS = [...ENTRY_MARKS, 'key', 'value', 'valueEncoding', 'expiresAtMs', 'lease', 'type'];
/** The fields of a lock, a lease and a claimed job. */
const OTHER_RESULTS = [
  ['lease', 'key', 'revision'],
  ['lease', 'ttlMs'],
  ['id', 'fence', 'attempt', 'payload'],
  ['id', 'fence', 'attempt', 'payload', 'group'],
];
const MAX_SHOWN_LENGTH = 64;
const LOGIN_FIELD = /^(user(name)?|pass(word)?|token)$/;

export interface GivenNames {
  has(name: string): boolean;
  get(name: string): unknown;
}

export class KnownNames {
  readonly names: readonly string[];
  readonly #call: string;

  /** @param call The request's name in messages. */
  constructor(call: string, names: readonly string[]) {
    this.#call = call;
    this.names = names;
  }

  /** @throws KvError INVALID_ARGUMENT */
  check(name: string, given: GivenNames, strict: boolean | undefined): void {
    if (this.names.includes(name) || (!strict && this.#asksNothing(name, given))) return;
    const shown = JSON.stringify(name.slice(0, MAX_SHOWN_LENGTH)).slice(1, -1);
    throw invalidArgument(`${this.#call} has no option ${shown}${adviceOn(name, this.names)}`);
  }

  /** @throws KvError INVALID_ARGUMENT */
  checkFields(body: object, strict: boolean | undefined): void {
    const fields = new Map(Object.entries(body));
    for (const name of fields.keys()) this.check(name, fields, strict);
  }

  #asksNothing(name: string, given: GivenNames): boolean {
    const { names } = this;
    if (name === 'level') return READ_LEVELS.includes(given.get(name));
    const isWhole = (fields: readonly string[]): boolean => fields.every((field) => given.has(field));
    if (ENTRY_FIELDS.includes(name) && isWhole(ENTRY_MARKS)) {
      const dropsExpiry = names.includes('ttl') && !['ttl', 'ttlMs', 'keepTtl'].some((own) => given.has(own));
      if (name !== 'expiresAtMs' || !dropsExpiry) return true;
      throw invalidArgument('the entry has expiresAtMs, and would lose its expiry: add keepTtl or ttl');
    }
    // Beside a key, `revision` would be meant as a condition.
    if (names.includes('key') || names.includes('keepTtl')) return false;
    return OTHER_RESULTS.some((fields) => fields.includes(name) && isWhole(fields));
  }
}

/** Ends a refusal with the nearest valid name, or else with all of them. */
export function adviceOn(name: string, names: readonly string[]): string {
  const meant = findSimilarWord(name, names);
  if (meant !== undefined) return `: use ${meant}`;
  const login = LOGIN_FIELD.test(name) ? '; send credentials in the Authorization header' : '';
  return `, allowed: ${names.join(', ') || 'none'}${login}`;
}
