/**
 * Keeps caches within their bounds, on the leader (wire/cache/cache_keys.ts has the keys).
 *
 * At a cache's alarm the leader sets a quota, which counts the entries and is their hard ceiling. While the
 * count exceeds the bound, it deletes entries through the log (victims.ts chooses them).
 *
 * Invariants:
 * - A command evicts only if the cache still has the bound for which it was planned.
 * - An alarm is deleted only after its quota is set, so every later leader finds one of the two.
 * - The caches take turns, and one that fails does not stop the others.
 */
import { hasCode, refusalError } from '../../foundation/errors.ts';
import { copyWithLength, isDue, type ScanPage } from '../../foundation/record.ts';
import { tryParseJson } from '../../foundation/stored_json.ts';
import { nextTurn } from '../../foundation/turns.ts';
import type { CommandResult, Compare, PlainCommand, QuotaLimits } from '../../kv/model/command.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import { formatPrefix, MAX_QUOTAS, type QuotaState } from '../../kv/quotas.ts';
import { hasNoPeers } from '../../raft/configuration.ts';
import { boundOf, type CacheBound, ceilingOf, mayBeCeiling } from '../../wire/cache/cache_bound.ts';
import { BOUND, BOUND_ALARM, ENTRIES } from '../../wire/cache/cache_keys.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import { readLatest } from '../calls/reads/latest_read.ts';
import type { Uses } from '../replication/replicator.ts';
import { Batch, type Scan, type Usage, Victims } from './victims.ts';

const RETRY_MS = 5_000;
/** For the lists of writes of all caches together. */
const LISTS_BYTES = 32 * 1024 * 1024;

export type EvictorHost = Uses<
  'encodeAsCluster' | 'engine' | 'pendingInstall' | 'raft' | 'readyLoop' | 'stateMachine' | 'storeClock'
>;

interface StoredBound {
  readonly bound: CacheBound | undefined;
  /** Holds while the key has this value. Its revision would not do, because handles write it again. */
  readonly isSame: Compare;
}

const keyIn = (cache: string, ending: string): Uint8Array => Buffer.from(cache + ending, 'latin1');

function compareOf(key: Uint8Array, wanted: Uint8Array | number): Compare {
  const equal = { result: '=', key, end: undefined, value: EMPTY_BYTES, lease: 0n, number: 0 } as const;
  return typeof wanted === 'number'
    ? { ...equal, target: 'modRevision', number: wanted }
    : { ...equal, target: 'value', value: wanted };
}

export class CacheEvictor {
  evictions = 0;
  readonly #host: EvictorHost;
  readonly #alarmed: Set<string>;
  readonly #caches: () => ReadonlyMap<string, QuotaState>;
  readonly #victims = new WeakMap<QuotaState, Victims>();
  /** When the caches that have failed get their next turn. */
  readonly #retryAtMs = new Map<string, number>();

  /**
   * @param alarmed The caches whose alarms are due. The evictor removes those that it has served.
   * @param caches Returns the quotas on the entries of caches.
   */
  constructor(host: EvictorHost, alarmed: Set<string>, caches: () => ReadonlyMap<string, QuotaState>) {
    this.#host = host;
    this.#alarmed = alarmed;
    this.#caches = caches;
    host.stateMachine.quotas.onUsage = (quota, key, bytes, keys) =>
      this.#victims.get(quota)?.note(key, bytes, keys, LISTS_BYTES / caches().size);
  }

