/**
 * Tracks a client's activity and decides when to ping it.
 *
 * A silent client is pinged once, after half the idle timeout. A client that is uploading a large request is
 * pinged every `ARRIVING_PING_MS`, because it cannot see the upload's progress and would mistake a slow link
 * for a dead node.
 */
const ARRIVING_PING_MS = 500;
/** An incomplete frame of this size indicates a large request or a slow link. */
const LARGE_FRAME_BYTES = 4 * 1024;

export class ClientLiveness {
  #heardMs: number;
  #pinged = false;
  #toldMs = Number.NEGATIVE_INFINITY;

  constructor(nowMs: number) {
    this.#heardMs = nowMs;
  }

  /** Records that the client sent bytes or read all pending output. */
  heard(nowMs: number): void {
    this.#heardMs = nowMs;
    this.#pinged = false;
  }

  silentMs(nowMs: number): number {
    return nowMs - this.#heardMs;
  }

  /** Returns true once per idle period, when the ping is due. */
  owesIdlePing(nowMs: number, idleTimeoutMs: number): boolean {
    if (this.#pinged || this.silentMs(nowMs) < idleTimeoutMs / 2) return false;
    this.#pinged = true;
    return true;
  }

  /** Returns true if a ping is due because a large frame is still arriving. */
  owesArrivingPing(unfinishedBytes: number): boolean {
    if (unfinishedBytes < LARGE_FRAME_BYTES || this.#heardMs - this.#toldMs < ARRIVING_PING_MS) return false;
    this.#toldMs = this.#heardMs;
    return true;
  }
}
