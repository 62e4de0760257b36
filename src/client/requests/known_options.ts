/**
 * Checks the options of a call, so that none is dropped in silence. Otherwise a misspelled bound would select
 * all keys, and a misnamed TTL or condition would be ignored.
 *
 * A name that the call does not know is refused if it is in the vocabulary below or is a near miss of a
 * valid name. Callers may pass their own objects, so any other name only causes one process warning, unless
 * the store is strict.
 */
import { findSimilarWord } from '../../foundation/did_you_mean.ts';
import { invalidArgument, type KvError } from '../../foundation/errors.ts';

export interface ValueRule {
  /** The allowed values, for error messages. */
  readonly allowed: string;
  accepts(value: unknown): boolean;
}
/** A rule for every property of `T`, so an option without a rule does not compile. */
export type Rules<T> = Readonly<Record<keyof T, ValueRule>>;

/** For a value that is validated where it is used. */
export const ANY: ValueRule = { allowed: 'any value', accepts: () => true };

const HINTS: Readonly<Record<string, string>> = {
  ttlMs: ', in milliseconds',
  timeoutMs: ', in milliseconds',
  keysOnly: ', true for keys without values',
};
/** These default to false wherever they exist, so `false` asks for nothing. */
const OFF_BY_DEFAULT = ['reverse', 'keysOnly', 'countOnly', 'withTotal', 'prevKv', 'readOnly', 'strict'];
/** A shorter name, such as the `t` that defeats HTTP caches, is one edit away from too many others. */
const MIN_MISSPELLED_LENGTH = 3;
/** Remote clients choose names too, so their number and length are bounded. */
const MAX_WARNED_NAMES = 1_000;
const MAX_NAME_LENGTH = 64;
/** What JSON leaves unescaped, though it breaks a line or steers a terminal. */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}]/gu;
const warnedNames = new Set<string>();

export class KnownOptions<T extends object = object> {
  readonly names: readonly string[];
  readonly #call: string;
  readonly #rules: ReadonlyMap<string, ValueRule>;
  /** In the order of `names`. */
  readonly #ruleList: readonly ValueRule[];
  /** Names found to be harmless. Every operation of a batch may repeat one, and the search is slow. */
  #ignored: Set<string> | undefined;

