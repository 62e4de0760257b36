/**
 * Counts gRPC calls and bytes as etcd does. `started` minus the sum of `handled` is the number of calls in
 * flight, including open streams. The number of counters is bounded by the number of methods.
 */
import { Histogram } from '../../foundation/observability/metrics/instruments.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Method } from './method.ts';
import { CODE, type Code } from './status.ts';

/** Histogram bucket bounds in seconds, the same as in gRPC for Go. */
const DURATION_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];
const HAS_ENDED = -1;

/** A method and its call metrics. */
export class CountedMethod {
  readonly method: Method;
  /** The service name, including its package. */
  readonly service: string;
  started = 0;
  /** Completed calls, indexed by status code. */
  readonly handled = new Float64Array(Object.keys(CODE).length);
  readonly seconds = new Histogram(DURATION_BUCKETS);
  readonly #clock: Clock;

  constructor(service: string, method: Method, clock: Clock) {
    this.service = service;
    this.method = method;
    this.#clock = clock;
  }

  get type(): string {
    const { method } = this;
    if (method.kind === 'unary') return 'unary';
    return method.clientStreams ? 'bidi_stream' : 'server_stream';
  }

  /** Counts a started call. Returns the start time to pass to `end`. */
  begin(): number {
    this.started++;
    return this.#clock.monotonicMs();
  }

  /**
   * Counts a completed call. The caller overwrites its start time with the result, which makes a second `end`
   * a no-op.
   */
  end(startedMs: number, code: Code): number {
    if (startedMs !== HAS_ENDED) {
      (this.handled[code] as number)++;
      this.seconds.observe((this.#clock.monotonicMs() - startedMs) / 1_000);
    }
    return HAS_ENDED;
  }
}

export class GrpcCounts {
  /** Total size of the messages in each direction. */
  receivedBytes = 0;
  sentBytes = 0;
  /** Methods by gRPC path. */
  readonly methods: ReadonlyMap<string, CountedMethod>;

  constructor(methods: ReadonlyMap<string, Method>, clock: Clock) {
    const counted = (path: string, method: Method): CountedMethod =>
      new CountedMethod(path.slice(1, path.lastIndexOf('/')), method, clock);
    this.methods = new Map([...methods].map(([path, method]) => [path, counted(path, method)]));
  }
}
