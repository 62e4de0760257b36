/**
 * A client for one server of the differential test. It sends gRPC requests over raw HTTP/2, tracks auth
 * tokens and watch streams, and returns the responses.
 *
 * Invariants:
 * - Only one request is in flight at a time.
 * - The client waits for a watch's creation and cancellation, but not for its events. `logs` holds those in
 *   arrival order.
 */
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type IncomingHttpHeaders,
} from 'node:http2';
import type { Method } from '../../../../src/api/etcd/method.ts';
import type { GenericMessage } from '../../../../src/api/etcd/protobuf/message_type.ts';
import { WireReader } from '../../../../src/api/etcd/protobuf/wire_reader.ts';
import { CODE } from '../../../../src/api/etcd/status.ts';
import { ByteOutput } from '../../../../src/api/http2/byte_output.ts';
import {
  type ApiRequest,
  type ApiResponse,
  Mapping,
  messageOf,
  type Plain,
  plainOf,
  UNSHIFTED_START_REVISION,
} from './asks.ts';
import { callJsonGateway, hasRoute } from './json_call.ts';

const PREFIX_BYTES = 5;
const RESPONSE_TIMEOUT_MS = 15_000;
const UNKNOWN_TOKEN = 'nobody-gave-this';

/** The recorded history of one watch. */
export interface WatchLog {
  readonly id: number;
  request: ApiRequest['message'];
  readonly events: Plain[];
  /** The run-relative revision of the newest event. */
  revision: number;
  canceled: Plain | undefined;
}

interface WatchStream {
  readonly stream: ClientHttp2Stream;
  /** Responses to create requests, in order. */
  readonly created: Plain[];
  readonly logs: WatchLog[];
  failed: string | undefined;
  fragment: boolean;
}

export class ServerClient {
  readonly name: string;
  mapping = new Mapping(UNSHIFTED_START_REVISION);
  readonly tokens = new Map<string, string>();
  /** One watch stream per user. */
  readonly watches = new Map<string, WatchStream>();
  readonly #url: string;
  readonly #session: ClientHttp2Session;
  readonly #methods: ReadonlyMap<string, Method>;
  #wake: () => void = () => undefined;
  #sessionError: string | undefined;

