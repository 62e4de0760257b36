/**
 * Calls to a cluster: each finds a node that answers it, within its own time, and is repeated elsewhere where that is safe.
 *
 * Invariants: a call settles once, and at the latest a sweep after its deadline; `maybeApplied` is set when any attempt that reached a node had an
 * unknown outcome and no later one cleared it up; calls that must not be repeated are only sent again when they were certainly refused; calls and bytes in
 * flight are bounded: past that they wait, and past MAX_WAITING they fail as OVERLOADED.
 */

import { KvError } from '../../errors.ts';
import type { Ports, TimerHandle } from '../../ports.ts';
import type { Dial } from '../../streams/byte_stream.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { readMembers } from '../../wire/client/client_admin_codec.ts';
import { type Welcome, wireTimeoutMs } from '../../wire/client/client_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import { cancelled } from '../requests/deadline.ts';
import { retryPauseMs } from '../retries/retry_pause.ts';
import { isRetryableElsewhere, type RequestKind } from '../retries/retry_policy.ts';
import type { ChannelOptions } from '../types/channel.ts';
import { type Attempts, Call, type CallOwner, type CallRequest, type PendingCall } from './call.ts';
import { ClientCredentials, type LoginOptions } from './credentials.ts';
import { type AddressOf, Endpoints } from './endpoints.ts';
import type { TcpConnection } from './tcp_connection.ts';

export const DEFAULT_TIMEOUT_MS = 5_000;
const SWEEP_MS = 50;
/** Events of a watch that may be on their way or wait here; granted anew as batches are consumed. */
const WATCH_WINDOW_BYTES = 4 * 1024 * 1024;
const MAX_IN_FLIGHT_BYTES = 64 * 1024 * 1024;
const MAX_WAITING = 20_000;
const MAX_WAITING_BYTES = 128 * 1024 * 1024;
/** Membership is asked for anew at least this often, at once when a connection comes or goes or a node says that it has changed, and no more often than MIN_REFRESH_MS. */
const REFRESH_MS = 10_000;
const MIN_REFRESH_MS = 200;
const REFRESH_TIMEOUT_MS = 1_500;
/** Without an answer for so long, former members are asked as well. */
const LOST_MS = 3_000;
const CONNECT_TIMEOUT_MS = 2_000;
const FOREVER_MS = 2 ** 31 - 1;
/** A call that is refused for want of a name so often is refused for good. */
const MAX_NAMELESS_ATTEMPTS = 10;
/** After so many attempts a call no longer follows every hint at once: two nodes may point to each other. */
const MAX_REDIRECTS = 8;

/** Who to be; a node where rights are not enforced does not ask. */
export interface ClusterClientOptions extends LoginOptions {
  readonly endpoints: readonly string[];
  readonly ports: Ports;
  /** Timers of connections. Where they do not keep the process alive, pending calls and streams do. Default: `ports`. */
  readonly background?: Ports | undefined;
  /** Called once, when the client is closed. */
  readonly onClose?: (() => void) | undefined;
  /** How to reach a node. Default: over TCP. */
  readonly dial?: Dial | undefined;
  /** What `dial` is given for a member. Default: its address for clients. */
  readonly addressOf?: AddressOf | undefined;
  readonly timeoutMs?: number | undefined;
  readonly name?: string | undefined;
  /** Bytes of events that a watch lets a node send ahead of what is consumed. */
  readonly watchWindowBytes?: number | undefined;
}

export class ClusterClient implements CallOwner {
  readonly ports: Ports;
  readonly timeoutMs: number;
  readonly watchWindowBytes: number;
  readonly endpoints: Endpoints;
  private readonly credentials: ClientCredentials | undefined;
  private readonly sweeper: TimerHandle;
  /** Calls that wait for a connection, for room, or for the end of their pause; oldest first. */
  private waiting: PendingCall[] = [];
  private waitingBytes = 0;
  private inFlightBytes = 0;
  private readonly streamWaiters = new Set<() => void>();
  private refreshing = false;
  private refreshWanted = true;
  private lastRefreshMs = Number.NEGATIVE_INFINITY;
  /** Since when a question for the members has had no answer. */
  private unansweredSinceMs: number | undefined;
  private draining = false;
  /** Calls wait that could not be sent: new ones line up behind them. */
  private blocked = false;
  private closed = false;
  /** Calls and streams that somebody waits for. */
  private pending = 0;
  private readonly keepsAlive: boolean;
  private readonly onClose: (() => void) | undefined;
  private keepAlive: TimerHandle | undefined;

