/**
 * Limits the memory of responses being built or not yet read, across all connections and doors.
 *
 * A read reserves memory before its response grows (`AnswerRoom` in service.ts), and each connection reports
 * its unsent output. A read without memory waits, and fails with OVERLOADED at its deadline.
 *
 * Limits:
 * - A connection holds at most as much as it leaves free, both of the total and of its address's share (half
 *   the total). Smaller responses therefore always fit.
 * - So that any size is possible, one response per address may exceed that if its connection holds nothing
 *   else, and it either fits the limits or little else is held. Proven readers have priority here, and part
 *   of the share is reserved for them.
 *
 * Invariants:
 * - Closing a connection releases all its memory.
 * - Addresses are served round-robin, each in FIFO order. A waiting read never blocks one that fits.
 * - A connection stalled for `STALLED_MS` is closed if other reads are waiting for its memory.
 */
import { KvError } from '../errors.ts';
import type { Ports, TimerHandle } from '../ports.ts';
import { countedAddress } from '../service/limits/counted_address.ts';
import type { AnswerHold, AnswerRoom } from '../service/service.ts';

/** A connection may always hold this much. */
const SMALL_BYTES = 64 * 1024;
const STALLED_MS = 3_000;
const STALL_CHECKS = 6;
/** Responses within this fraction of a limit bypass the queue, and usage within it blocks no read. */
const LITTLE = 1 / 16;
/** Fraction of an address's share available to large responses for clients not yet proven to read. */
const PART_OF_UNKNOWN = 3 / 4;
/** Accepting this much proves that a client reads, because it exceeds the OS socket buffers. */
const KNOWN_TO_READ_BYTES = 8 * 1024 * 1024;

export interface AnswerBudgetOptions {
  readonly limitBytes: number;
  readonly ports: Ports;
  readonly log?: ((message: string, details?: Readonly<Record<string, unknown>>) => void) | undefined;
}

interface Held {
  readonly limitBytes: number;
  heldBytes: number;
}

interface AddressShare extends Held {
  connections: number;
  /** Number of waiting reads, from proven readers and from other clients. */
  readonly waiting: { known: number; others: number };
  /** The response admitted from the queue and now being built. Other large responses wait for it. */
  admitted: Hold | undefined;
  /** Sequence number of the last grant to this address, for round-robin order. */
  lastTurn: number;
}

export class AnswerBudget {
  readonly #ports: Ports;
  readonly #log: AnswerBudgetOptions['log'];
  readonly #total: Held;
  readonly #shares = new Map<string, AddressShare>();
  readonly #waiting = new Set<Hold>();
  #turns = 0;
  /** Connections with a large backlog of unread output. */
  readonly #unread = new Set<ConnectionAnswers>();
  #stallTimer: TimerHandle | undefined;
  #admitting = false;

  constructor({ limitBytes, ports, log }: AnswerBudgetOptions) {
    this.#total = { limitBytes, heldBytes: 0 };
    this.#ports = ports;
    this.#log = log;
  }

  /** Total memory held by all responses. */
  get heldBytes(): number {
    return this.#total.heldBytes;
  }

  /** Number of reads waiting for memory. */
  get waitingReads(): number {
    return this.#waiting.size;
  }

  /**
   * Registers a connection, which must call `close` when it ends. If the client stalls, the budget calls
   * `endUnread` to close the stalled streams or the whole connection.
   */
  connect(remoteAddress: string | undefined, endUnread: (reason: string) => void): ConnectionAnswers {
    const address = remoteAddress === undefined ? undefined : countedAddress(remoteAddress);
    const known = address === undefined ? undefined : this.#shares.get(address);
    const share = known ?? {
      limitBytes: this.#total.limitBytes / 2,
      heldBytes: 0,
      connections: 0,
      waiting: { known: 0, others: 0 },
      admitted: undefined,
      lastTurn: 0,
    };
    share.connections++;
    if (address !== undefined) this.#shares.set(address, share);
    return new ConnectionAnswers(this, address, share, endUnread);
  }

  /** @internal */
  disconnected({ address, share }: ConnectionAnswers): void {
    share.connections--;
    if (share.connections === 0 && address !== undefined) this.#shares.delete(address);
  }

  /** @internal */
  nowMs(): number {
    return this.#ports.clock.monotonicMs();
  }

  /** @internal */
  nextTurn(): number {
    return ++this.#turns;
  }

