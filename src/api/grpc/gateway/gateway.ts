/**
 * etcd's JSON gateway. `POST /v3/...` takes a JSON message and returns one, or one `{"result": ...}` per line
 * for streams. It calls the same methods as gRPC (method.ts).
 *
 * The gateway also serves `/version`, `/metrics` and the health endpoints.
 */
import { KvError } from '../../../errors.ts';
import { PROMETHEUS_TYPE } from '../../../observability/metrics/text_format.ts';
import type { MaybePromise } from '../../../record.ts';
import { type Caller, callerOf } from '../../../service/caller.ts';
import type { RequestContext } from '../../../service/request_context.ts';
import type { AnswerRoom, Service } from '../../../service/service.ts';
import type { HttpAnswer, HttpHandler, HttpParts, HttpRequest } from '../../http/exchange.ts';
import { ByteOutput } from '../../http2/byte_output.ts';
import { LazySignal } from '../../lazy_signal.ts';
import { NodeLife } from '../../probes/node_life.ts';
import { type Page, probePage } from '../../probes/probe_pages.ts';
import { Turnstile } from '../../turnstile.ts';
import { etcdError, grpcErrorOf } from '../etcd_errors.ts';
import { LongAnswer, sendLongJson } from '../long_answer.ts';
import type { CallContext, Method, StreamCall, StreamHandler, StreamMethod, UnaryMethod } from '../method.ts';
import { fromJson, toJson, writeJson } from '../protobuf/json.ts';
import type { GenericMessage } from '../protobuf/message_type.ts';
import { ETCD_VERSION } from '../services/context/etcd_version.ts';
import { CODE, type Code, type GrpcError } from '../status.ts';
import { parseExactJson } from './exact_json.ts';
import { healthPage } from './health_pages.ts';
import { GATEWAY_PATHS } from './paths.ts';

const JSON_TYPE = 'application/json';
const TEXT_TYPE = 'text/plain; charset=utf-8';
/** Maximum number of messages in the body of a streaming request. */
const MAX_REQUESTS = 10_000;
const LARGE_ANSWER_BYTES = 64 * 1024;
/** Estimated size ratio of JSON to binary, due to base64 and field names. */
const JSON_GROWTH = 1.4;
const PREFIX = /^\/v3(?:alpha|beta)?\//;

const HTTP_STATUS: Partial<Record<Code, number>> = {
  [CODE.CANCELLED]: 408,
  [CODE.INVALID_ARGUMENT]: 400,
  [CODE.DEADLINE_EXCEEDED]: 504,
  [CODE.NOT_FOUND]: 404,
  [CODE.ALREADY_EXISTS]: 409,
  [CODE.PERMISSION_DENIED]: 403,
  [CODE.RESOURCE_EXHAUSTED]: 429,
  [CODE.FAILED_PRECONDITION]: 412,
  [CODE.ABORTED]: 409,
  [CODE.OUT_OF_RANGE]: 400,
  [CODE.UNIMPLEMENTED]: 501,
  [CODE.UNAVAILABLE]: 503,
  [CODE.UNAUTHENTICATED]: 401,
};

export interface GatewayOptions {
  readonly service: Service;
  /** Returns the body of `/metrics` in the Prometheus text format. If absent, that path is not served. */
  readonly metrics?: (() => string) | undefined;
  /** The node's lifecycle state for health probes. Default: started. */
  readonly life?: NodeLife | undefined;
  /** Methods by gRPC path. */
  readonly methods: ReadonlyMap<string, Method>;
  /** Logs an internal error. */
  failed(error: unknown, requestId?: string): void;
}

