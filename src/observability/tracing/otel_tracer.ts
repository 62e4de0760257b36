/**
 * The tracer port over OpenTelemetry. It is given the API instead of importing it: the program that traces decides which copy there is, since two copies of different releases lose spans.
 *
 * Invariants: a span of a trace that is not sampled is none, so its context is never sent on; spans of one process lie within each other as their work did, since all of them have their times from one
 * clock.
 */
import type * as Api from '@opentelemetry/api';
import { VERSION } from '../../foundation/version.ts';
import type { Clock } from '../../ports.ts';
import type { Attributes, Span, SpanOptions, TraceContext, Tracer } from './tracer.ts';

export type OpenTelemetry = Pick<
  typeof Api,
  'context' | 'createTraceState' | 'isSpanContextValid' | 'ROOT_CONTEXT' | 'trace'
>;

/** Numbers of the API, which is not loaded here. */
const KINDS = { internal: 0, server: 1, client: 2 } as const;
const STATUS_ERROR = 2;
const SAMPLED = 1;
/** The wall clock may be set, and runs at another speed. */
const COMPARE_EVERY_MS = 10_000;

export interface OtelTracerOptions {
  /** Where spans go. Default: the provider that the program registers with OpenTelemetry. */
  readonly tracerProvider?: Api.TracerProvider | undefined;
  /** Whether spans of clients name the keys that they ask for. Default: no. */
  readonly keys?: boolean | undefined;
}

/** @param processClock that of the process: its monotonic times are those that spans are given */
export function otelTracer(
  api: OpenTelemetry,
  processClock: Clock,
  { tracerProvider, keys }: OtelTracerOptions = {},
): Tracer {
  const tracer = (tracerProvider ?? api.trace).getTracer('kvorum', VERSION);
  const clock = new SpanClock(processClock);
  return {
    keys,
    start(name, { kind, parent, startMs, attributes }: SpanOptions) {
      const options: Api.SpanOptions = { kind: KINDS[kind], startTime: clock.wallMs(startMs) };
      if (attributes !== undefined) options.attributes = { ...attributes };
      const within = parent === undefined ? api.context.active() : contextOf(api, parent, kind === 'server');
      const span = tracer.startSpan(name, options, within);
      const context = span.spanContext();
      const isSampled = (context.traceFlags & SAMPLED) !== 0 && api.isSpanContextValid(context);
      return isSampled ? new OtelSpan(span, context, clock) : undefined;
    },
  };
}

/** Wall-clock times of monotonic ones. */
class SpanClock {
  readonly #clock: Clock;
  #offsetMs = 0;
  #comparedMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** @param monotonicMs default: now */
  wallMs(monotonicMs?: number): number {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#comparedMs >= COMPARE_EVERY_MS) {
      this.#comparedMs = nowMs;
      // Between the two clocks the process may have had to wait, which makes the difference smaller.
      const offsets = [0, 1, 2].map(() => this.#clock.wallMs() - this.#clock.monotonicMs());
      this.#offsetMs = Math.max(...offsets);
    }
    return this.#offsetMs + (monotonicMs ?? nowMs);
  }
}

function contextOf(api: OpenTelemetry, parent: TraceContext, isRemote: boolean): Api.Context {
  const [, traceId = '', spanId = '', flags = ''] = parent.traceparent.split('-');
  const traceFlags = Number.parseInt(flags, 16);
  const { tracestate } = parent;
  const state = tracestate === undefined ? {} : { traceState: api.createTraceState(tracestate) };
  return api.trace.setSpanContext(api.ROOT_CONTEXT, { traceId, spanId, traceFlags, isRemote, ...state });
}

class OtelSpan implements Span {
  readonly context: TraceContext;
  readonly #span: Api.Span;
  readonly #clock: SpanClock;

  constructor(
    span: Api.Span,
    { traceId, spanId, traceFlags, traceState }: Api.SpanContext,
    clock: SpanClock,
  ) {
    this.#span = span;
    this.#clock = clock;
    const flags = traceFlags.toString(16).padStart(2, '0');
    const state = traceState?.serialize();
    this.context = {
      traceparent: `00-${traceId}-${spanId}-${flags}`,
      tracestate: state === '' ? undefined : state,
    };
  }

  set(attributes: Attributes): void {
    this.#span.setAttributes({ ...attributes });
  }

  end(failure?: string, endMs?: number): void {
    if (failure !== undefined) {
      this.#span.setAttributes({ 'error.type': failure, 'db.response.status_code': failure });
      this.#span.setStatus({ code: STATUS_ERROR, message: failure });
    }
    this.#span.end(this.#clock.wallMs(endMs));
  }
}