  /** @internal Returns a connection's limit: it may hold as much as it leaves free. */
  allowanceOf({ share, heldBytes }: ConnectionAnswers): number {
    const free = Math.min(freeOf(this.#total), freeOf(share));
    return Math.max(SMALL_BYTES, (free + heldBytes) / 2);
  }

  /** @internal */
  add(connection: ConnectionAnswers, bytes: number): void {
    const { share, heldBytes } = connection;
    // Cap the charge, so that an oversized response leaves part of the share for smaller ones.
    const most = share.limitBytes * PART_OF_UNKNOWN;
    share.heldBytes += Math.min(most, heldBytes + bytes) - Math.min(most, heldBytes);
    connection.heldBytes += bytes;
    this.#total.heldBytes += bytes;
    if (bytes < 0) this.#admitSoon();
  }

  /** @internal */
  setUnread(connection: ConnectionAnswers, unread: boolean): void {
    if (unread) this.#unread.add(connection);
    else this.#unread.delete(connection);
  }

  /** @internal Whether a response may hold `bytes` in total. `isFirst`: it heads its address's queue. */
  mayHold(hold: Hold, bytes: number, isFirst: boolean): boolean {
    const { connection } = hold;
    const { share } = connection;
    const besides = (all: { readonly heldBytes: number }): number => all.heldBytes - hold.bytes;
    const little = share.limitBytes * LITTLE;
    // Keep a response small while others are queued ahead: it would only discard more work later.
    const mayBeLarge = isFirst || besides(share) <= little;
    if ((mayBeLarge || bytes <= little) && besides(connection) + bytes <= this.allowanceOf(connection))
      return true;
    if (!isFirst || besides(connection) > SMALL_BYTES) return false;
    const fits = (all: Held, limitBytes: number): boolean =>
      besides(all) <= all.limitBytes * LITTLE || besides(all) + bytes <= limitBytes;
    const most = connection.isKnownToRead ? share.limitBytes : share.limitBytes * PART_OF_UNKNOWN;
    return fits(share, most) && fits(this.#total, this.#total.limitBytes);
  }

  /** @internal Resolves once `bytes` are reserved for the response. */
  wait(hold: Hold, bytes: number, deadlineMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = this.#ports.timers.after(Math.max(0, deadlineMs - this.nowMs()), () =>
        hold.giveUp(new KvError('OVERLOADED', 'no room for the answer: too many answers wait to be read')),
      );
      const { share, isKnownToRead } = hold.connection;
      const kind = isKnownToRead ? 'known' : 'others';
      const leave = (): void => {
        timer.cancel();
        share.waiting[kind]--;
        this.#waiting.delete(hold);
        if (this.#waiting.size === 0) this.#stallTimer?.cancel();
      };
      hold.waits = {
        bytes,
        isKnownToRead,
        admit: () => {
          leave();
          resolve();
        },
        refuse: (error) => {
          leave();
          reject(error);
        },
      };
      if (this.#waiting.size === 0) {
        this.#stallTimer = this.#ports.timers.every(STALLED_MS / STALL_CHECKS, () => this.#endStalled());
      }
      // A response that has to wait again keeps its queue position.
      if (hold.ticket === 0) hold.ticket = this.nextTurn();
      this.#waiting.add(hold);
      share.waiting[kind]++;
      // The memory that this response just released may be enough to admit a waiter.
      this.#admitSoon();
    });
  }

  /** Admits waiters after I/O, because released bytes may be about to be charged again as output. */
  #admitSoon(): void {
    if (this.#admitting || this.#waiting.size === 0) return;
    this.#admitting = true;
    this.#ports.timers.afterIo(() => {
      this.#admitting = false;
      const inOrder = [...this.#waiting].toSorted(
        (a, b) =>
          Number(b.waits?.isKnownToRead) - Number(a.waits?.isKnownToRead) ||
          a.connection.share.lastTurn - b.connection.share.lastTurn ||
          a.ticket - b.ticket,
      );
      const passed = new Set<AddressShare>();
      for (const hold of inOrder) {
        const { share } = hold.connection;
        hold.tryAgain(share.admitted === undefined && !passed.has(share));
        passed.add(share);
      }
    });
  }

  /** Closes stalled connections that hold memory other reads are waiting for. */
  #endStalled(): void {
    const now = this.nowMs();
    for (const connection of [...this.#unread]) {
      const stalledMs = now - connection.movedMs;
      if (stalledMs < STALLED_MS || !this.#isWaitedFor(connection)) continue;
      const { address, heldBytes } = connection;
      this.#log?.('closed a client that does not read its answers while others wait for memory', {
        address,
        heldBytes,
        stalledMs: Math.round(stalledMs),
      });
      connection.endUnread('the client does not read its answers');
    }
  }

  #isWaitedFor(connection: ConnectionAnswers): boolean {
    for (const { connection: other, waits } of this.#waiting) {
      if (other === connection || waits === undefined) continue;
      if (other.share === connection.share || freeOf(this.#total) < waits.bytes) return true;
    }
    return false;
  }
}

/** Tracks the response memory of one connection. */
export class ConnectionAnswers implements AnswerRoom {
  readonly address: string | undefined;
  readonly share: AddressShare;
  readonly endUnread: (reason: string) => void;
  /** Bytes held by responses being built and by unsent output. */
  heldBytes = 0;
  /** Total bytes written to the client. */
  writtenBytes = 0;
  /** When the client last read output. Valid only while it has a large backlog. */
  movedMs = 0;
  readonly #budget: AnswerBudget;
  readonly #holds = new Set<Hold>();
  #outputBytes = 0;
  #closed = false;

