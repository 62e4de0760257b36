/**
 * The names that callers pass as options: those of Kvorum's calls and results, and those of other stores.
 * Letter case, `_` and `-` do not matter.
 *
 * A name's topic says what it asks for. Each call lists the topics that it cannot ignore without a wrong
 * result. A name without a topic is harmless everywhere, and is listed so that it is not taken for a typo.
 *
 * Add each new option or result field here. test/client/options/ reads the public types and finds what is
 * missing.
 */

export type Topic =
  | 'expiry'
  | 'lifetime'
  | 'value'
  | 'amount'
  | 'condition'
  | 'branch'
  | 'relation'
  | 'selection'
  /** A selection that widens the one key of a call to a range. */
  | 'span'
  | 'limit'
  | 'page'
  | 'order'
  | 'past'
  | 'since'
  | 'wait'
  | 'cancel'
  | 'effect'
  | 'quota'
  | 'place'
  | 'address'
  | 'listen'
  | 'security'
  | 'settings'
  | 'membership'
  | 'retry';

/** Words for one concept. A message suggests the first of them that the call knows, or else the remedy. */
export interface Synonyms {
  readonly words: readonly string[];
  readonly topic: Topic | undefined;
  readonly remedy: string | undefined;
}

const CONDITIONS = 'for a conditional write, use txn with compare, or put with ifAbsent or ifRevision';
const SETTINGS = 'settings belong in the config of open and startServer';

type Row = readonly [topic: Topic | undefined, words: string, remedy?: string];

const CODEC_REMEDY = 'use store.withCodec to convert values, as with jsonCodec()';

const SYNONYMS: readonly Row[] = [
  [
    'expiry',
    `ttlMs ttl TTL ex px exAt pxAt expire expires expiry expireIn expiresIn expireAt expiresAt expireAtMs expiresAtMs
     expireAfter expireAfterSeconds expiration expirationTtl ttlSeconds ttlSecs ttlSec ttlMillis timeToLive maxAge
     lifetime`,
  ],
  ['lifetime', 'keepTtl keepExpiry', 'put and increment take keepTtl'],
  ['lifetime', 'lease leaseId'],
  ['lifetime', 'ignoreLease', 'a put in a txn takes ignoreLease'],
  ['value', 'ignoreValue', 'a put in a txn takes ignoreValue'],
  ['effect', 'keepIndexes', 'write a record through its collection'],
  ['value', 'appendRevision append', 'put takes appendRevision'],
  ['value', 'valueEncoding keyEncoding encoding', CODEC_REMEDY],
  ['amount', 'by amount delta step increment incr decrement'],
  [
    'condition',
    'ifAbsent nx ifNotExists ifNew onlyIfNew onlyIfAbsent notExists createOnly noOverwrite',
    CONDITIONS,
  ],
  [
    'condition',
    'ifRevision cas ifMatch onlyIfMatch prevIndex previousSeq expectedRevision etag versionstamp',
    CONDITIONS,
  ],
  [
    'condition',
    `compare if when condition conditions check checks compares comparisons precondition preconditions guard onlyIf
     xx ifExists ifPresent ifNoneMatch ifEq ifNe ifValue ifVersion mustExist overwrite upsert prevExist prevValue
     expected expectedValue expectedVersion conditionExpression exists modRevision createRevision version
     unchangedSince held fence noDupData`,
    CONDITIONS,
  ],
  ['branch', 'then success operations ops mutations'],
  ['branch', 'else failure otherwise'],
  ['relation', 'op is operator comparator not negate result'],
  [
    'selection',
    `start from fromKey min begin startKey startAt lower lowerBound ge gte startBase64
     greaterThanOrEqual greaterThanOrEqualTo moreThanOrEqual aboveOrEqual`,
  ],
  [
    'selection',
    `end range_end to toKey max stop until endKey endBefore upper upperBound lt before endBase64 lessThan
     below`,
  ],
  ['selection', 'gt after startAfter exclusiveStartKey exclusiveStart greaterThan moreThan above'],
  ['selection', 'lte le endAt inclusive inclusiveEnd lessThanOrEqual lessThanOrEqualTo belowOrEqual'],
  ['selection', `prefix withPrefix keyPrefix recursive recurse namespace range prefixBase64`],
  ['selection', 'startsWith beginsWith match pattern glob like prefix'],
  ['selection', 'anyOf oneOf'],
  ['selection', 'key keys keyBase64'],
  ['limit', 'limit count take first last top size maxResults maxCount'],
  [
    'limit',
    'cursor continuationToken continue pageToken marker offset skip page',
    'use gt to continue after a key, or page with a cursor',
  ],
  ['page', 'limit pageSize'],
  ['order', 'reverse sortOrder reversed descending desc descend ascending asc order direction'],
  ['order', 'sortTarget sort sortBy orderBy'],
  ['past', 'revision rev atRevision snapshot'],
  ['past', 'atTimeMs at atTime asOf'],
  [
    'since',
    'fromRevision from start_revision since sinceRevision afterRevision resumeFromRevision waitIndex',
  ],
  ['since', 'withState initial includeInitial sendInitialEvents', "a store's watchRevisions takes withState"],
  [
    'wait',
    'timeoutMs wait timeout timeoutSeconds deadline waitMs waitTime maxWait acquireTimeout block blocking',
  ],
  ['cancel', 'signal abortSignal abort'],
  ['retry', 'maxAttempts attempts retries maxRetries'],
  ['effect', 'dryRun'],
  ['effect', 'readOnly', 'only open takes it; to restrict a client, give it a role with read permission'],
  ['place', 'path dir directory location data dataDir file filename'],
  ['settings', 'memory inMemory'],
  ['address', 'endpoints endpoint hosts servers nodes url urls address addresses'],
  ['security', 'user username'],
  ['security', 'password pass passwordFile'],
  ['security', 'tls ssl credentials'],
  [
    undefined,
    'level consistency consistent consistentRead serializable linearizable sequential stale quorum',
  ],
  [undefined, 'keysOnly values keyOnly onlyKeys'],
  [undefined, 'prevKv previous prev withPrevKv get returnValues'],
  [undefined, 'progressMs progress progressNotify', "a store's watchRevisions takes progressMs"],
  [undefined, 'persist', 'a put without ttlMs removes the expiry; use touch to change only the expiry'],
  [undefined, 'reads readPreference readFrom scaleReads', 'reads is an option of connect'],
  [undefined, 'codec json serializer', CODEC_REMEDY],
  [undefined, 'strict', 'strict is an option of open, connect and startServer'],
];

