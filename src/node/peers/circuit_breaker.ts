/**
 * Fails calls fast when a peer is connected but unresponsive. After `MAX_CONSECUTIVE_TIMEOUTS` timeouts the
 * circuit opens and allows one probe call per second until the peer responds.
 *
 * A disconnected peer needs no breaker, because the transport fails the send immediately
 * (docs/decisions/0018_a_circuit_breaker_of_our_own.md).
 *
 * Invariants:
 * - Any response, even an error or a late one, closes the circuit immediately. So does a disconnect.
 * - A rejected call is never sent.
 * - There is at most one circuit per peer.
 */
import type { NodeId } from '../../raft/types.ts';

const MAX_CONSECUTIVE_TIMEOUTS = 5;
const OPEN_MS = 1_000;

interface Circuit {
  timeouts: number;
  /** All calls are rejected until this time. After it, one probe at a time is allowed. */
  openUntilMs: number;
}

export class CircuitBreaker {
  readonly #nowMs: () => number;
  /** Contains only peers that have timed out since their last response. */
  readonly #circuits = new Map<NodeId, Circuit>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Whether a call to the peer may be sent now. */
  allowsCall(peer: NodeId): boolean {
    const circuit = this.#circuits.get(peer);
    if (circuit === undefined || circuit.timeouts < MAX_CONSECUTIVE_TIMEOUTS) return true;
    const nowMs = this.#nowMs();
    if (nowMs < circuit.openUntilMs) return false;
    // This call is the probe. Its timeout may be long, so allow another probe after `OPEN_MS` without a
    // response.
    circuit.openUntilMs = nowMs + OPEN_MS;
    return true;
  }

  /** Records that a call to the peer timed out. */
  recordTimeout(peer: NodeId): void {
    const circuit = this.#circuits.get(peer) ?? { timeouts: 0, openUntilMs: 0 };
    circuit.timeouts++;
    // Open only once: earlier calls keep timing out and must not postpone the probe.
    if (circuit.timeouts === MAX_CONSECUTIVE_TIMEOUTS) circuit.openUntilMs = this.#nowMs() + OPEN_MS;
    this.#circuits.set(peer, circuit);
  }

  /**
   * Closes the circuit. Called on any response, however late, and on disconnect, which the next call detects
   * itself.
   */
  reset(peer: NodeId): void {
    if (this.#circuits.size > 0) this.#circuits.delete(peer);
  }
}
