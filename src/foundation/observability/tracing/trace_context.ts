/**
 * Parses the W3C Trace Context from headers and frames: `traceparent` (`00-TRACE-SPAN-FLAGS`) and the
 * vendor-specific `tracestate` list.
 *
 * Invariant: only a well-formed, sampled context is returned. Any other request is served normally, without
 * tracing overhead.
 */
import type { TraceContext } from './tracer.ts';

export const TRACEPARENT = 'traceparent';
export const TRACESTATE = 'tracestate';

const TRACEPARENT_PATTERN =
  /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-[\x21-\x7e]{0,128})?$/;
/** Version 00 allows no trailing fields. Later versions may add some. */
const FIRST_VERSION = '00';
const ALL_ZEROS = /^0+$/;
const SAMPLED = 1;
/**
 * The `tracestate` length that receivers must propagate. A longer one is dropped, as the specification
 * allows.
 */
const MAX_STATE_LENGTH = 512;
const TRACESTATE_PATTERN = /^[\x20-\x7e]+$/;

/** Returns the trace context, or undefined if it is absent, malformed or not sampled. */
export function sampledContext(
  traceparent: string | undefined,
  tracestate?: string | undefined,
): TraceContext | undefined {
  if (traceparent === undefined) return undefined;
  const [, version, trace = '', span = '', flags = '', more] =
    TRACEPARENT_PATTERN.exec(traceparent.trim()) ?? [];
  if (version === FIRST_VERSION && more !== undefined) return undefined;
  if (version === undefined || version === 'ff' || ALL_ZEROS.test(trace) || ALL_ZEROS.test(span))
    return undefined;
  if ((Number.parseInt(flags, 16) & SAMPLED) === 0) return undefined;
  const state = tracestate?.trim();
  const isStateValid =
    state !== undefined && state.length <= MAX_STATE_LENGTH && TRACESTATE_PATTERN.test(state);
  return { traceparent: `00-${trace}-${span}-${flags}`, tracestate: isStateValid ? state : undefined };
}
