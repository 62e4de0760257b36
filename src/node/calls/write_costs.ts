/**
 * Estimates how much memory a write needs on this node beyond its own bytes (kv/command_cost.ts), so that
 * write_memory.ts can reserve it.
 *
 * A tiny command can be costly: a range delete with `prevKv` may return megabytes of stored values. The
 * estimate looks up the sizes of those values, without reading separated values. It adds the large puts that
 * are submitted but not yet applied, because the write will see their values too.
 *
 * Invariants:
 * - An estimate only decides how long a write waits. It never refuses one, and apply does not depend on it.
 * - Estimates include a large put from the call of `expect` until the put is applied, even if its caller has
 *   stopped waiting.
 */

import { KvError } from '../../foundation/errors.ts';
import {
  COPY_HEAP_BYTES,
  compareKeys,
  type MaybePromise,
  type RecordHeader,
  valueLengthOf,
} from '../../foundation/record.ts';
import type { Limits } from '../../foundation/settings/config.ts';
import { CommandBudget } from '../../kv/command_budget.ts';
import { type DataUse, dataUsesOf } from '../../kv/command_cost.ts';
import type { Command } from '../../kv/model/command.ts';
import { hashKey } from '../../kv/model/keyspace.ts';
import { RECORD_OVERHEAD_BYTES } from '../../kv/model/limits.ts';
import { someStep } from '../../kv/model/steps.ts';
import { writeIdOf } from '../../kv/write_effects.ts';
import { readPages, yielding } from '../../storage/engine/prefetch.ts';
import { MAX_ENTRY_COST_BYTES } from '../replication/proposals.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * A put whose value exceeds this size is tracked by key until it is applied, so that the memory estimate of a
 * later write to that key includes the value.
 */
export const LARGE_PUT_BYTES = 16 * 1024;
/**
 * The least memory reserved for a write that rewrites or returns a stored value. A minimum is needed because
 * a pending put may enlarge a tiny value before the write is applied, and memory estimates do not track
 * pending puts of up to `LARGE_PUT_BYTES`.
 */
const MIN_VALUE_BYTES = LARGE_PUT_BYTES / 4;
/**
 * If a write only reads a record, and the record is no larger than this, the write reserves no memory for it.
 * Updates of counters therefore never wait for memory.
 */
const FREE_READ_BYTES = 1024;
const PAGE = { keys: 1024, bytes: 1024 * 1024 };
/**
 * Limits the scan that estimates a write's memory. The scan is kept short because the leader reads a costly
 * command's data again before logging it. A write that exceeds `maxVisitedKeys` gets the highest cost that
 * one log entry may have, and therefore an entry of its own.
 */
const ESTIMATE_LIMITS = { maxVisitedKeys: 4_096, maxDeleteRangeKeys: 0 };
/**
 * When a write reads the first N keys of a range, its memory estimate looks at this many keys more. Earlier
 * pending writes may delete some of the first N, and the write would then read the keys after them.
 */
const LOOKAHEAD_KEYS = 16;
/**
 * A write's memory estimate does not see the values in unapplied log entries that another node proposed. So
 * if at least this many bytes of the log are unapplied, the estimate first waits until they are applied, for
 * at most `CATCH_UP_MS`.
 */
const FOREIGN_BYTES = 256 * 1024;
const CATCH_UP_MS = 1_000;

export interface WriteCost {
  /** The memory to reserve for the write: the size of the stored data that it reads, rewrites and returns. */
  heldBytes: number;
  /** The part of `heldBytes` that is returned to the caller. */
  resultBytes: number;
}

interface LargePut {
  readonly key: Uint8Array;
  readonly valueBytes: number;
}

/** The number, total size and largest size of the records that a write touches in one key or range. */
class Sizes {
  count = 0;
  sumBytes = 0;
  largestBytes = 0;

  add(bytes: number): void {
    this.count++;
    this.sumBytes += bytes;
    this.largestBytes = Math.max(this.largestBytes, bytes);
  }
}

type Host = Uses<
  | 'applier'
  | 'engine'
  | 'health'
  | 'log'
  | 'pendingInstall'
  | 'proposals'
  | 'raft'
  | 'stateMachine'
  | 'waiters'
>;

export class WriteCosts {
  /**
   * The total size of all values above `LARGE_PUT_BYTES` that were submitted so far. It only grows, so a
   * change shows that an earlier estimate of a write's memory is out of date.
   */
  expectedBytes = 0;
  readonly #host: Host;
  readonly #limits: Limits;
  /** The large puts that are submitted but not yet applied, by the hash of their key. */
  readonly #puts = new Map<number, Set<LargePut>>();
  #putBytes = 0;
  /**
   * Large puts whose calls failed with an unknown outcome, as after a timeout. They may still be applied, so
   * the memory estimates of other writes keep including their values. That ends when the log is applied up to
   * `index`, because each of the puts is then either applied or lost.
   */
  readonly #abandoned: { readonly index: number; readonly puts: readonly LargePut[] }[] = [];