/** The words of these rows do not stand for each other. */
const SINGLE_WORDS: readonly Row[] = [
  [
    'selection',
    `minModRevision maxModRevision minCreateRevision maxCreateRevision contains containsBase64 filter filters where
     noPut noDelete ignoreDeletes delimiter exclusive exclude except suffix endsWith olderThan newerThan between
     equals notEqual notIn noneOf`,
  ],
  ['quota', 'maxBytes maxKeys maxRequestsPerSecond'],
  [
    'settings',
    'config backup limits storage raft durability createIfMissing errorIfExists encryptionKey',
    SETTINGS,
  ],
  ['listen', 'host port server peerTls auth audit rates membership', SETTINGS],
  ['listen', 'middleware'],
  ['membership', 'founders join joinAs learner maxStaleMs'],
  [undefined, 'probes node upgrade log tree compression sync fsync flush noSync', SETTINGS],
  [
    'security',
    `token tokenFile nkeyFile credentialsFile tlsCaFile tlsCertFile tlsKeyFile ca cert caFile certFile keyFile
     serverName tlsHandshakeFirst inboxPrefix`,
  ],
  [
    undefined,
    `type value id name member members role roles permission grants actions enabled authRevision byNode
     withTotal counted countOnly physical compactRevision bytes hash versions problem differing deleted found
     entry entries more succeeded results events leases quotas sizeBytes chunks remainingMs readers logger
     tracer tracerProvider nats cluster inValues shared everyMs keepMs logEveryMs compress encryptKeyFile
     etcdListenIfFree peerAddress clientAddress etcdAddress nodeId clusterId leader matchIndex prefixEncoding
     startEncoding endEncoding gteEncoding gtEncoding ltEncoding lteEncoding onProgress fragment
     watchId target separator metadata flags acquire release force cacheTtl fillCache batchSize session
     sessionId duration seconds milliseconds time timestamp index plain keepTypes transport keepHistory complete
     notReached beforeBytes afterBytes doneBytes leftBytes`,
  ],
];

