/** Handles JSON calls over NATS by running the REST door's routes without HTTP. */
import { Counters } from '../../client/increment.ts';
import { KvError } from '../../foundation/errors.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { writeWatch } from '../../wire/client/client_codec.ts';
import type { HttpHeaders, HttpResponse } from '../http/exchange.ts';
import { WATCH_QUERY, watchRequestOf } from '../rest/routes/watch_route.ts';
import { parseParams, type Route, type RouteDependencies } from '../rest/routing/route.ts';
import { runRoute, type UnparsedRequest } from '../rest/run_route.ts';
import { MAX_CREDIT_BYTES } from '../tcp/stream_output.ts';
import { openWatch } from '../tcp/watch_stream.ts';
import {
  authenticateCall,
  type Call,
  type CallDependencies,
  type CallResponse,
  respondWithStream,
} from './call.ts';
import { jsonRequest, parseFields } from './json_request.ts';
import { ROUTE_BY_CALL } from './json_routes.ts';
import { JSON_FORMAT } from './replies/response_format.ts';

const OK = 200;

export class JsonCalls {
  readonly #deps: CallDependencies;
  readonly #door: RouteDependencies;
  /** Callbacks that cancel blocking requests when the node closes. */
  readonly #shutdownCallbacks = new Set<() => void>();

  constructor(parts: CallDependencies) {
    const { service, limits, ports } = parts;
    this.#deps = parts;
    this.#door = {
      service,
      limits,
      ports,
      name: 'nats',
      maxBodyBytes: () => parts.output.maxPayloadBytes,
      counters: new Counters(),
    };
  }

  /** Cancels blocking requests, such as lock waits. */
  goAway(): void {
    for (const run of [...this.#shutdownCallbacks]) run();
  }

  /**
   * Handles a JSON call. Resolves to undefined if the response is streamed.
   * @throws KvError, HttpProblem
   */
  async respond(call: Call): Promise<CallResponse | undefined> {
    const { name } = call.endpoint;
    if (name === 'watch') {
      await this.#watch(call);
      return undefined;
    }
    const route = ROUTE_BY_CALL.get(name);
    if (route === undefined) throw new KvError('UNSUPPORTED', `${name} does not take JSON`);
    return this.#run(route, jsonRequest(route, call.message, this.#deps.output.memory));
  }

  async #run(route: Route, request: UnparsedRequest): Promise<CallResponse> {
    let response: CallResponse | undefined;
    const registered: (() => void)[] = [];
    const respond: HttpResponse = {
      send(status, _type, body, headers) {
        const all = { ...JSON_FORMAT.headers, ...headers, ...statusHeaders(status) };
        response = { data: Buffer.from(body), headers: all, maybeApplied: route.method !== 'GET' };
      },
      begin() {
        throw new TypeError(`${route.path} answers in parts`);
      },
      onAborted: () => undefined,
      onDrain: () => undefined,
      onGoingAway: (run) => {
        registered.push(run);
        this.#shutdownCallbacks.add(run);
      },
    };
    try {
      await runRoute(this.#door, route, request, respond);
    } finally {
      for (const run of registered) this.#shutdownCallbacks.delete(run);
    }
    if (response === undefined) throw new TypeError(`${route.path} did not answer`);
    return response;
  }

  async #watch(call: Call): Promise<void> {
    const options = await authenticateCall(this.#deps, call);
    const fields = parseFields(call.message, Object.keys(WATCH_QUERY));
    const request = watchRequestOf(parseParams(WATCH_QUERY, (name) => fields.get(name)));
    const payload = new ByteWriter().varint(0).varint(MAX_CREDIT_BYTES);
    writeWatch(payload, request);
    const reader = new ByteReader(payload.finish());
    respondWithStream(this.#deps, call, JSON_FORMAT, options, (output) => openWatch(output, 0, reader));
  }
}

/** Passes a non-200 status in a header, such as 304 for an unchanged value. */
const statusHeaders = (status: number): HttpHeaders =>
  status === OK ? {} : { 'Nats-Service-Error-Code': String(status) };
