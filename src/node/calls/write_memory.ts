/**
 * Makes a write wait until this node has memory for the stored values that it reads, rewrites or returns
 * (write_costs.ts). A request's own size says nothing about that memory: a thousand small deletes with
 * `prevKv` may each return a 1 MiB value.
 *
 * `admit` reserves the estimated memory from a pool, and holds it until the write has its result. If the
 * result is large, `admit` also reserves memory for it in the node's budget for responses. If either
 * reservation is unavailable, the write waits in a queue for its connection.
 *
 * There are three pools. Writes that need little memory use the first, so that they never wait behind large
 * ones. Large writes use the second. Large writes that a follower forwarded use the third, because they have
 * already waited for memory on that follower.
 *
 * Invariants:
 * - The writes of one connection keep their order, and never wait in another connection's queue.
 * - A write never waits for more memory while it holds memory from a pool, so the waits cannot deadlock.
 * - An unused pool admits a write of any cost.
 */

import { KvError } from '../../foundation/errors.ts';
import { AwaitedClaim, ByteSemaphore, type WaitLimit } from '../../foundation/pacing/byte_semaphore.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import { MAX_CACHED_RESULT_BYTES } from '../../kv/sessions.ts';
import { writeIdOf } from '../../kv/write_effects.ts';
import {
  type CallOptions,
  type ResponseReservation,
  UNCOUNTED_RESPONSE_BYTES,
} from '../../service/service.ts';
import type { WriteTicket } from '../../service/session_order.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import type { Line, WaitingWrites } from './admission.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import { LARGE_PUT_BYTES, type WriteCost, WriteCosts } from './write_costs.ts';

/**
 * A write that needs up to this much memory takes it from a separate pool, so that it never waits behind
 * large writes. Likewise, a write whose result is up to this size waits for response memory only if the
 * node's budget for responses is exhausted.
 */
const SMALL_BYTES = 64 * 1024;
/**
 * The share of `node.maxPendingBytes` for each of the three pools from which writes reserve memory: for small
 * writes, large ones, and large ones that a follower forwarded.
 */
const POOL_SHARE = 1 / 4;

interface CostedWrite {
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly call: CallOptions | undefined;
  readonly ticket: WriteTicket | undefined;
  deadlineMs: number | undefined;
  /** The memory reserved for the write. Set before `proceed` is called. */
  costBytes: number;
}

/**
 * Where a write comes from: a client of this node (`caller`), a follower that forwards it (`peer`), or the
 * job queues (`queue`). Writes normally wait for memory in one queue per connection. Writes that have no
 * connection share one queue per source.
 */
type Source = 'caller' | 'peer' | 'queue';

type Host = ConstructorParameters<typeof WriteCosts>[0];
type Proceed<W> = (write: W) => MaybePromise<CommandResult>;

export class WriteMemory<W extends CostedWrite> {
  readonly #host: Host;
  readonly #admission: WaitingWrites;
  readonly #gate: Pick<AuthGate, 'mayAccess'>;
  readonly #costs: WriteCosts;
  readonly #pools: Readonly<Record<'small' | 'large' | 'peer', ByteSemaphore>>;
  /**
   * The writes that wait for memory, in one queue per connection. Writes that have no connection are queued
   * by their `Source`. An empty queue is removed.
   */
  readonly #lines = new Map<object | Source, Line>();

  constructor(host: Host, admission: WaitingWrites, gate: Pick<AuthGate, 'mayAccess'>) {
    this.#host = host;
    this.#admission = admission;
    this.#gate = gate;
    this.#costs = new WriteCosts(host);
    const pool = (): ByteSemaphore => new ByteSemaphore(host.config.node.maxPendingBytes * POOL_SHARE);
    this.#pools = { small: pool(), large: pool(), peer: pool() };
  }

