/**
 * Tracks one client call across its attempts.
 *
 * Invariants:
 * - A call settles once, and no attempt outlasts its deadline.
 * - By default, a retryable attempt is limited to `ATTEMPT_TIMEOUT_MS` plus its transfer time on a slow link.
 *   A stuck node thus leaves time to try another. Each timeout doubles the limit, for a node that is slow.
 */

import { KvError } from '../../foundation/errors.ts';
import type { TraceContext } from '../../foundation/observability/tracing/tracer.ts';
import { failureForCaller } from '../../foundation/process/caller_stack.ts';
import type { TcpCall } from '../../service/calls.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { wireTimeoutMs } from '../../wire/client/client_codec.ts';
import { asKvError } from '../../wire/error_codec.ts';
import { cancelled, onAbort } from '../requests/call_options.ts';
import type { LineTicket } from '../retries/write_line.ts';
import type { Reauthentication } from './credentials.ts';
import type { ConnectionCall, TcpConnection } from './tcp_connection.ts';

export const ATTEMPT_TIMEOUT_MS = 2_000;
/** The assumed bandwidth (8 Mbit/s) for forwarding a large request between nodes. */
const SLOW_LINK_BYTES_PER_MS = 1_000;
const PLAIN_CALL_BYTES = 200;

/** The time that an attempt gets in addition, for its size. */
export const transferMs = (sizeBytes: number): number => sizeBytes / SLOW_LINK_BYTES_PER_MS;

/** The part of a call that is the same in every attempt. */
export interface CallRequest<T> {
  readonly opcode: number;
  /** The request's approximate size in memory, counted against the client's limits. */
  readonly sizeBytes: number;
  readonly preferLeader: boolean;
  /** True if the request modifies state, so an attempt without a response may have taken effect. */
  readonly changes: boolean;
  /** True if the request is idempotent. */
  readonly repeatable: boolean;
  /** Whether to retry on another node after FUTURE_REVISION. */
  readonly retryWhenBehind: boolean;
  /** Overrides `ATTEMPT_TIMEOUT_MS` for slow operations. */
  readonly attemptTimeoutMs?: number;
  write(writer: ByteWriter, timeoutMs: number): void;
  read(reader: ByteReader): T;
  /**
   * Returns an error if the response rejects only this attempt and leaves the outcome of earlier attempts
   * unknown.
   */
  refusal?(value: T): KvError | undefined;
}

/** The retry state that a call or stream carries from one attempt to the next. */
export interface RetryState {
  /** The connection on which the last attempt failed. The next attempt prefers a different one. */
  avoid: TcpConnection | undefined;
  /**
   * Set if the last attempt was rejected as unauthenticated. The retry waits for that connection, because any
   * other would also need to authenticate first.
   */
  reauthentication: Reauthentication | undefined;
  /** How many attempts were rejected as unauthenticated. */
  unauthenticatedAttempts: number;
}

/** Chooses the nodes for one call's attempts, in place of the client. */
export interface Route {
  /** Set when the call is created. */
  call?: PendingCall | undefined;
  /** Returns undefined to let the call wait, unless it has aborted the call. */
  pick(call: PendingCall, nowMs: number): TcpConnection | undefined;
  /** Decides whether a failed attempt is followed by another. */
  retries(call: PendingCall, error: KvError, byDefault: boolean): boolean;
}

/** The owner's view of a call, independent of its result type. */
export interface PendingCall extends RetryState {
  readonly request: Omit<CallRequest<unknown>, 'read' | 'refusal'>;
  /** The call's place among the client's calls. */
  readonly sequence: number;
  readonly deadlineMs: number;
  readonly settled: boolean;
  readonly route: Route | undefined;
  /** Only a write has one. */
  readonly ticket: LineTicket | undefined;
  /** True if any attempt may have taken effect. */
  outcomeUnknown: boolean;
  readonly attempts: number;
  /** The earliest time for a retry. A successful reauthentication allows it sooner. */
  notBeforeMs: number;
  lastError: KvError | undefined;
  /** Begins an attempt. */
  sendOn(connection: TcpConnection, nowMs: number): void;
  /** Rejects the call, setting `maybeApplied` if any attempt had an unknown outcome. */
  fail(error: KvError): void;
  /** Rejects the call with CANCELLED, unless it has settled. */
  abort(): void;
}

export interface CallOwner {
  attemptFailed(call: PendingCall, error: KvError, connection: TcpConnection): void;
  answered(call: PendingCall): void;
  /** Called when a call settles. */
  end(call: PendingCall): void;
  abandoned(call: PendingCall, connection: TcpConnection, requestId: number): void;
}

