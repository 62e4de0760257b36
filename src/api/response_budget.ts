/**
 * Limits the memory of responses being built or not yet read, across all connections and listeners.
 *
 * A read reserves memory before its response grows (`ResponseMemory` in service.ts), and each connection
 * reports its unsent output. A read without memory waits, and fails with OVERLOADED before its deadline.
 *
 * Limits:
 * - A connection holds at most as much as it leaves free, both of the total and of its address's share (half
 *   the total). Smaller responses therefore always fit.
 * - So that any size is possible, one response per address may exceed that if its connection holds nothing
 *   else, and it either fits the limits or little else is held. Proven readers have priority here, and part
 *   of the share is reserved for them.
 * - Responses of medium size wait only once the whole budget is used, and at first only on connections
 *   that hold others. Thousands of concurrent gets are thus bounded, and a client's only get never waits.
 * - That holds for hundreds of connections with unread output. Among more, only small responses are assured.
 * - One connection at a time may overdraw all limits by one page of a scan. So a slow download
 *   does not make scans time out.
 *
 * Invariants:
 * - Closing a connection releases all its memory.
 * - Addresses are served round-robin, each in FIFO order. A read that waits for unread output never blocks
 *   one that fits.
 * - One read that has outgrown its memory goes first until it ends. Otherwise large reads from many addresses
 *   would grow alternately, and start again for ever.
 * - A read that has waited half of its time goes behind the others. Otherwise a long queue would admit only
 *   reads that have too little time left, and none would succeed.
 * - Reads and watches alternate. Watches wait without a deadline, so reads would time out behind them.
 * - A connection stuck for `STUCK_MS` is closed if other reads are waiting for its memory. One
 *   whose bytes leave the kernel's buffer is not stuck. Watchers are judged while they wait, or each
 *   stuck one would first have to block the budget for that long.
 */

import { KvError } from '../foundation/errors.ts';
import { lazy } from '../foundation/lazy.ts';
import { ChurnMap } from '../foundation/maps/churn_map.ts';
import { LinkedMap } from '../foundation/maps/linked_map.ts';
import { longestWaitMs } from '../foundation/pacing/byte_semaphore.ts';
import type { Ports, TimerHandle } from '../foundation/ports.ts';
import { unsentBytesByPorts } from '../foundation/process/process_usage.ts';
import { addressLimitKey } from '../foundation/streams/address.ts';
import type { ByteStream } from '../foundation/streams/byte_stream.ts';
import { isSocket } from '../foundation/streams/net_streams.ts';
import { clientGoneError } from '../service/client_gone.ts';
import type { ResponseMemory, ResponseReservation } from '../service/service.ts';
import { FairQueue, type QueuedConnection } from './admission/fair_queue.ts';

/** A connection may hold this much even if the budget is used up. */
const MIN_ALLOWANCE_BYTES = 64 * 1024;
/** Once all connections hold this much within those allowances, each is assured only the smaller one. */
const MAX_ASSURED_BYTES = 32 * 1024 * 1024;
const CROWDED_ALLOWANCE_BYTES = 4 * 1024;
/** With this much beyond the budget, even a connection's only response waits if it exceeds that allowance. */
const MAX_OVERDRAFT_BYTES = 64 * 1024 * 1024;
/** A connection with this many waiting reads starts no further one beside the read that goes first. */
const MANY_READS = 4;
const STUCK_MS = 3_000;
const STUCK_CHECKS = 6;
/** After this long without a `drain`, the kernel is asked whether the client reads. */
const SUSPECT_MS = STUCK_MS / STUCK_CHECKS;
/** Responses within this fraction of a limit bypass the queue, and usage within it blocks no read. */
const SMALL_FRACTION = 1 / 16;
/** Fraction of an address's share available to large responses for clients not yet proven to read. */
const UNPROVEN_FRACTION = 3 / 4;
/** Two responses with a value of the greatest size, of which one may be Base64. */
const TWO_VALUES_BYTES = 20 * 1024 * 1024;
/** Accepting this much proves that a client reads, because it exceeds the OS socket buffers. */
const PROVEN_READER_BYTES = 8 * 1024 * 1024;

