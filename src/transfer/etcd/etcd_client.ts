/**
 * The few gRPC calls that an import makes to etcd.
 *
 *     frame := compressed:u8(0) length:u32 message              big-endian
 *
 * Invariants:
 * - Passwords and tokens appear in no message.
 * - A stream is read only as fast as its caller, and fails if its connection stops answering.
 */

import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2';
import type { SecureContextOptions } from 'node:tls';
import { AuthenticateRequest, AuthenticateResponse } from '../../api/etcd/messages/auth.ts';
import type { MessageType } from '../../api/etcd/protobuf/message_type.ts';
import { CODE } from '../../api/etcd/status.ts';
import { ByteOutput } from '../../api/http2/byte_output.ts';
import { type ErrorCode, KvError, messageOf } from '../../foundation/errors.ts';
import { fieldsOf } from '../../foundation/is_object.ts';

const FRAME_HEADER_BYTES = 5;
const MAX_MESSAGE_BYTES = 256 * 1024 * 1024;
const CONNECT_TIMEOUT_MS = 5_000;
const KEEP_ALIVE_MS = 15_000;
/** Counting millions of keys takes etcd seconds. */
const SILENCE_MS = 60_000;

const ERRORS: Readonly<Record<number, ErrorCode>> = {
  [CODE.UNAVAILABLE]: 'UNAVAILABLE',
  [CODE.DEADLINE_EXCEEDED]: 'UNAVAILABLE',
  [CODE.CANCELLED]: 'UNAVAILABLE',
};

interface EtcdAddress {
  /** HOST:PORT */
  readonly address: string;
  /** Undefined for a connection without TLS. */
  readonly tls: SecureContextOptions | undefined;
  readonly login: { readonly name: string; readonly password: string } | undefined;
}

/** A method's path below /etcdserverpb., and its messages. */
export type Method<Request extends object, Response extends object> = readonly [
  string,
  MessageType<Request>,
  MessageType<Response>,
];

const AUTHENTICATE = ['Auth/Authenticate', AuthenticateRequest, AuthenticateResponse] as const;

interface CallOptions {
  readonly signal: AbortSignal;
  /** For a watch: the request stays open, and silence is no failure. */
  readonly isEndless?: boolean;
}

export class EtcdClient {
  readonly #target: EtcdAddress;
  #session: ClientHttp2Session | undefined;
  #token = '';

  constructor(target: EtcdAddress) {
    this.#target = target;
  }

  /**
   * Call before each phase of the work, because tokens of etcd end after five idle minutes.
   * @throws KvError IMPORT_FAILED if etcd refuses the login; UNAVAILABLE
   */
  async logIn(signal: AbortSignal): Promise<void> {
    const { login } = this.#target;
    this.#token = '';
    if (login !== undefined) this.#token = (await this.call(AUTHENTICATE, login, signal)).token;
  }

  async call<Request extends object, Response extends object>(
    method: Method<Request, Response>,
    request: Partial<Request>,
    signal: AbortSignal,
  ): Promise<Response> {
    let only: Response | undefined;
    for await (const response of this.stream(method, request, { signal })) only = response;
    return only ?? Promise.reject(this.#failure('PROTOCOL', `no response to ${method[0]}`));
  }

  /** @throws KvError UNAVAILABLE, or IMPORT_FAILED with etcd's message; the signal's reason */
  async *stream<Request extends object, Response extends object>(
    [path, requestType, responseType]: Method<Request, Response>,
    request: Partial<Request>,
    { signal, isEndless = false }: CallOptions,
  ): AsyncGenerator<Response, void, void> {
    const out = new ByteOutput();
    out.u8(0);
    out.u32(0);
    requestType.encode(out, requestType.create(request));
    out.patchU32(1, out.length - FRAME_HEADER_BYTES);
    const status: IncomingHttpHeaders = {};
    const headers = {
      ':method': 'POST',
      ':path': `/etcdserverpb.${path}`,
      'content-type': 'application/grpc',
      te: 'trailers',
      // A member that is cut off from its cluster then fails a watch, instead of falling silent.
      hasleader: 'true',
      ...(this.#token !== '' && { token: this.#token }),
    };
    try {
      const stream = this.#connected().request(headers, { signal });
      for (const event of ['response', 'trailers']) stream.on(event, (got) => Object.assign(status, got));
      if (!isEndless) stream.setTimeout(SILENCE_MS, () => stream.destroy(new Error('no response')));
      stream[isEndless ? 'write' : 'end'](out.buffer.subarray(0, out.length));
      for await (const bytes of messagesOf(stream)) yield responseType.decode(bytes);
    } catch (error) {
      signal.throwIfAborted();
      throw this.#failure('UNAVAILABLE', messageOf(fieldsOf(error)['cause'] ?? error));
    }
    const code = Number(status['grpc-status'] ?? CODE.UNAVAILABLE);
    if (code === CODE.OK) return;
    const text = String(status['grpc-message'] ?? 'the connection ended without a gRPC response');
    const needsRoot = /user name is empty|permission denied/.test(text);
    const remedy = needsRoot ? ': name a user with the root role in --from-user' : '';
    throw this.#failure(ERRORS[code] ?? 'IMPORT_FAILED', `${text}${remedy}`);
  }

  close(): void {
    this.#session?.destroy();
  }

  #connected(): ClientHttp2Session {
    if (this.#session?.closed === false && !this.#session.destroyed) return this.#session;
    const { address, tls } = this.#target;
    const session = connect(`${tls ? 'https' : 'http'}://${address}`, { ...tls });
    session.setTimeout(CONNECT_TIMEOUT_MS, () => session.destroy(new Error('timed out connecting')));
    session.once('remoteSettings', () => session.setTimeout(0));
    session.once('connect', (_session, socket) => socket.setKeepAlive(true, KEEP_ALIVE_MS));
    session.on('error', () => {
      // Each open stream fails with this error too.
    });
    this.#session = session;
    return session;
  }

  #failure(code: ErrorCode, text: string): KvError {
    return new KvError(code, `etcd at ${this.#target.address}: ${text}`, { details: { reason: 'etcd' } });
  }
}

async function* messagesOf(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, void> {
  let pending: Buffer[] = [];
  let pendingBytes = 0;
  let neededBytes = FRAME_HEADER_BYTES;
  for await (const chunk of chunks) {
    pending.push(chunk);
    pendingBytes += chunk.length;
    if (pendingBytes < neededBytes) continue;
    let rest = Buffer.concat(pending);
    for (;;) {
      neededBytes = FRAME_HEADER_BYTES + (rest.length < FRAME_HEADER_BYTES ? 0 : rest.readUInt32BE(1));
      if (rest[0] || neededBytes > MAX_MESSAGE_BYTES) throw new Error('the response is not gRPC');
      if (rest.length < neededBytes) break;
      yield rest.subarray(FRAME_HEADER_BYTES, neededBytes);
      rest = rest.subarray(neededBytes);
    }
    [pending, pendingBytes] = [[rest], rest.length];
  }
}
