/**
 * Counts the process's file descriptors, so that clients leave some to storage, to peers and to imports.
 *
 * With a limit of 1,024, clients may connect until 102 are left. The sockets of clients are counted as they
 * open and close. All other descriptors are measured, because an application may share the process.
 *
 * The limit can be read only on Linux. Windows has none, and on other systems nothing is reserved.
 */

import { countOpenFiles, openFileLimit } from '../../foundation/process/process_usage.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { isSocket } from '../../foundation/streams/net_streams.ts';

const RESERVE_DIVISOR = 10;
const MIN_RESERVE = 64;
const MAX_RESERVE = 1_024;
/**
 * Measuring lists every open descriptor, which is slow. So it is repeated only after this long, or after a
 * millisecond per descriptor if that is longer.
 */
const MIN_MEASURE_MS = 1_000;

interface FileCounts {
  /** The limit on open files, and their number. Each is undefined if the platform does not report it. */
  limit(): number | undefined;
  open(): number | undefined;
}

export class Descriptors {
  limit = Number.POSITIVE_INFINITY;
  readonly #counts: FileCounts;
  readonly #sockets = new Set<ByteStream>();
  #otherCount = 0;
  #measuredAtMs = Number.NEGATIVE_INFINITY;

  constructor(counts: FileCounts) {
    this.#counts = counts;
  }

  /** The descriptors that clients cannot take. */
  get reserve(): number {
    return Math.min(MAX_RESERVE, Math.max(MIN_RESERVE, Math.floor(this.limit / RESERVE_DIVISOR)));
  }

  /** Counts a client's socket until it closes. A TLS socket has the descriptor of the one that it wraps. */
  track(stream: ByteStream): void {
    if (stream.encrypted === true || !isSocket(stream) || this.#sockets.has(stream)) return;
    this.#sockets.add(stream);
    stream.once('close', () => this.#sockets.delete(stream));
  }

  /** Returns how many descriptors are free beyond the reserve. Negative once the reserve is in use. */
  spareCount(nowMs: number): number {
    const usedCount = this.#otherCount + this.#sockets.size;
    if (Math.abs(nowMs - this.#measuredAtMs) >= Math.max(MIN_MEASURE_MS, usedCount)) this.#measure(nowMs);
    return this.limit - this.reserve - this.#otherCount - this.#sockets.size;
  }

  #measure(nowMs: number): void {
    this.#measuredAtMs = nowMs;
    this.limit = this.#counts.limit() ?? this.limit;
    if (this.limit === Number.POSITIVE_INFINITY) return;
    // A destroyed socket has already closed its descriptor, although its event `close` comes later.
    for (const socket of this.#sockets) if (socket.destroyed) this.#sockets.delete(socket);
    // Counting needs a descriptor itself, so a failure means that all are in use.
    this.#otherCount = Math.max(0, (this.#counts.open() ?? this.limit) - this.#sockets.size);
  }
}

export const processDescriptors = new Descriptors({ limit: openFileLimit, open: countOpenFiles });
