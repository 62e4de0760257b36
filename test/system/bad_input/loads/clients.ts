/**
 * Opens one connection of a load, through any API. Large answers are read and dropped, so that one process
 * can play thousands of clients. Every failure becomes an error whose text is `CODE: message`.
 */

import { once } from 'node:events';
import { Agent, request as httpRequest, type IncomingMessage } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { connect as connectNats } from '@nats-io/transport-node';
import { ETCD_ERRORS } from '../../../../src/api/etcd/etcd_errors.ts';
import { GATEWAY_PATHS } from '../../../../src/api/etcd/gateway.ts';
import { toJson } from '../../../../src/api/etcd/protobuf/json.ts';
import type { MessageType } from '../../../../src/api/etcd/protobuf/message_type.ts';
import { CODE } from '../../../../src/api/etcd/status.ts';
import { messageOf } from '../../../../src/foundation/errors.ts';
import { propertyOf } from '../../../../src/foundation/is_object.ts';
import { EtcdStatusError, grpcTransport } from '../../../api/conformance/etcd_transport.ts';
import { natsFetch } from '../../../api/conformance/nats_fetch.ts';
import { type Destination, onAbort, openStore, TIMEOUT_MS } from '../clients/store.ts';
import { ETCD_METHODS } from '../requests/etcd.ts';
import { urlOf } from '../requests/rest.ts';
import type { Api, Caller, EtcdClient, Fields, Recipe, RestClient } from './load.ts';

/** A longer answer is not parsed. */
const SMALL_ANSWER_BYTES = 64 * 1024;
const STALLED_AFTER_BYTES = 16_000;

const GATEWAY_PATH_OF = new Map(Object.entries(GATEWAY_PATHS).map(([path, method]) => [method, path]));

/** Opens a connection, and returns the function that makes the recipe's call on it. */
export async function open(
  api: Api,
  { store, etcd, rest }: Recipe,
  target: Destination,
): Promise<(caller: Caller) => Promise<unknown>> {
  switch (api) {
    case 'binary':
    case 'nats': {
      const client = await openStore(target, api === 'nats');
      return (caller) => store!(client, caller);
    }
    case 'grpc':
    case 'gateway': {
      const clientOf = api === 'grpc' ? openGrpc(target) : openGateway(target);
      return (caller) => etcd!(clientOf(caller), caller);
    }
    case 'rest':
    case 'restHttp2':
    case 'natsJson': {
      const clientOf = await { rest: openRest, restHttp2: openRestHttp2, natsJson: openNatsJson }[api](
        target,
      );
      return (caller) => rest!(clientOf(caller), caller);
    }
  }
}

export function describeError(error: unknown): string {
  if (!(error instanceof EtcdStatusError))
    return `${propertyOf(error, 'code') ?? 'ERROR'}: ${messageOf(error)}`;
  // A stream that is reset has no status.
  if (Number.isNaN(error.status)) return 'ECONNRESET: the stream ended without a status';
  const isOverloaded =
    error.status === CODE.RESOURCE_EXHAUSTED || error.message.includes(ETCD_ERRORS.RequestTooManyRequests[1]);
  const isCompacted = error.message.includes(ETCD_ERRORS.Compacted[1]);
  return `${isOverloaded ? 'OVERLOADED' : isCompacted ? 'COMPACTED' : `ETCD_${error.status}`}: ${error.message}`;
}

function etcdMethod(name: string) {
  const found = [...ETCD_METHODS].find(([path]) => path.endsWith(`.${name}`));
  if (found === undefined) throw new Error(`etcd has no method ${name}`);
  const [path, { kind, request, response }] = found;
  return { path, kind, request: request as MessageType<Fields>, response: response as MessageType<Fields> };
}

/** A watch that etcd's API refuses or ends is cancelled within its stream. */
function throwIfCancelled(message: unknown): void {
  if (propertyOf(message, 'canceled') !== true) return;
  const isCompacted = Number(propertyOf(message, 'compact_revision')) > 0;
  throw new EtcdStatusError(
    1,
    isCompacted ? ETCD_ERRORS.Compacted[1] : String(propertyOf(message, 'cancel_reason')),
  );
}

function openGrpc({ endpoint, token, signal }: Destination): (caller: Caller) => EtcdClient {
  const transport = grpcTransport(endpoint, token, signal);
  return (caller) => async (name, fields) => {
    const method = etcdMethod(name);
    let last: Fields = {};
    for await (last of transport.call(method, method.request.create(fields))) {
      throwIfCancelled(last);
      if (method.kind === 'stream') await caller.received();
    }
    return last;
  };
}

