/**
 * Keeps a client's writes in the order of their calls while some of them are retried.
 *
 * A node takes the writes of one connection in their order, so they need not wait for each other's answers.
 * A write overtakes another only through a second connection, or while that one waits for its retry.
 *
 * Invariants:
 * - All writes in flight share one connection, and were sent in the order of their calls.
 * - No write is sent while an earlier one waits.
 * - After a failed attempt, one write at a time is sent until one succeeds. A node that is about to learn of
 *   a leader could otherwise refuse one write and take the next.
 */
import { OPCODE } from '../../wire/client/client_frames.ts';
import type { PendingCall } from './call.ts';
import type { TcpConnection } from './tcp_connection.ts';

/** The writes on a former leader get this long to end, before they are sent to the new one. */
const HANDOVER_MS = 100;

export const isWrite = (call: PendingCall): boolean => call.request.opcode === OPCODE.WRITE;

const isDeposed = (connection: TcpConnection, leader: TcpConnection | undefined): boolean =>
  leader !== undefined && leader !== connection;

export class WriteLine {
  /** Whether the client's queue holds a write. */
  hasWaiting = false;
  #inFlight = 0;
  #connection: TcpConnection | undefined;
  #isRecovering = false;
  /** Since when a write has waited for the answers of a node that no longer leads. */
  #deposedAtMs: number | undefined;

  /** The connection that the next write has to take, if any. */
  get connection(): TcpConnection | undefined {
    return this.#inFlight > 0 ? this.#connection : undefined;
  }

  /** Whether a write has to wait. The writes in flight end first if another node leads now. */
  isHeld(leader: TcpConnection | undefined): boolean {
    const { connection } = this;
    if (this.hasWaiting || connection === undefined) return this.hasWaiting;
    return this.#isRecovering || !connection.usable || isDeposed(connection, leader);
  }

  sent(connection: TcpConnection): void {
    this.#inFlight++;
    this.#connection = connection;
  }

  ended(): void {
    this.#inFlight--;
  }

  /** Call after `ended`, for an attempt that is followed by another. */
  retries(hasTimedOut: boolean): void {
    this.#isRecovering = true;
    // The retry waits for the later writes, which a node that hangs would hold for their whole timeout.
    if (hasTimedOut) this.connection?.abandon([OPCODE.WRITE], 'has not answered an earlier write');
  }

  /** Call after `ended`, for a write that a node has answered. */
  answered(): void {
    if (this.#inFlight === 0) this.#isRecovering = false;
  }

  sweep(leader: TcpConnection | undefined, nowMs: number): void {
    const { connection } = this;
    if (!this.hasWaiting || connection === undefined || !isDeposed(connection, leader)) {
      this.#deposedAtMs = undefined;
      return;
    }
    this.#deposedAtMs ??= nowMs;
    if (nowMs - this.#deposedAtMs >= HANDOVER_MS) connection.abandon([OPCODE.WRITE], 'is not the leader');
  }
}
