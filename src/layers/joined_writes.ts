/**
 * Sends a store's concurrent enqueues and appends as one transaction. A command costs both sides several
 * times as much as a further put in it.
 *
 * Invariants:
 * - A lone caller's write is sent within the call.
 * - Writes are sent in the order of their calls: any other write of the store sends the waiting calls first.
 * - Each call has its own outcome. If the store refuses a shared transaction, as at a quota, its calls are
 *   sent again one by one. Later calls wait for that answer, so that they cannot overtake. If it takes too
 *   long, order comes first: the refusal then also fails the calls whose order matters.
 */
import { AsyncResource } from 'node:async_hooks';
import { NO_OPTIONS, type Outlet, type StoreCore } from '../client/store_core.ts';
import type { CallOptions } from '../client/types/store_types.ts';
import { nameOf } from '../foundation/encoding/byte_views.ts';
import { hasCode, isRefusal } from '../foundation/errors.ts';
import type { TimerHandle } from '../foundation/ports.ts';
import { failureForCaller } from '../foundation/process/caller_stack.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type {
  Command,
  CommandResult,
  IncrementOp,
  Operation,
  OperationResult,
  PutOp,
  TxnResult,
} from '../kv/model/command.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';

const MAX_CALLS = 128;
const MAX_BYTES = 64 * 1024;
/** The most that a call has: a job with its own id, a group and `rememberMs`. */
const OPERATIONS_PER_CALL = 10;
/** Calls wait no longer for a shared transaction's answer, so that its timeout does not add to theirs. */
const MAX_WAIT_MS = 100;

/** A write that the calls of a transaction have in common. An increment counts the calls. */
export interface CommonWrite {
  readonly name: string;
  readonly operation: PutOp | IncrementOp;
}

export const commonWrite = (operation: PutOp | IncrementOp): CommonWrite => ({
  name: nameOf(operation.key),
  operation,
});

export interface JoinableWrite {
  readonly payloadBytes: number;
  /** Two calls with the same name write the same key, which one transaction cannot. */
  readonly name: string | undefined;
  /** Whether its commit decides its place, as in a log or a group. */
  readonly isOrdered: boolean;
  readonly common: readonly CommonWrite[];
  /** @param index The place of the call in its transaction. */
  operations(index: number): readonly Operation[];
}

export interface Written {
  readonly revision: number;
  readonly index: number;
  /** That of the call's first operation. */
  readonly result: OperationResult;
}

interface Call {
  readonly write: JoinableWrite;
  readonly resolve: (written: Written | Promise<never>) => void;
  /** Each function sends one other write of the store, which waits behind this call. */
  followers?: (() => void)[];
}

/** A transaction of several calls that is in flight. */
interface Flight {
  /** True if later calls were sent before its result arrived. */
  isOvertaken: boolean;
}

export class JoinedWrites implements Outlet {
  readonly #core: StoreCore;
  readonly #maxCalls: number;
  #waiting: Call[] = [];
  /** The calls before it have been sent. */
  #first = 0;
  #hasFollowers = false;
  #unanswered = 0;
  #flight: Flight | undefined;
  /** The callers of a shared transaction resume together, and the first of them is no lone caller. */
  #wasShared = false;
  #isScheduled = false;
  #timer: TimerHandle | undefined;

  static of(core: StoreCore): JoinedWrites {
    // No `instanceof`, because each CommonJS entry point holds its own copy of this class.
    if (core.outlet === core.channel) core.outlet = new JoinedWrites(core);
    return core.outlet as JoinedWrites;
  }

  private constructor(core: StoreCore) {
    this.#core = core;
    this.#maxCalls = Math.min(MAX_CALLS, core.limits.maxTxnOperations / OPERATIONS_PER_CALL);
  }