  constructor(host: Host) {
    this.#host = host;
    this.#limits = { ...host.config.limits, ...ESTIMATE_LIMITS };
  }

  /**
   * Tracks the large puts of a command that is being submitted, so that the memory estimates of later writes
   * include their values. Pass the result to `settle` when the command has its outcome.
   */
  expect(command: Command): readonly LargePut[] {
    const puts: LargePut[] = [];
    someStep(command, (step) => {
      if (step.type !== 'put' || step.value.length <= LARGE_PUT_BYTES) return;
      const [key, valueBytes] = [step.key, step.value.length];
      const [put, hash] = [{ key: new Uint8Array(key), valueBytes }, hashKey(key)];
      puts.push(put);
      this.#puts.set(hash, (this.#puts.get(hash) ?? new Set()).add(put));
      this.#putBytes += valueBytes;
      this.expectedBytes += valueBytes;
    });
    return puts;
  }

  settle(puts: readonly LargePut[], maybePending: boolean): void {
    const { raft } = this.#host;
    if (maybePending && raft.role === 'leader') this.#abandoned.push({ index: raft.lastIndex, puts });
    else this.#forget(puts);
    this.#forgetApplied();
  }

  #forgetApplied(): void {
    const abandoned = this.#abandoned;
    while (abandoned.length > 0 && abandoned[0]!.index <= this.#host.applier.appliedIndex)
      this.#forget(abandoned.shift()!.puts);
  }

