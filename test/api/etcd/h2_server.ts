/** A bare HTTP/2 test server that passes each request to `answer`, and a client that sends raw frames. */

import { connect, type Socket } from 'node:net';
import { ClientHeap } from '../../../src/api/admission/connection_gate.ts';
import { Http2Connection, type Http2Options } from '../../../src/api/http2/connection.ts';
import type { RequestHead } from '../../../src/api/http2/request_head.ts';
import type { Http2Stream } from '../../../src/api/http2/stream.ts';
import { ResponseBudget } from '../../../src/api/response_budget.ts';
import type { ByteStream } from '../../../src/foundation/streams/byte_stream.ts';
import { listenTcp } from '../../../src/foundation/streams/net_streams.ts';
import { testPorts } from '../../support/virtual_time.ts';

export interface TestRequest {
  readonly stream: Http2Stream;
  readonly head: RequestHead;
  body: Buffer;
  aborted: boolean;
}

export interface H2Server {
  readonly port: number;
  readonly connections: Set<Http2Connection>;
  readonly requests: TestRequest[];
  /** The close reason of each closed connection. */
  readonly closed: string[];
  /** The limits that clients hit. */
  readonly met: string[];
  close(): Promise<void>;
}

export const TEST_LIMITS: Http2Options['limits'] = {
  maxStreams: 100,
  maxQueuedBytes: 1024 * 1024,
  idleTimeoutMs: 60_000,
  handshakeTimeoutMs: 5_000,
  requestTimeoutMs: 60_000,
};

export interface H2ServerOptions {
  readonly limits?: Partial<Http2Options['limits']>;
  readonly ports?: Http2Options['ports'];
  /** Called when a request is fully received. The default echoes the body. */
  readonly answer?: (request: TestRequest) => void;
  /** Called when a request begins. */
  readonly begin?: (request: TestRequest) => void;
  readonly spaceAgain?: (request: TestRequest) => void;
}

export function respond(stream: Http2Stream, body: Uint8Array | undefined): void {
  stream.headers(200, ['content-type', 'text/plain'], body === undefined);
  if (body === undefined) return;
  const start = stream.beginData();
  stream.out.bytes(body);
  stream.endData(start, true);
}

export async function startH2Server(options: H2ServerOptions = {}): Promise<H2Server> {
  const { ports = testPorts } = options;
  const answers = new ResponseBudget({ limitBytes: 64 * 1024 * 1024, ports });
  const connections = new Set<Http2Connection>();
  const requests: TestRequest[] = [];
  const closed: string[] = [];
  const met: string[] = [];
  const answer = options.answer ?? (({ stream, body }) => respond(stream, body));
  const accept = (socket: ByteStream): void => {
    const heap = new ClientHeap();
    socket.on('close', () => heap.close());
    const connection = new Http2Connection(socket, {
      heap,
      limits: { ...TEST_LIMITS, ...options.limits },
      ports,
      responseBudget: answers.connect(undefined, (reason) => connection.closeStuck(reason)),
      request(stream, head, end) {
        const request: TestRequest = { stream, head, body: Buffer.alloc(0), aborted: false };
        requests.push(request);
        options.begin?.(request);
        if (end) {
          answer(request);
          return undefined;
        }
        return {
          data(bytes, last) {
            request.body = Buffer.concat([request.body, bytes]);
            if (last) answer(request);
          },
          aborted() {
            request.aborted = true;
          },
          onDrain: () => options.spaceAgain?.(request),
          goingAway: () => undefined,
        };
      },
      onLimitHit: (bound) => void met.push(bound),
      onError(error) {
        throw error;
      },
      closed(gone, reason) {
        connections.delete(gone);
        closed.push(reason);
      },
    });
    connections.add(connection);
    socket.on('data', (chunk) => connection.receive(chunk));
    socket.on('drain', () => connection.drained());
    socket.on('error', () => connection.destroy('error'));
    socket.on('end', () => connection.destroy('the client closed the connection'));
    socket.on('close', () => connection.destroy('the connection was lost'));
  };
  const listener = await listenTcp('127.0.0.1:0', {
    accept,
    failed: (error) => {
      throw error;
    },
  });
  return {
    port: Number(listener.address.split(':')[1]),
    connections,
    requests,
    closed,
    met,
    async close() {
      for (const connection of [...connections]) connection.destroy('the test is over');
      await listener.close();
    },
  };
}

