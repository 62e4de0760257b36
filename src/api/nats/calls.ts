/**
 * Serves request-reply calls over NATS. Each call has its own subject, and the response goes to `reply`.
 * Streaming calls respond with many messages (message_stream.ts).
 *
 * Invariants:
 * - Every request with a `reply` gets a response or an error, unless the NATS connection is lost.
 * - Requests in flight are bounded in number and bytes.
 * - A node that leaves the queue group still handles the requests already routed to it.
 */
import type { DoorConfig, Limits } from '../../config.ts';
import { KvError } from '../../errors.ts';
import type { Bus, BusMessage, BusSubscription } from '../../nats/bus.ts';
import { isInbox, QUEUE_GROUP, type Subjects } from '../../nats/subjects.ts';
import type { Ports, TimerHandle } from '../../ports.ts';
import type { Service } from '../../service/service.ts';
import type { AnswerBudget } from '../answer_budget.ts';
import { JSON_TYPE } from '../rest/routing/route.ts';
import { maxRunning } from '../tcp/greeting.ts';
import { answerBytes } from './bytes_calls.ts';
import type { Call, CallParts } from './call.ts';
import { OPCODE_OF_CALL } from './call_names.ts';
import { Endpoint } from './endpoint.ts';
import { JsonCalls } from './json_calls.ts';
import { ROUTE_OF_CALL } from './json_routes.ts';
import { type AnswerForm, BYTES_FORM, JSON_FORM } from './replies/answer_form.ts';
import { AnswerOutput } from './replies/answer_output.ts';
import { errorHeaders, headerOf } from './replies/call_headers.ts';
import { MessageStreams } from './replies/message_streams.ts';

/** How long close() waits for running requests. */
const CLOSE_TIMEOUT_MS = 5_000;

export interface CallsOptions {
  readonly bus: Bus;
  readonly subjects: Subjects;
  readonly service: Service;
  readonly limits: Limits;
  readonly config: DoorConfig;
  readonly ports: Ports;
  readonly answers: AnswerBudget;
}

export class Calls {
  readonly endpoints: readonly Endpoint[];
  readonly #options: CallsOptions;
  readonly #parts: CallParts;
  readonly #json: JsonCalls;
  #subscriptions: readonly BusSubscription[] = [];
  #running = 0;
  #runningBytes = 0;
  #whenIdle: () => void = () => undefined;

  constructor(options: CallsOptions) {
    const { bus, subjects, service, limits, config, ports, answers } = options;
    this.#options = options;
    const names = new Set([...OPCODE_OF_CALL.keys(), ...ROUTE_OF_CALL.keys()]);
    this.endpoints = [...names].map((name) => new Endpoint(name, subjects.call(name)));
    const { nodeId } = service.summary();
    const maxStreams = config.maxRequestsPerConnection;
    const streams = new MessageStreams({ bus, subjects, nodeId, ports, maxStreams });
    const output = new AnswerOutput({
      bus,
      budget: answers,
      maxBytes: config.maxQueuedBytesPerConnection,
      roomAgain: () => streams.roomAgain(),
      stalled: (reason) => streams.stopAll(new KvError('OVERLOADED', reason)),
    });
    this.#parts = { service, limits, ports, output, streams };
    this.#json = new JsonCalls(this.#parts);
  }

  /** Joins or leaves the queue group for requests that any node may serve. */
  serveAnyone(ready: boolean): void {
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
    this.#parts.streams.close();
    this.#json.goAway();
    if (this.#running > 0) await this.#untilIdle();
    this.#parts.output.close();
  }

  async #untilIdle(): Promise<void> {
    let bound: TimerHandle | undefined;
    await new Promise<void>((resolve) => {
      this.#whenIdle = resolve;
      bound = this.#options.ports.timers.after(CLOSE_TIMEOUT_MS, resolve);
    });
    bound?.cancel();
  }

  #receive(endpoint: Endpoint, message: BusMessage): void {
    const { reply, data } = message;
    // Drop requests without a reply inbox, because the client could not receive the result.
    if (!isInbox(reply)) return;
    const { clock } = this.#options.ports;
    const startedMs = clock.monotonicMs();
    this.#running++;
    this.#runningBytes += data.length;
    const call = { endpoint, message, reply };
    const form = headerOf(message, 'content-type')?.startsWith(JSON_TYPE) ? JSON_FORM : BYTES_FORM;
    this.#answer(call, form)
      .catch((error: unknown) => this.#refuse(call, form, error))
      .finally(() => {
        endpoint.answered(clock.monotonicMs() - startedMs);
        this.#running--;
        this.#runningBytes -= data.length;
        if (this.#running === 0) this.#whenIdle();
      });
  }

  async #answer(call: Call, form: AnswerForm): Promise<void> {
    this.#checkRoom();
    const answer = await (form === JSON_FORM ? this.#json.answer(call) : answerBytes(this.#parts, call));
    if (answer === undefined) return;
    const { data, headers, maybeApplied } = answer;
    const limitBytes = this.#parts.output.maxPayloadBytes;
    if (data.length > limitBytes) {
      const message = 'the answer is longer than the NATS server takes';
      throw new KvError('FRAME_TOO_LARGE', message, { maybeApplied, details: { limitBytes } });
    }
    this.#parts.output.publish(call.reply, data, { headers });
  }

  /** @throws KvError OVERLOADED */
  #checkRoom(): void {
    const { config } = this.#options;
    const most = maxRunning(config);
    if (this.#running > most)
      throw new KvError('OVERLOADED', `${most} requests over NATS are under way at this node`);
    // A single request may exceed the byte limit.
    if (this.#running > 1 && this.#runningBytes > config.maxQueuedBytesPerConnection)
      throw new KvError('OVERLOADED', 'requests over NATS that are under way hold too much memory');
  }

  #refuse({ endpoint, reply }: Call, form: AnswerForm, error: unknown): void {
    endpoint.failed(error);
    const headers = { ...form.headers, ...errorHeaders(error) };
    this.#parts.output.publish(reply, form.errorBody(error), { headers });
  }
}
