/** The headers of NATS calls, the formats of their responses, and how responses are published. */
import { KvError } from '../../foundation/errors.ts';
import type { Bus, BusMessage, PublishOptions } from '../../foundation/nats/bus.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { writeBatch } from '../../wire/client/client_codec.ts';
import { asKvError, encodeError } from '../../wire/error_codec.ts';
import type { WatchBatch } from '../../wire/messages/messages.ts';
import { splitByRevision } from '../../wire/messages/watch_revisions.ts';
import { jsonText } from '../http/packed_text.ts';
import type { ConnectionBudget, ResponseBudget } from '../response_budget.ts';
import { eventJson } from '../rest/routing/components.ts';
import { problemOf } from '../rest/routing/problem.ts';
import { JSON_TYPE } from '../rest/routing/route.ts';
import type { BatchEncoder } from '../tcp/streams.ts';

export type Headers = Readonly<Record<string, string>>;

/** Header with a stream message's sequence number, starting at 1. */
export const SEQUENCE = 'Kvorum-Sequence';
/** Header that marks a stream's control messages: heartbeat and end. */
const STREAM = 'Kvorum-Stream';
export const HEARTBEAT: Headers = { [STREAM]: 'heartbeat' };
export const END: Headers = { [STREAM]: 'end' };

/**
 * Returns a header's value, or undefined if it is absent. `name` must be lower case.
 * @throws KvError INVALID_ARGUMENT
 */
export function headerOf(message: BusMessage, name: string): string | undefined {
  try {
    // The library parses the headers on first use. A NATS server passes on whatever a client sends.
    const { headers } = message;
    const actualName = headers?.keys().find((key) => key.toLowerCase() === name);
    return actualName === undefined ? undefined : headers?.get(actualName);
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', 'malformed NATS message headers', { cause });
  }
}

/**
 * Returns the error headers of the NATS services protocol, plus the Kvorum headers that a client needs to
 * decide on a retry.
 */
function errorHeaders(error: unknown): Headers {
  const { status, headers: ofProblem, body } = problemOf(error);
  const headers = {
    ...ofProblem,
    'Nats-Service-Error-Code': String(status),
    'Nats-Service-Error': String(body['detail']).replace(/\s+/g, ' '),
  };
  if (!('retryable' in body)) return headers;
  return {
    ...headers,
    'Kvorum-Code': String(body['code']),
    'Kvorum-Retryable': String(body['retryable']),
    'Kvorum-Maybe-Applied': String(body['maybeApplied']),
  };
}

/** The two response formats for NATS calls: the binary client protocol, and the REST API's JSON. */
export interface ResponseFormat {
  /** Headers sent with every response that has a body. */
  readonly headers: Headers | undefined;
  readonly batches: BatchEncoder;
  errorBody(error: unknown): Uint8Array;
}

export const BINARY_FORMAT: ResponseFormat = {
  headers: undefined,
  batches: { split: splitByRevision, write: writeBatch, fill: 1 / 2 },
  errorBody(error) {
    const out = new ByteWriter();
    encodeError(out, asKvError(error));
    return out.finish();
  },
};

export const JSON_FORMAT: ResponseFormat = {
  headers: { 'Content-Type': JSON_TYPE },
  // JSON escaping can expand one byte to six.
  batches: { split: splitByRevision, write: writeJsonBatch, fill: 1 / 8 },
  errorBody: (error) => Buffer.from(JSON.stringify(problemOf(error).body)),
};

function writeJsonBatch(
  out: ByteWriter,
  { revision, events }: WatchBatch,
  from: number,
  to: number,
  partial: boolean,
): void {
  const json = { revision, ...(partial && { partial }), events: events.slice(from, to).map(eventJson) };
  const text = jsonText(json);
  for (const piece of typeof text === 'string' ? [Buffer.from(text)] : text.pieces()) out.raw(piece);
}

/** At this backlog, a flush round trip confirms that the server has read the output. */
const FLUSH_THRESHOLD_BYTES = 64 * 1024;

interface ResponseOutputOptions {
  readonly bus: Bus;
  readonly budget: ResponseBudget;
  /** Backlog at which streams pause. */
  readonly maxBytes: number;
  /** Called when the backlog has drained. */
  readonly onDrain: () => void;
  /** Called when the server has stopped reading while other reads wait for memory. */
  readonly onStuck: (reason: string) => void;
}

/**
 * Publishes responses to the NATS server, with backpressure.
 *
 * Bytes that the server has not yet read are charged to the response budget, once they reach a small
 * threshold.
 */
export class ResponseOutput {
  readonly memory: ConnectionBudget;
  readonly #options: ResponseOutputOptions;
  #unreadBytes = 0;
  #flushing = false;

  constructor(options: ResponseOutputOptions) {
    this.#options = options;
    this.memory = options.budget.connect(undefined, options.onStuck);
  }

  get maxPayloadBytes(): number {
    return this.#options.bus.maxPayloadBytes;
  }

  get hasSpace(): boolean {
    return this.#unreadBytes < this.#options.maxBytes && this.memory.mayAddTo(this.#unreadBytes);
  }

  /** @throws KvError FRAME_TOO_LARGE */
  checkSize(sizeBytes: number, maybeApplied: boolean): void {
    const limitBytes = this.maxPayloadBytes;
    if (sizeBytes <= limitBytes) return;
    const message = `response too large: ${sizeBytes} bytes, the limit is ${limitBytes}; request less data, or raise max_payload on the NATS servers`;
    throw new KvError('FRAME_TOO_LARGE', message, { maybeApplied, details: { limitBytes } });
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  publish(subject: string, data: Uint8Array, options: PublishOptions): void {
    this.#options.bus.publish(subject, data, options);
    this.#unreadBytes += data.length;
    this.memory.writtenBytes += data.length;
    if (this.#unreadBytes >= FLUSH_THRESHOLD_BYTES && !this.#flushing) void this.#flushBacklog();
  }

  /** Sends an error. If its body is longer than the server takes, the headers alone describe it. */
  publishError(subject: string, form: ResponseFormat, error: unknown, headers?: Headers): void {
    const body = form.errorBody(error);
    this.publish(subject, body.length <= this.maxPayloadBytes ? body : new Uint8Array(0), {
      headers: { ...headers, ...form.headers, ...errorHeaders(error) },
    });
  }

  close(): void {
    this.memory.close();
  }

  async #flushBacklog(): Promise<void> {
    this.#flushing = true;
    while (this.#unreadBytes >= FLUSH_THRESHOLD_BYTES) {
      const bytes = this.#unreadBytes;
      this.memory.setOutput(bytes);
      await this.#options.bus.flush();
      this.memory.recordProgress();
      this.#unreadBytes -= bytes;
    }
    // No flush follows for a remainder below the threshold, so a charge for it would never be released.
    this.memory.setOutput(0);
    this.#flushing = false;
    this.#options.onDrain();
  }
}
