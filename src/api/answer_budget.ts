/**
 * The memory that answers take, over all connections of all doors: answers that are being made, and answers that clients have not read yet.
 *
 * A read asks for room before its answer grows (`AnswerRoom` in service.ts); a connection reports how much of its output the operating system has not taken. Without room a read waits, until its
 * request times out with OVERLOADED.
 *
 * Who may hold how much:
 * - a connection at most as much as it leaves free to others, of the whole and of the half that one address may take: so there is always room for smaller answers;
 * - one answer per address more than that, if its connection holds nothing else and the bounds allow it, or if hardly anything else is held: so that any answer is possible. Clients that are known
 *   to read come first there, and others leave them a part of it.
 *
 * Invariants: everything that a connection holds is given back when it closes; addresses take turns, and the reads of one go on in the order of asking; a read without room holds up nobody who has it; a
 * connection that takes nothing for STALLED_MS is closed if its memory is what others wait for.
 */
import { KvError } from '../errors.ts';
import type { Ports, TimerHandle } from '../ports.ts';
import { countedAddress } from '../service/limits/counted_address.ts';
import type { AnswerHold, AnswerRoom } from '../service/service.ts';

/** A connection may always hold this much. */
const SMALL_BYTES = 64 * 1024;
const STALLED_MS = 3_000;
const STALL_CHECKS = 6;
/** This part of a bound is little: answers of that size pass others that wait, and nobody waits because others hold no more. */
const LITTLE = 1 / 16;
/** The part of an address's share that large answers may take for clients of which it is not known whether they read. */
const PART_OF_UNKNOWN = 3 / 4;
/** More than the buffers of an operating system take for a client that does not read. */
const KNOWN_TO_READ_BYTES = 8 * 1024 * 1024;

export interface AnswerBudgetOptions {
  readonly limitBytes: number;
  readonly ports: Ports;
  readonly log?: ((message: string, details?: Readonly<Record<string, unknown>>) => void) | undefined;
}

/** What is held within one bound. */
interface Held {
  readonly limitBytes: number;
  heldBytes: number;
}

interface AddressShare extends Held {
  connections: number;
  /** Reads that wait: of clients that are known to read, and of others. */
  readonly waiting: { known: number; others: number };
  /** The answer that has waited and is being made now; larger ones come after it. */
  admitted: Hold | undefined;
  /** Grows with each answer that got memory: addresses take turns. */
  lastTurn: number;
}

export class AnswerBudget {
  readonly #ports: Ports;
  readonly #log: AnswerBudgetOptions['log'];
  readonly #total: Held;
  readonly #shares = new Map<string, AddressShare>();
  readonly #waiting = new Set<Hold>();
  #turns = 0;
  /** Connections whose clients have much to read. */
  readonly #unread = new Set<ConnectionAnswers>();
  #stallTimer: TimerHandle | undefined;
  #admitting = false;

  constructor({ limitBytes, ports, log }: AnswerBudgetOptions) {
    this.#total = { limitBytes, heldBytes: 0 };
    this.#ports = ports;
    this.#log = log;
  }

  /** What all answers hold now. */
  get heldBytes(): number {
    return this.#total.heldBytes;
  }

  /** Reads that wait for room. */
  get waitingReads(): number {
    return this.#waiting.size;
  }

  /** For a new connection, which has to call `close` when it ends. `endUnread` is called to end what its client does not read, or all of it. */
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

