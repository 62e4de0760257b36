/**
 * Tracks client load for `kvorum top`: calls and watch events since startup, and recent latencies. They are
 * published in the `metrics` of the node's status.
 *
 *     activity{kind="reads"}                     also writes, watchEvents and failures
 *     activity_ms{kind="reads",quantile="0.5"}   over the last 10 to 20 seconds; absent without calls
 *
 * Invariant: recording a call costs one logarithm and an increment, and memory use is constant.
 */
import type { Clock } from '../foundation/ports.ts';
import type { NodeStatus, WatchBatch } from '../wire/messages/messages.ts';
import type { Middleware, ServiceCall } from './pipeline.ts';
import type { Service, WatchSink } from './service.ts';

const ACTIVITIES = ['reads', 'writes', 'watchEvents', 'failures'] as const;
export type ActivityKind = (typeof ACTIVITIES)[number];
export type TimedKind = 'reads' | 'writes';

const QUANTILES = [0.5, 0.99] as const;
export type Quantile = (typeof QUANTILES)[number];

const READS: readonly string[] = ['get', 'scan', 'range', 'rangePage'];
const WINDOW_MS = 10_000;
/**
 * Each bucket is about 20% wider than the previous one. The first ends at 10 µs, and the last collects calls
 * that take minutes.
 */
const BUCKETS_PER_DOUBLING = 4;
const FIRST_BUCKET_MS = 0.01;
const BUCKETS = 96;

const countMetricName = (kind: ActivityKind): string => `activity{kind="${kind}"}`;
const latencyMetricName = (kind: TimedKind, quantile: Quantile): string =>
  `activity_ms{kind="${kind}",quantile="${quantile}"}`;

/** Returns a count since the node started, or undefined if the node does not report it. */
export const activityCount = ({ metrics }: NodeStatus, kind: ActivityKind): number | undefined =>
  metrics[countMetricName(kind)];

/** Returns a recent latency quantile in milliseconds, or undefined if there were no such calls. */
export const activityLatencyMs = (
  { metrics }: NodeStatus,
  kind: TimedKind,
  quantile: Quantile,
): number | undefined => metrics[latencyMetricName(kind, quantile)];

export class CallActivity implements Middleware {
  readonly #counts: Record<ActivityKind, number> = { reads: 0, writes: 0, watchEvents: 0, failures: 0 };
  readonly #latencies: Readonly<Record<TimedKind, LatencyWindow>>;

  constructor(clock: Clock) {
    this.#latencies = { reads: new LatencyWindow(clock), writes: new LatencyWindow(clock) };
  }

  end({ operation, startedMs }: ServiceCall, tookMs: number, error: unknown): void {
    if (error !== undefined) {
      this.#counts.failures++;
      return;
    }
    if (operation === 'write') {
      this.#counts.writes++;
      this.#latencies.writes.add(tookMs, startedMs + tookMs);
    } else if (READS.includes(operation)) {
      this.#counts.reads++;
      this.#latencies.reads.add(tookMs, startedMs + tookMs);
    }
  }

  /** Wraps the service to count delivered watch events. */
  wrapService(service: Service): Service {
    const counts = this.#counts;
    return {
      ...service,
      watch: (request, sink, options) => service.watch(request, new CountedSink(sink, counts), options),
    };
  }

  readonly metrics = (): Readonly<Record<string, number>> => {
    const metrics: Record<string, number> = {};
    for (const kind of ACTIVITIES) metrics[countMetricName(kind)] = this.#counts[kind];
    for (const kind of ['reads', 'writes'] as const)
      for (const quantile of QUANTILES) {
        const ms = this.#latencies[kind].quantile(quantile);
        if (ms !== undefined) metrics[latencyMetricName(kind, quantile)] = ms;
      }
    return metrics;
  };
}

/** A sliding-window latency histogram, made of the current window and the previous one. */
class LatencyWindow {
  readonly #clock: Clock;
  #current = new Float64Array(BUCKETS);
  #previous = new Float64Array(BUCKETS);
  #sinceMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(tookMs: number, nowMs: number): void {
    this.#rotate(nowMs);
    const bucket = Math.ceil(BUCKETS_PER_DOUBLING * Math.log2(tookMs / FIRST_BUCKET_MS));
    const at = Math.max(0, Math.min(BUCKETS - 1, bucket));
    this.#current[at] = this.#current[at]! + 1;
  }

  /** Returns the upper bound of the bucket that contains the quantile, or undefined without samples. */
  quantile(share: Quantile): number | undefined {
    this.#rotate(this.#clock.monotonicMs());
    let total = 0;
    for (let at = 0; at < BUCKETS; at++) total += this.#current[at]! + this.#previous[at]!;
    if (total === 0) return undefined;
    let at = 0;
    for (let left = share * total; at < BUCKETS - 1; at++) {
      left -= this.#current[at]! + this.#previous[at]!;
      if (left <= 0) break;
    }
    return Math.round(FIRST_BUCKET_MS * 2 ** (at / BUCKETS_PER_DOUBLING) * 1_000) / 1_000;
  }

  #rotate(nowMs: number): void {
    const ageMs = nowMs - this.#sinceMs;
    if (ageMs < WINDOW_MS) return;
    [this.#current, this.#previous] = [this.#previous, this.#current];
    this.#current.fill(0);
    if (ageMs >= 2 * WINDOW_MS) this.#previous.fill(0);
    this.#sinceMs = nowMs;
  }
}

/** A class, because closures would take five times the heap in each of many watches. */
class CountedSink implements WatchSink {
  readonly #sink: WatchSink;
  readonly #counts: Record<ActivityKind, number>;

  constructor(sink: WatchSink, counts: Record<ActivityKind, number>) {
    this.#sink = sink;
    this.#counts = counts;
  }

  get heapBytes(): number | undefined {
    return this.#sink.heapBytes;
  }

  deliver(batch: WatchBatch): boolean {
    this.#counts.watchEvents += batch.events.length;
    return this.#sink.deliver(batch);
  }

  pauseIfFull(): boolean {
    return this.#sink.pauseIfFull?.() ?? false;
  }

  end(error: Error): void {
    this.#sink.end(error);
  }
}
