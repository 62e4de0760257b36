/**
 * Lets a write wait until this node has memory for what it causes (write_costs.ts). A large result is
 * reserved from its connection's memory for responses. The whole cost is reserved from a pool until the
 * write has its result.
 *
 * Small costs have a pool of their own, so that they never wait for large ones. So have forwarded writes,
 * which have waited on their follower already.
 *
 * Invariants:
 * - The writes of one connection keep their order, and wait for no write of another connection's line.
 * - A write that holds a share of a pool waits for nothing here, so the waits cannot deadlock.
 * - An empty pool admits a write of any cost.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Command, CommandResult, WriteId } from '../../kv/model/command.ts';
import { MAX_CACHED_RESULT_BYTES } from '../../kv/sessions.ts';
import { writeIdOf } from '../../kv/write_effects.ts';
import type { CallOptions, ResponseReservation } from '../../service/service.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { SPACE_REPLY_MS } from '../replication/log_room.ts';
import type { Admission, Line } from './admission.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import { LARGE_PUT_BYTES, type WriteCost, WriteCosts } from './write_costs.ts';

/** Up to this size a cost is small, and a result needs no reservation. */
const SMALL_BYTES = 64 * 1024;
/** The share of `node.maxPendingBytes` that each pool may hold. */
const POOL_SHARE = 1 / 4;

interface CostedWrite {
  readonly bytes: Uint8Array;
  readonly decoded: Command;
  readonly call: CallOptions | undefined;
  deadlineMs: number | undefined;
  /** Set before the write goes on. */
  costBytes: number;
}

/** Who sends a write, if no connection does. */
type Source = 'caller' | 'peer' | 'queue';

interface SenderLine extends Line {
  /** The waiting writes whose clients keep them in order. */
  readonly ordered: Set<OrderedWrite>;
}

interface OrderedWrite {
  readonly id: WriteId;
  /** The error of an earlier write. Its client will send that again, and this one must not overtake it. */
  refusal?: unknown;
}

type Host = ConstructorParameters<typeof WriteCosts>[0];
type Proceed<W> = (write: W) => MaybePromise<CommandResult>;

export class WriteMemory<W extends CostedWrite> {
  readonly #host: Host;
  readonly #admission: Admission;
  readonly #gate: Pick<AuthGate, 'mayAccess'>;
  readonly #costs: WriteCosts;
  readonly #pools: Readonly<Record<'small' | 'large' | 'peer', Pool>>;
  /** Only lines in which a write waits. */
  readonly #lines = new Map<object | Source, SenderLine>();

  constructor(host: Host, admission: Admission, gate: Pick<AuthGate, 'mayAccess'>) {
    this.#host = host;
    this.#admission = admission;
    this.#gate = gate;
    this.#costs = new WriteCosts(host);
    const pool = (): Pool => new Pool(host.config.node.maxPendingBytes, host.timers);
    this.#pools = { small: pool(), large: pool(), peer: pool() };
  }

