/**
 * Tracks a client's activity and decides when to ping it.
 *
 * A silent client is pinged once, after half the idle timeout. A client that is uploading a large request is
 * pinged every `UPLOAD_PING_INTERVAL_MS`, because it cannot see the upload's progress and would mistake a
 * slow link for a dead node.
 */
const UPLOAD_PING_INTERVAL_MS = 500;
/** An incomplete frame of this size indicates a large request or a slow link. */
const LARGE_FRAME_BYTES = 4 * 1024;

export class ClientLiveness {
  #lastActivityMs: number;
  #pinged = false;
  #lastUploadPingMs = Number.NEGATIVE_INFINITY;

  constructor(nowMs: number) {
    this.#lastActivityMs = nowMs;
  }

  /** Records that the client sent bytes or read all pending output. */
  touch(nowMs: number): void {
    this.#lastActivityMs = nowMs;
    this.#pinged = false;
  }

  silentMs(nowMs: number): number {
    return nowMs - this.#lastActivityMs;
  }

  /** Returns true once per idle period, when the ping is due. */
  isIdlePingDue(nowMs: number, idleTimeoutMs: number): boolean {
    if (this.#pinged || this.silentMs(nowMs) < idleTimeoutMs / 2) return false;
    this.#pinged = true;
    return true;
  }

  /** Returns true if a ping is due because a large frame is still arriving. */
  isUploadPingDue(unfinishedBytes: number): boolean {
    if (
      unfinishedBytes < LARGE_FRAME_BYTES ||
      this.#lastActivityMs - this.#lastUploadPingMs < UPLOAD_PING_INTERVAL_MS
    )
      return false;
    this.#lastUploadPingMs = this.#lastActivityMs;
    return true;
  }
}
