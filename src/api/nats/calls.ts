/**
 * Serves request-reply calls over NATS. Each call has its own subject, and the response goes to `reply`.
 * Streaming calls respond with many messages (message_streams.ts).
 *
 * Invariants:
 * - Every request with a `reply` gets a response or an error, unless the NATS connection is lost.
 * - Requests in flight are bounded in number and bytes.
 * - A node that leaves the queue group still handles the requests already routed to it.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Bus, BusMessage, BusSubscription } from '../../foundation/nats/bus.ts';
import { isInbox, QUEUE_GROUP, type Subjects } from '../../foundation/nats/subjects.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { Limits, ListenerConfig } from '../../foundation/settings/config.ts';
import type { Service } from '../../service/service.ts';
import { ByteReader } from '../../wire/bytes/varint.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import { ClientHeap } from '../admission/connection_gate.ts';
import { type RequestBudget, type RequestSource, tooManyUploads } from '../admission/request_budget.ts';
import { PacedRequests } from '../admission/request_pace.ts';
import type { ResponseBudget } from '../response_budget.ts';
import { maxRunning } from '../tcp/connection.ts';
import type { Call, CallDependencies } from './call.ts';
import { Endpoint, handleBinaryCall, OPCODE_BY_CALL } from './call.ts';
import { JsonCalls, ROUTE_BY_CALL } from './json_calls.ts';
import { MessageStreams } from './message_streams.ts';
import { isJsonRequest, withFormatAdvice } from './request_format.ts';
import { BINARY_FORMAT, JSON_FORMAT, type ResponseFormat, ResponseOutput } from './responses.ts';

/** How long close() waits for running requests. */
const CLOSE_TIMEOUT_MS = 5_000;
/** A shorter wait may be a garbage collection on an idle node. */
const MIN_CHECKED_WAIT_MS = 100;

export interface CallsOptions {
  readonly bus: Bus;
  readonly subjects: Subjects;
  readonly service: Service;
  readonly limits: Limits;
  readonly config: ListenerConfig;
  readonly ports: Ports;
  readonly answers: ResponseBudget;
  readonly requests: RequestBudget;
  /** The timeout of a request that states none. Default: it may wait for any time before it starts. */
  readonly requestTimeoutMs?: number | undefined;
}

/** A large request, which waits to be parsed until the request budget resumes it. */
class WholeRequest implements RequestSource {
  readonly isWhole = true;
  readonly holdsUp = 'calls';
  resume: () => void = () => undefined;
  readonly resumed = new Promise<void>((resolve) => (this.resume = resolve));

  pause(): void {}

  extendTimeout(): void {}
}

export class Calls {
  readonly endpoints: readonly Endpoint[];
  readonly #options: CallsOptions;
  readonly #deps: CallDependencies;
  readonly #json: JsonCalls;
  #subscriptions: readonly BusSubscription[] = [];
  #running = 0;
  /** All requests over NATS count as those of one client. */
  readonly #heap = new ClientHeap();
  readonly #paced: PacedRequests;
  #onIdle: () => void = () => undefined;

  constructor(options: CallsOptions) {
    const { bus, subjects, service, limits, config, ports, answers } = options;
    this.#options = options;
    this.#paced = new PacedRequests(ports);
    const names = new Set([...OPCODE_BY_CALL.keys(), ...ROUTE_BY_CALL.keys()]);
    this.endpoints = [...names].map((name) => new Endpoint(name, subjects.call(name)));
    const { nodeId } = service.summary();
    const maxStreams = config.maxRequestsPerConnection;
    const streams = new MessageStreams({ bus, subjects, nodeId, ports, maxStreams });
    const output = new ResponseOutput({
      bus,
      budget: answers,
      maxBytes: config.maxQueuedBytesPerConnection,
      onDrain: () => streams.onDrain(),
      onStuck: (reason) => streams.stopAll(new KvError('OVERLOADED', reason)),
    });
    this.#deps = { service, limits, ports, output, streams };
    this.#json = new JsonCalls(this.#deps);
  }