  get heldBytes(): number {
    return Object.values(this.#pools).reduce((sum, pool) => sum + pool.heldBytes, 0);
  }

  /**
   * Calls `proceed` once the write has its memory, if possible within the call.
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
    // A caller who will be denied must cause no reads. A follower has checked the writes that it forwards.
    const mayRead = (command: Command): boolean =>
      source !== 'caller' || command.type === 'asUser' || this.#gate.mayAccess(call?.identity, command);
    return this.#costs.estimate(decoded, mayRead);
  }

  /** Returns undefined if `hold` covers the cost. Otherwise ask again after the promise, with a new cost. */
  #reserve(hold: Hold, cost: WriteCost, write: W, source: Source): Promise<void> | undefined {
    const { small, large, peer } = this.#pools;
    const pool = cost.heldBytes <= SMALL_BYTES ? small : source === 'peer' ? peer : large;
    return hold.grow(cost, pool, () => {
      const nowMs = this.#host.clock.monotonicMs();
      write.deadlineMs ??= this.#host.deadline(write.call);
      // The caller learns the cause only if the refusal arrives before its own timeout.
      const leftMs = write.deadlineMs - nowMs;
      return { nowMs, untilMs: write.deadlineMs - Math.min(SPACE_REPLY_MS, leftMs / 4) };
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
    const line = this.#lines.get(sender) ?? { last: undefined, ordered: new Set() };
    const { expectedBytes } = this.#costs;
    let waiting = begun?.waiting;
    // If the line refuses the write, nothing else awaits these.
    waiting?.catch(() => undefined);
    // Otherwise they are awaited below.
    if (firstCost instanceof Promise) firstCost.catch(() => undefined);
    // Decoded anew, because `decoded` may refer to the caller's buffers.
    const bytes = new Uint8Array(borrowed.bytes);
    const write = { ...borrowed, bytes, decoded: decodeCommand(bytes) };
    const own = orderedOf(write.decoded);
    let leave = (): void => undefined;
    try {
      const place = this.#admission.enter(bytes.length, 'memory', line);
      this.#lines.set(sender, line);
      if (own !== undefined) line.ordered.add(own);
      leave = () => {
        this.#admission.leave(place);
        if (own !== undefined) line.ordered.delete(own);
        if (line.last === undefined) this.#lines.delete(sender);
      };
      write.deadlineMs ??= this.#host.deadline(write.call);
      const halfTimeMs = (this.#host.clock.monotonicMs() + write.deadlineMs) / 2;
      let cost = await firstCost;
      await place.earlier;
      if (own?.refusal !== undefined) throw own.refusal;
      let isCurrent = waiting === undefined && expectedBytes === this.#costs.expectedBytes;
      do {
        await waiting;
        this.#host.checkOpen();
        if (!isCurrent) cost = await this.#estimate(write, source);
        isCurrent = false;
        waiting = cost?.heldBytes ? this.#reserve(hold, cost, write, source) : undefined;
      } while (waiting !== undefined);
      // No retry could get such a result, so the write must not begin shortly before its attempt times out.
      const isUnkept = own !== undefined && (cost?.resultBytes ?? 0) > MAX_CACHED_RESULT_BYTES;
      if (isUnkept && this.#host.clock.monotonicMs() > halfTimeMs)
        throw overloaded(this.#host.config.node.maxPendingBytes);
    } catch (error) {
      if (own !== undefined && own.refusal === undefined)
        for (const other of line.ordered) if (follows(other.id, own.id)) other.refusal = error;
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
      // The listener charges a response when it writes it.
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

function orderedOf(command: Command): OrderedWrite | undefined {
  const id = writeIdOf(command);
  return id !== undefined && id.fingerprint === undefined ? { id } : undefined;
}

function follows(later: WriteId, { session, sequence }: WriteId): boolean {
  return later.session === session && later.sequence > sequence;
}

interface Wait {
  readonly nowMs: number;
  readonly untilMs: number;
}

/** The memory that one write has reserved. */
class Hold {
  /** Its share of `pool`. */
  bytes = 0;
  pool: Pool | undefined;
  readonly #call: CallOptions | undefined;
  #response: ResponseReservation | undefined;

  constructor(call: CallOptions | undefined) {
    this.#call = call;
  }

  get hasResponse(): boolean {
    return this.#response !== undefined;
  }

  grow({ heldBytes, resultBytes }: WriteCost, pool: Pool, waitOf: () => Wait): Promise<void> | undefined {
    if (resultBytes > SMALL_BYTES) {
      this.#response ??= this.#call?.responseMemory?.begin();
      const waiting = this.#response?.grow(resultBytes, waitOf().untilMs);
      if (waiting !== undefined) {
        this.releasePool();
        return waiting;
      }
    }
    if (heldBytes <= this.bytes) return undefined;
    this.releasePool();
    this.pool = pool;
    return pool.take(this, heldBytes, waitOf);
  }

  releasePool(): void {
    this.pool?.release(this);
    this.pool = undefined;
  }

  release(): void {
    this.releasePool();
    this.#response?.release();
  }
}

/** Grants bytes in the order of the requests. */
class Pool {
  heldBytes = 0;
  readonly #maxPendingBytes: number;
  readonly #timers: Timers;
  readonly #waiting = new Map<Hold, { readonly bytes: number; readonly end: () => void }>();

  constructor(maxPendingBytes: number, timers: Timers) {
    this.#maxPendingBytes = maxPendingBytes;
    this.#timers = timers;
  }

  take(hold: Hold, bytes: number, waitOf: () => Wait): Promise<void> | undefined {
    if (this.#waiting.size === 0 && this.#tryGrant(hold, bytes)) return undefined;
    const { nowMs, untilMs } = waitOf();
    return new Promise((resolve, reject) => {
      const timer = this.#timers.after(Math.max(0, untilMs - nowMs), () => {
        reject(overloaded(this.#maxPendingBytes));
        this.release(hold);
      });
      const end = (): void => {
        this.#waiting.delete(hold);
        timer.cancel();
        resolve();
      };
      this.#waiting.set(hold, { bytes, end });
    });
  }

  /** Also ends the hold's wait. */
  release(hold: Hold): void {
    this.heldBytes -= hold.bytes;
    hold.bytes = 0;
    if (this.#waiting.size === 0) return;
    this.#waiting.get(hold)?.end();
    for (const [next, { bytes, end }] of this.#waiting) {
      if (!this.#tryGrant(next, bytes)) return;
      end();
    }
  }

  #tryGrant(hold: Hold, bytes: number): boolean {
    if (this.heldBytes > 0 && this.heldBytes + bytes > this.#maxPendingBytes * POOL_SHARE) return false;
    this.heldBytes += bytes;
    hold.bytes = bytes;
    return true;
  }
}