function openGateway(target: Destination): (caller: Caller) => EtcdClient {
  const send = openHttp(target);
  return (caller) => async (name, fields) => {
    const { path, request, kind } = etcdMethod(name);
    const body = JSON.stringify(toJson(request, request.create(fields)));
    const response = await send('POST', `/v3/${GATEWAY_PATH_OF.get(path)}`, body, target.token);
    return readAnswer(response, caller, kind === 'stream' && response.statusCode === 200, (text) => {
      const { result, code, message, error } = JSON.parse(text);
      // A connection is refused before the node knows its API.
      if (typeof code === 'string') throwIfProblem(text);
      if (response.statusCode !== 200) throw new EtcdStatusError(code, message);
      if (error !== undefined) throw new EtcdStatusError(error.grpc_code, error.message);
      throwIfCancelled(result);
    });
  };
}

const bearer = (token: string | undefined): string | undefined => token && `Bearer ${token}`;

/** An error of REST is a problem document, also as the last event of a watch. */
function throwIfProblem(text: string): void {
  const { code, detail } = JSON.parse(text);
  if (code !== undefined) throw Object.assign(new Error(detail), { code });
}

function openRest(target: Destination): (caller: Caller) => RestClient {
  const send = openHttp(target);
  return (caller) =>
    async (operationId, input = {}, authorization = bearer(target.token)) => {
      const response = await send(...urlOf(operationId, input), input.body, authorization);
      return readAnswer(
        response,
        caller,
        operationId === 'watch' && response.statusCode === 200,
        throwIfProblem,
      );
    };
}

function openRestHttp2({ endpoint, token, signal }: Destination): (caller: Caller) => RestClient {
  // The streams of a broken session report its error. A small window keeps unread answers on the node.
  const options = { maxSessionMemory: 1_000, settings: { initialWindowSize: STALLED_AFTER_BYTES } };
  const session = connectHttp2(`http://${endpoint}`, options).on('error', () => undefined);
  onAbort(signal, () => session.destroy());
  return (caller) =>
    async (operationId, input = {}, authorization = bearer(token)) => {
      const [method, path] = urlOf(operationId, input);
      const head = { ':method': method, ':path': path, accept: 'application/json', authorization };
      const stream = session.request(head, { endStream: false }).on('error', () => undefined);
      stream.end(input.body);
      const [headers] = await Promise.race([once(stream, 'response'), once(stream, 'close')]);
      if (headers === undefined) throw Object.assign(new Error('no response'), { code: 'ECONNRESET' });
      return readAnswer(
        stream,
        caller,
        operationId === 'watch' && headers[':status'] === 200,
        throwIfProblem,
      );
    };
}

async function openNatsJson({ nats, token, signal }: Destination): Promise<(caller: Caller) => RestClient> {
  const connection = await connectNats({ servers: [nats], timeout: TIMEOUT_MS });
  onAbort(signal, () => connection.close());
  const send = natsFetch(connection, TIMEOUT_MS);
  return (caller) =>
    async (operationId, input = {}, authorization = bearer(token)) => {
      const [method, url] = urlOf(operationId, input);
      const { body, ok } = await send(`http://nats${url}`, {
        method,
        headers: authorization === undefined ? {} : { authorization },
        ...(input.body !== undefined && { body: String(input.body) }),
      });
      return readAnswer(body!, caller, operationId === 'watch' && ok, throwIfProblem);
    };
}

function openHttp({ endpoint, signal }: Destination) {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  onAbort(signal, () => agent.destroy());
  return (method: string, path: string, body?: string | Uint8Array, authorization?: string) =>
    new Promise<IncomingMessage>((resolve, reject) => {
      signal.throwIfAborted();
      const headers = { accept: 'application/json', ...(authorization !== undefined && { authorization }) };
      httpRequest(`http://${endpoint}${path}`, { method, agent, headers }, resolve)
        .on('error', reject)
        .end(body);
    });
}

/** @param check Throws if a small JSON answer, or a small message of a stream, is an error. */
async function readAnswer(
  body: AsyncIterable<Uint8Array>,
  caller: Caller,
  isStream: boolean,
  check: (json: string) => void,
): Promise<Fields> {
  let [bytes, text] = [0, ''];
  for await (const chunk of body) {
    bytes += chunk.length;
    if (isStream) {
      const small = chunk.length < 1_000 ? Buffer.from(chunk).toString() : '';
      const message = /^(?:data: )?(\{"(?:result":\{"header|error|type|title|code)".*\})\n/m.exec(small)?.[1];
      if (message !== undefined) check(message);
    } else if (bytes <= SMALL_ANSWER_BYTES) text += Buffer.from(chunk).toString();
    if (isStream || (caller.load.stalls && bytes >= STALLED_AFTER_BYTES)) await caller.received();
  }
  if (bytes > SMALL_ANSWER_BYTES || !text.startsWith('{')) return {};
  check(text);
  return JSON.parse(text);
}