export class Call<T> implements ConnectionCall, PendingCall {
  readonly request: CallRequest<T>;
  readonly opcode: number;
  readonly changes: boolean;
  readonly deadlineMs: number;
  readonly trace: TraceContext | undefined;
  sequence = 0;
  route: Route | undefined;
  ticket: LineTicket | undefined;
  attemptDeadlineMs = 0;
  settled = false;
  outcomeUnknown = false;
  attempts = 0;
  unauthenticatedAttempts = 0;
  notBeforeMs = 0;
  lastError: KvError | undefined;
  avoid: TcpConnection | undefined;
  reauthentication: Reauthentication | undefined;
  readonly #owner: CallOwner;
  readonly #resolve: (value: T | Promise<T>) => void;
  readonly #reject: (error: KvError) => void;
  #ignoreSignal: (() => void) | undefined;
  #connection: TcpConnection | undefined;
  #requestId = 0;
  #attemptTimeoutMs = 0;
  #timeouts = 0;

  constructor(
    request: CallRequest<T>,
    owner: CallOwner,
    resolve: (value: T | Promise<T>) => void,
    reject: (error: KvError) => void,
    deadlineMs: number,
    trace?: TraceContext,
  ) {
    this.request = request;
    this.trace = trace;
    this.opcode = request.opcode;
    this.changes = request.changes;
    this.#owner = owner;
    this.#resolve = resolve;
    this.#reject = reject;
    this.deadlineMs = deadlineMs;
  }

  watchSignal(signal: AbortSignal): void {
    this.#ignoreSignal = onAbort(signal, () => this.abort());
  }

  sendOn(connection: TcpConnection, nowMs: number): void {
    this.attempts++;
    const { sizeBytes, repeatable } = this.request;
    // A non-idempotent request cannot be retried after a timeout, so its attempt gets all the remaining time.
    const { attemptTimeoutMs = repeatable ? ATTEMPT_TIMEOUT_MS : Number.POSITIVE_INFINITY } = this.request;
    const limitMs = (attemptTimeoutMs + transferMs(sizeBytes)) * 2 ** this.#timeouts;
    this.#attemptTimeoutMs = Math.min(limitMs, this.deadlineMs - nowMs);
    this.attemptDeadlineMs = nowMs + this.#attemptTimeoutMs;
    this.#connection = connection;
    try {
      this.#requestId = connection.send(this);
    } catch (error) {
      // The request is invalid and nothing was sent, so fail without retrying.
      this.#connection = undefined;
      this.#owner.answered(this);
      this.fail(asKvError(error));
    }
  }

  write(writer: ByteWriter): void {
    this.request.write(writer, this.#attemptTimeoutMs);
  }

  answered(reader: ByteReader): void {
    const value = this.request.read(reader);
    const refusal = this.request.refusal?.(value);
    const connection = this.#connection;
    this.#connection = undefined;
    if (refusal !== undefined && connection !== undefined) {
      this.#owner.attemptFailed(this, refusal, connection);
      return;
    }
    this.#owner.answered(this);
    if (this.#settle()) this.#resolve(value);
  }

  failed(error: KvError, connection: TcpConnection): void {
    this.#connection = undefined;
    if (error.code === 'TIMEOUT') this.#timeouts++;
    this.#owner.attemptFailed(this, error, connection);
  }

  fail(error: KvError): void {
    if (!this.#settle()) return;
    const { code, message, details, cause } = error;
    const failure =
      this.outcomeUnknown && !error.maybeApplied
        ? new KvError(code, message, { maybeApplied: true, details, cause })
        : error;
    // A routed call is one copy of a read, whose caller awaits the router.
    if (this.route === undefined) this.#resolve(failureForCaller(failure));
    else this.#reject(failure);
  }

  abort(): void {
    if (this.settled) return;
    const connection = this.#connection;
    if (connection !== undefined) {
      this.#connection = undefined;
      this.outcomeUnknown ||= this.request.changes;
      this.#owner.abandoned(this, connection, this.#requestId);
    }
    this.fail(cancelled(false));
  }

  #settle(): boolean {
    if (this.settled) return false;
    this.settled = true;
    this.#owner.end(this);
    this.#ignoreSignal?.();
    return true;
  }
}

/** Builds the request of a call that has only a few small fields. */
export function plainCall<Arguments extends unknown[], T>(
  call: TcpCall<Arguments, T>,
  ...args: Arguments
): CallRequest<T> {
  const { opcode, read, changes = false, preferLeader = changes, attemptTimeoutMs } = call;
  return {
    opcode,
    sizeBytes: PLAIN_CALL_BYTES,
    preferLeader,
    changes,
    repeatable: !changes,
    retryWhenBehind: false,
    ...(attemptTimeoutMs !== undefined && { attemptTimeoutMs }),
    write(writer, timeoutMs) {
      writer.varint(wireTimeoutMs(timeoutMs));
      call.write?.(writer, ...args);
    },
    read,
  };
}
