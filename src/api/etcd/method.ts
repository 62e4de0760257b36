/**
 * Transport-independent definitions of gRPC services. The same methods serve gRPC (grpc_call.ts) and the JSON
 * gateway (gateway.ts).
 */

import type { MaybePromise } from '../../foundation/record.ts';
import type { Caller } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { RequestContext, ResponseMemory } from '../../service/service.ts';
import { BackpressureGate } from '../backpressure_gate.ts';
import type { LargeResponse } from './large_response.ts';
import {
  type AnyMessageType,
  asGeneric,
  type GenericMessage,
  type MessageType,
} from './protobuf/message_type.ts';

/**
 * Returns the caller's identity, or undefined for an unauthenticated caller.
 * @throws KvError if the client's token is rejected
 */
export type IdentityGetter = () => Identity | undefined;

/** The per-call information that a method receives with its request. */
export interface CallContext {
  /** Returns the first value of a metadata field, or undefined if it is absent. `name` must be lower case. */
  metadata(name: string): string | undefined;
  /**
   * Set if the client's token was verified before the method started (services/etcd_context.ts).
   */
  asker?: IdentityGetter | undefined;
  /** The client's timeout. Undefined means no deadline. */
  readonly timeoutMs: number | undefined;
  /** The local address that the client connected to, if known. */
  readonly reachedAt?: string | undefined;
  readonly caller?: Caller | undefined;
  /** The request id and trace context, if any. */
  readonly request?: RequestContext | undefined;
  /** The memory budget for large responses. */
  readonly responseMemory?: ResponseMemory | undefined;
  /** Cancels blocking calls. Aborts with a KvError when the client disconnects or the node is closing. */
  readonly signal: AbortSignal;
}

/** The response side of a streaming call. */
export interface StreamCall<Response> {
  readonly context: CallContext;
  /** The heap that the call holds beyond that of a gRPC stream. */
  readonly moreHeapBytes?: number;
  /** False under backpressure: hold back deferrable messages until `onDrain` is called. */
  readonly hasSpace: boolean;
  send(response: Response): void;
  /** Ends the call. Nothing can be sent afterwards. */
  end(error?: unknown): void;
}

/** The callbacks of a streaming method. An exception from a callback ends the call with that error. */
export interface StreamHandler<Request> {
  message(request: Request): void;
  /** Called when the client half-closes the stream. */
  onHalfClose(): void;
  /** Called exactly once when the call ends for any reason. Must release all resources. */
  onClose(): void;
  onDrain(): void;
}

export interface UnaryMethod {
  readonly kind: 'unary';
  readonly name: string;
  readonly request: AnyMessageType;
  readonly response: AnyMessageType;
  /** Returns a response message or a `LargeResponse`. */
  handle(request: GenericMessage, context: CallContext): MaybePromise<object>;
  /** Estimates a response's size in bytes. Defined for methods whose responses may be large. */
  weigh?(response: object): number;
}
export interface StreamMethod {
  readonly kind: 'stream';
  readonly name: string;
  readonly request: AnyMessageType;
  readonly response: AnyMessageType;
  /** True if the client streams requests, false if it sends exactly one. */
  readonly clientStreams: boolean;
  open(call: StreamCall<object>): StreamHandler<GenericMessage>;
}
export type Method = UnaryMethod | StreamMethod;

export interface ServiceTable {
  /** The service name, including its package. */
  readonly name: string;
  readonly methods: readonly Method[];
}

export function unary<Request extends object, Response extends object>(
  name: string,
  request: MessageType<Request>,
  response: MessageType<Response>,
  handle: (request: Request, context: CallContext) => MaybePromise<Response | LargeResponse>,
  weigh?: (response: Response) => number,
): UnaryMethod {
  return {
    kind: 'unary',
    name,
    request,
    response,
    handle: (message, context) => handle(request.typed(message), context),
    ...(weigh === undefined ? undefined : { weigh: (message) => weigh(response.typed(asGeneric(message))) }),
  };
}

export function streaming<Request extends object, Response extends object>(
  name: string,
  request: MessageType<Request>,
  response: MessageType<Response>,
  clientStreams: boolean,
  open: (call: StreamCall<Response>) => StreamHandler<Request>,
): StreamMethod {
  return {
    kind: 'stream',
    name,
    request,
    response,
    clientStreams,
    open(call) {
      const handler = open(call);
      return {
        message: (message) => handler.message(request.typed(message)),
        onHalfClose: () => handler.onHalfClose(),
        onClose: () => handler.onClose(),
        onDrain: () => handler.onDrain(),
      };
    },
  };
}

/**
 * Answers a call's one request with all that `responses` yields, at the client's pace. When the call ends,
 * `signal` aborts, and the iteration is left at its next response.
 *
 * Invariant: a response is sent in the turn in which it is yielded, because it may hold views.
 */
export function sendAll<Request, Response>(
  call: StreamCall<Response>,
  responses: (request: Request, signal: AbortSignal) => AsyncIterable<Response>,
  onClose?: () => void,
): StreamHandler<Request> {
  const stop = new AbortController();
  const { signal } = stop;
  const gate = new BackpressureGate();
  const run = async (request: Request): Promise<void> => {
    for await (const response of responses(request, signal)) {
      if (signal.aborted) return;
      call.send(response);
      await gate.until(() => signal.aborted || call.hasSpace);
    }
  };
  return {
    message: (request) =>
      void run(request).then(
        () => call.end(),
        (error: unknown) => call.end(error),
      ),
    onHalfClose: () => undefined,
    onDrain: () => gate.open(),
    onClose() {
      onClose?.();
      stop.abort();
      gate.open();
    },
  };
}
