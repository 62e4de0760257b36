/**
 * Reads one database of Redis or Valkey with SCAN. It uses no scripts, transactions or replication, which
 * hosted servers and read-only users lack.
 *
 * Invariants:
 * - Every scanned key is yielded whole with its expiry, or counted in `leftOut`.
 * - A key that SCAN repeats is read again, because remembering keys would take unbounded memory.
 * - Sizes are asked first, so that a value above the limit is not fetched.
 */
import { tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { MAX_KEY_BYTES, MAX_VALUE_BYTES } from '../../kv/model/limits.ts';
import type { RecordSource, TransferRecord } from '../records.ts';
import { AdapterKeys, type AdapterOptions } from './adapter_keys.ts';
import { isRefusal, type RedisAddress, RedisConnection } from './redis_connection.ts';

interface RedisOptions extends RedisAddress, AdapterOptions {
  readonly clock: Clock;
  /** A pattern of SCAN that selects the keys. */
  readonly match: string | undefined;
  readonly hashes: boolean;
  /** Accepts a node of a Redis Cluster, which has only a part of the keys. */
  readonly shard: boolean;
  onNote(line: string): void;
  /** The user accepts that keys are left out. */
  readonly mayLeaveOut?: boolean;
  /** Called for the first few keys of each kind that is left out for its content. */
  onLeftOut(key: Uint8Array, kind: string): void;
}

type Page = [cursor: Buffer, items: Buffer[]];

/** A key that is worth fetching, with the memory to allow for it. */
interface Candidate {
  readonly key: Buffer;
  readonly isHash: boolean;
  readonly sizeBytes: number;
}

const KEYS_PER_SCAN = 1_000;
const FIELDS_PER_SCAN = 200;
const GROUP_BYTES = MAX_VALUE_BYTES;
/** The size of a hash is unknown until it is read. This allows 32 at a time. */
const HASH_BYTES = GROUP_BYTES / 32;
const NAMED_KEYS_PER_KIND = 5;
/** What PTTL answers for a missing key. */
const MISSING = -2;

const CHANGED = 'keys that vanished or changed type meanwhile';
const TOO_LARGE = `values over ${MAX_VALUE_BYTES / 2 ** 20} MiB`;
const KINDS: Readonly<Record<string, string>> = {
  none: CHANGED,
  hash: 'hashes (--redis-hashes imports them)',
  list: 'lists',
  set: 'sets',
  zset: 'sorted sets',
  stream: 'streams',
};

async function checkServer(
  redis: RedisConnection,
  { name, database, shard, onNote }: RedisOptions,
): Promise<void> {
  let info: string;
  try {
    info = String(await redis.call('INFO'));
  } catch (error) {
    if (!isRefusal(error, 'NOPERM') && !isRefusal(error, 'ERR unknown command')) throw error;
    // Every user may call HELLO, whose answer is a list of names and values.
    info = (await redis.call<unknown[]>('HELLO', 2)).join(':');
    onNote(`${name} refuses INFO, so its other databases may hold keys too`);
  }
  const isShard = /mode:cluster|^cluster_enabled:1/m.test(info);
  if (isShard && !shard)
    throw invalidArgument(
      `${name} is a node of a Redis Cluster, and has only a part of the keys: import from each primary with --redis-shard`,
    );
  if (shard && !isShard) throw invalidArgument(`${name} is no node of a Redis Cluster: omit --redis-shard`);
  if (/^master_link_status:down/m.test(info))
    throw invalidArgument(
      `${name} is a replica without a link to its primary, and may lack keys: use the primary`,
    );
  for (const [, other, keys] of info.matchAll(/^db(\d+):keys=(\d+)/gm))
    if (Number(other) !== database)
      onNote(
        `database ${other} has ${counted(Number(keys), 'keys')} too: to import them, end the URL with /${other}`,
      );
}

export class RedisSource implements RecordSource {
  readonly name: string;
  readonly #options: RedisOptions;
  readonly #redis: RedisConnection;
  readonly #adapterKeys: AdapterKeys;
  #hasKeys = false;
  readonly #leftOut = new Map<string, number>();
  /** Redis 7.4 and Valkey 9 brought fields that expire. */
  #knowsFieldExpiry = true;

  constructor(options: RedisOptions) {
    this.name = options.name;
    this.#options = options;
    this.#redis = new RedisConnection(options);
    this.#adapterKeys = new AdapterKeys(options);
  }

  notes(): readonly string[] {
    const { match } = this.#options;
    if (match === undefined || this.#hasKeys) return this.#adapterKeys.notes;
    return [`no key matches the pattern ${JSON.stringify(match)}; * stands for any text`];
  }

  leftOut(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#leftOut);
  }

  shortfall(): string | undefined {
    // Keys expire during any scan.
    const kinds = [...this.#leftOut.keys()].filter((kind) => kind !== CHANGED);
    if (kinds.length === 0 || this.#options.mayLeaveOut) return undefined;
    return `the import leaves out ${kinds.join(', ')}: accept that with --redis-partial, or select keys with --redis-match`;
  }

  async *read(signal: AbortSignal): AsyncIterable<readonly TransferRecord[]> {
    const close = (): void => this.#redis.close();
    signal.addEventListener('abort', close);
    try {
      signal.throwIfAborted();
      await this.#redis.open();
      await checkServer(this.#redis, this.#options);
      const { match = '*' } = this.#options;
      let cursor = '0';
      do {
        const [next, keys] = await this.#redis.call<Page>(
          'SCAN',
          cursor,
          'MATCH',
          match,
          'COUNT',
          KEYS_PER_SCAN,
        );
        this.#hasKeys ||= keys.length > 0;
        yield* this.#recordsOf(await this.#each(keys, (key) => this.#candidate(key)));
        cursor = String(next);
      } while (cursor !== '0');
    } catch (error) {
      signal.throwIfAborted();
      throw error;
    } finally {
      signal.removeEventListener('abort', close);
      close();
    }
  }

  async *#recordsOf(candidates: readonly Candidate[]): AsyncIterable<readonly TransferRecord[]> {
    let group: Candidate[] = [];
    let groupBytes = 0;
    for (const [at, candidate] of candidates.entries()) {
      group.push(candidate);
      groupBytes += candidate.sizeBytes;
      if (groupBytes < GROUP_BYTES && at < candidates.length - 1) continue;
      yield await this.#each(group, (one) => this.#record(one));
      [group, groupBytes] = [[], 0];
    }
  }

  /** Reads concurrently, so that the commands share round trips. Drops the keys that were left out. */
  async #each<In, Out>(items: readonly In[], read: (item: In) => Promise<Out | undefined>): Promise<Out[]> {
    const onError = (error: unknown): undefined => {
      if (!isRefusal(error, 'WRONGTYPE')) throw error;
      return this.#leaveOut(CHANGED);
    };
    const results = await Promise.all(items.map((item) => read(item).catch(onError)));
    return results.filter((result) => result !== undefined);
  }

  async #candidate(key: Buffer): Promise<Candidate | undefined> {
    if (key.length === 0) return this.#leaveOut('empty keys');
    if (key.length > MAX_KEY_BYTES) return this.#leaveOut(`keys over ${MAX_KEY_BYTES / 1024} KiB`, key);
    const type = String(await this.#redis.call('TYPE', key));
    if (type === 'hash' && this.#options.hashes) return { key, isHash: true, sizeBytes: HASH_BYTES };
    if (type !== 'string') return this.#leaveOut(KINDS[type] ?? `keys of type ${type}`);
    const sizeBytes = await this.#redis.call<number>('STRLEN', key);
    return sizeBytes > MAX_VALUE_BYTES ? this.#leaveOut(TOO_LARGE, key) : { key, isHash: false, sizeBytes };
  }

  async #record({ key, isHash }: Candidate): Promise<TransferRecord | undefined> {
    const { clock } = this.#options;
    const json = isHash ? await this.#jsonOf(key) : undefined;
    if (isHash && json === undefined) return undefined;
    // The remaining time, not the server's deadline, because its clock may differ from ours.
    const [value, expiry] = await Promise.all([
      json ?? this.#redis.call<Buffer | null>('GET', key),
      this.#redis.call<number>('PTTL', key).then((ttlMs) => (ttlMs < 0 ? ttlMs : clock.wallMs() + ttlMs)),
    ]);
    if (value === null || expiry === MISSING) return this.#leaveOut(CHANGED);
    if (value.length > MAX_VALUE_BYTES) return this.#leaveOut(TOO_LARGE, key);
    const expiresAtMs = expiry < 0 ? undefined : Math.min(expiry, Number.MAX_SAFE_INTEGER);
    return isHash ? { key, value, expiresAtMs } : this.#adapterKeys.placed(key, value, expiresAtMs);
  }

  /** Sorts the fields, so that a second import finds the same bytes. */
  async #jsonOf(key: Buffer): Promise<Buffer | undefined> {
    const fields = new Map<string, string>();
    let sizeBytes = 0;
    let cursor = '0';
    do {
      const [next, items] = await this.#redis.call<Page>('HSCAN', key, cursor, 'COUNT', FIELDS_PER_SCAN);
      for (let at = 0; at < items.length; at += 2) {
        const [field, value] = [tryDecodeUtf8(items[at]!), tryDecodeUtf8(items[at + 1]!)];
        if (field === undefined || value === undefined)
          return this.#leaveOut('hashes that are not UTF-8', key);
        if (!fields.has(field)) sizeBytes += field.length + value.length + '"":"",'.length;
        fields.set(field, value);
      }
      if (sizeBytes > MAX_VALUE_BYTES) return this.#leaveOut(TOO_LARGE, key);
      const names = items.filter((_, at) => at % 2 === 0);
      if (await this.#anyExpires(key, names)) return this.#leaveOut('hashes with fields that expire', key);
      cursor = String(next);
    } while (cursor !== '0');
    if (fields.size === 0) return this.#leaveOut(CHANGED);
    return Buffer.from(JSON.stringify(Object.fromEntries([...fields].sort(([a], [b]) => (a < b ? -1 : 1)))));
  }

  async #anyExpires(key: Buffer, fields: readonly Buffer[]): Promise<boolean> {
    if (!this.#knowsFieldExpiry || fields.length === 0) return false;
    try {
      const ttls = await this.#redis.call<number[]>('HPTTL', key, 'FIELDS', fields.length, ...fields);
      return ttls.some((ttlMs) => ttlMs >= 0);
    } catch (error) {
      if (!isRefusal(error, 'ERR unknown command')) throw error;
      this.#knowsFieldExpiry = false;
      return false;
    }
  }

  #leaveOut(kind: string, key?: Buffer): undefined {
    const count = (this.#leftOut.get(kind) ?? 0) + 1;
    this.#leftOut.set(kind, count);
    if (key !== undefined && count <= NAMED_KEYS_PER_KIND) this.#options.onLeftOut(key, kind);
    return undefined;
  }
}