  constructor(name: string, url: string, methods: ReadonlyMap<string, Method>) {
    this.name = name;
    this.#url = url;
    this.#session = connect(url);
    this.#session.on('error', (error) => {
      this.#sessionError = error.message;
    });
    this.#session.on('close', () => {
      this.#sessionError = `${name} has closed the connection`;
    });
    this.#methods = methods;
  }

  async send({ call, message, as, needsLeader = false, json = false }: ApiRequest): Promise<ApiResponse> {
    if (call === 'Watch/Watch') return this.#watch(message, as ?? '', needsLeader);
    const method = this.#method(call);
    if (json && method.kind === 'unary' && hasRoute(call)) return this.#sendJson(method, call, message, as);
    const bytes = framed(method, messageOf(method.request, message, this.mapping));
    const { code, text, body } = await this.#call(call, bytes, as, needsLeader);
    if (code !== CODE.OK) return { code, text };
    const [first] = messagesIn(body);
    if (first === undefined) return { code: CODE.INTERNAL, text: 'an answer without a message' };
    const answer = method.response.decodeFrom(new WireReader(first), 0);
    this.#trackResponse(call, message, answer);
    return { message: plainOf(method.response, answer, this.mapping) };
  }

  async #sendJson(
    method: Method,
    call: string,
    asked: ApiRequest['message'],
    as: string | undefined,
  ): Promise<ApiResponse> {
    const message = messageOf(method.request, asked, this.mapping);
    const answer = await callJsonGateway(this.#url, call, method, message, this.#tokenOf(as));
    if ('text' in answer) return answer;
    this.#trackResponse(call, asked, answer.message);
    return { message: plainOf(method.response, answer.message, this.mapping) };
  }

  /**
   * Returns the server's response without mapping it.
   * @throws Error for a status other than OK
   */
  async raw(call: string, message: { readonly [name: string]: Plain }, as?: string): Promise<GenericMessage> {
    const method = this.#method(call);
    const bytes = framed(method, messageOf(method.request, message, this.mapping));
    const { code, text, body } = await this.#call(call, bytes, as);
    const [first] = messagesIn(body);
    if (code !== CODE.OK || first === undefined) throw new Error(`${this.name}: ${call}: ${code} ${text}`);
    return method.response.decodeFrom(new WireReader(first), 0);
  }

  log(as: string, id: number): WatchLog | undefined {
    return this.watches.get(as)?.logs.findLast((one) => one.id === id);
  }

  /** Starts a new run: closes all watches and resets the tokens and the mapping. */
  begin(revision: number): void {
    for (const { stream } of this.watches.values()) stream.close();
    this.watches.clear();
    this.tokens.clear();
    this.mapping = new Mapping(revision);
  }

  close(): void {
    this.#session.destroy();
  }

  #method(call: string): Method {
    const method = this.#methods.get(`/etcdserverpb.${call}`);
    if (method === undefined) throw new Error(`no method ${call}`);
    return method;
  }

  #trackResponse(call: string, asked: ApiRequest['message'], answer: GenericMessage): void {
    if (call === 'Auth/Authenticate') {
      const name = String(asked['name']);
      const before = this.tokens.get(name);
      if (before !== undefined) this.tokens.set(`${name}-before`, before);
      this.tokens.set(name, String(answer['token']));
    }
    if (call === 'Lease/LeaseGrant' && (asked['ID'] ?? 0) === 0)
      this.mapping.registerLease(answer['ID'] as bigint);
  }

  #tokenOf(as: string | undefined): string | undefined {
    return as === 'stranger' ? UNKNOWN_TOKEN : this.tokens.get(as ?? '');
  }

  #request(call: string, as: string | undefined, needsLeader: boolean): ClientHttp2Stream {
    const token = this.#tokenOf(as);
    return this.#session.request({
      ':method': 'POST',
      ':path': `/etcdserverpb.${call}`,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...(token !== undefined && { token }),
      ...(needsLeader && { hasleader: 'true' }),
    });
  }

  #call(call: string, bytes: Buffer, as: string | undefined, needsLeader = false) {
    if (this.#sessionError !== undefined) throw new Error(this.#sessionError);
    const stream = this.#request(call, as, needsLeader);
    return new Promise<{ code: number; text: string; body: Buffer }>((resolve) => {
      const parts: Buffer[] = [];
      let outcome: IncomingHttpHeaders = {};
      const end = (code: number, text: string): void => {
        clearTimeout(timer);
        resolve({ code, text, body: Buffer.concat(parts) });
      };
      const timer = setTimeout(() => {
        stream.close();
        end(CODE.DEADLINE_EXCEEDED, 'no answer in time');
      }, RESPONSE_TIMEOUT_MS);
      stream.on('response', (headers) => {
        if (headers['grpc-status'] !== undefined) outcome = headers;
      });
      stream.on('trailers', (trailers) => {
        outcome = trailers;
      });
      stream.on('data', (part: Buffer) => {
        parts.push(part);
      });
      stream.on('error', (error) => end(CODE.UNAVAILABLE, `the stream failed: ${error.message}`));
      stream.on('end', () =>
        end(Number(outcome['grpc-status'] ?? -1), decodeURIComponent(String(outcome['grpc-message'] ?? ''))),
      );
      stream.end(bytes);
    });
  }

  async #watch(message: ApiRequest['message'], as: string, needsLeader: boolean): Promise<ApiResponse> {
    const method = this.#method('Watch/Watch');
    let watch = this.watches.get(as);
    if (watch === undefined) {
      watch = this.#openWatches(method, as, needsLeader);
      this.watches.set(as, watch);
    }
    const open = watch;
    const { cancel_request: cancel } = message as { cancel_request?: { watch_id?: number } };
    const log = cancel === undefined ? undefined : this.log(as, cancel.watch_id ?? 0);
    const before = open.created.length;
    const logs = open.logs.length;
    // Servers do not respond to the cancellation of a nonexistent watch.
    if (cancel !== undefined && (log === undefined || log.canceled !== undefined))
      return { message: 'nothing' };
    open.stream.write(framed(method, messageOf(method.request, message, this.mapping)));
    const found = await this.until(() => {
      if (open.failed !== undefined) return `the stream failed: ${open.failed}`;
      return cancel === undefined ? open.created[before] : log?.canceled;
    }, RESPONSE_TIMEOUT_MS);
    const made = open.logs.at(-1);
    const { create_request: asked } = message as { create_request?: ApiRequest['message'] };
    if (asked !== undefined && made !== undefined && logs < open.logs.length) made.request = asked;
    return { message: found ?? 'no answer in time' };
  }

  /** Makes `until` re-evaluate its condition after an external change. */
  recheck(): void {
    this.#wake();
  }

  /** Calls `find` after each watch response until it returns a value. Returns undefined on timeout. */
  async until<T>(find: () => T | undefined, limitMs: number): Promise<T | undefined> {
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<true>((resolve) => {
      timer = setTimeout(resolve, limitMs, true);
    });
    try {
      for (;;) {
        const found = find();
        if (found !== undefined) return found;
        const news = new Promise<false>((resolve) => {
          this.#wake = () => resolve(false);
        });
        if (await Promise.race([late, news])) return find();
      }
    } finally {
      clearTimeout(timer);
    }
  }

  #openWatches(method: Method, as: string, needsLeader: boolean): WatchStream {
    const stream = this.#request('Watch/Watch', as, needsLeader);
    const watch: WatchStream = { stream, created: [], logs: [], failed: undefined, fragment: false };
    let rest = Buffer.alloc(0);
    stream.on('data', (part: Buffer) => {
      rest = Buffer.concat([rest, part]);
      for (const bytes of messagesIn(rest)) {
        rest = rest.subarray(PREFIX_BYTES + bytes.length);
        this.#received(watch, method, method.response.decodeFrom(new WireReader(bytes), 0));
      }
      this.#wake();
    });
    const ended = (headers: IncomingHttpHeaders): void => {
      const status = headers['grpc-status'];
      if (status !== undefined) watch.failed = `${status} ${headers['grpc-message'] ?? ''}`;
      this.#wake();
    };
    stream.on('response', ended);
    stream.on('trailers', ended);
    stream.on('error', (error) => {
      watch.failed ??= error.message;
      this.#wake();
    });
    return watch;
  }

  #received(watch: WatchStream, method: Method, message: GenericMessage): void {
    const shown = plainOf(method.response, message, this.mapping) as Record<string, Plain>;
    const id = Number(message['watch_id']);
    if (message['created'] === true) {
      watch.created.push(shown);
      if (message['canceled'] !== true)
        watch.logs.push({ id, request: {}, events: [], revision: 0, canceled: undefined });
      return;
    }
    const log = watch.logs.findLast((one) => one.id === id && one.canceled === undefined);
    if (log === undefined) {
      watch.failed = `an answer for watch ${id}, which is not there: ${JSON.stringify(shown)}`;
      return;
    }
    const events = message['events'] as { kv: { mod_revision: number } }[];
    if (events.length > 0) {
      const [first, last] = [events[0]!, events.at(-1)!].map(({ kv }) =>
        this.mapping.normalizeRevision(kv.mod_revision),
      );
      if (first! <= log.revision && !watch.fragment) log.events.push('a revision was split');
      log.revision = last!;
      const { revision } = message['header'] as { revision: number };
      if (this.mapping.normalizeRevision(revision) < last!) log.events.push('a header behind its events');
      log.events.push(...(shown['events'] as Plain[]));
    }
    watch.fragment = message['fragment'] === true;
    // Ignore the header: its revision is nondeterministic while writes are in flight.
    if (message['canceled'] === true) log.canceled = { ...shown, header: 'any', events: [] };
  }
}

function framed(method: Method, message: GenericMessage): Buffer {
  const out = new ByteOutput();
  method.request.encodeGeneric(out, message);
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(out.length, 1);
  return Buffer.concat([prefix, out.copyFrom(0)]);
}

/** Returns the complete gRPC messages at the start of `body`. */
function messagesIn(body: Buffer): Buffer[] {
  const messages: Buffer[] = [];
  for (let at = 0; at + PREFIX_BYTES <= body.length;) {
    const end = at + PREFIX_BYTES + body.readUInt32BE(at + 1);
    if (end > body.length) break;
    messages.push(body.subarray(at + PREFIX_BYTES, end));
    at = end;
  }
  return messages;
}