  /**
   * @param call The call's name in messages.
   * @param rules A plain list of names leaves all values to the caller.
   */
  constructor(call: string, rules: Rules<T> | readonly string[]) {
    this.#call = call;
    this.#rules = new Map(Array.isArray(rules) ? rules.map((name) => [name, ANY]) : Object.entries(rules));
    this.names = [...this.#rules.keys()];
    this.#ruleList = [...this.#rules.values()];
  }

  /**
   * Returns the options as a plain object, which a spread copies whole.
   * @param extra The argument after the options, which no call takes.
   * @throws KvError INVALID_ARGUMENT
   */
  check<O extends object>(options: O, strict: boolean | undefined, extra?: unknown): O {
    if (typeof options !== 'object' || options === null) throw this.#notOptionsError(options);
    if (extra !== undefined)
      throw invalidArgument(`${this.#call} got too many arguments: pass all options in one object`);
    return this.#isPlainAndValid(options) ? options : this.#knownPart(options, strict);
  }

  /**
   * Refuses or warns of a name that the call does not know.
   * @throws KvError INVALID_ARGUMENT
   */
  checkName(name: string, value: unknown, strict: boolean | undefined): void {
    if (value === undefined || this.#rules.has(name)) return;
    if (value === false && OFF_BY_DEFAULT.includes(name)) return;
    const shown = JSON.stringify(name.slice(0, MAX_NAME_LENGTH)).slice(1, -1).replace(UNPRINTABLE, '?');
    if (!strict && this.#ignored?.has(shown)) return;
    const synonyms = synonymsOf(shown);
    const meant =
      synonyms?.words.find((word) => this.#rules.has(word)) ??
      (name.length < MIN_MISSPELLED_LENGTH ? undefined : findSimilarWord(shown, this.names));
    const problem = `${this.#call} has no option ${shown}`;
    if (meant !== undefined) throw invalidArgument(`${problem}: use ${meant}${HINTS[meant] ?? ''}`);
    if (synonyms === undefined && !strict) {
      warnOnce(shown, problem);
      if (this.#ignored === undefined || this.#ignored.size >= MAX_WARNED_NAMES) this.#ignored = new Set();
      this.#ignored.add(shown);
    } else {
      const remedy = synonyms?.remedy === undefined ? '' : `; ${synonyms.remedy}`;
      throw invalidArgument(`${problem}, allowed: ${this.names.join(', ') || 'none'}${remedy}`);
    }
  }

  /** Runs for every operation of a batch. Names compare by identity, so a loop is faster than the map. */
  #isPlainAndValid(options: object): boolean {
    if (Object.getPrototypeOf(options) !== Object.prototype) return false;
    const { names } = this;
    let count = 0;
    for (const name in options) {
      let at = 0;
      while (at < names.length && names[at] !== name) at++;
      const rule = this.#ruleList[at];
      if (rule === undefined || (rule !== ANY && !isAllowed(rule, Reflect.get(options, name)))) return false;
      count++;
    }
    return count === Object.getOwnPropertyNames(options).length;
  }

  /** Also sees inherited and non-enumerable properties, such as the getters of a class. */
  #knownPart<O extends object>(options: O, strict: boolean | undefined): O {
    if (Symbol.iterator in options || NOT_OPTIONS.some((type) => options instanceof type))
      throw this.#notOptionsError(options);
    for (let owner = options; !isRootPrototype(owner); owner = Object.getPrototypeOf(owner)) {
      for (const [name, property] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
        const isMethod = !property.enumerable && typeof property.value === 'function';
        if (isMethod || this.#rules.has(name)) continue;
        // An unrelated getter may throw or have side effects, so it is not called.
        const isUnrelated = property.get !== undefined && synonymsOf(name) === undefined;
        this.checkName(name, isUnrelated || Reflect.get(options, name), strict);
      }
    }
    const known: Record<string, unknown> = {};
    for (const [name, rule] of this.#rules) {
      const value: unknown = Reflect.get(options, name);
      if (!isAllowed(rule, value))
        throw invalidArgument(`${name} of ${this.#call} is ${describe(value)}, allowed: ${rule.allowed}`);
      if (value !== undefined) known[name] = value;
    }
    return known as O;
  }

  #notOptionsError(value: unknown): KvError {
    const takes = this.names.length === 0 ? 'no options' : `an object with ${this.names.join(', ')}`;
    return invalidArgument(`${this.#call} takes ${takes}; got ${kindOf(value)}`);
  }
}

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

/** Also recognizes the `Object.prototype` of another realm, as in a test runner's sandbox. */
const isRootPrototype = (owner: object | null): boolean =>
  owner === null || Object.hasOwn(owner, 'isPrototypeOf');

function kindOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  return typeof value === 'object' ? `an instance of ${value.constructor?.name}` : `a ${typeof value}`;
}

function describe(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value.slice(0, MAX_NAME_LENGTH));
  return typeof value === 'number' || typeof value === 'boolean' ? String(value) : kindOf(value);
}

function warnOnce(name: string, problem: string): void {
  if (warnedNames.has(name) || warnedNames.size >= MAX_WARNED_NAMES) return;
  warnedNames.add(name);
  const isLast = warnedNames.size === MAX_WARNED_NAMES;
  const more = isLast ? `; no more than ${MAX_WARNED_NAMES} names are reported` : '';
  process.emitWarning(`${problem} and ignores it; strict: true rejects unknown options${more}`, {
    type: 'KvorumWarning',
    code: 'KVORUM_UNKNOWN_OPTION',
  });
}

/** Words for one concept. An error suggests the first of them that the call knows, or else the remedy. */
export interface Synonyms {
  readonly words: readonly string[];
  readonly remedy: string | undefined;
}

const CONDITIONS = 'for a conditional write, use txn with compare, or put with ifAbsent or ifRevision';

/**
 * A call must honour or refuse each word of this vocabulary: those of Kvorum's calls and results, and those
 * of other stores. Letter case, `_` and `-` do not matter.
 *
 * Add each new option or result field here. test/client/options/ reads the public types and finds what is
 * missing.
 */
const SYNONYMS: readonly (readonly [words: string, remedy?: string])[] = [
  [
    `ttlMs ttl TTL ex px exAt pxAt expire expires expiry expireIn expiresIn expireAt expiresAt expireAtMs expiresAtMs
     expireAfter expireAfterSeconds expiration expirationTtl ttlSeconds ttlSecs ttlSec ttlMillis timeToLive maxAge
     lifetime duration seconds milliseconds remainingMs`,
  ],
  ['ifAbsent nx ifNotExists ifNew onlyIfNew onlyIfAbsent notExists createOnly noOverwrite', CONDITIONS],
  ['ifRevision cas ifMatch onlyIfMatch prevIndex previousSeq expectedRevision etag versionstamp', CONDITIONS],
  ['maxAttempts attempts retries maxRetries'],
  ['withState initial includeInitial sendInitialEvents', 'watchRevisions takes withState'],
  ['progressMs progress progressNotify', 'watchRevisions takes progressMs'],
  ['keepTtl keepExpiry', 'put and increment take keepTtl'],
  ['appendRevision sequential', 'put takes appendRevision'],
  ['persist', 'a put without ttlMs removes the expiry; use touch to change only the expiry'],
  ['lease leaseId session sessionId'],
  ['timeoutMs wait timeout timeoutSeconds deadline waitMs waitTime maxWait acquireTimeout block blocking'],
  ['signal abortSignal abort'],
  [
    `compare if when condition conditions check checks compares comparisons precondition preconditions guard onlyIf
     xx ifExists ifPresent ifNoneMatch ifEq ifNe ifValue ifVersion mustExist overwrite upsert prevExist prevValue
     expected expectedValue expectedVersion conditionExpression exists modRevision createRevision version
     unchangedSince held fence`,
    CONDITIONS,
  ],
  ['then success operations ops mutations'],
  ['else failure otherwise'],
  ['start from fromKey min begin startKey startAt lower lowerBound ge gte'],
  ['end range_end to toKey max stop until endKey endBefore upper upperBound lt before'],
  ['gt after startAfter exclusiveStartKey exclusiveStart'],
  [
    'cursor continuationToken continue pageToken marker offset skip page',
    'use gt to continue after a key, or page with a cursor',
  ],
  ['lte le endAt inclusive inclusiveEnd'],
  ['is operator comparator not negate'],
  ['prefix withPrefix keyPrefix startsWith beginsWith recursive recurse match pattern glob namespace range'],
  ['limit count take first last top size maxResults maxCount pageSize batchSize'],
  ['reverse sortOrder reversed descending desc descend ascending asc order direction'],
  ['sortTarget sort sortBy orderBy'],
  ['keysOnly values keyOnly onlyKeys'],
  ['fromRevision from start_revision since sinceRevision afterRevision resumeFromRevision waitIndex index'],
  ['revision rev atRevision snapshot'],
  ['atTimeMs at atTime asOf time timestamp'],
  ['level consistency consistent consistentRead serializable linearizable stale quorum'],
  ['prevKv previous prev withPrevKv get returnValues'],
  ['by amount delta step increment incr decrement'],
  ['type op'],
  ['path dir directory location data dataDir file filename'],
  ['memory inMemory'],
  ['endpoints endpoint hosts host servers nodes url urls address addresses port'],
  ['reads readPreference readFrom scaleReads', 'reads is an option of connect'],
  ['user username'],
  ['password pass'],
  ['tls ssl credentials'],
  ['codec valueEncoding encoding json serializer', 'use store.withCodec to convert values'],
  ['keys keyEncoding'],
  ['readOnly', 'to restrict a client, give it a role with read permission only'],
  ['strict', 'strict is an option of open, connect and startServer'],
  [
    `config limits storage raft membership server peerTls auth rates probes node audit backup upgrade log tree
     durability compression sync fsync flush noSync`,
    'settings belong in the config of open and startServer',
  ],
];

const OTHER_WORDS = `
  key value is by id name member members role roles permission grants actions enabled authRevision byNode
  minModRevision maxModRevision minCreateRevision maxCreateRevision withTotal counted countOnly ignoreValue
  ignoreLease physical compactRevision maxBytes maxKeys maxRequestsPerSecond bytes hash versions problem
  differing deleted found entry entries more succeeded results events leases quotas sizeBytes chunks
  readers logger tracer tracerProvider nats cluster token tokenFile passwordFile nkeyFile credentialsFile
  tlsCaFile tlsCertFile tlsKeyFile ca cert caFile certFile keyFile serverName founders join joinAs learner
  contains containsBase64 inValues
  shared everyMs keepMs logEveryMs compress encryptKeyFile
  middleware etcdListenIfFree peerAddress clientAddress etcdAddress nodeId clusterId leader matchIndex
  keyBase64 prefixBase64 startBase64 endBase64 prefixEncoding startEncoding endEncoding gteEncoding gtEncoding
  ltEncoding lteEncoding maxStaleMs onProgress
  filter filters where noPut noDelete ignoreDeletes fragment watchId target result delimiter
  separator metadata flags acquire release append noDupData force dryRun cacheTtl fillCache createIfMissing
  errorIfExists exclusive exclude except suffix endsWith olderThan encryptionKey`;

let byWord: Map<string, Synonyms> | undefined;

/** Returns undefined for a word outside the vocabulary. */
export function synonymsOf(word: string): Synonyms | undefined {
  byWord ??= indexWords();
  return byWord.get(normalized(word));
}

function indexWords(): Map<string, Synonyms> {
  const index = new Map<string, Synonyms>();
  for (const word of wordsOf(OTHER_WORDS)) index.set(normalized(word), { words: [word], remedy: undefined });
  // In reverse, so that a word in two rows belongs to the first.
  for (const [text, remedy] of SYNONYMS.toReversed()) {
    const synonyms = { words: wordsOf(text), remedy };
    for (const word of synonyms.words) index.set(normalized(word), synonyms);
  }
  return index;
}

/** Every word of the vocabulary, in its normalized spelling. */
export const vocabulary = (): string[] => [...indexWords().keys()];

const wordsOf = (text: string): string[] => text.trim().split(/\s+/);
const normalized = (word: string): string => word.toLowerCase().replaceAll(/[_-]/g, '');
