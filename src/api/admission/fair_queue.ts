/**
 * Shares a node's event loop among its connections. Without it, a thousand connections would start their
 * requests in one iteration of the loop, and the node would answer no ping and no peer for seconds.
 *
 * New requests may take `SHARE_MS` of an iteration: its _share_. After that, their connections wait here, and
 * later iterations resume them one by one. A connection waits in one of five _lanes_, chosen by how long it
 * is expected to run, and all lanes get the same time. So a get waits only for other cheap requests, and
 * cheap requests cannot starve a large transaction.
 *
 * When a share is used up, the loop runs some iterations without new requests. A flush or a new connection
 * needs dozens of iterations, and would take seconds if each had a full share. Flushes would then fall
 * behind, and the node would refuse nearly all writes.
 *
 * Invariants:
 * - No request starts ahead of the queue, so an iteration does not grow with the number of connections.
 * - A resumed connection may start at least one request.
 * - While nothing is queued, the clock is read only once for `REQUESTS_PER_READING` requests.
 */

import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Ports, Timers } from '../../foundation/ports.ts';

const SHARE_MS = 50;
/**
 * The iterations without new requests after a used-up share. They suffice for a flush, and take about a
 * millisecond if the node has nothing else to do.
 */
const FREE_ITERATIONS = 64;
const MAX_REST_MS = 100;
const REQUESTS_PER_READING = 32;
/** The waiting connections divide the share equally, but each may run for at least this long. */
const MIN_QUANTUM_MS = 1;
const MAX_RESUMES_PER_ITERATION = 1_024;
/** The least that a short request is expected to cost. */
const REQUEST_MS = 0.01;
/** A connection waits in the first lane whose limit covers its expected cost. */
const LANE_LIMITS_MS = [0.5, 2, 8, 32, Number.POSITIVE_INFINITY];

export interface QueuedConnection {
  /** How long the connection ran when it was last resumed. The queue sets it. */
  costMs: number;
  resume(): void;
}

interface Lane {
  readonly limitMs: number;
  /** Oldest first. */
  readonly waiting: QueuedConnection[];
  /** The time that the lane's connections have run. The lane with the least is served next. */
  usedMs: number;
}

/** One queue for each node. The key is `Timers`, because all listeners of a node share that object. */
const queues = new WeakMap<Timers, FairQueue>();

export class FairQueue {
  readonly #ports: Ports;
  readonly #lanes: Lane[] = LANE_LIMITS_MS.map((limitMs) => ({ limitMs, waiting: [], usedMs: 0 }));
  #waitingCount = 0;
  #scheduledResumes = 0;
  #running: { connection: QueuedConnection; lane: Lane; startedMs: number; hasStarted: boolean } | undefined;
  /**
   * The `usedMs` that the last served lane had before it ran. A lane that was empty is raised to it, or it
   * could spend its idle time in one burst.
   */
  #leastUsedMs = 0;
  /** Set from an iteration's first reading of the clock until the next share begins. */
  #shareEndsMs: number | undefined;
  #isShareUsed = false;
  #lastReadingMs = 0;
  #requestsSinceReading = 0;

  private constructor(ports: Ports) {
    this.#ports = ports;
  }

  static of(ports: Ports): FairQueue {
    return queues.getOrInsertComputed(ports.timers, () => new FairQueue(ports));
  }

  /**
   * Returns whether the connection may start work as large as `requests` short requests. If not, it is
   * queued, and must ask again when it is resumed.
   */
  admits(connection: QueuedConnection, requests: number): boolean {
    const running = this.#running;
    if (running?.connection === connection) {
      const quantumMs = Math.max(MIN_QUANTUM_MS, SHARE_MS / (this.#waitingCount + 1));
      const isFirst = !running.hasStarted;
      running.hasStarted = true;
      if (isFirst || (this.#readClock() - running.startedMs < quantumMs && !this.#isShareUsed)) return true;
      connection.costMs = this.#lastReadingMs - running.startedMs;
    } else if (!this.#isShareUsed && this.#waitingCount === 0) {
      this.#requestsSinceReading += requests;
      if (this.#requestsSinceReading >= REQUESTS_PER_READING) this.#readClock();
      return true;
    }
    this.enqueue(connection, Math.max(connection.costMs, requests * REQUEST_MS));
    return false;
  }

  /** Queues a connection, or other work that shares the event loop. The queue resumes it after I/O. */
  enqueue(connection: QueuedConnection, costMs = connection.costMs): void {
    const lane = this.#lanes.find(({ limitMs }) => costMs <= limitMs)!;
    lane.usedMs = Math.max(lane.usedMs, this.#leastUsedMs);
    lane.waiting.push(connection);
    this.#waitingCount++;
    this.#scheduleResume();
  }

  /**
   * Schedules two callbacks: one resumes a connection, and the next charges the elapsed time to its lane.
   * Promises settle between the two, so that time includes the requests' asynchronous steps.
   */
  #scheduleResume(): void {
    if (this.#isShareUsed) return;
    if (this.#scheduledResumes >= Math.min(this.#waitingCount, MAX_RESUMES_PER_ITERATION)) return;
    this.#scheduledResumes++;
    this.#ports.timers.afterIo(this.#resumeNext);
    this.#ports.timers.afterIo(this.#charge);
  }

  readonly #resumeNext = (): void => {
    this.#scheduledResumes--;
    if (this.#isShareUsed) return;
    const lane = this.#lanes
      .filter(({ waiting }) => waiting.length > 0)
      .reduce((least, one) => (one.usedMs < least.usedMs ? one : least));
    const connection = lane.waiting.shift()!;
    this.#waitingCount--;
    this.#leastUsedMs = lane.usedMs;
    this.#running = { connection, lane, startedMs: this.#readClock(), hasStarted: false };
    connection.resume();
  };

  readonly #charge = (): void => {
    if (this.#running !== undefined) {
      const { connection, lane, startedMs } = this.#running;
      this.#running = undefined;
      connection.costMs = Math.max(REQUEST_MS, this.#readClock() - startedMs);
      lane.usedMs += connection.costMs;
    }
    this.#scheduleResume();
  };

  #readClock(): number {
    const nowMs = this.#ports.clock.monotonicMs();
    if (this.#shareEndsMs === undefined) this.#ports.timers.afterIo(this.#endIteration);
    this.#shareEndsMs ??= nowMs + SHARE_MS;
    this.#isShareUsed = nowMs >= this.#shareEndsMs;
    this.#requestsSinceReading = 0;
    this.#lastReadingMs = nowMs;
    return nowMs;
  }

  readonly #endIteration = (): void => {
    if (this.#isShareUsed && this.#waitingCount > 0) void this.#rest().then(this.#renewShare);
    else this.#renewShare();
  };

  /** Lets the loop run without new requests for `FREE_ITERATIONS`, or for `MAX_REST_MS` if those are long. */
  async #rest(): Promise<void> {
    const { clock, timers } = this.#ports;
    const endMs = clock.monotonicMs() + MAX_REST_MS;
    for (let count = 0; count < FREE_ITERATIONS && clock.monotonicMs() < endMs; count++)
      await nextTurn(timers);
  }

  readonly #renewShare = (): void => {
    this.#shareEndsMs = undefined;
    this.#isShareUsed = false;
    for (let count = Math.min(this.#waitingCount, MAX_RESUMES_PER_ITERATION); count > 0; count--)
      this.#scheduleResume();
  };
}
