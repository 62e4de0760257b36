/**
 * Catches option mistakes by plain JavaScript callers. Otherwise a misspelled bound would select all keys,
 * and a misnamed TTL would be ignored.
 *
 * Rejects non-object arguments, near misses of valid names, and the names that other stores use for the same
 * option. Other unknown properties are ignored, because callers may pass their own objects.
 *
 * Invariant: checking a valid name allocates nothing.
 */
import { KvError } from '../../errors.ts';
import { findSimilarWord } from '../../foundation/did_you_mean.ts';

/** Maps other stores' option names to the equivalent name here, with an optional hint. */
const FOREIGN_NAMES: Readonly<Record<string, readonly [name: string, hint?: string]>> = {
  ttl: ['ttlMs', 'in milliseconds'],
  ex: ['ttlMs', 'in milliseconds'],
  px: ['ttlMs'],
  expire: ['ttlMs', 'in milliseconds from now'],
  expires: ['ttlMs', 'in milliseconds from now'],
  expiresIn: ['ttlMs', 'in milliseconds'],
  maxAge: ['ttlMs', 'in milliseconds'],
  expiration: ['ttlMs', 'in milliseconds from now'],
  leaseId: ['lease'],
  timeout: ['timeoutMs', 'in milliseconds'],
  if: ['compare'],
  when: ['compare'],
  success: ['then'],
  failure: ['else'],
  from: ['start'],
  to: ['end'],
  min: ['start'],
  max: ['end'],
  rangeEnd: ['end'],
  range_end: ['end'],
  startRevision: ['fromRevision'],
  start_revision: ['fromRevision'],
  since: ['fromRevision'],
  rev: ['revision'],
  count: ['limit'],
  take: ['limit'],
  values: ['keysOnly', 'true for keys without values'],
  op: ['type'],
  dir: ['path'],
  directory: ['path'],
  location: ['path'],
  hosts: ['endpoints'],
  servers: ['endpoints'],
  username: ['user'],
};

export class KnownOptions {
  readonly #call: string;
  readonly #names: readonly string[];

  /** @param call The call's name in error messages. */
  constructor(call: string, names: readonly string[]) {
    this.#call = call;
    this.#names = names;
  }

  /** @throws KvError INVALID_ARGUMENT */
  check(options: object): void {
    if (typeof options !== 'object' || options === null) throw this.#notAnObjectError(options);
    for (const name in options) if (!this.#knows(name)) this.#checkName(name, options);
  }

  /** Property names compare by identity and the usual ones come first, so a loop is faster than a set. */
  #knows(name: string): boolean {
    const names = this.#names;
    for (let i = 0; i < names.length; i++) if (names[i] === name) return true;
    return false;
  }

  #notAnObjectError(value: unknown): KvError {
    const kind = value === null ? 'null' : `a ${typeof value}`;
    return new KvError(
      'INVALID_ARGUMENT',
      `${this.#call} takes an object with ${this.#names.join(', ')}; this is ${kind}`,
    );
  }

  #checkName(name: string, options: object): void {
    if (Reflect.get(options, name) === undefined) return;
    const [elsewhere = '', hint] = Object.hasOwn(FOREIGN_NAMES, name) ? FOREIGN_NAMES[name]! : [];
    const suggestion = this.#knows(elsewhere) ? elsewhere : findSimilarWord(name, this.#names);
    if (suggestion === undefined) return;
    const more = suggestion === elsewhere && hint !== undefined ? `, ${hint}` : '';
    throw new KvError('INVALID_ARGUMENT', `${this.#call} knows no ${name}: ${suggestion} is meant${more}`);
  }
}