export function gateway(options: GatewayOptions): HttpHandler {
  const { methods, life = NodeLife.of(options.service) } = options;
  return (request, answer) => {
    try {
      const page = pageOf(options, life, request);
      if (page !== undefined) return sendPage(options, answer, page);
      const method = PREFIX.test(request.path)
        ? methods.get(GATEWAY_PATHS[request.path.replace(PREFIX, '')] ?? '')
        : undefined;
      if (method === undefined) return answer.send(404, TEXT_TYPE, 'Not Found\n');
      if (request.method !== 'POST') return answer.send(405, TEXT_TYPE, 'Method Not Allowed\n');
      if (method.kind === 'unary') callUnary(options, method, request, answer);
      else callStream(options, method, request, answer);
    } catch (error) {
      fail(options, answer, error);
    }
  };
}

function sendPage(options: GatewayOptions, answer: HttpAnswer, page: MaybePromise<Page>): void {
  const send = ({ status, type, body }: Page): void => answer.send(status, type, body);
  if (page instanceof Promise) page.then(send).catch((error) => fail(options, answer, error));
  else send(page);
}

function pageOf(
  { service, metrics }: GatewayOptions,
  life: NodeLife,
  { method, path, query }: HttpRequest,
): MaybePromise<Page> | undefined {
  if (method !== 'GET' && method !== 'HEAD') return undefined;
  switch (path) {
    case '/version': {
      const versions = {
        etcdserver: ETCD_VERSION,
        etcdcluster: ETCD_VERSION,
        kvorum: service.status().version,
      };
      return { status: 200, type: JSON_TYPE, body: JSON.stringify(versions) };
    }
    case '/metrics':
      return metrics && { status: 200, type: PROMETHEUS_TYPE, body: metrics() };
    case '/health':
      return healthPage(service, query);
    default:
      return probePage(life, path, query);
  }
}

function callUnary(
  options: GatewayOptions,
  method: UnaryMethod,
  request: HttpRequest,
  answer: HttpAnswer,
): void {
  const message = messagesOf(method, request.body)[0] ?? fromJson(method.request, {});
  const sendMessage = (response: object): void => {
    if (response instanceof LongAnswer) {
      sendLong(options, method, response, answer);
      return;
    }
    try {
      answer.send(200, JSON_TYPE, bodyOf(method, response));
    } catch (error) {
      fail(options, answer, error);
    }
  };
  const context = new JsonContext(request);
  answer.onAborted(() => context.clientGone());
  answer.onGoingAway(() => context.closing());
  const result = method.handle(message, context);
  if (result instanceof Promise) result.then(sendMessage, (error) => fail(options, answer, error));
  else sendMessage(result);
}

function sendLong(
  options: GatewayOptions,
  method: UnaryMethod,
  response: LongAnswer,
  answer: HttpAnswer,
): void {
  const turnstile = new Turnstile();
  let over = false;
  answer.onRoom(() => turnstile.open());
  answer.onAborted(() => {
    over = true;
    turnstile.open();
  });
  const parts = answer.begin(200, JSON_TYPE);
  sendLongJson(parts, method.response, response, turnstile, () => over).catch((error) =>
    options.failed(error, answer.requestId),
  );
}

/**
 * Serializes a response. A large one goes straight into a buffer, because an intermediate object would triple
 * its memory.
 */
function bodyOf(method: UnaryMethod, response: object): string | Buffer {
  const sizeBytes = method.weigh?.(response) ?? 0;
  if (sizeBytes < LARGE_ANSWER_BYTES) return JSON.stringify(toJson(method.response, response));
  const out = new ByteOutput(sizeBytes * JSON_GROWTH);
  writeJson(out, method.response, response);
  return out.view();
}

function callStream(
  options: GatewayOptions,
  method: StreamMethod,
  request: HttpRequest,
  answer: HttpAnswer,
): void {
  const messages = messagesOf(method, request.body);
  const call = new JsonStreamCall(options, method, request, answer);
  call.begin(messages);
}

class JsonStreamCall implements StreamCall<object> {
  readonly context: CallContext;
  readonly #options: GatewayOptions;
  readonly #method: StreamMethod;
  readonly #answer: HttpAnswer;
  #parts: HttpParts | undefined;
  #handler: StreamHandler<GenericMessage> | undefined;
  #over = false;