  constructor(
    budget: AnswerBudget,
    address: string | undefined,
    share: AddressShare,
    endUnread: (reason: string) => void,
  ) {
    this.#budget = budget;
    this.address = address;
    this.share = share;
    this.endUnread = endUnread;
  }

  get isKnownToRead(): boolean {
    return this.writtenBytes - this.#outputBytes >= KNOWN_TO_READ_BYTES;
  }

  /** Whether deferrable data may be added to a backlog of `outputBytes` before the client reads more. */
  mayAddTo(outputBytes: number): boolean {
    if (outputBytes < SMALL_BYTES) return true;
    this.setOutput(outputBytes);
    return outputBytes < this.#budget.allowanceOf(this);
  }

  /** Bytes that may be added to the output now, at least `SMALL_BYTES`. */
  get roomBytes(): number {
    return Math.max(SMALL_BYTES, this.#budget.allowanceOf(this) - this.#outputBytes);
  }

  /** Updates the size of the unsent output. */
  setOutput(bytes: number): void {
    if (bytes === this.#outputBytes || this.#closed) return;
    const before = this.#outputBytes;
    this.#outputBytes = bytes;
    this.#budget.add(this, bytes - before);
    if (bytes >= SMALL_BYTES === before >= SMALL_BYTES) return;
    this.movedMs = this.#budget.nowMs();
    this.#budget.setUnread(this, bytes >= SMALL_BYTES);
  }

  /** Records that the client read part of its backlog. Returns the ms since its previous progress. */
  moved(): number {
    if (this.#outputBytes < SMALL_BYTES) return 0;
    const beforeMs = this.movedMs;
    this.movedMs = this.#budget.nowMs();
    return this.movedMs - beforeMs;
  }

  begin(): AnswerHold {
    const hold = new Hold(this.#budget, this);
    this.#holds.add(hold);
    return hold;
  }

  /** Releases all of the connection's memory and rejects its waiting reads. */
  close(): void {
    if (this.#closed) return;
    this.setOutput(0);
    this.#closed = true;
    for (const hold of [...this.#holds]) hold.giveUp(clientGone());
    this.#budget.disconnected(this);
  }

  /** @internal */
  get closed(): boolean {
    return this.#closed;
  }

  /** @internal */
  ended(hold: Hold): void {
    this.#holds.delete(hold);
  }
}

/** The memory reservation of a response being built. */
class Hold implements AnswerHold {
  readonly connection: ConnectionAnswers;
  bytes = 0;
  /** Position in the wait queue, or 0 if the response has never waited. */
  ticket = 0;
  /** Set while the response waits for memory. */
  waits:
    | { readonly bytes: number; readonly isKnownToRead: boolean; admit(): void; refuse(error: KvError): void }
    | undefined;
  readonly #budget: AnswerBudget;

  constructor(budget: AnswerBudget, connection: ConnectionAnswers) {
    this.#budget = budget;
    this.connection = connection;
  }

  grow(bytes: number, deadlineMs: number): Promise<void> | undefined {
    if (this.connection.closed) return Promise.reject(clientGone());
    if (bytes <= this.bytes) return undefined;
    const { share, isKnownToRead } = this.connection;
    const { known, others } = share.waiting;
    const isNext = share.admitted === undefined && known === 0 && (isKnownToRead || others === 0);
    const isFirst = share.admitted === this || isNext;
    if (this.#budget.mayHold(this, bytes, isFirst)) {
      this.#set(bytes);
      return undefined;
    }
    this.#forget();
    // The response will keep growing. Request double, so that the read does not restart many times.
    return this.#budget.wait(this, 2 * bytes, deadlineMs);
  }

  release(): void {
    this.connection.ended(this);
    this.#forget();
  }

  /** Admits the waiting response if enough memory is now free. */
  tryAgain(isFirst: boolean): void {
    const { waits } = this;
    if (waits === undefined || !this.#budget.mayHold(this, waits.bytes, isFirst)) return;
    this.waits = undefined;
    this.#set(waits.bytes);
    if (isFirst) this.connection.share.admitted = this;
    waits.admit();
  }

  /** Releases the reservation, and rejects a pending wait with `error`. */
  giveUp(error: KvError): void {
    const { waits } = this;
    this.waits = undefined;
    waits?.refuse(error);
    this.release();
  }

  #forget(): void {
    const { share } = this.connection;
    if (share.admitted === this) share.admitted = undefined;
    this.#set(0);
  }

  #set(bytes: number): void {
    if (bytes === this.bytes) return;
    if (bytes > this.bytes) this.connection.share.lastTurn = this.#budget.nextTurn();
    this.#budget.add(this.connection, bytes - this.bytes);
    this.bytes = bytes;
  }
}

const freeOf = ({ limitBytes, heldBytes }: Held): number => limitBytes - heldBytes;

function clientGone(): KvError {
  return new KvError('CANCELLED', 'the client has gone away');
}