  /** Resolves when every cache has reached its bound once, or has failed. */
  async run(): Promise<void> {
    const { raft, stateMachine, timers, clock } = this.#host;
    for (const [cache, atMs] of this.#retryAtMs)
      if (atMs <= clock.monotonicMs()) this.#retryAtMs.delete(cache);
    const turn = async (cache: string): Promise<boolean> => {
      // The alarm CORRUPT would reject every delete.
      if (raft.role !== 'leader' || stateMachine.alarms.has('corrupt') || this.#retryAtMs.has(cache))
        return false;
      return this.#visit(cache).catch((error: unknown) => this.#failed(cache, error));
    };
    // One cache that stays over its bound must not keep the others waiting, so every pass takes all.
    for (let isBusy = true; isBusy;) {
      isBusy = false;
      for (const cache of new Set([...this.#alarmed, ...this.#caches().keys()]))
        if (await turn(cache)) isBusy = true;
      if (isBusy) await nextTurn(timers);
    }
  }

  #failed(cache: string, error: unknown): false {
    const { clock, logger } = this.#host;
    if (hasCode(error, 'CLOSED', 'NOT_LEADER')) return false;
    this.#retryAtMs.set(cache, clock.monotonicMs() + RETRY_MS);
    logger.warn('failed to evict from a cache; retrying', { cache: formatPrefix(keyIn(cache, '')), error });
    return false;
  }

  /** Returns whether the cache needs another visit at once. */
  async #visit(cache: string): Promise<boolean> {
    const stored = await this.#readBound(cache);
    const isAlarmed = this.#alarmed.has(cache);
    if (isAlarmed || this.#caches().has(cache)) await this.#fitQuota(cache, stored);
    if (isAlarmed && (await this.#endAlarm(cache, stored))) this.#alarmed.delete(cache);
    const quota = this.#caches().get(cache);
    if (quota === undefined || stored.bound === undefined) return false;
    const victims = this.#victims.getOrInsertComputed(quota, () => new Victims(quota));
    return quota.countingFrom === 0 && this.#evict(victims, new Batch(quota, stored.bound), stored);
  }

  async #readBound(cache: string): Promise<StoredBound> {
    const key = keyIn(cache, BOUND);
    const record = await readLatest(this.#host, (revision) => this.#host.engine.get(key, revision, true));
    const value = record && new Uint8Array(record.value);
    return { bound: value && boundOf(tryParseJson(value)), isSame: compareOf(key, value ?? 0) };
  }

  /** Sets the ceiling of the bound, or removes that of a deleted cache. Keeps what an operator has set. */
  async #fitQuota(cache: string, stored: StoredBound): Promise<void> {
    const [old, prefix] = [this.#caches().get(cache), keyIn(cache, ENTRIES)];
    const set = (limits?: QuotaLimits) => this.#propose({ type: 'quota', prefix, limits });
    if (old !== undefined && !mayBeCeiling(old)) return;
    if (stored.bound === undefined) {
      if (old?.countingFrom === 0 && old.keys === 0 && old.maxRequestsPerSecond === 0) await set();
      return;
    }
    const ceiling = ceilingOf(stored.bound);
    if (ceiling.maxBytes === old?.maxBytes && ceiling.maxKeys === old.maxKeys) return;
    if (old !== undefined || this.#host.stateMachine.quotas.list.length < MAX_QUOTAS)
      await set({ ...ceiling, maxRequestsPerSecond: old?.maxRequestsPerSecond ?? 0 });
    else await this.#empty(prefix, stored);
  }

  /** Nothing counts a cache without a quota, so only this keeps it from filling the disk. */
  async #empty(prefix: Uint8Array, stored: StoredBound): Promise<void> {
    this.#host.logger.warn(`emptying a cache, because the store has ${MAX_QUOTAS} quotas: remove one`, {
      cache: formatPrefix(prefix),
    });
    const usage: Usage = { prefix, bytes: 0, keys: Number.MAX_SAFE_INTEGER };
    const victims = new Victims(usage, this.#host.stateMachine.revision);
    for (let batch: Batch | undefined; batch?.victims.length !== 0;) {
      batch = new Batch(usage, { maxBytes: 0, maxKeys: 1 });
      if (!(await this.#evict(victims, batch, stored))) return;
    }
  }

  /** Returns false if a write has come between, which may have found the alarm still set. */
  async #endAlarm(cache: string, { isSame }: StoredBound): Promise<boolean> {
    const { engine, storeClock } = this.#host;
    const key = keyIn(cache, BOUND_ALARM);
    const header = await readLatest(this.#host, (revision) => engine.getHeader(key, revision));
    if (!isDue(header, storeClock.nowMs())) return true;
    return this.#delete([key], [isSame, compareOf(key, header!.modRevision)]);
  }

  /** Returns whether more must go. */
  async #evict(victims: Victims, batch: Batch, { isSame }: StoredBound): Promise<boolean> {
    if (!batch.wantsMore || !(await victims.choose(batch, this.#scan))) return false;
    if (batch.victims.length > 0 && !(await this.#delete(batch.victims, [isSame], true))) return false;
    return batch.excess > 0;
  }

  readonly #scan: Scan = async (range) => {
    const copied = ({ records, more }: ScanPage): ScanPage => ({
      records: records.map(copyWithLength),
      more,
    });
    const request = { ...range, reverse: false, keysOnly: true, lengths: true, readsOnce: true };
    return readLatest(this.#host, (revision) => {
      const page = this.#host.engine.scan({ ...request, revision });
      return page instanceof Promise ? page.then(copied) : copied(page);
    });
  };

  /** Returns whether the comparisons held. */
  async #delete(keys: readonly Uint8Array[], compares: Compare[], areEntries = false): Promise<boolean> {
    const { engine, raft, stateMachine } = this.#host;
    const success = keys.map((key) => ({ type: 'delete', key, end: undefined, prevKv: false }) as const);
    // Being exempt saves the planner one read of each key, by which it would check the quotas.
    const command = { type: 'txn', id: NO_WRITE_ID, compares, success, failure: [], isExempt: true } as const;
    // A single node has no peer to repair from, so it must not log what it cannot apply.
    if (hasNoPeers(raft.status().configuration, raft.id))
      await engine.checkReadable(stateMachine.reads(command));
    const result = await this.#propose(command);
    if (result.type !== 'txn' || !result.succeeded) return false;
    for (const one of areEntries ? result.results : [])
      if (one.type === 'delete') this.evictions += one.deleted;
    return true;
  }

  async #propose(command: PlainCommand): Promise<CommandResult> {
    const { readyLoop, deadline, checkOpen } = this.#host;
    checkOpen();
    const result = await readyLoop.propose(this.#host.encodeAsCluster(command), deadline());
    if (result.type === 'failed') throw refusalError(result);
    return result;
  }
}