const wordsOf = (text: string): string[] => text.trim().split(/\s+/);
const normalized = (word: string): string => word.toLowerCase().replaceAll(/[_-]/g, '');

let byWord: Map<string, Synonyms> | undefined;

/** Returns undefined for a word outside the vocabulary. */
export function synonymsOf(word: string): Synonyms | undefined {
  byWord ??= indexWords();
  return byWord.get(normalized(word));
}

function indexWords(): Map<string, Synonyms> {
  const index = new Map<string, Synonyms>();
  for (const [topic, text, remedy] of SINGLE_WORDS)
    for (const word of wordsOf(text)) index.set(normalized(word), { words: [word], topic, remedy });
  // In reverse, so that a word in two rows belongs to the first.
  for (const [topic, text, remedy] of SYNONYMS.toReversed()) {
    const synonyms = { words: wordsOf(text), topic, remedy };
    for (const word of synonyms.words) index.set(normalized(word), synonyms);
  }
  return index;
}

/** Every word of the vocabulary, in its normalized spelling. */
export const vocabulary = (): string[] => [...indexWords().keys()];

/** The topics of a request that has these parameters. */
export function topicsOf(names: readonly string[]): Topic[] {
  return names.flatMap((name): Topic[] => {
    if (/^key(Base64)?$/.test(name)) return ['span'];
    const topic = synonymsOf(name)?.topic;
    if (topic === 'expiry' || topic === 'lifetime') return ['expiry', 'lifetime'];
    if (topic === 'limit') return ['limit', 'page'];
    return topic === undefined ? [] : [topic];
  });
}

/** Returns the value that the caller has given to another name. */
export type Siblings = (name: string) => unknown;

/** `true` is the default of these words, and `false` that of all others except `exists`. */
const TRUE_BY_DEFAULT = /^(overwrite|upsert|keys|asc|ascending|wait|block|blocking|createifmissing)$/;
const DEFAULT_TEXT = /^(utf-?8|asc|ascend|ascending|forward)$/i;
/** The fields of entries, events and locks that are spelt like options. */
const RESULT_FIELDS =
  /^(key|lease|expiresatms|(create|mod)?revision|version|fence|held|keyencoding|valueencoding)$/;
/** No caller writes two of these as options. */
const RESULT_MARKS = wordsOf(
  'createRevision modRevision create_revision mod_revision revision version fence held',
);
/** The options that settle a topic, so that another word for it adds nothing. */
export const SETTLED_BY: Readonly<Partial<Record<Topic, readonly string[]>>> = {
  expiry: ['ttlMs', 'ttl', 'TTL'],
  amount: ['by'],
  past: ['fromRevision', 'from', 'start_revision'],
  since: ['fromRevision', 'from', 'start_revision'],
  place: ['path'],
  address: ['endpoints', 'nats'],
};

/** Whether the value of a word asks for what every call does anyway. */
export function isDefault(name: string, topic: Topic | undefined, value: unknown): boolean {
  const word = normalized(name);
  if (typeof value === 'boolean') return word !== 'exists' && value === TRUE_BY_DEFAULT.test(word);
  if (typeof value === 'string') return (topic === 'value' || topic === 'order') && DEFAULT_TEXT.test(value);
  // In some stores, a null condition means that the key must be absent.
  if (value === null) return topic !== 'condition';
  return value === 0 && (topic === 'expiry' || /^(offset|skip)$/.test(word));
}

/** Whether a name came with a spread entry, event or lock. It then describes that result and asks nothing. */
export function isResultField(name: string, siblings: Siblings): boolean {
  if (!RESULT_FIELDS.test(normalized(name))) return false;
  return RESULT_MARKS.filter((mark) => siblings(mark) !== undefined).length >= 2;
}

/** Whether a name widens one key to a range. A whole range beside the key is that of another call. */
export function widensKey(name: string, value: unknown, siblings: Siblings): boolean {
  const word = normalized(name);
  if (/^(end|rangeend|endkey)(base64)?$/.test(word))
    return value !== null && ['start', 'gte', 'gt', 'prefix'].every((bound) => siblings(bound) === undefined);
  const isFlag = value === true || (typeof value === 'string' && /^(1|true|)$/i.test(value));
  return isFlag && /^(prefix|withprefix|recursive|recurse|fromkey)$/.test(word);
}
