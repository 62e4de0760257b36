/**
 * Extracts request ids, trace contexts and tokens from HTTP headers, gRPC metadata and NATS headers.
 *
 * Invariant: an id contains only characters that are safe in logs, headers and terminals.
 */

import type { TraceContext } from '../foundation/observability/tracing/tracer.ts';
import { sampledContext, TRACEPARENT, TRACESTATE } from '../foundation/observability/tracing/tracer.ts';
import type { Random } from '../foundation/ports.ts';
import type { RequestContext } from '../service/service.ts';

export const REQUEST_ID = 'x-request-id';
/** Accepts UUIDs and the id formats of proxies and cloud providers. */
const VALID_ID = /^[\w.:/=+@;~-]{1,128}$/;
const NODE_PREFIX_BYTES = 6;

type HeaderGetter = (name: string) => string | undefined;

/** Returns the request's id and trace context, or undefined if it has neither. */
export function requestContextOf(header: HeaderGetter): RequestContext | undefined {
  const id = clientRequestId(header);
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
    this.#node = Buffer.from(random.bytes(NODE_PREFIX_BYTES)).toString('hex');
  }

  contextOf(header: HeaderGetter): RequestContext & { readonly id: string } {
    return { id: clientRequestId(header) ?? `${this.#node}-${++this.#count}`, trace: traceOf(header) };
  }
}

function clientRequestId(header: HeaderGetter): string | undefined {
  const given = header(REQUEST_ID);
  return given !== undefined && VALID_ID.test(given) ? given : undefined;
}

function traceOf(header: HeaderGetter): RequestContext['trace'] {
  const parent = header(TRACEPARENT);
  return parent === undefined ? undefined : sampledContext(parent, header(TRACESTATE));
}

const BEARER = /^bearer +/i;

/**
 * Extracts the token from an authorization header: either `Bearer TOKEN`, or the bare token that etcd clients
 * send.
 */
export function parseBearerToken(header: string): string {
  // Tokens never contain spaces.
  return header.includes(' ') ? header.trim().replace(BEARER, '') : header;
}
