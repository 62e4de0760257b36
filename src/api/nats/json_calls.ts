/** Handles JSON calls over NATS by running the REST door's routes without HTTP. */
import { KvError } from '../../errors.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { writeWatch } from '../../wire/client/client_codec.ts';
import type { HttpAnswer, HttpHeaders } from '../http/exchange.ts';
import { WATCHED, watchRequestOf } from '../rest/routes/watch_route.ts';
import { DoorCounters } from '../rest/routing/counters.ts';
import { checked, type DoorParts, type Route } from '../rest/routing/route.ts';
import { runRoute } from '../rest/run_route.ts';
import { MAX_CREDIT_BYTES } from '../tcp/stream_output.ts';
import { openWatch } from '../tcp/watch_stream.ts';
import { type Answer, answerByStream, askerOf, type Call, type CallParts } from './call.ts';
import { fieldsOf, type JsonRequest, jsonRequest } from './json_request.ts';
import { ROUTE_OF_CALL } from './json_routes.ts';
import { JSON_FORM } from './replies/answer_form.ts';

const OK = 200;

export class JsonCalls {
  readonly #parts: CallParts;
  readonly #door: DoorParts;
  /** Callbacks that cancel blocking requests when the node closes. */
  readonly #waiting = new Set<() => void>();

  constructor(parts: CallParts) {
    const { service, limits, ports } = parts;
    this.#parts = parts;
    this.#door = {
      service,
      limits,
      ports,
      name: 'nats',
      counters: new DoorCounters(service, limits, 'nats'),
    };
  }

  /** Cancels blocking requests, such as lock waits. */
  goAway(): void {
    for (const run of [...this.#waiting]) run();
  }

  /**
   * Handles a JSON call. Resolves to undefined if the response is streamed.
   * @throws KvError, HttpProblem
   */
  async answer(call: Call): Promise<Answer | undefined> {
    const { name } = call.endpoint;
    if (name === 'watch') {
      await this.#watch(call);
      return undefined;
    }
    const route = ROUTE_OF_CALL.get(name);
    if (route === undefined) throw new KvError('UNSUPPORTED', `${name} does not take JSON`);
    return this.#run(route, jsonRequest(route, call.message, this.#parts.output.answers));
  }

  async #run(route: Route, { path, request }: JsonRequest): Promise<Answer> {
    let answered: Answer | undefined;
    const waiting: (() => void)[] = [];
    const answer: HttpAnswer = {
      send(status, _type, body, headers) {
        const all = { ...JSON_FORM.headers, ...headers, ...codeOf(status) };
        answered = { data: Buffer.from(body), headers: all, maybeApplied: route.method !== 'GET' };
      },
      begin() {
        throw new TypeError(`${route.path} answers in parts`);
      },
      onAborted: () => undefined,
      onRoom: () => undefined,
      onGoingAway: (run) => {
        waiting.push(run);
        this.#waiting.add(run);
      },
    };
    try {
      await runRoute(this.#door, { route, path }, request, answer);
    } finally {
      for (const run of waiting) this.#waiting.delete(run);
    }
    if (answered === undefined) throw new TypeError(`${route.path} did not answer`);
    return answered;
  }

  async #watch(call: Call): Promise<void> {
    const fields = fieldsOf(call.message, Object.keys(WATCHED));
    const request = watchRequestOf(checked(WATCHED, (name) => fields.get(name)));
    const { identity } = await askerOf(this.#parts, call);
    const payload = new ByteWriter().varint(0).varint(MAX_CREDIT_BYTES);
    writeWatch(payload, request);
    const reader = new ByteReader(payload.finish());
    answerByStream(this.#parts, call, JSON_FORM, identity, (output) => openWatch(output, 0, reader));
  }
}

/** Passes a non-200 status in a header, such as 304 for an unchanged value. */
const codeOf = (status: number): HttpHeaders =>
  status === OK ? {} : { 'Nats-Service-Error-Code': String(status) };