/** Thousands of reads may time out in one turn, so they share the error and its stack. */
const noMemoryError = lazy(
  () =>
    new KvError(
      'OVERLOADED',
      'response memory limit reached: too many unread responses (server.maxQueuedBytes); retry later',
    ),
);

interface ResponseBudgetOptions {
  readonly limitBytes: number;
  readonly ports: Ports;
  readonly log?: ((message: string, details?: Readonly<Record<string, unknown>>) => void) | undefined;
}

interface MemoryUsage {
  readonly limitBytes: number;
  heldBytes: number;
}

interface AddressShare extends MemoryUsage {
  connections: number;
  /** Number of waiting reads, from proven readers and from other clients. */
  readonly waiting: { known: number; others: number };
  /** The response admitted from the queue and now being built. Other large responses wait for it. */
  admitted: ResponseHold | undefined;
  /** Sequence number of the last response to this address, for round-robin order. */
  lastServed: number;
}

export class ResponseBudget {
  readonly #ports: Ports;
  readonly #log: ResponseBudgetOptions['log'];
  readonly #total: MemoryUsage;
  readonly #shares = new ChurnMap<string, AddressShare>();
  readonly #waiting = new Set<ResponseHold>();
  #tickets = 0;
  /** What the connections hold within `MIN_ALLOWANCE_BYTES` each. */
  #assuredBytes = 0;
  /** @internal The part of the total that responses hold while they are built. The rest is unread output. */
  reservedBytes = 0;
  /** @internal The read that goes first. */
  foremost: ResponseHold | undefined;
  /** Connections with a backlog of unread output. */
  readonly #backlogged = new LinkedMap<ConnectionBudget, true>();
  #stuckTimer: TimerHandle | undefined;
  #checkedAtMs = 0;
  #admitting = false;
  readonly #admission: QueuedConnection = { costMs: 0, resume: () => this.#admit() };
  #lastHadDeadline = false;
  /** The last connection that overdrew the limits. */
  #overdrawn: ConnectionBudget | undefined;

  constructor({ limitBytes, ports, log }: ResponseBudgetOptions) {
    this.#total = { limitBytes, heldBytes: 0 };
    this.#ports = ports;
    this.#log = log;
  }

  /** Total memory held by all responses. */
  get heldBytes(): number {
    return this.#total.heldBytes;
  }