  /** @internal What a connection may hold: as much as is left free then. */
  allowanceOf({ share, heldBytes }: ConnectionAnswers): number {
    const free = Math.min(freeOf(this.#total), freeOf(share));
    return Math.max(SMALL_BYTES, (free + heldBytes) / 2);
  }

  /** @internal */
  add(connection: ConnectionAnswers, bytes: number): void {
    const { share, heldBytes } = connection;
    // A single answer may be larger than the share: there is still some of it for smaller ones.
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

  /** @internal Whether an answer may hold so much in all. `isFirst`: nobody of the same address comes before it. */
  mayHold(hold: Hold, bytes: number, isFirst: boolean): boolean {
    const { connection } = hold;
    const { share } = connection;
    const besides = (all: { readonly heldBytes: number }): number => all.heldBytes - hold.bytes;
    const little = share.limitBytes * LITTLE;
    // Who comes behind others that wait would only have to forget more later.
    const mayBeLarge = isFirst || besides(share) <= little;
    if ((mayBeLarge || bytes <= little) && besides(connection) + bytes <= this.allowanceOf(connection))
      return true;
    if (!isFirst || besides(connection) > SMALL_BYTES) return false;
    const fits = (all: Held, limitBytes: number): boolean =>
      besides(all) <= all.limitBytes * LITTLE || besides(all) + bytes <= limitBytes;
    const most = connection.isKnownToRead ? share.limitBytes : share.limitBytes * PART_OF_UNKNOWN;
    return fits(share, most) && fits(this.#total, this.#total.limitBytes);
  }

  /** @internal Resolves when the answer may hold so much. */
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
      // Who has found too little room after waiting does not lose its place.
      if (hold.ticket === 0) hold.ticket = this.nextTurn();
      this.#waiting.add(hold);
      share.waiting[kind]++;
      // What this answer has just given back may be all that was missing.
      this.#admitSoon();
    });
  }

  /** Later: what has been given back may be on its way from a finished answer into the output. */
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

  /** Closes connections that take nothing and hold what others wait for. */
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

/** What the answers of one connection hold. */
export class ConnectionAnswers implements AnswerRoom {
  readonly address: string | undefined;
  readonly share: AddressShare;
  readonly endUnread: (reason: string) => void;
  /** Of answers that are being made, and of output. */
  heldBytes = 0;
  /** All that was ever written to the client. */
  writtenBytes = 0;
  /** When the client took something last; valid while it has much to read. */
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

  /** Whether anything that can wait may be added to an output of so many bytes; else the client has to read some of it first. */
  mayAddTo(outputBytes: number): boolean {
    if (outputBytes < SMALL_BYTES) return true;
    this.setOutput(outputBytes);
    return outputBytes < this.#budget.allowanceOf(this);
  }

  /** How much may be added to the output at once, at least SMALL_BYTES. */
  get roomBytes(): number {
    return Math.max(SMALL_BYTES, this.#budget.allowanceOf(this) - this.#outputBytes);
  }

  /** Reports how many bytes of output wait for the client. */
  setOutput(bytes: number): void {
    if (bytes === this.#outputBytes || this.#closed) return;
    const before = this.#outputBytes;
    this.#outputBytes = bytes;
    this.#budget.add(this, bytes - before);
    if (bytes >= SMALL_BYTES === before >= SMALL_BYTES) return;
    this.movedMs = this.#budget.nowMs();
    this.#budget.setUnread(this, bytes >= SMALL_BYTES);
  }

  /** The client has taken some of the output that waited; gives how many milliseconds that took it. */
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

  /** The connection has ended: gives everything back, and ends what waits. */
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

/** An answer that is being made. */
class Hold implements AnswerHold {
  readonly connection: ConnectionAnswers;
  bytes = 0;
  /** Its place among those that wait; 0: it has never waited. */
  ticket = 0;
  /** Set while the answer waits for room. */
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
    // It is going to be larger than it was when it found no room: with twice as much it is not read from its beginning many times.
    return this.#budget.wait(this, 2 * bytes, deadlineMs);
  }

  release(): void {
    this.connection.ended(this);
    this.#forget();
  }

  /** Lets the answer be made if there is room by now. */
  tryAgain(isFirst: boolean): void {
    const { waits } = this;
    if (waits === undefined || !this.#budget.mayHold(this, waits.bytes, isFirst)) return;
    this.waits = undefined;
    this.#set(waits.bytes);
    if (isFirst) this.connection.share.admitted = this;
    waits.admit();
  }

  /** Gives back what is held; if the answer waits, it fails. */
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
