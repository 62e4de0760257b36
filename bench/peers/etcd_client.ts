/**
 * A minimal client for etcd's v3 API: hand-encoded unary Put and Range. A plain Range is linearizable.
 *
 * A gRPC message is `0 length:u32be bytes`. `grpc-status` is in the trailers, or in the headers if there is
 * no message. The protobuf fields used here:
 *     PutRequest    { key = 1, value = 2 }            PutResponse { header = 1 }
 *     RangeRequest  { key = 1, range_end = 2, limit = 3, revision = 4, count_only = 9 }
 *     RangeResponse { header = 1 { revision = 3 }, kvs = 2, count = 4 }
 *     KeyValue     { key = 1, create_revision = 2, mod_revision = 3, version = 4, value = 5, lease = 6 }
 */
import { GrpcConnection } from '../harness/grpc_connection.ts';

const PREFIX_BYTES = 5;
const CONTENDING = {
  lock: ['/v3lockpb.Lock/Lock', '/v3lockpb.Lock/Unlock'],
  election: ['/v3electionpb.Election/Campaign', '/v3electionpb.Election/Resign'],
} as const;

function varintLength(value: number): number {
  let length = 1;
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) length++;
  return length;
}

function writeVarint(target: Uint8Array, value: number, at: number): number {
  let rest = value;
  let offset = at;
  for (; rest >= 128; rest = Math.floor(rest / 128)) target[offset++] = (rest % 128) | 128;
  target[offset++] = rest;
  return offset;
}

/** Encodes a gRPC message whose length-delimited fields are numbered from 1. */
export function encodeMessage(fields: readonly Uint8Array[]): Buffer {
  let length = 0;
  for (const field of fields) length += 1 + varintLength(field.length) + field.length;
  const message = Buffer.allocUnsafe(PREFIX_BYTES + length);
  message[0] = 0;
  message.writeUInt32BE(length, 1);
  let at = PREFIX_BYTES;
  for (let i = 0; i < fields.length; i++) {
    const field = fields[i]!;
    message[at] = ((i + 1) << 3) | 2;
    at = writeVarint(message, field.length, at + 1);
    message.set(field, at);
    at += field.length;
  }
  return message;
}

/** Appends integer fields, given by their numbers, to an encoded gRPC message. */
function withIntegers(message: Buffer, fields: Readonly<Record<number, number>>): Buffer {
  const parts = Object.entries(fields).map(([number, value]) => {
    const field = Buffer.alloc(1 + varintLength(value), Number(number) << 3);
    writeVarint(field, value, 1);
    return field;
  });
  const longer = Buffer.concat([message, ...parts]);
  longer.writeUInt32BE(longer.length - PREFIX_BYTES, 1);
  return longer;
}

/** Returns the first length-delimited field with this field number, or undefined if there is none. */
export function findField(message: Buffer, number: number): Buffer | undefined {
  const field = findAny(message, number);
  return typeof field === 'number' ? undefined : field;
}

function findInteger(message: Buffer, number: number): number {
  const field = findAny(message, number);
  return typeof field === 'number' ? field : 0;
}

function findAny(message: Buffer, number: number): Buffer | number | undefined {
  let at = 0;
  const varint = (): number => {
    let value = 0;
    for (let factor = 1; ; factor *= 128) {
      const byte = message[at++];
      if (byte === undefined) throw new Error('etcd: message ends inside a number');
      value += (byte & 127) * factor;
      if (byte < 128) return value;
    }
  };
  while (at < message.length) {
    const tag = varint();
    const type = tag & 7;
    if (type === 0) {
      const value = varint();
      if (tag >>> 3 === number) return value;
    } else if (type === 2) {
      const length = varint();
      if (at + length > message.length) throw new Error('etcd: message ends inside a field');
      if (tag >>> 3 === number) return message.subarray(at, at + length);
      at += length;
    } else throw new Error(`etcd: field of type ${type}`);
  }
  return undefined;
}

interface RangeRequest {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly limit?: number;
  readonly revision?: number;
  readonly countOnly?: boolean;
}

export class EtcdClient {
  readonly #connections: readonly GrpcConnection[];
  #next = 0;

  private constructor(connections: readonly GrpcConnection[]) {
    this.#connections = connections;
  }

  /** Opens one connection per `http://host:port` URL. Requests use the connections round-robin. */
  static async connect(urls: readonly string[]): Promise<EtcdClient> {
    return new EtcdClient(await Promise.all(urls.map((url) => GrpcConnection.open(url))));
  }

  async put(key: Uint8Array, value: Uint8Array): Promise<void> {
    const response = unframeMessage(await this.#call('/etcdserverpb.KV/Put', encodeMessage([key, value])));
    if (findField(response, 1) === undefined) throw new Error('etcd: the answer to a put has no header');
  }

  /** Performs a linearizable read. Resolves to undefined if the key does not exist. */
  async get(key: Uint8Array): Promise<Buffer | undefined> {
    const found = findField(
      unframeMessage(await this.#call('/etcdserverpb.KV/Range', encodeMessage([key]))),
      2,
    );
    return found === undefined ? undefined : (findField(found, 5) ?? Buffer.alloc(0));
  }

  /** Reads a range, and returns only the revision and the count of its answer. */
  async range({
    start,
    end,
    limit = 0,
    revision = 0,
    countOnly,
  }: RangeRequest): Promise<{ revision: number; count: number }> {
    const request = withIntegers(encodeMessage([start, end]), {
      3: limit,
      4: revision,
      9: countOnly ? 1 : 0,
    });
    const response = unframeMessage(await this.#call('/etcdserverpb.KV/Range', request));
    return { revision: findInteger(findField(response, 1)!, 3), count: findInteger(response, 4) };
  }

  /**
   * Waits for a lock or a leadership, and returns the function that gives it up. Both requests are
   * `{ name = 1, lease = 2 }`, and field 2 of the response is field 1 of the request that ends it.
   */
  async acquire(kind: 'lock' | 'election', name: Uint8Array, lease: number): Promise<() => Promise<unknown>> {
    const [take, give] = CONTENDING[kind];
    const response = unframeMessage(
      await this.#call(take, withIntegers(encodeMessage([name]), { 2: lease })),
    );
    return () => this.#call(give, encodeMessage([findField(response, 2)!]));
  }

  #call(path: string, message: Buffer): Promise<Buffer> {
    return this.#connections[this.#next++ % this.#connections.length]!.call(path, message);
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.close();
  }
}

function unframeMessage(body: Buffer): Buffer {
  if (body.length < PREFIX_BYTES || body.length !== PREFIX_BYTES + body.readUInt32BE(1))
    throw new Error('etcd: the answer is not one whole message');
  return body.subarray(PREFIX_BYTES);
}
