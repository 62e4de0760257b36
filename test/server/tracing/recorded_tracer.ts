/** A tracer that records spans in memory, for tests that need no SDK. */
import type {
  Attributes,
  Span,
  SpanOptions,
  Tracer,
} from '../../../src/foundation/observability/tracing/tracer.ts';

export interface RecordedSpan {
  readonly name: string;
  readonly attributes: Attributes | undefined;
  readonly parent: string | undefined;
  failure?: string | undefined;
  ends: number;
}

export class RecordedTracer implements Tracer {
  readonly spans: RecordedSpan[] = [];
  readonly keys: boolean;
  readonly #samples: boolean;

  /** If `samples` is false, `start` records the call but returns no span. */
  constructor(samples: boolean, keys = false) {
    this.#samples = samples;
    this.keys = keys;
  }

  start(name: string, { attributes, parent }: SpanOptions): Span | undefined {
    const span: RecordedSpan = { name, attributes, parent: parent?.traceparent, ends: 0 };
    this.spans.push(span);
    if (!this.#samples) return undefined;
    return {
      context: { traceparent: `00-${'1'.repeat(32)}-${String(this.spans.length).padStart(16, '0')}-01` },
      set: () => undefined,
      end(failure) {
        span.failure = failure;
        span.ends++;
      },
    };
  }
}
