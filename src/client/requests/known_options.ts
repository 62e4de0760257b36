/**
 * Checks the options of a call, so that none is dropped in silence.
 *
 * A name that the call does not know is rejected if ignoring it would give a wrong result, such as a
 * misspelled bound or another store's name for a TTL (vocabulary.ts). Callers also pass their own objects,
 * other calls' options and spread results, so any other name causes one process warning, unless the store is
 * strict.
 */

import { findSimilarWord } from '../../foundation/did_you_mean.ts';
import { invalidArgument, type KvError } from '../../foundation/errors.ts';
import { warnOfTimestamp } from '../../foundation/mistaken_timestamp.ts';
import { Warnings } from '../../foundation/warnings.ts';
import {
  isDefault,
  isResultField,
  SETTLED_BY,
  type Siblings,
  synonymsOf,
  type Topic,
  widensKey,
} from './vocabulary.ts';

export interface ValueRule {
  /** The allowed values, for error messages. */
  readonly allowed: string;
  accepts(value: unknown): boolean;
  /** The call gets undefined in place of null. */
  readonly dropsNull?: boolean;
  /** Earlier releases lack the option and ignore names that resemble it, so those are no misspellings. */
  readonly isLateAddition?: boolean;
  /** Returns what to use, with a warning, for a value that is not accepted. Undefined is the default. */
  repair?(value: unknown): unknown;
}
/** A rule for every property of `T`, so an option without a rule does not compile. */
export type Rules<T> = Readonly<Record<keyof T, ValueRule>>;

/** For a value that is validated where it is used. */
export const ANY: ValueRule = { allowed: 'any value', accepts: () => true };

/** The options for which a timestamp would store something that lasts or waits for decades. */
const DURATIONS = ['ttlMs', 'delayMs', 'rememberMs', 'backoffMs', 'visibilityMs', 'everyMs', 'windowMs'];

const asDuration = (subject: string, rule: ValueRule): ValueRule => ({
  ...rule,
  accepts(value) {
    warnOfTimestamp(subject, value);
    return rule.accepts(value);
  },
});

const HINTS: Readonly<Record<string, string>> = {
  ttlMs: ', in milliseconds',
  timeoutMs: ', in milliseconds',
  keysOnly: ', true for keys without values',
};
/** A shorter name, such as the `t` that defeats HTTP caches, is one edit away from too many others. */
const MIN_MISSPELLED_LENGTH = 3;
/** Remote clients choose names too, so their number and length are bounded. */
const MAX_REMEMBERED_NAMES = 1_000;
const MAX_NAME_LENGTH = 64;
/** What JSON leaves unescaped, though it breaks a line or steers a terminal. */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}]/gu;
const warnings = new Warnings('KVORUM_UNKNOWN_OPTION');

/** What a call makes of a name that it does not know. */
interface UnknownName {
  readonly shown: string;
  readonly topic: Topic | undefined;
  /** The call's own name for it. */
  readonly meant: string | undefined;
  readonly remedy: string | undefined;
}

export class KnownOptions<T extends object = object> {
  readonly names: readonly string[];
  readonly #call: string;
  readonly #rules: ReadonlyMap<string, ValueRule>;
  /** In the order of `names`. */
  readonly #ruleList: readonly ValueRule[];
  readonly #topics: readonly Topic[] | undefined;
  readonly #note: string;
  /** Every operation of a batch may repeat a name, and the search for a similar one is slow. */
  #unknownNames: Map<string, UnknownName> | undefined;