  #forget(puts: readonly LargePut[]): void {
    for (const put of puts) {
      const hash = hashKey(put.key);
      const others = this.#puts.get(hash)!;
      others.delete(put);
      if (others.size === 0) this.#puts.delete(hash);
      this.#putBytes -= put.valueBytes;
    }
  }

  /**
   * Estimates the memory for the stored values that a command reads, rewrites or returns. Returns undefined
   * if it needs none. Copies the keys that it needs, so the caller may reuse the command's buffers once this
   * returns.
   */
  estimate(command: Command, mayRead: (command: Command) => boolean): MaybePromise<WriteCost> | undefined {
    const { stateMachine } = this.#host;
    const plain = command.type === 'asUser' ? command.command : command;
    if (plain.type === 'leaseRevoke') {
      const keys = stateMachine.leases.get(plain.lease)?.keys ?? 0;
      return { heldBytes: MIN_VALUE_BYTES + keys * COPY_HEAP_BYTES, resultBytes: 0 };
    }
    const uses = dataUsesOf(plain);
    if (uses.length === 0 || !mayRead(command)) return undefined;
    // The retry of an applied write needs no memory, because it only gets the result that its session has
    // cached.
    const { sessions } = stateMachine;
    const id = writeIdOf(plain);
    if (id !== undefined && sessions.has(id.session) && sessions.answers(id)) return undefined;
    const owned = uses.map(copyUse);
    const catchingUp = this.#catchUp(owned);
    return catchingUp === undefined ? this.#measure(owned) : catchingUp.then(() => this.#measure(owned));
  }

  /**
   * If many log entries that another node proposed are still unapplied, waits briefly for them, so that a
   * write's memory estimate sees the values that they store. A new leader waits for the entries of earlier
   * terms. A follower waits only if the write returns stored values. Returns undefined if no wait is needed.
   */
  #catchUp(uses: readonly DataUse[]): Promise<void> | undefined {
    const { raft, applier, log, waiters, health, clock } = this.#host;
    const hasForeignEntries =
      raft.role === 'leader' ? applier.appliedTerm !== raft.term : uses.some(({ isReturned }) => isReturned);
    if (!hasForeignEntries || log.bytesAfter(applier.appliedIndex) < FOREIGN_BYTES) return undefined;
    const { lastIndex } = raft;
    const untilMs = clock.monotonicMs() + CATCH_UP_MS;
    const isOver = (): boolean =>
      applier.appliedIndex >= lastIndex || health.policy.divertsClients || clock.monotonicMs() >= untilMs;
    return waiters.until(isOver, untilMs, () => new KvError('TIMEOUT', 'this node is behind')).catch(goOn);
  }

  #measure(uses: readonly DataUse[]): MaybePromise<WriteCost> {
    const { config, applier, pendingInstall } = this.#host;
    const cost = { heldBytes: 0, resultBytes: 0 };
    const budget = new CommandBudget(this.#limits, false);
    const { expectedBytes } = this;
    this.#forgetApplied();
    // Add up the submitted but unapplied puts before looking up the stored records. In the other order, a put
    // that is applied during a lookup would be counted neither as stored nor as pending.
    const sizes = uses.map((use) => this.#expectedIn(use));
    // Do not look up the stored records during a snapshot install. The lookups would wait for it, and a
    // follower must keep forwarding writes.
    const isReadable = !applier.isPaused && pendingInstall() === undefined;
    const readFrom = (first: number): Promise<void> | undefined => {
      for (let at = first; at < uses.length && isReadable; at++) {
        const reading = this.#read(uses[at]!, sizes[at]!, budget, cost);
        if (reading !== undefined) return reading.then(() => readFrom(at + 1));
      }
      return undefined;
    };
    // If a stored record cannot be looked up, go on with an incomplete estimate. The write meets the same
    // error later, when the leader checks its reads or when it is applied, and the error is reported there.
    const onError = (error: unknown): void => {
      if (!(error instanceof KvError)) throw error;
      if (budget.isExceeded) cost.heldBytes += MAX_ENTRY_COST_BYTES;
    };
    const finish = (): WriteCost => {
      const newBytes = this.expectedBytes - expectedBytes;
      for (const [at, use] of uses.entries()) this.#charge(cost, use, sizes[at]!, newBytes);
      cost.resultBytes = Math.min(cost.resultBytes, config.limits.maxCommandBytes);
      return cost;
    };
    try {
      return readFrom(0)?.catch(onError).then(finish) ?? finish();
    } catch (error) {
      onError(error);
      return finish();
    }
  }

  #expectedIn({ key, end, hasValues }: DataUse): Sizes {
    const sizes = new Sizes();
    if (!hasValues || this.#puts.size === 0) return sizes;
    if (end === undefined) for (const put of this.#puts.get(hashKey(key)) ?? []) sizes.add(put.valueBytes);
    else
      for (const puts of this.#puts.values())
        for (const put of puts)
          if (compareKeys(put.key, key) >= 0 && compareKeys(put.key, end) < 0) sizes.add(put.valueBytes);
    return sizes;
  }

  /** Looks up the stored records in the key or range `use`, and adds their sizes to `sizes`. */
  #read(use: DataUse, sizes: Sizes, budget: CommandBudget, cost: WriteCost): Promise<void> | undefined {
    const { engine, stateMachine, timers, config } = this.#host;
    const revision = Math.min(use.revision || stateMachine.revision, stateMachine.revision);
    if (revision < stateMachine.compactRevision) return undefined;
    const add = (record: RecordHeader | undefined): undefined => {
      if (record !== undefined)
        sizes.add(record.key.length + RECORD_OVERHEAD_BYTES + (use.hasValues ? valueLengthOf(record) : 0));
    };
    if (use.end === undefined) {
      const header = engine.getHeader(use.key, revision);
      return header instanceof Promise ? header.then(add) : add(header);
    }
    const reverse = use.order === 'descend';
    let keysLeft = use.order === undefined ? config.limits.maxDeleteRangeKeys : use.limit + LOOKAHEAD_KEYS;
    const nextLimit = (): number => Math.min(keysLeft, PAGE.keys);
    const bounds = {
      start: use.key,
      end: use.end,
      revision,
      reverse,
      limit: nextLimit(),
      maxBytes: PAGE.bytes,
    };
    const request = { ...bounds, keysOnly: true, lengths: true, meter: budget };
    return readPages(yielding(engine, timers, nextLimit), request, (records, rest) => {
      for (const record of records) add(record);
      keysLeft -= records.length;
      if (rest === undefined || keysLeft <= 0) return false;
      if (use.isReturned && sizes.sumBytes <= config.limits.maxCommandBytes) return true;
      // The range has more than one page of keys, and its exact size does not matter. Stop scanning, and add
      // the highest cost that one log entry may have, so that the write gets an entry of its own.
      cost.heldBytes += MAX_ENTRY_COST_BYTES;
      return false;
    });
  }

  /**
   * Adds to `cost` the memory that a write needs for one key or range, whose records have the given `sizes`.
   * @param newBytes The size of the large puts that were submitted while those records were looked up.
   */
  #charge(cost: WriteCost, use: DataUse, sizes: Sizes, newBytes: number): void {
    const { isWritten, isReturned, hasValues } = use;
    const limit = use.end === undefined ? 1 : use.limit || Number.POSITIVE_INFINITY;
    let bytes = sizes.count === 0 ? 0 : Math.min(sizes.sumBytes, limit * sizes.largestBytes);
    if (hasValues) bytes += newBytes;
    if (isReturned && use.end !== undefined) {
      const smallPutBytes = Math.max(0, this.#host.proposals.pendingBytes - this.#putBytes);
      bytes += Math.min(smallPutBytes, limit * LARGE_PUT_BYTES);
    }
    if (isReturned) cost.resultBytes += bytes;
    const copies = Number(isWritten) + Number(isReturned);
    if (copies === 0) cost.heldBytes += bytes > FREE_READ_BYTES ? bytes : 0;
    else {
      const heapBytes = Math.min(sizes.count, limit) * COPY_HEAP_BYTES;
      cost.heldBytes += Math.max(MIN_VALUE_BYTES, copies * bytes + heapBytes);
    }
  }
}

/**
 * An error handler for the wait for unapplied log entries in `#catchUp`. It ignores the error, so the write's
 * memory is estimated from what this node has applied so far.
 */
const goOn = (): void => undefined;

function copyUse(use: DataUse): DataUse {
  return { ...use, key: new Uint8Array(use.key), end: use.end && new Uint8Array(use.end) };
}
