/**
 * The words that a call must honour or refuse: those of Kvorum's calls and results, and those of other
 * stores. Letter case, `_` and `-` do not matter.
 *
 * Add each new option or result field here. test/client/options/ reads the public types and finds what is
 * missing.
 */

/** Words for one concept. An error suggests the first of them that the call knows, or else the remedy. */
export interface Synonyms {
  readonly words: readonly string[];
  readonly remedy: string | undefined;
}

const SYNONYMS: readonly (readonly [words: string, remedy?: string])[] = [
  [
    `ttlMs ttl TTL ex px exAt pxAt expire expires expiry expireIn expiresIn expireAt expiresAt expireAtMs expiresAtMs
     expireAfter expireAfterSeconds expiration expirationTtl ttlSeconds ttlSecs ttlSec ttlMillis timeToLive maxAge
     lifetime duration seconds milliseconds remainingMs`,
  ],
  ['keepTtl persist', 'a put without ttlMs ends the expiry; touch changes it alone'],
  ['lease leaseId session sessionId'],
  ['timeoutMs wait timeout timeoutSeconds deadline waitMs waitTime maxWait acquireTimeout block blocking'],
  ['signal abortSignal abort'],
  [
    `compare if when condition conditions check checks compares comparisons precondition preconditions guard onlyIf nx
     xx cas ifNotExists ifExists ifAbsent ifPresent ifNew ifMatch ifNoneMatch ifEq ifNe ifValue ifVersion
     ifRevision onlyIfNew onlyIfMatch onlyIfAbsent notExists mustExist createOnly noOverwrite overwrite upsert
     prevExist prevValue prevIndex previousSeq expected expectedValue expectedVersion expectedRevision etag
     versionstamp conditionExpression exists modRevision createRevision version held fence`,
    'a conditional write is a txn with compare',
  ],
  ['then success operations ops mutations'],
  ['else failure otherwise'],
  ['start from fromKey min begin startKey startAt lower lowerBound ge gte'],
  ['end range_end to toKey max stop until endKey endBefore upper upperBound lt before'],
  ['gt after startAfter exclusiveStartKey exclusiveStart'],
  ['cursor continuationToken continue pageToken marker offset skip page', 'gt continues after a key'],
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
  ['user username'],
  ['password pass'],
  ['tls ssl credentials'],
  ['codec valueEncoding encoding json serializer', 'store.withCodec converts values'],
  ['keys keyEncoding'],
  ['readOnly', 'a role with read permission restricts a client'],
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
  middleware etcdListenIfFree peerAddress clientAddress etcdAddress nodeId clusterId leader matchIndex
  keyBase64 prefixBase64 startBase64 endBase64 prefixEncoding startEncoding endEncoding gteEncoding gtEncoding
  ltEncoding lteEncoding
  filter filters where noPut noDelete ignoreDeletes progressNotify fragment watchId target result delimiter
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