  /**
   * @param call The call's name in messages.
   * @param rules A plain list of names leaves all values to the caller.
   * @param topics What the call cannot ignore without a wrong result. By default that is every topic, and
   * every misspelling.
   * @param note Ends the advice on an unknown name.
   */
  constructor(call: string, rules: Rules<T> | readonly string[], topics?: readonly Topic[], note = '') {
    this.#call = call;
    this.#note = note;
    const all = new Map<string, ValueRule>(
      Array.isArray(rules) ? rules.map((name) => [name, ANY]) : Object.entries(rules),
    );
    for (const name of DURATIONS)
      if (all.has(name)) all.set(name, asDuration(`${name} of ${call}`, all.get(name)!));
    this.#rules = all;
    this.names = [...this.#rules.keys()];
    this.#ruleList = [...this.#rules.values()];
    this.#topics = topics;
  }

  /**
   * Returns the known options as a plain object, which a spread copies whole.
   * @param extra The argument after the options, which no call takes.
   * @throws KvError INVALID_ARGUMENT
   */
  check<O extends object>(options: O, strict: boolean | undefined, extra?: unknown): O {
    if (extra === undefined && this.#isPlainAndValid(options)) return options;
    if (extra !== undefined) this.#checkExtra(extra, strict);
    if (typeof options === 'object' && options !== null) return this.#knownPart(options, strict);
    // `map` and `forEach` pass an index and the list, and an event or a promise passes its value.
    const isIndex = typeof options === 'number' && Array.isArray(extra);
    const error = this.#notOptionsError(options);
    if (strict || !(isIndex || this.#takesNothingVital())) throw error;
    warnings.warnOnce(`${this.#call}()`, `${error.message}, and ignores it`);
    return {} as O;
  }

  /**
   * Rejects or warns of a name that the call does not know.
   * @throws KvError INVALID_ARGUMENT
   */
  checkName(name: string, value: unknown, strict: boolean | undefined, siblings: Siblings): void {
    if (value === undefined || this.#rules.has(name)) return;
    const { shown, topic, meant, remedy } = this.#unknown(name.slice(0, MAX_NAME_LENGTH));
    if (value === false && synonymsOf(shown) !== undefined && isDefault(shown, topic, value)) return;
    const isMisspelled = this.#topics === undefined && meant !== undefined;
    const rejects = strict || isMisspelled || this.#matters(shown, topic, value, siblings);
    const subject = shown + this.#note;
    if (!rejects && warnings.isSilent(subject)) return;
    const problem = `${this.#call} has no option ${shown}`;
    const use = meant === undefined ? undefined : `use ${meant}${HINTS[meant] ?? ''}`;
    if (rejects && use !== undefined) throw invalidArgument(`${problem}: ${use}${this.#note}`);
    const advice = ((use ?? remedy) === undefined ? '' : `; ${use ?? remedy}`) + this.#note;
    if (rejects) throw invalidArgument(`${problem}, allowed: ${this.names.join(', ') || 'none'}${advice}`);
    warnings.warnOnce(subject, `${problem} and ignores it${advice}; strict: true rejects unknown options`);
  }

  /** Whether the call would give a wrong result if it ignored this name and value. */
  #matters(name: string, topic: Topic | undefined, value: unknown, siblings: Siblings): boolean {
    if (topic === undefined) return false;
    const topics = this.#topics;
    if (topics !== undefined && !topics.includes(topic))
      return topic === 'selection' && topics.includes('span') && widensKey(name, value, siblings);
    if (isDefault(name, topic, value) || isResultField(name, siblings)) return false;
    return !SETTLED_BY[topic]?.some((own) => this.#rules.has(own) && siblings(own));
  }

  #unknown(name: string): UnknownName {
    let found = this.#unknownNames?.get(name);
    if (found !== undefined) return found;
    const shown = JSON.stringify(name).slice(1, -1).replace(UNPRINTABLE, '?');
    const synonyms = synonymsOf(shown);
    if (synonyms !== undefined) {
      const meant = synonyms.words.find((word) => this.#rules.has(word));
      found = { shown, topic: synonyms.topic, meant, remedy: synonyms.remedy };
    } else {
      const words = this.names.filter((_, at) => !this.#ruleList[at]!.isLateAddition);
      const meant = name.length < MIN_MISSPELLED_LENGTH ? undefined : findSimilarWord(shown, words);
      found = { shown, topic: synonymsOf(meant ?? '')?.topic, meant, remedy: undefined };
    }
    if (this.#unknownNames === undefined || this.#unknownNames.size >= MAX_REMEMBERED_NAMES)
      this.#unknownNames = new Map();
    this.#unknownNames.set(name, found);
    return found;
  }

  /** An argument after the options is never read, so it is rejected if it holds an option that matters. */
  #checkExtra(extra: unknown, strict: boolean | undefined): void {
    const problem = `${this.#call} got too many arguments: pass all options in one object`;
    const fields = typeof extra === 'object' && extra !== null && !Array.isArray(extra) ? extra : {};
    const matters = ([name, value]: [string, unknown]): boolean =>
      value !== undefined &&
      this.#matters(name, synonymsOf(name)?.topic, value, (other) =>
        this.#rules.has(other) ? undefined : Reflect.get(fields, other),
      );
    if (strict || Object.entries(fields).some(matters)) throw invalidArgument(problem);
    warnings.warnOnce(`${this.#call}()`, problem);
  }

  /** Whether a value in place of the options can only have been meant as a signal or a timeout. */
  #takesNothingVital(): boolean {
    const isPlainCall = this.names.every((name) => name === 'signal' || name === 'timeoutMs');
    return isPlainCall && this.#topics?.every((topic) => topic === 'effect') === true;
  }

  /** Runs for every operation of a batch. Names compare by identity, so a loop is faster than the map. */
  #isPlainAndValid(options: unknown): boolean {
    if (typeof options !== 'object' || options === null) return false;
    if (Object.getPrototypeOf(options) !== Object.prototype) return false;
    const { names } = this;
    let count = 0;
    for (const name in options) {
      let at = 0;
      while (at < names.length && names[at] !== name) at++;
      const rule = this.#ruleList[at];
      if (rule === undefined || (rule !== ANY && !isUsable(rule, (options as Fields)[name]))) return false;
      count++;
    }
    return count === Object.getOwnPropertyNames(options).length;
  }

  /** Also sees inherited and non-enumerable properties, such as the getters of a class. */
  #knownPart<O extends object>(options: O, strict: boolean | undefined): O {
    const isPlain = Object.getPrototypeOf(options) === Object.prototype;
    if (!isPlain && (Symbol.iterator in options || NOT_OPTIONS.some((type) => options instanceof type)))
      throw this.#notOptionsError(options);
    const siblings: Siblings = (name) => Reflect.get(options, name);
    const known: Record<string, unknown> = {};
    for (let owner = options; !isRootPrototype(owner); owner = Object.getPrototypeOf(owner)) {
      for (const name of Object.getOwnPropertyNames(owner)) {
        if (this.#rules.has(name)) continue;
        const { enumerable, value, get } = Object.getOwnPropertyDescriptor(owner, name)!;
        if (!enumerable && typeof value === 'function') continue;
        // An unrelated getter may throw or have side effects, so it is not called.
        const isUnrelated = get !== undefined && synonymsOf(name) === undefined;
        this.checkName(name, isUnrelated || siblings(name), strict, siblings);
      }
    }
    for (const [name, rule] of this.#rules) {
      const value = siblings(name);
      if (value !== undefined || name in options) known[name] = this.#allowedValue(name, rule, value, strict);
    }
    return known as O;
  }

  #allowedValue(name: string, rule: ValueRule, value: unknown, strict: boolean | undefined): unknown {
    if (value === null && rule.dropsNull) return undefined;
    if (isAllowed(rule, value)) return value;
    const problem = `${name} of ${this.#call} is ${describe(value)}, allowed: ${rule.allowed}`;
    const repaired = strict || rule.repair === undefined ? value : rule.repair(value);
    if (!isAllowed(rule, repaired)) throw invalidArgument(problem);
    const used = repaired === undefined ? 'the default' : describe(repaired);
    warnings.warnOnce(`${name}=`, `${problem}; using ${used}`);
    return repaired;
  }

  #notOptionsError(value: unknown): KvError {
    const takes = this.names.length === 0 ? 'no options' : `an object with ${this.names.join(', ')}`;
    return invalidArgument(`${this.#call} takes ${takes}; got ${kindOf(value)}`);
  }
}

type Fields = Readonly<Record<string, unknown>>;

/** The options of each parameter of a method, or undefined for a parameter that is no object. */
export type Signature = readonly (KnownOptions | undefined)[];

/**
 * Returns an object with the methods of `target`, which check their arguments first. The last parameter of
 * each may be omitted.
 */
export function withCheckedArguments<T extends Record<keyof T, (...args: never[]) => Promise<unknown>>>(
  target: T,
  signatures: Readonly<Record<keyof T, Signature>>,
  strict: boolean | undefined,
): T {
  const checked: Partial<Record<keyof T, unknown>> = {};
  for (const method in signatures) {
    const signature: Signature = signatures[method];
    checked[method] = (...args: object[]): Promise<unknown> => {
      try {
        for (const [at, known] of signature.entries()) {
          if (known === undefined) continue;
          const isOmitted = args[at] === undefined && at === signature.length - 1;
          args[at] = known.check(isOmitted ? {} : args[at]!, strict, args[signature.length]);
        }
        return Reflect.apply(target[method], target, args);
      } catch (error) {
        return Promise.reject(error);
      }
    };
  }
  return checked as T;
}

/** Opens a stream now. An error is thrown by the first `next()`, like every other error of the stream. */
export function withDeferredError<T>(open: () => AsyncIterable<T>): AsyncIterable<T> {
  try {
    return open();
  } catch (error) {
    return (async function* () {
      yield await Promise.reject<T>(error);
    })();
  }
}

/** Objects that are passed in place of an option, such as a signal without `{ signal }`. */
const NOT_OPTIONS = [AbortSignal, Date, RegExp, Promise, URL, ArrayBuffer];

const isAllowed = (rule: ValueRule, value: unknown): boolean => value === undefined || rule.accepts(value);

const isUsable = (rule: ValueRule, value: unknown): boolean =>
  !(value === null && rule.dropsNull) && isAllowed(rule, value);

/** Also recognizes the `Object.prototype` of another realm, as in a test runner's sandbox. */
const isRootPrototype = (owner: object | null): boolean =>
  owner === null || Object.hasOwn(owner, 'isPrototypeOf');

function kindOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  if (value instanceof Date && Number.isNaN(value.getTime())) return 'an invalid Date';
  return typeof value === 'object' ? `an instance of ${value.constructor?.name}` : `a ${typeof value}`;
}

/** Shows a wrong value in a message, so that the text "5" differs from the number. */
export function describe(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value.slice(0, MAX_NAME_LENGTH));
  return typeof value === 'number' || typeof value === 'boolean' ? String(value) : kindOf(value);
}
