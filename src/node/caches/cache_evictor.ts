/**
 * Keeps caches within their bounds, on the leader. At a cache's alarm it sets a quota, which counts the
 * entries and is their ceiling. While the count exceeds the bound, it deletes entries (victims.ts).
 *
 * Invariants:
 * - A command evicts only if the cache still has the bound for which it was planned.
 * - An alarm ends only after its quota is set, so every later leader finds one of the two.
 * - The caches take turns, and one that fails does not stop the others.
 */

import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { hasCode, refusalError } from '../../foundation/errors.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import { copyWithLength, type ScanPage } from '../../foundation/record.ts';
import type { CommandResult, Compare, PlainCommand } from '../../kv/model/command.ts';
import { formatPrefix, type QuotaState } from '../../kv/quotas.ts';
import { BOUND, BOUND_ALARM, boundOf, type CacheBound, ENTRIES } from '../../layer_rules/cache_keys.ts';
import { when } from '../../layer_rules/queue/job_moves.ts';
import { hasNoPeers } from '../../raft/configuration.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import { readLatest } from '../calls/reads/latest_read.ts';
import type { Uses } from '../replication/replicator.ts';
import { Batch, type Scan, Victims } from './victims.ts';

const RETRY_MS = 5_000;
/** The ceiling is twice the bound and this room for the writes between two looks. */
const [SPARE_BYTES, SPARE_KEYS] = [64 * 1024 * 1024, 100_000];
/** For the lists of writes of all caches together. */
const LISTS_BYTES = 32 * 1024 * 1024;

export type EvictorHost = Uses<
  'encodeAsCluster' | 'engine' | 'pendingInstall' | 'raft' | 'readyLoop' | 'stateMachine'
>;

const keyIn = (cache: string, ending: string): Uint8Array => Buffer.from(cache + ending, 'latin1');
/** Whether a quota's limits are too low for a ceiling, so that an operator must have set them. */
const isOperators = ({ maxBytes, maxKeys }: QuotaState): boolean =>
  (maxBytes > 0 && maxBytes <= SPARE_BYTES) || (maxKeys > 0 && maxKeys <= SPARE_KEYS);

export class CacheEvictor {
  evictions = 0;
  readonly #host: EvictorHost;
  readonly #alarmed: Set<string>;
  readonly #victims = new WeakMap<QuotaState, Victims>();
  readonly #retryAtMs = new Map<string, number>();
  #listBytes = 0;

