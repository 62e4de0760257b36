/**
 * Implements `Tracer` with OpenTelemetry. The API is injected instead of imported, so that the application's
 * copy is used: two copies of different versions lose spans.
 *
 * Invariants:
 * - An unsampled trace yields no span, so its context is never propagated.
 * - All spans of a process take their times from one clock, so they nest as their work did.
 */
import type * as Api from '@opentelemetry/api';
import type { Clock } from '../../ports.ts';
import { VERSION } from '../../version.ts';
import type { Attributes, Span, SpanOptions, TraceContext, Tracer } from './tracer.ts';

export type OpenTelemetry = Pick<
  typeof Api,
  'context' | 'createTraceState' | 'isSpanContextValid' | 'ROOT_CONTEXT' | 'trace'
>;

/** OpenTelemetry enum values, duplicated because this file does not load the API. */
const KINDS = { internal: 0, server: 1, client: 2 } as const;
const STATUS_ERROR = 2;
const SAMPLED = 1;
/**
 * How often the clock offset is measured again. The wall clock can be stepped, and drifts from the monotonic
 * clock.
 */
const CLOCK_RESYNC_MS = 10_000;

/** The options of `tracing`. */
export interface OtelTracerOptions {
  /** The provider that receives the spans. Default: the globally registered OpenTelemetry provider. */
  readonly tracerProvider?: Api.TracerProvider | undefined;
  /** Whether client spans include the requested keys. Default: false. */
  readonly keys?: boolean | undefined;
}

/** @param processClock The process clock. Span start and end times are on its monotonic scale. */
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
      const parentContext =
        parent === undefined ? api.context.active() : contextOf(api, parent, kind === 'server');
      const span = tracer.startSpan(name, options, parentContext);
      const context = span.spanContext();
      const isSampled = (context.traceFlags & SAMPLED) !== 0 && api.isSpanContextValid(context);
      return isSampled ? new OtelSpan(span, context, clock) : undefined;
    },
  };
}

/** Converts monotonic times to wall-clock times. */
class SpanClock {
  readonly #clock: Clock;
  #offsetMs = 0;
  #lastSyncMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** @param monotonicMs default: now */
  wallMs(monotonicMs?: number): number {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastSyncMs >= CLOCK_RESYNC_MS) {
      this.#lastSyncMs = nowMs;
      // Take the largest of three samples: a pause between the two clock reads makes the offset too small.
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
