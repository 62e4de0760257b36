/**
 * Unary gRPC calls over one HTTP/2 connection, for the load generator.
 *
 * `node:http2` spends more processor time on a call than a Kvorum node does, and the load generator shares
 * its cores with the servers. This client writes frames directly and sends all calls of a turn in one write.
 *
 * Limits: a request fits into one frame; responses use neither padding nor CONTINUATION frames.
 */

import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { ByteOutput } from '../../src/api/http2/byte_output.ts';
import {
  beginFrame,
  DEFAULT_WINDOW,
  endFrame,
  FLAG,
  FRAME,
  FrameReader,
  PREFACE,
  readU32,
  SETTING,
  writePing,
  writeSettings,
  writeSettingsAck,
  writeWindowUpdate,
} from '../../src/api/http2/frames.ts';
import { HeaderDecoder } from '../../src/api/http2/hpack.ts';
import { PendingMap } from '../../src/foundation/maps/pending_map.ts';

const WINDOW_BYTES = 16 * 1024 * 1024;
const HPACK = { indexed: 0x80, addToTable: 0x40, firstDynamicIndex: 62, post: 3, http: 6 } as const;

interface Call {
  readonly path: string;
  readonly message: Buffer;
  readonly resolve: (body: Buffer) => void;
  readonly reject: (error: Error) => void;
  body: Buffer | undefined;
}

export class GrpcConnection {
  readonly #socket: Socket;
  readonly #authority: string;
  readonly #out = new ByteOutput();
  readonly #frames = new FrameReader();
  readonly #headers = new HeaderDecoder({ maxTableBytes: 4096, maxListBytes: 16_384 });
  /** Header values in the server's HPACK table, newest first. */
  readonly #indexed: string[] = [];
  readonly #inFlight = new PendingMap<number, Call>();
  readonly #queued: Call[] = [];
  #nextStreamId = 1;
  #sendWindowBytes = DEFAULT_WINDOW;
  #receivedBytes = 0;
  #scheduled = false;

  private constructor(socket: Socket, authority: string) {
    this.#socket = socket;
    this.#authority = authority;
    socket.on('data', (chunk: Buffer) => this.#receive(chunk));
    socket.on('error', (error) => this.#failAll(error));
    socket.on('close', () => this.#failAll(new Error('etcd: the connection closed')));
    this.#out.bytes(PREFACE);
    writeSettings(this.#out, [[SETTING.INITIAL_WINDOW_SIZE, WINDOW_BYTES]]);
    writeWindowUpdate(this.#out, 0, WINDOW_BYTES);
    this.#schedule();
  }

  static async open(url: string): Promise<GrpcConnection> {
    const { hostname, host, port } = new URL(url);
    const socket = connect({ host: hostname, port: Number(port), noDelay: true });
    await once(socket, 'connect');
    return new GrpcConnection(socket, host);
  }

  /** Resolves with the response body. Rejects unless `grpc-status` is 0. */
  call(path: string, message: Buffer): Promise<Buffer> {
    if (this.#socket.destroyed) return Promise.reject(new Error('etcd: the connection closed'));
    return new Promise((resolve, reject) => {
      this.#queued.push({ path, message, resolve, reject, body: undefined });
      this.#schedule();
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(this.#flush);
  }

  readonly #flush = (): void => {
    this.#scheduled = false;
    let sent = 0;
    for (const call of this.#queued) {
      if (call.message.length > this.#sendWindowBytes) break;
      this.#writeRequest(call);
      sent++;
    }
    this.#queued.splice(0, sent);
    if (this.#out.length === 0 || this.#socket.destroyed) return;
    this.#socket.write(this.#out.view());
    if (this.#socket.writableLength === 0) this.#out.reset();
    else this.#out.renew();
  };

  #writeRequest(call: Call): void {
    const out = this.#out;
    const streamId = this.#nextStreamId;
    this.#nextStreamId += 2;
    this.#inFlight.set(streamId, call);
    const headers = beginFrame(out, FRAME.HEADERS, FLAG.END_HEADERS, streamId);
    out.u8(HPACK.indexed | HPACK.post);
    out.u8(HPACK.indexed | HPACK.http);
    this.#writeHeader(':authority', this.#authority);
    this.#writeHeader(':path', call.path);
    this.#writeHeader('content-type', 'application/grpc');
    this.#writeHeader('te', 'trailers');
    endFrame(out, headers);
    const data = beginFrame(out, FRAME.DATA, FLAG.END_STREAM, streamId);
    out.bytes(call.message);
    endFrame(out, data);
    this.#sendWindowBytes -= call.message.length;
  }

  #writeHeader(name: string, value: string): void {
    const index = this.#indexed.indexOf(value);
    if (index >= 0) return this.#out.u8(HPACK.indexed | (HPACK.firstDynamicIndex + index));
    this.#indexed.unshift(value);
    this.#out.u8(HPACK.addToTable);
    this.#out.text(name);
    this.#out.text(value);
  }

  #receive(chunk: Buffer): void {
    this.#frames.push(chunk);
    while (this.#frames.next()) this.#handleFrame(this.#frames);
    if (this.#receivedBytes > WINDOW_BYTES / 2) {
      writeWindowUpdate(this.#out, 0, this.#receivedBytes);
      this.#receivedBytes = 0;
    }
    this.#schedule();
  }

  #handleFrame({ type, flags, streamId, payload }: FrameReader): void {
    const call = this.#inFlight.get(streamId);
    switch (type) {
      case FRAME.DATA:
        this.#receivedBytes += payload.length;
        if (call !== undefined)
          call.body = call.body === undefined ? payload : Buffer.concat([call.body, payload]);
        return;
      case FRAME.HEADERS: {
        const headers = this.#headers.decode(payload) ?? [];
        if (call === undefined || (flags & FLAG.END_STREAM) === 0) return;
        this.#inFlight.delete(streamId);
        const status = headerValue(headers, 'grpc-status');
        if (status === '0') return call.resolve(call.body ?? Buffer.alloc(0));
        return call.reject(new Error(`etcd: status ${status}: ${headerValue(headers, 'grpc-message')}`));
      }
      case FRAME.RST_STREAM:
        this.#inFlight.delete(streamId);
        return call?.reject(new Error(`etcd: the stream was reset with code ${readU32(payload, 0)}`));
      case FRAME.WINDOW_UPDATE:
        if (streamId === 0) this.#sendWindowBytes += readU32(payload, 0);
        return;
      case FRAME.SETTINGS:
        if ((flags & FLAG.ACK) === 0) writeSettingsAck(this.#out);
        return;
      case FRAME.PING:
        if ((flags & FLAG.ACK) === 0) writePing(this.#out, FLAG.ACK, payload);
    }
  }

  #failAll(error: Error): void {
    for (const call of [...this.#inFlight.values(), ...this.#queued.splice(0)]) call.reject(error);
    this.#inFlight.clear();
  }
}

function headerValue(headers: readonly string[], name: string): string | undefined {
  const at = headers.indexOf(name);
  return at < 0 ? undefined : headers[at + 1];
}
