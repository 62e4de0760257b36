/**
 * Channels that wrap another: the forwarding that all of them share, and tracing.
 *
 * Invariant: a wrapper sees every read, because it does not offer the in-process shortcut past `get`.
 */

import { KvError } from '../foundation/errors.ts';
import { isBytes } from '../foundation/is_object.ts';
import type { Attributes, Span, Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type { Command } from '../kv/model/command.ts';
import { userKey } from '../kv/model/keyspace.ts';
import type { AnswerOf } from '../service/calls.ts';
import { decodeCommand } from '../wire/commands/command_codec.ts';
import type { GetRequest, RangeRequest, ScanPageRequest } from '../wire/messages/messages.ts';
import { getMany } from './requests/get_many.ts';
import type { Channel, ChannelOptions } from './types/channel.ts';

/** Longer keys are truncated in span attributes. */
const MAX_KEY_BYTES = 256;

/** Returns a channel that forwards everything to `channel`, except `overrides`. */
export function wrapChannel(channel: Channel, overrides: Partial<Channel>): Channel {
  return {
    needsSession: channel.needsSession,
    seen: channel.seen,
    call: channel.call,
    outageHint: channel.outageHint,
    write: (command, options, decoded) => channel.write(command, options, decoded),
    get: (request, options) => channel.get(request, options),
    scan: (request, options) => channel.scan(request, options),
    range: (request, options) => channel.range(request, options),
    watch: (request, options) => channel.watch(request, options),
    startRevision: channel.startRevision?.bind(channel),
    snapshot: channel.snapshot?.bind(channel),
    close: () => channel.close(),
    ...overrides,
  };
}

/** The calls on keys that have one response, and their requests. */
interface Requests {
  readonly write: Uint8Array;
  readonly get: GetRequest;
  readonly scan: ScanPageRequest;
  readonly range: RangeRequest;
}
export type KeyCall = keyof Requests;
export type RequestOf<Name extends KeyCall> = Requests[Name];

/** Runs around a call, which it makes through `proceed`. `decoded` is as in `Channel.write`. */
export type Interceptor = <Name extends KeyCall>(
  name: Name,
  request: RequestOf<Name>,
  options: ChannelOptions,
  proceed: (options: ChannelOptions) => MaybePromise<AnswerOf<Name>>,
  decoded?: Command,
) => MaybePromise<AnswerOf<Name>>;

/** Like `wrapChannel`, and passes every `KeyCall` through `around`. */
export function interceptChannel(
  channel: Channel,
  around: Interceptor,
  overrides?: Partial<Channel>,
): Channel {
  return wrapChannel(channel, {
    write: (command, options, decoded) =>
      around('write', command, options, (given) => channel.write(command, given, decoded), decoded),
    get: (request, options) => around('get', request, options, (given) => channel.get(request, given)),
    scan: (request, options) => around('scan', request, options, (given) => channel.scan(request, given)),
    range: (request, options) =>
      Promise.resolve(around('range', request, options, (given) => channel.range(request, given))),
    ...overrides,
  });
}

/** Returns the stored key at which a read starts. */
export function firstKeyOf(request: RequestOf<'get' | 'scan' | 'range'>): Uint8Array {
  return 'start' in request ? request.start : request.key;
}

/**
 * Creates a span for every read and write, and propagates it to the serving node. Watches are not traced,
 * because they are long-lived streams rather than calls.
 *
 * Invariants:
 * - Without a tracer, the channel is returned unwrapped.
 * - Spans never contain values, and contain keys only if the tracer opts in.
 * - Each span ends exactly once, whatever the call's outcome.
 */
export function tracedChannel(channel: Channel, tracer: Tracer | undefined): Channel {
  if (tracer === undefined) return channel;
  const traced = <T extends object>(
    operation: string,
    key: Uint8Array | undefined,
    options: ChannelOptions,
    call: (options: ChannelOptions) => MaybePromise<T>,
  ): MaybePromise<T> => {
    const attributes: Attributes = {
      'db.system.name': 'kvorum',
      'db.operation.name': operation,
      ...(key !== undefined && tracer.keys === true ? { 'kvorum.key': keyAttribute(key) } : {}),
    };
    const span = tracer.start(`kvorum ${operation}`, { kind: 'client', attributes });
    if (span === undefined) return call(options);
    try {
      const response = call({ ...options, trace: span.context });
      if (!(response instanceof Promise)) {
        endSpan(span, response);
        return response;
      }
      return response.then(
        (resolved) => {
          endSpan(span, resolved);
          return resolved;
        },
        (error: unknown) => {
          span.end(errorCodeOf(error));
          throw error;
        },
      );
    } catch (error) {
      span.end(errorCodeOf(error));
      throw error;
    }
  };
  const around: Interceptor = (name, request: RequestOf<KeyCall>, options, call, decoded) => {
    if (!isBytes(request)) return traced(name, firstKeyOf(request), options, call);
    const { name: operation, key } = describeCommand(decoded ?? decodeCommand(request));
    return traced(operation, key, options, call);
  };
  return interceptChannel(channel, around, {
    getMany: async (request, options) =>
      traced('getMany', request.keys[0], options, (given) => getMany(channel, request, given)),
  });
}

/**
 * Ends a span. A write rejected at apply time arrives as a result, not an exception, and also marks the span
 * as failed.
 */
function endSpan(span: Span, response: object): void {
  const isRefused = 'type' in response && response.type === 'failed' && 'code' in response;
  span.end(isRefused ? String(response.code) : undefined);
}

const errorCodeOf = (error: unknown): string => (error instanceof KvError ? error.code : 'INTERNAL');

function describeCommand(command: Command): { readonly name: string; readonly key?: Uint8Array } {
  if (command.type !== 'write') return { name: command.type };
  return { name: command.operation.type, key: command.operation.key };
}

function keyAttribute(stored: Uint8Array): string {
  const key = userKey(stored.subarray(0, MAX_KEY_BYTES + 1));
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString();
}
