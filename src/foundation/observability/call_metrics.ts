/**
 * Metrics for service calls: counts by method and result code, durations, and calls in flight.
 *
 * Invariants:
 * - Label cardinality is bounded by the number of service methods and error codes.
 * - A write rejected by the state machine is counted under its rejection code.
 */
import { outcomeCode } from '../errors.ts';
import { Histogram } from './metrics/instruments.ts';
import type { Metrics, Sample } from './metrics/registry.ts';

/** Histogram bucket bounds, in seconds. */
const BOUNDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

interface MethodStats {
  running: number;
  readonly seconds: Histogram;
  readonly codes: Map<string, number>;
}

/** service/pipeline.ts calls `begin` and `end` around each service call. */
export class CallMetrics {
  readonly #methods = new Map<string, MethodStats>();

  begin({ operation }: { readonly operation: string }): void {
    this.#statsFor(operation).running++;
  }

  end({ operation }: { readonly operation: string }, tookMs: number, error: unknown, answer: unknown): void {
    const method = this.#statsFor(operation);
    const code = outcomeCode(error, answer);
    method.running--;
    method.codes.set(code, (method.codes.get(code) ?? 0) + 1);
    method.seconds.observe(tookMs / 1_000);
  }

  addTo(metrics: Metrics): void {
    metrics.counter(
      'kvorum_calls_total',
      'Calls of clients that ended, by the code of their error, or OK.',
      () => this.#counts(),
    );
    metrics.gauge('kvorum_calls_running', 'Calls under way.', () =>
      this.#samples((method) => method.running),
    );
    metrics.histogram('kvorum_call_duration_seconds', 'How long calls took.', () =>
      this.#samples((method) => method.seconds),
    );
  }

  *#counts(): Generator<Sample<number>> {
    for (const [name, { codes }] of this.#methods)
      for (const [code, value] of codes) yield { labels: { method: name, code }, value };
  }

  *#samples<Value>(read: (method: MethodStats) => Value): Generator<Sample<Value>> {
    for (const [name, method] of this.#methods) yield { labels: { method: name }, value: read(method) };
  }

  #statsFor(operation: string): MethodStats {
    const known = this.#methods.get(operation);
    if (known !== undefined) return known;
    const fresh: MethodStats = { running: 0, seconds: new Histogram(BOUNDS), codes: new Map() };
    this.#methods.set(operation, fresh);
    return fresh;
  }
}