  /** REQUIRES: the call has its turn in the order of writes, and neither a signal nor its own timeout. */
  join(write: JoinableWrite): Promise<Written> {
    this.#core.checkOpen();
    const { promise, resolve } = Promise.withResolvers<Written>();
    const call = { write, resolve };
    if (this.#unanswered === 0 && this.#waiting.length === 0 && !this.#wasShared) this.#send([call]);
    else {
      this.#waiting.push(call);
      this.#schedule();
    }
    return promise;
  }

  /** Sends any other write of the store, behind the calls that wait. */
  write(bytes: Uint8Array, options: CallOptions, decoded?: Command): MaybePromise<CommandResult> {
    const last = this.#waiting.at(-1);
    if (last === undefined || this.#flight === undefined) {
      this.flush();
      return this.#core.channel.write(bytes, options, decoded);
    }
    const { promise, resolve } = Promise.withResolvers<CommandResult>();
    last.followers ??= [];
    last.followers.push(
      AsyncResource.bind(() => resolve(Promise.try(() => this.#core.channel.write(bytes, options)))),
    );
    this.#hasFollowers = true;
    return promise;
  }

  /** Sends the waiting calls one by one, because a later write will not wait for a refusal. */
  flush(): void {
    if (this.#waiting.length === 0) return;
    this.#hasFollowers = false;
    if (this.#flight !== undefined) this.#flight.isOvertaken = true;
    for (const call of this.#take(this.#waiting.length)) {
      this.#send([call]);
      for (const send of call.followers ?? []) send();
    }
  }

  #schedule(): void {
    const { timers } = this.#core.ports;
    if (this.#flight !== undefined) this.#timer ??= timers.after(MAX_WAIT_MS, this.#stopWaiting);
    else if (!this.#isScheduled) {
      this.#isScheduled = true;
      timers.afterIo(this.#sendNext);
    }
  }

  readonly #stopWaiting = (): void => {
    this.#timer = undefined;
    this.flush();
  };

  readonly #sendNext = (): void => {
    this.#isScheduled = false;
    if (this.#hasFollowers && this.#flight === undefined) this.flush();
    while (this.#waiting.length > 0 && this.#flight === undefined) this.#send(this.#take(this.#fitting()));
    if (this.#waiting.length > 0) this.#schedule();
  };

  /** Returns how many of the waiting calls can share a transaction. */
  #fitting(): number {
    const maxBytes = Math.min(MAX_BYTES, this.#core.limits.maxCommandBytes / 2);
    const names = new Set<string>();
    let [count, bytes] = [0, 0];
    for (; count < this.#maxCalls && this.#first + count < this.#waiting.length; count++) {
      const { payloadBytes, name } = this.#waiting[this.#first + count]!.write;
      bytes += payloadBytes;
      if (bytes > maxBytes || (name !== undefined && names.has(name))) break;
      if (name !== undefined) names.add(name);
    }
    return Math.max(1, count);
  }

  #take(count: number): Call[] {
    const calls = this.#waiting.slice(this.#first, this.#first + count);
    this.#first += count;
    if (2 * this.#first >= this.#waiting.length)
      [this.#waiting, this.#first] = [this.#waiting.slice(this.#first), 0];
    return calls;
  }

  #send(calls: readonly Call[]): void {
    const core = this.#core;
    const flight = calls.length > 1 ? { isOvertaken: false } : undefined;
    const starts: number[] = [];
    const succeed = ({ revision, results }: TxnResult): void => {
      for (const [index, { resolve }] of calls.entries())
        resolve({ revision, index, result: results[starts[index]!]! });
    };
    const fail = (error: unknown): void => {
      for (const call of calls)
        if (flight && mayConcernOneCall(error) && !(flight.isOvertaken && call.write.isOrdered))
          this.#send([call]);
        else call.resolve(failureForCaller(error));
    };
    this.#wasShared = flight !== undefined;
    try {
      const success = operationsOf(calls, starts);
      const sent = core.send(
        { type: 'txn', id: NO_WRITE_ID, compares: [], success, failure: [] },
        NO_OPTIONS,
        core.channel,
      );
      if (!(sent instanceof Promise)) return succeed(core.accept('txn', sent));
      this.#unanswered++;
      if (flight !== undefined) this.#flight = flight;
      sent.then(
        (result) => {
          this.#land(flight);
          try {
            succeed(core.accept('txn', result));
          } catch (error) {
            fail(error);
          }
        },
        (error: unknown) => {
          this.#land(flight);
          fail(error);
        },
      );
    } catch (error) {
      fail(error);
    }
  }

  #land(flight: Flight | undefined): void {
    this.#unanswered--;
    if (flight === undefined) return;
    this.#flight = undefined;
    this.#timer?.cancel();
    this.#timer = undefined;
    if (this.#waiting.length > 0) this.#schedule();
  }
}

/** A quota's rate, too, may cover only one of the queues and logs. */
const mayConcernOneCall = (error: unknown): boolean =>
  isRefusal(error) || (hasCode(error, 'RATE_LIMITED') && !error.maybeApplied);

/** @param starts Gets the position of each call's first operation. */
function operationsOf(calls: readonly Call[], starts: number[]): Operation[] {
  const operations: Operation[] = [];
  const common = new Map<string, PutOp | IncrementOp>();
  for (const [index, { write }] of calls.entries()) {
    starts.push(operations.length);
    operations.push(...write.operations(index));
    for (const { name, operation } of write.common) {
      const earlier = common.get(name);
      if (earlier === undefined) common.set(name, operation);
      else if (earlier.type === 'increment') common.set(name, { ...earlier, by: earlier.by + 1 });
    }
  }
  operations.push(...common.values());
  return operations;
}