  /** Joins or leaves the queue group for requests that any node may serve. */
  setReady(ready: boolean): void {
    const { bus } = this.#options;
    for (const subscription of this.#subscriptions) void subscription.drain();
    this.#subscriptions = ready
      ? this.endpoints.map((endpoint) =>
          bus.subscribe(endpoint.subject, (message) => this.#receive(endpoint, message), QUEUE_GROUP),
        )
      : [];
  }

  /** Drains the requests already routed to this node, and ends all streams. */
  async close(): Promise<void> {
    const subscriptions = this.#subscriptions;
    this.#subscriptions = [];
    await Promise.all(subscriptions.map((subscription) => subscription.drain()));
    this.#deps.streams.close();
    this.#json.goAway();
    if (this.#running > 0) await this.#untilIdle();
    this.#deps.output.close();
  }

  async #untilIdle(): Promise<void> {
    let timer: TimerHandle | undefined;
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve;
      timer = this.#options.ports.timers.after(CLOSE_TIMEOUT_MS, resolve);
    });
    timer?.cancel();
  }

  #receive(endpoint: Endpoint, message: BusMessage): void {
    const { reply } = message;
    // Drop requests without a reply inbox, because the client could not receive the result.
    if (isInbox(reply)) void this.#serve({ endpoint, message, reply });
  }

  /** The boundary of a request: it never rejects, and it releases what the request took. */
  async #serve(call: Call): Promise<void> {
    const { endpoint, message } = call;
    const { clock } = this.#options.ports;
    const startedMs = clock.monotonicMs();
    const sizeBytes = message.data.length;
    this.#running++;
    // Requests cannot wait in the NATS connection, which all clients share, so a large one waits here.
    const source = sizeBytes > SMALL_REQUEST_BYTES ? new WholeRequest() : undefined;
    const reservation = source && this.#options.requests.begin(source);
    const heapBytes = reservation === undefined ? sizeBytes : 0;
    this.#heap.beginCall(heapBytes);
    let form = BINARY_FORMAT;
    try {
      if (isJsonRequest(call)) form = JSON_FORMAT;
      // The library gathers a large message in a buffer that doubles.
      const heldBytes = Math.min(2 * sizeBytes, message.data.buffer.byteLength);
      if (reservation?.update(heldBytes, heldBytes) === false) throw tooManyUploads();
      if (reservation?.isWaiting) await source?.resumed;
      const { refusal } = this.#heap;
      if (refusal !== undefined) throw refusal;
      // A large request counts as a short one here, or the short ones would wait for all its work.
      await new Promise((resolve) =>
        this.#paced.add(() => resolve(this.#handle(call, form, startedMs)), heapBytes),
      );
    } catch (error) {
      endpoint.recordError(error);
      this.#deps.output.publishError(
        call.reply,
        form,
        form === JSON_FORMAT ? error : withFormatAdvice(call, error),
      );
    } finally {
      endpoint.recordRequest(clock.monotonicMs() - startedMs);
      this.#running--;
      reservation?.release();
      this.#heap.endCall(heapBytes);
      if (this.#running === 0) this.#onIdle();
    }
  }

  async #handle(call: Call, form: ResponseFormat, arrivedMs: number): Promise<void> {
    this.#checkCapacity();
    this.#checkWait(call, form, this.#options.ports.clock.monotonicMs() - arrivedMs);
    const response = await (form === JSON_FORMAT
      ? this.#json.respond(call)
      : handleBinaryCall(this.#deps, call, withFormatAdvice));
    if (response === undefined) return;
    const { data, headers, maybeApplied } = response;
    this.#deps.output.checkSize(data.length, maybeApplied);
    this.#deps.output.publish(call.reply, data, { headers });
  }

  /**
   * NATS does not report a caller that has given up, so its write could otherwise start long after that.
   * @throws KvError OVERLOADED
   */
  #checkWait({ message }: Call, form: ResponseFormat, waitedMs: number): void {
    if (waitedMs < MIN_CHECKED_WAIT_MS) return;
    const statedMs = form === JSON_FORMAT ? 0 : new ByteReader(message.data).varint();
    const timeoutMs = statedMs || this.#options.requestTimeoutMs;
    if (timeoutMs !== undefined && waitedMs >= timeoutMs)
      throw new KvError('OVERLOADED', `the node was too busy to start the request within ${timeoutMs} ms`);
  }

  /** @throws KvError OVERLOADED */
  #checkCapacity(): void {
    const limit = maxRunning(this.#options.config);
    if (this.#running - this.#paced.waitingCount > limit)
      throw new KvError(
        'OVERLOADED',
        `too many NATS requests in flight on this node: the limit is ${limit} (server.maxRequestsPerConnection)`,
      );
  }
}