  get heldBytes(): number {
    return Object.values(this.#pools).reduce((sum, pool) => sum + pool.heldBytes, 0);
  }

  /**
   * Calls `proceed` once the write has its memory, synchronously if possible.
   * @throws KvError OVERLOADED at the write's deadline; CANCELLED if its connection closes
   */
  admit(write: W, source: Source, proceed: Proceed<W>): MaybePromise<CommandResult> {
    const sender = write.call?.caller ?? source;
    const cost = this.#estimate(write, source);
    if (this.#lines.has(sender) || cost instanceof Promise) return this.#wait(write, source, proceed, cost);
    if (cost === undefined || cost.heldBytes === 0) return this.#run(write, proceed, undefined);
    const hold = new Hold(write.call);
    const waiting = this.#reserve(hold, cost, write, source);
    if (waiting === undefined) return this.#run(write, proceed, hold);
    return this.#wait(write, source, proceed, undefined, { hold, waiting });
  }

  #estimate({ decoded, call }: W, source: Source): MaybePromise<WriteCost> | undefined {
    // The estimate reads stored records, which a caller without permission must not cause. A forwarded write
    // needs no check here, because the follower has authorized it.
    const mayRead = (command: Command): boolean =>
      source !== 'caller' || command.type === 'asUser' || this.#gate.mayAccess(call?.identity, command);
    return this.#costs.estimate(decoded, mayRead);
  }

  /**
   * Tries to reserve the memory that `cost` estimates for a write, and records it in `hold`. Returns
   * undefined on success. If the memory is not free, returns a promise to wait for. Stored values may change
   * during that wait, so the caller must then estimate the cost again and repeat this call.
   */
  #reserve(hold: Hold, cost: WriteCost, write: W, source: Source): Promise<void> | undefined {
    const { small, large, peer } = this.#pools;
    const pool = cost.heldBytes <= SMALL_BYTES ? small : source === 'peer' ? peer : large;
    return hold.grow(cost, pool, () => {
      const { clock, timers, config } = this.#host;
      write.deadlineMs ??= this.#host.deadline(write.call);
      const { deadlineMs } = write;
      const error = (): KvError => overloaded(config.node.maxPendingBytes);
      return { timers, deadlineMs, leftMs: deadlineMs - clock.monotonicMs(), error };
    });
  }

