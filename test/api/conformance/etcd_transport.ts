/** Transports for etcd messages: gRPC over `node:http2`, and JSON through the gateway. */
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { connect, type IncomingHttpHeaders } from 'node:http2';
import { GATEWAY_PATHS } from '../../../src/api/etcd/gateway.ts';
import { fromJson, toJson } from '../../../src/api/etcd/protobuf/json.ts';
import type { MessageType } from '../../../src/api/etcd/protobuf/message_type.ts';
import { ByteOutput } from '../../../src/api/http2/byte_output.ts';

/** An error response with its gRPC status and etcd message. */
export class EtcdStatusError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

export interface EtcdMethod<Q extends object, R extends object> {
  readonly path: string;
  readonly request: MessageType<Q>;
  readonly response: MessageType<R>;
}

export interface EtcdTransport {
  readonly name: string;
  /**
   * Sends one request and yields the responses until the caller stops iterating.
   * @throws EtcdStatusError
   */
  call<Q extends object, R extends object>(method: EtcdMethod<Q, R>, request: Q): AsyncIterable<R>;
  close(): Promise<void>;
}

/**
 * @param token The token from Authenticate. Required if authentication is enabled.
 * @param signal Breaks the connection.
 */
export function grpcTransport(address: string, token?: string, signal?: AbortSignal): EtcdTransport {
  // The streams of a broken session report its error.
  const session = connect(`http://${address}`, { maxSessionMemory: 1_000 }).on('error', () => undefined);
  signal?.addEventListener('abort', () => session.destroy());
  return {
    name: 'grpc',
    async *call(method, request) {
      const stream = session.request({
        ':method': 'POST',
        ':path': method.path,
        'content-type': 'application/grpc',
        te: 'trailers',
        ...(token !== undefined && { token }),
      });
      let trailers: IncomingHttpHeaders = {};
      stream.on('trailers', (headers) => {
        trailers = headers;
      });
      stream.on('response', (headers) => {
        if (headers['grpc-status'] !== undefined) trailers = headers;
      });
      stream.write(encodeFrame(method.request, request));
      if (!method.path.endsWith('/Watch')) stream.end();
      let rest: Buffer = Buffer.alloc(0);
      let [chunks, bytes] = [[] as Buffer[], 0];
      try {
        for await (const chunk of stream) {
          chunks.push(chunk);
          bytes += chunk.length;
          // Joining after every chunk takes quadratic time for a large message.
          if (rest.length >= 5 && rest.length + bytes < 5 + rest.readUInt32BE(1)) continue;
          rest = Buffer.concat([rest, ...chunks]);
          [chunks, bytes] = [[], 0];
          for (;;) {
            if (rest.length < 5 || rest.length < 5 + rest.readUInt32BE(1)) break;
            const end = 5 + rest.readUInt32BE(1);
            const answer = method.response.decode(rest.subarray(5, end));
            rest = rest.subarray(end);
            yield answer;
          }
        }
      } finally {
        stream.close();
      }
      const status = Number(trailers['grpc-status']);
      if (status !== 0)
        throw new EtcdStatusError(status, decodeURIComponent(String(trailers['grpc-message'])));
    },
    close: () =>
      new Promise((resolve) => (session.closed || session.destroyed ? resolve() : session.close(resolve))),
  };
}

export function encodeFrame<Q extends object>(type: MessageType<Q>, message: Q): Buffer {
  const out = new ByteOutput();
  type.encode(out, message);
  const frame = Buffer.alloc(5 + out.length);
  frame.writeUInt32BE(out.length, 1);
  out.buffer.copy(frame, 5, 0, out.length);
  return frame;
}

/** @param token See `grpcTransport`. */
export function jsonTransport(address: string, token?: string): EtcdTransport {
  const paths = new Map(Object.entries(GATEWAY_PATHS).map(([path, method]) => [method, path]));
  return {
    name: 'json',
    async *call(method, request) {
      const path = paths.get(method.path);
      const body = JSON.stringify(toJson(method.request, request));
      const [response, stop] = await post(`http://${address}/v3/${path}`, body, token);
      try {
        let text = '';
        for await (const chunk of response) {
          text += String(chunk);
          if (!chunk.includes('\n')) continue;
          for (let end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n')) {
            const line = text.slice(0, end);
            text = text.slice(end + 1);
            yield parseResponse(method, response.statusCode, line);
          }
        }
        if (text !== '') yield parseResponse(method, response.statusCode, text);
      } finally {
        stop();
      }
    },
    close: async () => undefined,
  };
}

function post(
  url: string,
  body: string,
  authorization: string | undefined,
): Promise<readonly [IncomingMessage, () => void]> {
  const headers = authorization === undefined ? {} : { authorization };
  return new Promise((resolve, reject) => {
    const request = httpRequest(url, { method: 'POST', headers }, (response) => {
      response.setEncoding('utf8');
      resolve([response, () => request.destroy()]);
    });
    request.on('error', reject);
    request.end(body);
  });
}

function parseResponse<R extends object>(
  { response }: EtcdMethod<object, R> | { readonly response: MessageType<R> },
  status: number | undefined,
  line: string,
): R {
  const parsed: {
    result?: unknown;
    code?: number;
    message?: string;
    error?: { message?: string; grpc_code?: number };
  } = JSON.parse(line);
  if (status !== 200) throw new EtcdStatusError(parsed.code ?? -1, parsed.message ?? line);
  if (typeof parsed.error === 'object')
    throw new EtcdStatusError(parsed.error.grpc_code ?? -1, parsed.error.message ?? line);
  return response.typed(fromJson(response, parsed.result ?? parsed));
}
