/**
 * Extracts request ids and trace contexts from HTTP headers, gRPC metadata and NATS headers.
 *
 * Invariant: an id contains only characters that are safe in logs, headers and terminals.
 */
import { sampledContext, TRACEPARENT, TRACESTATE } from '../observability/tracing/trace_context.ts';
import type { TraceContext } from '../observability/tracing/tracer.ts';
import type { Random } from '../ports.ts';
import type { RequestContext } from '../service/request_context.ts';

export const REQUEST_ID = 'x-request-id';
/** Accepts UUIDs and the id formats of proxies and cloud providers. */
const ID = /^[\w.:/=+@;~-]{1,128}$/;
const NODE_BYTES = 6;

type HeaderOf = (name: string) => string | undefined;

/** Returns the request's id and trace context, or undefined if it has neither. */
export function requestContextOf(header: HeaderOf): RequestContext | undefined {
  const id = givenId(header);
  const trace = traceOf(header);
  return id === undefined && trace === undefined ? undefined : { id, trace };
}

/** Builds a request context from a trace context that was sent separately from the request. */
export function tracedRequest({ traceparent, tracestate }: TraceContext): RequestContext | undefined {
  const trace = sampledContext(traceparent, tracestate);
  return trace === undefined ? undefined : { trace };
}

/**
 * Assigns request ids. It keeps a valid id from the client, and otherwise generates one that is unique across
 * nodes.
 */
export class RequestIds {
  readonly #node: string;
  #count = 0;

  constructor(random: Random) {
    this.#node = Buffer.from(random.bytes(NODE_BYTES)).toString('hex');
  }

  contextOf(header: HeaderOf): RequestContext & { readonly id: string } {
    return { id: givenId(header) ?? `${this.#node}-${++this.#count}`, trace: traceOf(header) };
  }
}

function givenId(header: HeaderOf): string | undefined {
  const given = header(REQUEST_ID);
  return given !== undefined && ID.test(given) ? given : undefined;
}

function traceOf(header: HeaderOf): RequestContext['trace'] {
  const parent = header(TRACEPARENT);
  return parent === undefined ? undefined : sampledContext(parent, header(TRACESTATE));
}