  async #wait(
    borrowed: W,
    source: Source,
    proceed: Proceed<W>,
    firstCost: MaybePromise<WriteCost> | undefined,
    begun?: { readonly hold: Hold; readonly waiting: Promise<void> },
  ): Promise<CommandResult> {
    const { hold = new Hold(borrowed.call) } = begun ?? {};
    const sender = borrowed.call?.caller ?? source;
    const line = this.#lines.get(sender) ?? { last: undefined };
    const { expectedBytes } = this.#costs;
    let waiting = begun?.waiting;
    // Avoid an unhandled rejection. If the admission queue is full and rejects the write below, nothing ever
    // awaits `waiting`, the pending reservation of memory.
    waiting?.catch(() => undefined);
    // Avoid an unhandled rejection of `firstCost`, the pending memory estimate. It is awaited below only if
    // the admission queue accepts the write.
    if (firstCost instanceof Promise) firstCost.catch(() => undefined);
    // Copy the bytes and decode the copy, because the caller may reuse its buffers while the write waits.
    const bytes = new Uint8Array(borrowed.bytes);
    const write = { ...borrowed, bytes, decoded: decodeCommand(bytes) };
    let leave = (): void => undefined;
    try {
      const place = this.#admission.enter(bytes.length, 'memory', line);
      this.#lines.set(sender, line);
      leave = () => {
        this.#admission.leave(place);
        if (line.last === undefined) this.#lines.delete(sender);
      };
      write.deadlineMs ??= this.#host.deadline(write.call);
      const halfTimeMs = (this.#host.clock.monotonicMs() + write.deadlineMs) / 2;
      let cost = await firstCost;
      await place.earlier;
      write.ticket?.check();
      let isCurrent = waiting === undefined && expectedBytes === this.#costs.expectedBytes;
      do {
        await waiting;
        this.#host.checkOpen();
        if (!isCurrent) cost = await this.#estimate(write, source);
        isCurrent = false;
        waiting = cost?.heldBytes ? this.#reserve(hold, cost, write, source) : undefined;
      } while (waiting !== undefined);
      // A session does not cache a result above `MAX_CACHED_RESULT_BYTES`. If such a write were applied just
      // as its client timed out, a retry could not get the result. So reject the write if it has already
      // spent half of its timeout waiting for memory.
      const id = writeIdOf(write.decoded);
      const isUnkept =
        id !== undefined &&
        id.fingerprint === undefined &&
        (cost?.resultBytes ?? 0) > MAX_CACHED_RESULT_BYTES;
      if (isUnkept && this.#host.clock.monotonicMs() > halfTimeMs)
        throw overloaded(this.#host.config.node.maxPendingBytes);
    } catch (error) {
      write.ticket?.end(error);
      hold.release();
      leave();
      throw error;
    }
    leave();
    return this.#run(write, proceed, hold);
  }

  #run(write: W, proceed: Proceed<W>, hold: Hold | undefined): MaybePromise<CommandResult> {
    write.costBytes = hold?.bytes ?? 0;
    const puts = write.bytes.length > LARGE_PUT_BYTES ? this.#costs.expect(write.decoded) : undefined;
    if (hold === undefined && !puts?.length) return proceed(write);
    const end = (outcome?: unknown): void => {
      if (puts?.length) this.#costs.settle(puts, outcome instanceof KvError && outcome.maybeApplied);
      hold?.releasePool();
      // Keep the memory reserved for the result until after I/O, because the listener counts a response
      // against the memory budget only when it writes it to the socket.
      if (hold?.hasResponse) this.#host.timers.afterIo(() => hold.release());
    };
    try {
      const result = proceed(write);
      if (result instanceof Promise) result.then(end, end);
      else end();
      return result;
    } catch (error) {
      end(error);
      throw error;
    }
  }
}

function overloaded(maxPendingBytes: number): KvError {
  const what = 'too many pending writes that read, rewrite or return stored values';
  return new KvError('OVERLOADED', `${what} (node.maxPendingBytes is ${maxPendingBytes}); try again`);
}

interface Wait extends WaitLimit {
  readonly deadlineMs: number;
}

/** The memory that one write has reserved. */
class Hold {
  readonly #call: CallOptions | undefined;
  #response: ResponseReservation | undefined;
  #claim: AwaitedClaim | undefined;

  constructor(call: CallOptions | undefined) {
    this.#call = call;
  }

  /**
   * The bytes that the write has claimed from a memory pool, for the stored values that it touches. The
   * memory reserved for its response is not included.
   */
  get bytes(): number {
    return this.#claim?.sizeBytes ?? 0;
  }

  get hasResponse(): boolean {
    return this.#response !== undefined;
  }

  grow(
    { heldBytes, resultBytes }: WriteCost,
    pool: ByteSemaphore,
    waitOf: () => Wait,
  ): Promise<void> | undefined {
    const memory = resultBytes > UNCOUNTED_RESPONSE_BYTES ? this.#call?.responseMemory : undefined;
    if (memory !== undefined) {
      this.#response ??= memory.begin();
      const mayWait = resultBytes > SMALL_BYTES || memory.isExhausted === true;
      if (!mayWait) this.#response.charge(resultBytes);
      const waiting = mayWait ? this.#response.grow(resultBytes, waitOf().deadlineMs) : undefined;
      if (waiting !== undefined) {
        this.releasePool();
        return waiting;
      }
    }
    if (heldBytes <= this.bytes) return undefined;
    this.releasePool();
    this.#claim = new AwaitedClaim(pool, heldBytes);
    return this.#claim.acquire(waitOf);
  }

  releasePool(): void {
    this.#claim?.release();
    this.#claim = undefined;
  }

  release(): void {
    this.releasePool();
    this.#response?.release();
  }
}