/** A received HTTP/2 frame. */
export interface RawFrame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  readonly payload: Buffer;
}

/** A client that sends raw bytes and records the frames it receives. */
export class RawClient {
  readonly frames: RawFrame[] = [];
  ended = false;
  readonly socket: Socket;
  #unparsed: Buffer = Buffer.alloc(0);
  #wake: (() => void) | undefined;

  constructor(port: number) {
    this.socket = connect(port, '127.0.0.1');
    this.socket.on('data', (chunk: Buffer) => {
      this.#unparsed = Buffer.concat([this.#unparsed, chunk]);
      this.#parseFrames();
      this.#wake?.();
    });
    this.socket.on('close', () => {
      this.ended = true;
      this.#wake?.();
    });
    this.socket.on('error', () => undefined);
  }

  /** Waits until `found` returns a value. Returns undefined if the connection closes first. */
  async until<T>(found: () => T | undefined): Promise<T | undefined> {
    for (;;) {
      const result = found();
      if (result !== undefined || this.ended) return result;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  frame(type: number, streamId?: number): Promise<RawFrame | undefined> {
    return this.until(() =>
      this.frames.find(
        (frame) => frame.type === type && (streamId === undefined || frame.streamId === streamId),
      ),
    );
  }

  /** Waits for the connection to close and returns the error code of its GOAWAY frame. */
  async goAwayReason(): Promise<number | undefined> {
    const frame = await this.frame(7);
    await this.until(() => (this.ended ? true : undefined));
    return frame?.payload.readUInt32BE(4);
  }

  async resetReason(streamId: number): Promise<number | undefined> {
    return (await this.frame(3, streamId))?.payload.readUInt32BE(0);
  }

  send(...parts: readonly Uint8Array[]): this {
    this.socket.write(Buffer.concat(parts));
    return this;
  }

  close(): void {
    this.socket.destroy();
  }

  #parseFrames(): void {
    while (this.#unparsed.length >= 9) {
      const end = 9 + this.#unparsed.readUIntBE(0, 3);
      if (this.#unparsed.length < end) return;
      this.frames.push({
        type: this.#unparsed[3]!,
        flags: this.#unparsed[4]!,
        streamId: this.#unparsed.readUInt32BE(5),
        payload: this.#unparsed.subarray(9, end),
      });
      this.#unparsed = this.#unparsed.subarray(end);
    }
  }
}

export function rawFrame(
  type: number,
  flags: number,
  streamId: number,
  payload: Uint8Array = Buffer.alloc(0),
): Buffer {
  const head = Buffer.alloc(9);
  head.writeUIntBE(payload.length, 0, 3);
  head[3] = type;
  head[4] = flags;
  head.writeUInt32BE(streamId, 5);
  return Buffer.concat([head, payload]);
}

export const rawPreface = Buffer.concat([
  Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n', 'latin1'),
  rawFrame(4, 0, 0),
]);

/** Encodes header fields as HPACK literals. */
export function literalBlock(fields: readonly (readonly [string, string])[]): Buffer {
  const parts: Uint8Array[] = [];
  for (const [name, value] of fields) {
    parts.push(Uint8Array.of(0));
    for (const text of [name, value]) {
      const bytes = Buffer.from(text, 'latin1');
      const size = bytes.length < 127 ? [bytes.length] : [127, ...varint(bytes.length - 127)];
      parts.push(Uint8Array.from(size), bytes);
    }
  }
  return Buffer.concat(parts);
}

function varint(value: number): number[] {
  const bytes: number[] = [];
  let rest = value;
  for (; rest >= 128; rest >>>= 7) bytes.push((rest & 127) | 128);
  bytes.push(rest);
  return bytes;
}

export const REQUEST_FIELDS = [
  [':method', 'POST'],
  [':scheme', 'http'],
  [':path', '/x'],
  [':authority', 'a'],
] as const;

export function u32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}