  /** @param alarmed The prefixes of the caches whose alarms are due. The evictor removes those it serves. */
  constructor(host: EvictorHost, alarmed: Set<string>) {
    [this.#host, this.#alarmed] = [host, alarmed];
    host.stateMachine.quotas.onUsage = (quota, key, bytes, keys) =>
      this.#victims.get(quota)?.note(key, bytes, keys, this.#listBytes);
  }

  /** Resolves when no cache is over its bound, but those that have failed. */
  async run(cachesNow: () => ReadonlyMap<string, QuotaState | undefined>): Promise<void> {
    const { raft, stateMachine, timers, clock, logger } = this.#host;
    const retries = this.#retryAtMs;
    for (const [cache, atMs] of retries) if (atMs <= clock.monotonicMs()) retries.delete(cache);
    // The alarm CORRUPT would reject every delete.
    while (raft.role === 'leader' && !stateMachine.alarms.has('corrupt')) {
      const caches = cachesNow();
      let isBusy = false;
      this.#listBytes = LISTS_BYTES / caches.size;
      for (const [cache, quota] of caches) {
        if (retries.has(cache)) continue;
        const isAlarmed = this.#alarmed.delete(cache);
        try {
          if (await this.#visit(cache, quota, isAlarmed)) isBusy = true;
        } catch (error) {
          if (isAlarmed) this.#alarmed.add(cache);
          if (hasCode(error, 'CLOSED', 'NOT_LEADER')) return;
          retries.set(cache, clock.monotonicMs() + RETRY_MS);
          logger.warn('cache eviction failed; retrying', { cache: formatPrefix(keyIn(cache, '')), error });
        }
      }
      if (!isBusy) return;
      await nextTurn(timers);
    }
  }

  /** Returns whether the cache needs another visit at once. */
  async #visit(cache: string, quota: QuotaState | undefined, isAlarmed: boolean): Promise<boolean> {
    const { engine, checkOpen } = this.#host;
    checkOpen();
    const [key, prefix] = [keyIn(cache, BOUND), keyIn(cache, ENTRIES)];
    const record = await readLatest(this.#host, (revision) => engine.get(key, revision, true));
    const value = new Uint8Array(record?.value ?? []);
    const bound = boundOf(tryParseJson(value));
    // Handles write their bound again and again, so its revision would not do.
    const same: Compare = { target: 'value', result: '=', key, end: undefined, value, lease: 0n, number: 0 };
    if (!quota || !isOperators(quota)) await this.#fitQuota(prefix, quota, bound);
    if (isAlarmed) await this.#propose({ type: 'expire', keys: [keyIn(cache, BOUND_ALARM)] });
    if (!quota || !bound) return false;
    const victims = this.#victims.getOrInsertComputed(quota, () => new Victims(quota));
    return quota.countingFrom === 0 && this.#evict(victims, new Batch(quota, bound), same);
  }

  /** Sets the ceiling of the bound, or removes that of a cache whose bound and entries are gone. */
  async #fitQuota(prefix: Uint8Array, old: QuotaState | undefined, bound?: CacheBound): Promise<void> {
    const limits = bound && {
      maxBytes: bound.maxBytes && 2 * bound.maxBytes + SPARE_BYTES,
      maxKeys: bound.maxKeys && 2 * bound.maxKeys + SPARE_KEYS,
      maxRequestsPerSecond: old?.maxRequestsPerSecond ?? 0,
    };
    const isUnused = old?.countingFrom === 0 && old.keys === 0 && old.maxRequestsPerSecond === 0;
    if (limits ? limits.maxBytes !== old?.maxBytes || limits.maxKeys !== old.maxKeys : isUnused)
      await this.#propose({ type: 'quota', prefix, limits });
  }

  /** Returns whether more must go. */
  async #evict(victims: Victims, batch: Batch, same: Compare): Promise<boolean> {
    if (!batch.wantsMore || !(await victims.choose(batch, this.#scan))) return false;
    if (batch.deletes.length === 0) return true;
    // Being exempt saves the planner one read of each key, by which it would check the quotas.
    const result = await this.#propose({ ...when([same], batch.deletes), id: NO_WRITE_ID, isExempt: true });
    if (result.type !== 'txn' || !result.succeeded) return false;
    for (const one of result.results) if (one.type === 'delete') this.evictions += one.deleted;
    return batch.excess > 0;
  }

  readonly #scan: Scan = async (range) => {
    const copied = (page: ScanPage): ScanPage => ({ ...page, records: page.records.map(copyWithLength) });
    const request = { ...range, reverse: false, keysOnly: true, lengths: true, readsOnce: true };
    return readLatest(this.#host, (revision) => {
      const page = this.#host.engine.scan({ ...request, revision });
      return page instanceof Promise ? page.then(copied) : copied(page);
    });
  };

  async #propose(command: PlainCommand): Promise<CommandResult> {
    const { engine, raft, stateMachine, readyLoop, deadline } = this.#host;
    // A single node has no peer to repair from, so it must not log what it cannot apply.
    if (hasNoPeers(raft.status().configuration, raft.id)) {
      const { headers = [], ...others } = stateMachine.reads(command);
      await engine.checkReadable(others);
      // Of a key that is checked alone, the engine keeps the answer until the command is applied.
      for (const key of headers) await engine.checkReadable({ keys: [], headers: [key], ranges: [] });
    }
    const bytes = command.type === 'expire' ? encodeCommand(command) : this.#host.encodeAsCluster(command);
    const result = await readyLoop.propose(bytes, deadline());
    if (result.type === 'failed') throw refusalError(result);
    return result;
  }
}