  /** @internal Negative while a part of the budget is free. */
  get overdraftBytes(): number {
    return -freeBytes(this.#total);
  }

  /** @internal What a connection may hold now even if the budget is used up. */
  get minAllowanceBytes(): number {
    return this.#assuredBytes < MAX_ASSURED_BYTES ? MIN_ALLOWANCE_BYTES : CROWDED_ALLOWANCE_BYTES;
  }

  /** Number of reads waiting for memory. */
  get waitingReads(): number {
    return this.#waiting.size;
  }

  /**
   * Registers a connection, which must call `close` when it ends. If the client is stuck, the budget calls
   * `closeStuck` to close the stuck streams or the whole connection.
   */
  connect(
    remoteAddress: string | undefined,
    closeStuck: (reason: string) => void,
    stream?: ByteStream,
  ): ConnectionBudget {
    const address = remoteAddress === undefined ? undefined : addressLimitKey(remoteAddress);
    const known = address === undefined ? undefined : this.#shares.get(address);
    const share = known ?? {
      limitBytes: this.#total.limitBytes / 2,
      heldBytes: 0,
      connections: 0,
      waiting: { known: 0, others: 0 },
      admitted: undefined,
      lastServed: 0,
    };
    share.connections++;
    if (address !== undefined) this.#shares.set(address, share);
    return new ConnectionBudget(this, address, share, closeStuck, stream);
  }

  /** @internal */
  disconnected(connection: ConnectionBudget): void {
    const { address, share } = connection;
    if (this.#overdrawn === connection) this.#overdrawn = undefined;
    share.connections--;
    if (share.connections === 0 && address !== undefined) this.#shares.delete(address);
  }

  /** @internal */
  nowMs(): number {
    return this.#ports.clock.monotonicMs();
  }

  /** @internal */
  nextTicket(): number {
    return ++this.#tickets;
  }

  /** @internal Returns a connection's limit: it may hold as much as it leaves free. */
  allowanceOf({ share, heldBytes }: ConnectionBudget): number {
    const free = Math.min(freeBytes(this.#total), freeBytes(share));
    return Math.max(this.minAllowanceBytes, (free + heldBytes) / 2);
  }

  /** @internal Whether `bytes` are at most half of what is free, in the total and in the address's share. */
  hasRoomFor({ share }: ConnectionBudget, bytes: number): boolean {
    return 2 * bytes <= Math.min(freeBytes(this.#total), freeBytes(share));
  }

  /** @internal */
  add(connection: ConnectionBudget, bytes: number): void {
    const { share, heldBytes } = connection;
    // Cap the charge, so that an oversized response leaves part of the share for smaller ones.
    const capBytes = share.limitBytes * UNPROVEN_FRACTION;
    share.heldBytes += Math.min(capBytes, heldBytes + bytes) - Math.min(capBytes, heldBytes);
    this.#assuredBytes +=
      Math.min(MIN_ALLOWANCE_BYTES, heldBytes + bytes) - Math.min(MIN_ALLOWANCE_BYTES, heldBytes);
    connection.heldBytes += bytes;
    this.#total.heldBytes += bytes;
    if (bytes < 0) this.#admitSoon();
  }

  /** @internal */
  setBacklogged(connection: ConnectionBudget, unread: boolean): void {
    if (unread) this.#backlogged.set(connection, true);
    else this.#backlogged.delete(connection);
  }

  /** @internal Whether a response may hold `bytes` in total. `isFirst`: it heads its address's queue. */
  mayHold(hold: ResponseHold, bytes: number, isFirst: boolean): boolean {
    const { connection } = hold;
    const { share } = connection;
    const otherBytes = (all: { readonly heldBytes: number }): number => all.heldBytes - hold.bytes;
    const smallBytes = share.limitBytes * SMALL_FRACTION;
    if (this.#isInTheWay(hold, bytes, smallBytes)) return false;
    // Keep a response small while others are queued ahead: it would only discard more work later.
    const mayBeLarge = isFirst || otherBytes(share) <= smallBytes;
    if ((mayBeLarge || bytes <= smallBytes) && otherBytes(connection) + bytes <= this.allowanceOf(connection))
      return true;
    if (!isFirst || otherBytes(connection) > MIN_ALLOWANCE_BYTES) return false;
    const fits = (all: MemoryUsage, limitBytes: number): boolean =>
      otherBytes(all) <= all.limitBytes * SMALL_FRACTION || otherBytes(all) + bytes <= limitBytes;
    const capBytes = connection.isKnownToRead ? share.limitBytes : share.limitBytes * UNPROVEN_FRACTION;
    // One slow download of a large value must not keep its address from a second one.
    const shareBytes = 2 * bytes > capBytes ? Math.max(capBytes, TWO_VALUES_BYTES) : capBytes;
    return fits(share, shareBytes) && fits(this.#total, this.#total.limitBytes);
  }

  /** Whether `bytes` would take the room that the foremost read needs next, and could otherwise have. */
  #isInTheWay(hold: ResponseHold, bytes: number, smallBytes: number): boolean {
    const { foremost } = this;
    if (foremost === undefined || foremost === hold) return false;
    const waitsForOutput =
      this.#total.heldBytes - this.reservedBytes > smallBytes ||
      foremost.connection.outputBytes > MIN_ALLOWANCE_BYTES;
    if (waitsForOutput) return false;
    // The first pages of hundreds of reads are each small, but together they would never leave it room.
    if (hold.connection.waitingReads >= MANY_READS && bytes > MIN_ALLOWANCE_BYTES) return true;
    const nextBytes = foremost.waiter?.bytes ?? foremost.bytes;
    return bytes > smallBytes && bytes - hold.bytes + nextBytes > freeBytes(this.#total);
  }

  /** @internal Others may have waited for it, even if it holds nothing. */
  endForemost(): void {
    this.foremost = undefined;
    this.#admitSoon();
  }

  /** @internal Grants the overdraft if this connection and the last one to have it hold next to nothing. */
  tryOverdraw(connection: ConnectionBudget): boolean {
    if (Math.max(connection.heldBytes, this.#overdrawn?.heldBytes ?? 0) > MIN_ALLOWANCE_BYTES) return false;
    this.#overdrawn = connection;
    return true;
  }

  /** @internal Resolves once `bytes` are reserved for the response. */
  wait(hold: ResponseHold, bytes: number, deadlineMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const expire = (): void => hold.abort(noMemoryError());
      const timer = Number.isFinite(deadlineMs)
        ? this.#ports.timers.after(longestWaitMs(deadlineMs - this.nowMs()), expire)
        : undefined;
      const { share, isKnownToRead } = hold.connection;
      const kind = isKnownToRead ? 'known' : 'others';
      const dequeue = (): void => {
        timer?.cancel();
        share.waiting[kind]--;
        if (timer !== undefined) hold.connection.waitingReads--;
        this.#waiting.delete(hold);
        if (this.#waiting.size === 0) this.#stuckTimer?.cancel();
      };
      hold.waiter = {
        bytes,
        isKnownToRead,
        hasDeadline: timer !== undefined,
        halfTimeMs: (this.nowMs() + deadlineMs) / 2,
        admit: () => {
          this.#lastHadDeadline = timer !== undefined;
          dequeue();
          resolve();
        },
        refuse: (error) => {
          dequeue();
          reject(error);
        },
      };
      if (this.#waiting.size === 0) {
        this.#checkedAtMs = this.nowMs();
        this.#stuckTimer = this.#ports.timers.every(STUCK_MS / STUCK_CHECKS, () => this.#closeStuckClients());
      }
      // A response that has to wait again keeps its queue position.
      if (hold.ticket === 0) hold.ticket = this.nextTicket();
      else this.foremost ??= hold;
      this.#waiting.add(hold);
      share.waiting[kind]++;
      if (timer !== undefined) hold.connection.waitingReads++;
      // The memory that this response just released may be enough to admit a waiter.
      this.#admitSoon();
    });
  }

  /**
   * Admits waiters after I/O, because released bytes may be about to be charged again as output.
   * Admission waits in the same queue as new requests. Otherwise large responses would make every iteration
   * of the event loop long, and delay flushes.
   */
  #admitSoon(): void {
    if (this.#admitting || this.#waiting.size === 0) return;
    this.#admitting = true;
    FairQueue.of(this.#ports).enqueue(this.#admission);
  }

  #admit(): void {
    this.#admitting = false;
    const wasServed = ({ waiter }: ResponseHold): number =>
      Number(waiter?.hasDeadline === this.#lastHadDeadline);
    const nowMs = this.nowMs();
    const isLate = ({ waiter }: ResponseHold): number => Number(nowMs > (waiter?.halfTimeMs ?? nowMs));
    const inOrder = [...this.#waiting].toSorted(
      (a, b) =>
        Number(b === this.foremost) - Number(a === this.foremost) ||
        Number(b.waiter?.isKnownToRead) - Number(a.waiter?.isKnownToRead) ||
        a.connection.share.lastServed - b.connection.share.lastServed ||
        wasServed(a) - wasServed(b) ||
        isLate(a) - isLate(b) ||
        a.ticket - b.ticket,
    );
    const visited = new Set<AddressShare>();
    for (const hold of inOrder) {
      const { share } = hold.connection;
      hold.tryAdmit(share.admitted === undefined && !visited.has(share));
      // A read behind its own connection's unread output cannot go first, and keeps no other from it.
      if (hold.waiter === undefined || hold.connection.heldBytes <= MIN_ALLOWANCE_BYTES) visited.add(share);
    }
  }

  /** Closes stuck connections that hold memory other reads are waiting for. */
  #closeStuckClients(): void {
    const now = this.nowMs();
    const unsent = lazy(unsentBytesByPorts);
    // While this process stands still it sends nothing, which is no client's fault.
    const pausedMs = now - this.#checkedAtMs - 2 * SUSPECT_MS;
    this.#checkedAtMs = now;
    const manyBytes = Math.min(MAX_ASSURED_BYTES, this.#total.limitBytes) / 2;
    for (const connection of this.#backlogged.keys()) {
      if (pausedMs > 0) connection.excuse(pausedMs, now);
      // A backlog within its allowance matters only among many others.
      if (connection.outputBytes < MIN_ALLOWANCE_BYTES && this.#assuredBytes < manyBytes) continue;
      if (now - connection.lastProgressMs < SUSPECT_MS || !this.#blocksOthers(connection)) continue;
      connection.lookForProgress(unsent, now);
      this.#closeIfStuck(connection, now - connection.lastProgressMs);
    }
    for (const { connection, waiter } of [...this.#waiting]) {
      if (waiter?.hasDeadline !== false || connection.outputBytes >= MIN_ALLOWANCE_BYTES) continue;
      const unsentBytes = connection.unsentBytes(unsent);
      if (!unsentBytes || unsentBytes !== waiter.unsent?.bytes)
        waiter.unsent = { bytes: unsentBytes, sinceMs: now };
      else if (this.#blocksOthers(connection)) this.#closeIfStuck(connection, now - waiter.unsent.sinceMs);
    }
  }

  #closeIfStuck(connection: ConnectionBudget, stalledMs: number): void {
    if (stalledMs < STUCK_MS) return;
    const { address, heldBytes } = connection;
    this.#log?.('disconnected a slow client to free the memory of its unread responses', {
      address,
      heldBytes,
      stalledMs: Math.round(stalledMs),
    });
    connection.closeStuck('slow client: too many unread responses');
  }

  #blocksOthers(connection: ConnectionBudget): boolean {
    for (const { connection: other, waiter } of this.#waiting) {
      if (other === connection || waiter === undefined) continue;
      if (other.share === connection.share || freeBytes(this.#total) < waiter.bytes) return true;
    }
    return false;
  }
}

/** Tracks the response memory of one connection. */
export class ConnectionBudget implements ResponseMemory {
  readonly address: string | undefined;
  readonly share: AddressShare;
  readonly closeStuck: (reason: string) => void;
  /** Reserves memory for the pages of scans, which may exceed the limits one at a time. */
  readonly scans: ResponseMemory = new PageMemory(this, () => this.#begin(true));
  /** Bytes held by responses being built and by unsent output. */
  heldBytes = 0;
  /** Without watches: one whose stream is not read may wait for ever, and must not stop the client's gets. */
  waitingReads = 0;
  readonly connection = this;
  /** Total bytes written to the client. */
  writtenBytes = 0;
  /** When the client last read output. Valid only while it has a backlog. */
  lastProgressMs = 0;
  readonly #stream: ByteStream | undefined;
  /** What the kernel had yet to send at the last look, and the last progress that was known then. */
  #lastLook: { readonly unsentBytes: number; progressMs: number } | undefined;
  readonly #budget: ResponseBudget;
  readonly #holds = new Set<ResponseHold>();
  #outputBytes = 0;
  #closed = false;

  constructor(
    budget: ResponseBudget,
    address: string | undefined,
    share: AddressShare,
    closeStuck: (reason: string) => void,
    stream: ByteStream | undefined,
  ) {
    this.#budget = budget;
    this.#stream = stream;
    this.address = address;
    this.share = share;
    this.closeStuck = closeStuck;
  }

  get outputBytes(): number {
    return this.#outputBytes;
  }

  get isKnownToRead(): boolean {
    return this.writtenBytes - this.#outputBytes >= PROVEN_READER_BYTES;
  }

  /** It stays true while reads wait, or later ones would take all memory that becomes free. */
  get isExhausted(): boolean {
    if (this.heldBytes <= MIN_ALLOWANCE_BYTES)
      return this.isOverdrawn || this.#budget.minAllowanceBytes < MIN_ALLOWANCE_BYTES;
    return this.waitingReads > 0 || this.#budget.overdraftBytes >= 0;
  }

  get isOverdrawn(): boolean {
    return this.#budget.overdraftBytes >= MAX_OVERDRAFT_BYTES;
  }

  /** The error for a further HTTP request. It bounds the responses that reserve nothing, such as metrics. */
  get refusal(): KvError | undefined {
    return this.#outputBytes > MIN_ALLOWANCE_BYTES && this.isOverdrawn ? noMemoryError() : undefined;
  }

  /** Hundreds of long responses would otherwise advance round-robin, page by page, and all end late. */
  forPages(): ResponseMemory {
    let last: ResponseHold | undefined;
    return new PageMemory(this, () => {
      const ticket = last?.ticket ?? 0;
      last = this.#begin(false);
      last.ticket = ticket;
      return last;
    });
  }

  /** Whether deferrable data may be added to a backlog of `outputBytes` before the client reads more. */
  mayAddTo(outputBytes: number): boolean {
    if (outputBytes < MIN_ALLOWANCE_BYTES) return true;
    this.setOutput(outputBytes);
    return outputBytes < this.#budget.allowanceOf(this);
  }

  hasRoomFor(bytes: number): boolean {
    return this.heldBytes + bytes <= this.#budget.minAllowanceBytes || this.#budget.hasRoomFor(this, bytes);
  }

  /** Bytes that may be added to the output now, at least `MIN_ALLOWANCE_BYTES`. */
  get availableBytes(): number {
    return Math.max(MIN_ALLOWANCE_BYTES, this.#budget.allowanceOf(this) - this.#outputBytes);
  }

  /** Updates the size of the unsent output. */
  setOutput(bytes: number): void {
    if (bytes === this.#outputBytes || this.#closed) return;
    const before = this.#outputBytes;
    this.#outputBytes = bytes;
    this.#budget.add(this, bytes - before);
    const crosses = (limitBytes: number): boolean => bytes >= limitBytes !== before >= limitBytes;
    if (!crosses(CROWDED_ALLOWANCE_BYTES) && !crosses(MIN_ALLOWANCE_BYTES)) return;
    this.lastProgressMs = this.#budget.nowMs();
    this.#budget.setBacklogged(this, bytes >= CROWDED_ALLOWANCE_BYTES);
  }

  /** Records that the client read part of its backlog. Returns the ms since its previous progress. */
  recordProgress(): number {
    if (this.#outputBytes < CROWDED_ALLOWANCE_BYTES) return 0;
    const beforeMs = this.lastProgressMs;
    this.lastProgressMs = this.#budget.nowMs();
    return this.lastProgressMs - beforeMs;
  }

  /**
   * @internal A socket drains only when a third of the kernel's buffer is free, which may be over a megabyte.
   * A client that reads 100 kB a second thus shows its progress only in the kernel's own figures.
   */
  lookForProgress(unsent: () => ReadonlyMap<string, number>, nowMs: number): void {
    const unsentBytes = this.unsentBytes(unsent);
    if (unsentBytes === undefined) return;
    const before = this.#lastLook;
    // The first look has nothing to compare with, so the time before it hardly counts.
    if (before?.progressMs !== this.lastProgressMs)
      this.lastProgressMs = Math.max(this.lastProgressMs, nowMs - SUSPECT_MS);
    else if (before.unsentBytes !== unsentBytes) this.lastProgressMs = nowMs;
    this.#lastLook = { unsentBytes, progressMs: this.lastProgressMs };
  }

  /** @internal What the kernel has yet to send. Undefined if it has nothing, or if that is unknown. */
  unsentBytes(unsent: () => ReadonlyMap<string, number>): number | undefined {
    const stream = this.#stream;
    return isSocket(stream) ? unsent().get(`${stream.localPort}:${stream.remotePort}`) : undefined;
  }

  /** @internal Subtracts `ms` from the time since the client last read. */
  excuse(ms: number, nowMs: number): void {
    const progressMs = Math.min(nowMs, this.lastProgressMs + ms);
    if (this.#lastLook?.progressMs === this.lastProgressMs) this.#lastLook.progressMs = progressMs;
    this.lastProgressMs = progressMs;
  }

  begin(): ResponseReservation {
    return this.#begin(false);
  }

  #begin(mayOverdraw: boolean): ResponseHold {
    const hold = new ResponseHold(this.#budget, this, mayOverdraw);
    this.#holds.add(hold);
    return hold;
  }

  /** Releases all of the connection's memory and rejects its waiting reads. */
  close(): void {
    if (this.#closed) return;
    this.setOutput(0);
    this.#closed = true;
    for (const hold of [...this.#holds]) hold.abort(clientGoneError());
    this.#budget.disconnected(this);
  }

  get closed(): boolean {
    return this.#closed;
  }

  /** @internal */
  removeHold(hold: ResponseHold): void {
    this.#holds.delete(hold);
  }
}

/** A connection's memory for a caller that reads one page at a time. */
class PageMemory implements ResponseMemory {
  readonly begin: () => ResponseReservation;
  readonly connection: ConnectionBudget;

  constructor(connection: ConnectionBudget, begin: () => ResponseReservation) {
    this.connection = connection;
    this.begin = begin;
  }

  get isExhausted(): boolean {
    return this.connection.isOverdrawn;
  }

  get closed(): boolean {
    return this.connection.closed;
  }
}

/** The memory reservation of a response being built. */
class ResponseHold implements ResponseReservation {
  readonly connection: ConnectionBudget;
  bytes = 0;
  /** Position in the wait queue, or 0 if the response has never waited. */
  ticket = 0;
  /** Set while the response waits for memory. */
  waiter:
    | {
        readonly bytes: number;
        readonly isKnownToRead: boolean;
        readonly hasDeadline: boolean;
        readonly halfTimeMs: number;
        /** For a watcher: what the kernel has yet to send on its connection, and since when. */
        unsent?: { readonly bytes: number | undefined; readonly sinceMs: number };
        admit(): void;
        refuse(error: KvError): void;
      }
    | undefined;
  readonly #budget: ResponseBudget;
  readonly #mayOverdraw: boolean;

  constructor(budget: ResponseBudget, connection: ConnectionBudget, mayOverdraw: boolean) {
    this.#mayOverdraw = mayOverdraw;
    this.#budget = budget;
    this.connection = connection;
  }

  grow(bytes: number, deadlineMs: number): Promise<void> | undefined {
    if (this.connection.closed) return Promise.reject(clientGoneError());
    if (bytes <= this.bytes) return undefined;
    const { share, isKnownToRead } = this.connection;
    const { known, others } = share.waiting;
    const isNext = share.admitted === undefined && known === 0 && (isKnownToRead || others === 0);
    const isFirst = share.admitted === this || isNext;
    if (this.#budget.mayHold(this, bytes, isFirst)) {
      this.#set(bytes);
      return undefined;
    }
    // A response that has grown will go on. Request double, so that the read does not restart many times.
    const isGrowing = this.bytes > 0 && bytes > MIN_ALLOWANCE_BYTES;
    this.#releaseBytes();
    return this.#budget.wait(this, isGrowing ? 2 * bytes : bytes, deadlineMs);
  }

  charge(bytes: number): void {
    if (!this.connection.closed) this.#set(bytes);
  }

  release(): void {
    if (this.waiter !== undefined) return this.abort(clientGoneError());
    this.connection.removeHold(this);
    if (this.bytes > 0) this.connection.share.lastServed = this.#budget.nextTicket();
    if (this.#budget.foremost === this) this.#budget.endForemost();
    this.#releaseBytes();
  }

  /** Admits the waiting response if enough memory is now free. */
  tryAdmit(isFirst: boolean): void {
    const { waiter } = this;
    if (waiter === undefined) return;
    const fits = this.#budget.mayHold(this, waiter.bytes, isFirst);
    if (!fits && !(this.#mayOverdraw && this.#budget.tryOverdraw(this.connection))) return;
    this.waiter = undefined;
    this.#set(waiter.bytes);
    if (isFirst) this.connection.share.admitted = this;
    waiter.admit();
  }

  /** Releases the reservation, and rejects a pending wait with `error`. */
  abort(error: KvError): void {
    const { waiter } = this;
    this.waiter = undefined;
    waiter?.refuse(error);
    this.release();
  }

  #releaseBytes(): void {
    const { share } = this.connection;
    if (share.admitted === this) share.admitted = undefined;
    this.#set(0);
  }

  #set(bytes: number): void {
    if (bytes === this.bytes) return;
    this.#budget.reservedBytes += bytes - this.bytes;
    this.#budget.add(this.connection, bytes - this.bytes);
    this.bytes = bytes;
  }
}

const freeBytes = ({ limitBytes, heldBytes }: MemoryUsage): number => limitBytes - heldBytes;