  /** @throws KvError INVALID_ARGUMENT for endpoints that are none. */
  constructor(options: ClusterClientOptions) {
    this.ports = options.ports;
    const background = options.background ?? options.ports;
    this.keepsAlive = background !== options.ports;
    this.onClose = options.onClose;
    this.timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    this.watchWindowBytes = options.watchWindowBytes ?? WATCH_WINDOW_BYTES;
    const connectTimeoutMs = Math.min(CONNECT_TIMEOUT_MS, this.timeoutMs);
    this.credentials = ClientCredentials.of(options, connectTimeoutMs, this.ports.clock, () => this.drain());
    this.endpoints = new Endpoints({
      credentials: this.credentials,
      addresses: options.endpoints,
      addressOf: options.addressOf,
      ports: background,
      dial: options.dial,
      connectTimeoutMs,
      name: options.name ?? 'kvorum-js',
      changed: () => this.drain(),
      uncertain: () => this.refreshSoon(),
    });
    this.sweeper = background.timers.every(SWEEP_MS, () => this.sweep());
  }

  /** Sends a request and gives what its answer reads as. */
  call<T>(request: CallRequest<T>, options: ChannelOptions): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.closed) {
        reject(new KvError('CLOSED', 'the client was closed'));
        return;
      }
      if (options.signal?.aborted) {
        reject(cancelled(false));
        return;
      }
      const nowMs = this.ports.clock.monotonicMs();
      const deadlineMs = nowMs + (options.timeoutMs ?? this.timeoutMs);
      const call = new Call(request, this, resolve, reject, deadlineMs, options.trace);
      this.begin();
      if (options.signal !== undefined) call.watchSignal(options.signal);
      if (!this.blocked && this.trySend(call, nowMs)) return;
      this.blocked = true;
      this.enqueue(call);
    });
  }

  /** A connection that takes a stream: waits for one until the deadline. @throws KvError TIMEOUT, CANCELLED, CLOSED; CLUSTER_MISMATCH and the like, where no retry helps */
  async connectionForStream(
    of: Attempts,
    deadlineMs: number,
    signal: AbortSignal | undefined,
    preferLeader = false,
  ): Promise<TcpConnection> {
    for (;;) {
      if (this.closed) throw new KvError('CLOSED', 'the client was closed');
      if (signal?.aborted) throw cancelled(false);
      const connection = this.pick(preferLeader, of);
      if (connection !== undefined) return connection;
      if (this.ports.clock.monotonicMs() >= deadlineMs || this.endpoints.allFailedForGood)
        throw this.unreachable();
      await new Promise<void>((resolve) => this.streamWaiters.add(resolve));
    }
  }

  /**
   * What the first node to greet says of itself.
   * @throws KvError what every endpoint failed with when they agree, else UNAVAILABLE with the reason of each.
   */
  async firstGreeting(deadlineMs: number): Promise<Welcome> {
    this.begin();
    try {
      for (;;) {
        const connection = this.endpoints.usable[0];
        if (connection !== undefined) return connection.welcome;
        const late = this.ports.clock.monotonicMs() >= deadlineMs;
        const hopeless = this.endpoints.allFailedForGood;
        if (late || hopeless) throw this.unreachable();
        await new Promise<void>((resolve) => this.streamWaiters.add(resolve));
      }
    } finally {
      this.end();
    }
  }

  get isClosed(): boolean {
    return this.closed;
  }

  members(options: ChannelOptions): Promise<ReturnType<typeof readMembers>> {
    return this.call(membersRequest, options);
  }

  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.sweeper.cancel();
    const { waiting } = this;
    this.waiting = [];
    this.waitingBytes = 0;
    for (const call of waiting) call.fail(new KvError('CLOSED', 'the client was closed'));
    this.endpoints.close();
    this.wakeStreams();
    // A stream that nobody reads to its end does not end.
    this.keepAlive?.cancel();
    this.onClose?.();
  }

  /** Decides what becomes of a call whose attempt failed. */
  attemptFailed(call: PendingCall, error: KvError, connection: TcpConnection): void {
    this.inFlightBytes -= call.request.sizeBytes;
    if (error.maybeApplied) call.outcomeUnknown = true;
    const leaderless = error.code === 'NOT_LEADER' || error.code === 'NO_LEADER';
    if (leaderless) {
      if (error.code === 'NO_LEADER') this.endpoints.forgetLeader();
      this.endpoints.hint(error.details);
      this.refreshSoon();
    }
    const nowMs = this.ports.clock.monotonicMs();
    const kind = call.request.retryWhenBehind ? 'revision' : 'call';
    const again = this.again(error, connection, call, kind);
    if (this.closed || !again || (call.outcomeUnknown && !call.request.repeatable)) {
      call.fail(error);
      return;
    }
    if (nowMs >= call.deadlineMs) {
      call.fail(
        new KvError(
          'TIMEOUT',
          `no answer in time; the last attempt failed with ${error.code}: ${error.message}`,
          { cause: error },
        ),
      );
      return;
    }
    call.lastError = error;
    // A call that was told where the leader is goes there at once, and so does one to another node when its first connection was lost.
    const told = leaderless && this.endpoints.leaderKnown && call.attempts <= MAX_REDIRECTS;
    const atOnce = told || (connection.ended && call.attempts === 1);
    const pauseMs = atOnce ? 0 : retryPauseMs(error, call.attempts, () => this.ports.random.next());
    call.notBeforeMs = nowMs + pauseMs;
    if (told) call.avoid = undefined;
    this.enqueue(call);
  }

  /**
   * Whether an attempt that failed may be followed by another, and where: elsewhere after one of the `passing` errors, at the same node where it was refused for want of a name and
   * that can be mended. Refusals for want of a name are counted apart from whatever else was met: an outage before says nothing about the name.
   */
  again(error: KvError, connection: TcpConnection, of: Attempts, kind: RequestKind): boolean {
    of.avoid = connection;
    of.reauthentication = undefined;
    if (isRetryableElsewhere(error, kind)) return true;
    if (of.unauthenticatedAttempts >= MAX_NAMELESS_ATTEMPTS) return false;
    of.reauthentication = this.credentials?.reauthenticate(error, connection);
    if (of.reauthentication === undefined) return false;
    of.unauthenticatedAttempts++;
    return true;
  }

  /** The pause of a stream before its next attempt: none, if its connection is named anew, so that there is no time in which the name may change again. */
  async pause(of: Attempts, pauseMs: number): Promise<void> {
    if (of.reauthentication !== undefined && (await of.reauthentication.over)) return;
    await new Promise<void>((resolve) => this.ports.timers.after(pauseMs, resolve));
  }

  /** Somebody waits for a call or a stream from now on, until `end`. */
  begin(): void {
    if (this.pending++ === 0 && this.keepsAlive && !this.closed)
      this.keepAlive = this.ports.timers.every(FOREVER_MS, () => undefined);
  }

  end(): void {
    if (--this.pending === 0) this.keepAlive?.cancel();
  }

  answered(call: PendingCall): void {
    this.inFlightBytes -= call.request.sizeBytes;
  }

  /** The caller gave up on a call that was sent. */
  abandoned(call: PendingCall, connection: TcpConnection, requestId: number): void {
    this.inFlightBytes -= call.request.sizeBytes;
    connection.forget(requestId);
  }

  private enqueue(call: PendingCall): void {
    const { sizeBytes } = call.request;
    if (this.waiting.length >= MAX_WAITING || this.waitingBytes + sizeBytes > MAX_WAITING_BYTES) {
      call.fail(new KvError('OVERLOADED', `${this.waiting.length} calls wait to be sent`));
      return;
    }
    this.waiting.push(call);
    this.waitingBytes += sizeBytes;
  }

  /** A connection for the next attempt; undefined: none now. */
  private pick(preferLeader: boolean, { avoid, reauthentication }: Attempts): TcpConnection | undefined {
    if (
      reauthentication === undefined ||
      reauthentication.state === 'failed' ||
      !reauthentication.connection.usable
    )
      return this.endpoints.pick(preferLeader, avoid);
    const { connection, state } = reauthentication;
    return state === 'named' && connection.hasRoom ? connection : undefined;
  }

  /** False: not now. */
  private trySend(call: PendingCall, nowMs: number): boolean {
    const { sizeBytes, preferLeader } = call.request;
    if (this.inFlightBytes > 0 && this.inFlightBytes + sizeBytes > MAX_IN_FLIGHT_BYTES) return false;
    const connection = this.pick(preferLeader, call);
    if (connection === undefined) return false;
    this.inFlightBytes += sizeBytes;
    call.sendOn(connection, nowMs);
    return true;
  }

  /** Sends what waits and may go now. */
  private drain(): void {
    if (this.streamWaiters.size > 0) this.wakeStreams();
    if (this.draining) return;
    if (this.waiting.length === 0) {
      this.blocked = false;
      return;
    }
    this.draining = true;
    const nowMs = this.ports.clock.monotonicMs();
    const { waiting } = this;
    this.waiting = [];
    this.waitingBytes = 0;
    let blocked = false;
    for (const call of waiting) {
      if (call.settled) continue;
      if (nowMs >= call.deadlineMs) call.fail(this.tooLate(call));
      else if (blocked || pauses(call, nowMs)) this.enqueue(call);
      else if (!this.trySend(call, nowMs)) {
        // What comes after would overtake it; only calls for any node may still go, and they are looked at with the next answer.
        blocked = true;
        this.enqueue(call);
      }
    }
    this.blocked = blocked;
    this.draining = false;
  }

  private tooLate(call: PendingCall): KvError {
    const { lastError } = call;
    if (lastError === undefined) return this.unreachable();
    const message = `no answer in time; the last attempt failed with ${lastError.code}: ${lastError.message}`;
    return new KvError('TIMEOUT', message, { cause: lastError });
  }

  private unreachable(): KvError {
    const code = this.endpoints.usable.length === 0 ? this.endpoints.failureCode : 'TIMEOUT';
    if (code === 'AUTH_FAILED' && this.credentials?.refused !== undefined) return this.credentials.refused;
    // The nodes were reached, and all say the same.
    if (code === 'AUTH_FAILED' || code === 'UNSUPPORTED')
      return new KvError(code, this.endpoints.reasonsOf(code));
    return new KvError(code, `no node could be asked in time (${this.endpoints.explain()})`);
  }

  private sweep(): void {
    const nowMs = this.ports.clock.monotonicMs();
    const { unansweredSinceMs } = this;
    this.endpoints.sweep(nowMs, unansweredSinceMs !== undefined && nowMs - unansweredSinceMs >= LOST_MS);
    this.credentials?.renew(this.endpoints.usable, nowMs);
    this.drain();
    this.wakeStreams();
    const sinceMs = nowMs - this.lastRefreshMs;
    const wanted = this.refreshWanted || !this.endpoints.leaderKnown || sinceMs >= REFRESH_MS;
    if (wanted && sinceMs >= MIN_REFRESH_MS) this.refresh(nowMs);
  }

  private refreshSoon(): void {
    this.refreshWanted = true;
    const nowMs = this.ports.clock.monotonicMs();
    if (nowMs - this.lastRefreshMs >= MIN_REFRESH_MS) this.refresh(nowMs);
  }

  /** Asks for the members and the leader. One question at a time; its failure only means that it is asked again. */
  private refresh(nowMs: number): void {
    if (this.refreshing || this.closed) return;
    this.unansweredSinceMs ??= nowMs;
    const connection = this.endpoints.pick(false, undefined);
    if (connection === undefined) return;
    this.refreshing = true;
    this.refreshWanted = false;
    this.lastRefreshMs = nowMs;
    connection.send({
      opcode: OPCODE.MEMBERS,
      changes: false,
      attemptDeadlineMs: nowMs + REFRESH_TIMEOUT_MS,
      write: (writer) => writer.varint(REFRESH_TIMEOUT_MS),
      answered: (reader) => {
        this.refreshing = false;
        this.endpoints.learn(readMembers(reader));
        this.unansweredSinceMs = undefined;
      },
      failed: (error) => {
        this.refreshing = false;
        this.refreshWanted = true;
        this.endpoints.hint(error.details);
      },
    });
  }

  private wakeStreams(): void {
    const waiters = [...this.streamWaiters];
    this.streamWaiters.clear();
    for (const wake of waiters) wake();
  }
}

/** Not yet to be sent again. */
function pauses({ reauthentication, notBeforeMs }: PendingCall, nowMs: number): boolean {
  if (reauthentication?.state === 'named') return false;
  if (reauthentication?.state === 'under way' && reauthentication.connection.usable) return true;
  return nowMs < notBeforeMs;
}

const membersRequest: CallRequest<ReturnType<typeof readMembers>> = {
  opcode: OPCODE.MEMBERS,
  sizeBytes: 0,
  preferLeader: true,
  changes: false,
  repeatable: true,
  retryWhenBehind: false,
  write: (writer: ByteWriter, timeoutMs: number) => writer.varint(wireTimeoutMs(timeoutMs)),
  read: (reader: ByteReader) => readMembers(reader),
};