  constructor(options: GatewayOptions, method: StreamMethod, request: HttpRequest, answer: HttpAnswer) {
    this.context = new JsonContext(request);
    this.#options = options;
    this.#method = method;
    this.#answer = answer;
  }

  get hasRoom(): boolean {
    return !this.#over && (this.#parts?.hasRoom ?? true);
  }

  begin(messages: readonly GenericMessage[]): void {
    this.#answer.onAborted(() => this.#letGo());
    this.#answer.onRoom(() => this.#handler?.roomAgain());
    this.#answer.onGoingAway(() => this.end(etcdError('Stopped')));
    const handler = this.#method.open(this);
    if (this.#over) {
      handler.over();
      return;
    }
    this.#handler = handler;
    try {
      for (const message of messages) if (!this.#over) handler.message(message);
      if (!this.#over) handler.clientEnded();
    } catch (error) {
      this.end(error);
    }
  }

  send(response: object): void {
    if (this.#over) return;
    this.#parts ??= this.#answer.begin(200, JSON_TYPE);
    this.#parts.part(`${JSON.stringify({ result: toJson(this.#method.response, response) })}\n`);
  }

  end(cause?: unknown): void {
    if (this.#over) return;
    if (cause === undefined) {
      this.#parts ??= this.#answer.begin(200, JSON_TYPE);
      this.#parts.end();
    } else if (this.#parts === undefined) {
      fail(this.#options, this.#answer, cause);
    } else {
      const { code, message } = grpcErrorOf(cause);
      const error = { grpc_code: code, http_code: HTTP_STATUS[code] ?? 500, message };
      this.#parts.part(`${JSON.stringify({ error })}\n`);
      this.#parts.end();
    }
    this.#letGo();
  }

  #letGo(): void {
    if (this.#over) return;
    this.#over = true;
    this.#handler?.over();
    this.#handler = undefined;
  }
}

/**
 * Parses a body that holds one JSON message, or one per line.
 * @throws KvError INVALID_ARGUMENT
 */
function messagesOf(method: Method, body: Buffer): GenericMessage[] {
  const text = body.toString('utf8').trim();
  if (text === '') return [];
  const values = parseJson(text) ?? text.split('\n').map((line) => parseJson(line));
  const list = Array.isArray(values) ? values : [values];
  if (list.length > MAX_REQUESTS) throw new KvError('INVALID_ARGUMENT', 'too many messages in one request');
  return list.map((value) => {
    if (value === undefined) throw new KvError('INVALID_ARGUMENT', 'the body is not JSON');
    return fromJson(method.request, value);
  });
}

/** Returns undefined if the text is not valid JSON. */
function parseJson(text: string): unknown {
  try {
    const value = parseExactJson(text);
    // Wrap an array, so that it is treated as a single message and rejected.
    return Array.isArray(value) ? [value] : value;
  } catch {
    // The caller reports the invalid JSON.
    return undefined;
  }
}

class JsonContext extends LazySignal implements CallContext {
  readonly timeoutMs = undefined;
  readonly reachedAt: string | undefined;
  readonly caller: Caller;
  readonly room: AnswerRoom | undefined;
  readonly request: RequestContext | undefined;
  readonly #request: HttpRequest;

  constructor(request: HttpRequest) {
    super();
    this.#request = request;
    this.reachedAt = request.reachedAt;
    this.caller = callerOf('json', request.remote);
    this.room = request.room;
    this.request = request.context;
  }

  metadata(name: string): string | undefined {
    return this.#request.header(name);
  }
}

function fail(options: GatewayOptions, answer: HttpAnswer, cause: unknown): void {
  const error = grpcErrorOf(cause);
  if (error.code === CODE.INTERNAL && error !== cause) options.failed(cause, answer.requestId);
  sendError(answer, error);
}

function sendError(answer: HttpAnswer, error: GrpcError): void {
  answer.send(HTTP_STATUS[error.code] ?? 500, JSON_TYPE, errorBody(error));
}

function errorBody({ code, message }: GrpcError): string {
  return JSON.stringify({ error: message, message, code });
}
