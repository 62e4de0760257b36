/**
 * Estimates what a write will make this node hold beyond its own bytes (kv/command_cost.ts), from the sizes
 * of the stored values and of the large puts that are not applied yet. It reads no separated value.
 *
 * Invariants:
 * - An estimate only decides how long a write waits. It never refuses one, and apply does not depend on it.
 * - A put counts from `expect` until it is applied, also if its caller has stopped waiting.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  compareKeys,
  keyAfter,
  type MaybePromise,
  type RecordHeader,
  type ScanPage,
  valueLengthOf,
} from '../../foundation/record.ts';
import { nextTurn } from '../../foundation/turns.ts';
import { CommandBudget } from '../../kv/command_budget.ts';
import { type DataUse, dataUsesOf, forEachPut } from '../../kv/command_cost.ts';
import type { Command } from '../../kv/model/command.ts';
import { hashKey } from '../../kv/model/keyspace.ts';
import { RECORD_OVERHEAD_BYTES } from '../../kv/model/limits.ts';
import { writeIdOf } from '../../kv/write_effects.ts';
import { MAX_ENTRY_COST_BYTES } from '../replication/proposals.ts';
import type { Uses } from '../replication/replicator.ts';

/** Smaller puts are not tracked by key. */
export const LARGE_PUT_BYTES = 16 * 1024;
/** What a rewritten or returned value counts at least, because an untracked put may have enlarged it. */
const MIN_VALUE_BYTES = LARGE_PUT_BYTES / 4;
/** A record of this size that is only read costs nothing, so that counters never wait. */
const FREE_READ_BYTES = 1024;
/** What the objects of a record take on the heap. It also stands for the tombstones of a leased key. */
const RECORD_HEAP_BYTES = 640;
const PAGE = { keys: 1024, bytes: 1024 * 1024 };
/** Preflight reads a costly command again, so an estimate stops early, and gives it an entry of its own. */
const ESTIMATE_LIMITS = { maxVisitedKeys: 4_096, maxDeleteRangeKeys: 0 };
/** A range with a limit is measured this much further, because earlier writes may delete its first keys. */
const LOOKAHEAD_KEYS = 16;
/** An estimate waits for this much of another node's entries, whose puts are not tracked, for this long. */
const FOREIGN_BYTES = 256 * 1024;
const CATCH_UP_MS = 1_000;

export interface WriteCost {
  /** All that the write reads, rewrites and returns. */
  heldBytes: number;
  /** The part of it that goes to the caller. */
  resultBytes: number;
}

interface LargePut {
  readonly key: Uint8Array;
  readonly valueBytes: number;
}

/** The sizes of some records, as a `DataUse` needs them. */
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
  /** Grows with each large put. An estimate is out of date once this has changed. */
  expectedBytes = 0;
  readonly #host: Host;
  /** By the hash of their keys. */
  readonly #puts = new Map<number, Set<LargePut>>();
  #putBytes = 0;
  /** Puts whose callers have given up, with an index by which they are applied or lost. */
  readonly #abandoned: { readonly index: number; readonly puts: readonly LargePut[] }[] = [];

  constructor(host: Host) {
    this.#host = host;
  }

  /** Counts the large puts of a command that is being submitted. Pass the result to `settle`. */
  expect(command: Command): readonly LargePut[] {
    const puts: LargePut[] = [];
    forEachPut(command, (key, valueBytes) => {
      if (valueBytes <= LARGE_PUT_BYTES) return;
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

  /** Returns undefined for a command that costs no more than its bytes. Uses its buffers only in the call. */
  estimate(command: Command, mayRead: (command: Command) => boolean): MaybePromise<WriteCost> | undefined {
    const { stateMachine } = this.#host;
    const plain = command.type === 'asUser' ? command.command : command;
    if (plain.type === 'leaseRevoke') {
      const keys = stateMachine.leases.get(plain.lease)?.keys ?? 0;
      return { heldBytes: MIN_VALUE_BYTES + keys * RECORD_HEAP_BYTES, resultBytes: 0 };
    }
    const uses = dataUsesOf(plain);
    if (uses.length === 0 || !mayRead(command)) return undefined;
    // The retry of an applied write only gets its kept result.
    const { sessions } = stateMachine;
    const id = writeIdOf(plain);
    if (id !== undefined && sessions.has(id.session) && sessions.answers(id)) return undefined;
    const owned = uses.map(copyUse);
    const catchingUp = this.#catchUp(owned);
    return catchingUp === undefined ? this.#measure(owned) : catchingUp.then(() => this.#measure(owned));
  }

  /** Waits a while for large entries of another node. A follower does so only to size a result. */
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
    const budget = new CommandBudget({ ...config.limits, ...ESTIMATE_LIMITS }, false);
    const { expectedBytes } = this;
    this.#forgetApplied();
    // Before the lookups, during which such a put may be applied and forgotten.
    const sizes = uses.map((use) => this.#expectedIn(use));
    // Reads would wait for the snapshot, and a follower must forward writes meanwhile.
    const isReadable = !applier.isPaused && pendingInstall() === undefined;
    const readFrom = (first: number): Promise<void> | undefined => {
      for (let at = first; at < uses.length && isReadable; at++) {
        const reading = this.#read(uses[at]!, sizes[at]!, budget, cost);
        if (reading !== undefined) return reading.then(() => readFrom(at + 1));
      }
      return undefined;
    };
    // The write's own check or its apply meets the same error, and reports it.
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

  /** Adds the stored records of a use to `sizes`. */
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
    const scan = (start: Uint8Array, end: Uint8Array | undefined): Promise<void> | undefined => {
      const take = ({ records, more }: ScanPage): Promise<void> | undefined => {
        for (const record of records) add(record);
        keysLeft -= records.length;
        const last = more && keysLeft > 0 ? records.at(-1)?.key : undefined;
        if (last === undefined) return undefined;
        // It is enough to know that the write needs an entry of its own.
        if (!use.isReturned || sizes.sumBytes > config.limits.maxCommandBytes) {
          cost.heldBytes += MAX_ENTRY_COST_BYTES;
          return undefined;
        }
        const rest = reverse ? ([start, new Uint8Array(last)] as const) : ([keyAfter(last), end] as const);
        return nextTurn(timers).then(() => scan(rest[0], rest[1]));
      };
      const limit = Math.min(keysLeft, PAGE.keys);
      const bounds = { start, end, revision, reverse, limit, maxBytes: PAGE.bytes };
      const page = engine.scan({ ...bounds, keysOnly: true, lengths: true, meter: budget });
      return page instanceof Promise ? page.then(take) : take(page);
    };
    return scan(use.key, use.end);
  }

  /** @param newBytes The large puts that were submitted during the lookups. */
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
      const heapBytes = Math.min(sizes.count, limit) * RECORD_HEAP_BYTES;
      cost.heldBytes += Math.max(MIN_VALUE_BYTES, copies * bytes + heapBytes);
    }
  }
}

/** The estimate is then made from what this node has applied. */
const goOn = (): void => undefined;

function copyUse(use: DataUse): DataUse {
  return { ...use, key: new Uint8Array(use.key), end: use.end && new Uint8Array(use.end) };
}
