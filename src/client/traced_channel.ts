/**
 * Wraps a channel to create a span for every read and write, and propagates the span to the serving node.
 *
 * Invariants:
 * - Without a tracer, the channel is returned unwrapped.
 * - Spans never contain values, and contain keys only if the tracer opts in.
 * - Each span ends exactly once, whatever the call's outcome.
 */
import { KvError } from '../foundation/errors.ts';
import type { Attributes, Span, Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type { Command } from '../kv/model/command.ts';
import { userKey } from '../kv/model/keyspace.ts';
import { decodeCommand } from '../wire/commands/command_codec.ts';
import type { Channel, ChannelOptions } from './types/channel.ts';

/** Longer keys are truncated in span attributes. */
const MAX_KEY_BYTES = 256;

export function tracedChannel(channel: Channel, tracer: Tracer | undefined): Channel {
  return tracer === undefined ? channel : new TracedChannel(channel, tracer);
}

class TracedChannel implements Channel {
  readonly needsSession: boolean;
  readonly auth: Channel['auth'];
  readonly leases: Channel['leases'];
  readonly maintenance: Channel['maintenance'];
  readonly snapshot: NonNullable<Channel['snapshot']>;
  readonly startRevision?: NonNullable<Channel['startRevision']>;
  readonly #channel: Channel;
  readonly #tracer: Tracer;

  constructor(channel: Channel, tracer: Tracer) {
    this.#channel = channel;
    this.#tracer = tracer;
    this.needsSession = channel.needsSession;
    this.auth = channel.auth;
    this.leases = channel.leases;
    this.maintenance = channel.maintenance;
    if (channel.startRevision) this.startRevision = channel.startRevision.bind(channel);
    this.snapshot = (options) => {
      if (channel.snapshot === undefined) throw new KvError('UNSUPPORTED', 'this store gives no snapshots');
      return channel.snapshot(options);
    };
  }

  write(...[command, options, decoded]: Parameters<Channel['write']>): ReturnType<Channel['write']> {
    const { name, key } = describeCommand(decoded ?? decodeCommand(command));
    return this.#traced(name, key, options, (traced) => this.#channel.write(command, traced, decoded));
  }

  get(...[request, options]: Parameters<Channel['get']>): ReturnType<Channel['get']> {
    return this.#traced('get', request.key, options, (traced) => this.#channel.get(request, traced));
  }

  scan(...[request, options]: Parameters<Channel['scan']>): ReturnType<Channel['scan']> {
    return this.#traced('scan', request.start, options, (traced) => this.#channel.scan(request, traced));
  }

  async range(...[request, options]: Parameters<Channel['range']>): ReturnType<Channel['range']> {
    return this.#traced('range', request.key, options, (traced) => this.#channel.range(request, traced));
  }

  /** Watches are not traced, because they are long-lived streams rather than calls. */
  watch(...call: Parameters<Channel['watch']>): ReturnType<Channel['watch']> {
    return this.#channel.watch(...call);
  }

  close(): Promise<void> {
    return this.#channel.close();
  }

  #traced<T extends object>(
    operation: string,
    key: Uint8Array | undefined,
    options: ChannelOptions,
    call: (options: ChannelOptions) => MaybePromise<T>,
  ): MaybePromise<T> {
    const attributes: Attributes = {
      'db.system.name': 'kvorum',
      'db.operation.name': operation,
      ...(key !== undefined && this.#tracer.keys === true ? { 'kvorum.key': keyAttribute(key) } : {}),
    };
    const span = this.#tracer.start(`kvorum ${operation}`, { kind: 'client', attributes });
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
  }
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
