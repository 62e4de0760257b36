/**
 * Sends generated requests over each protocol, as raw bytes wherever a library would refuse them. A sender
 * returns what came back, and hangs up on a request that is still waiting.
 */
import { gzipSync } from 'node:zlib';
import { GATEWAY_PATHS } from '../../../../src/api/etcd/gateway.ts';
import { fromJson } from '../../../../src/api/etcd/protobuf/json.ts';
import { ByteOutput } from '../../../../src/api/http2/byte_output.ts';
import { OPCODE_BY_CALL } from '../../../../src/api/nats/call.ts';
import { ROUTE_BY_CALL } from '../../../../src/api/nats/json_calls.ts';
import { ROUTES } from '../../../../src/api/rest/routes.ts';
import { ByteReader } from '../../../../src/wire/bytes/varint.ts';
import { CREDENTIALS } from '../../../../src/wire/client/call_layouts.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { decodeError } from '../../../../src/wire/error_codec.ts';
import { literalBlock, rawFrame, rawPreface, u32 } from '../../../api/etcd/h2_server.ts';
import { frame, helloFrame } from '../../../api/raw_client.ts';
import { RawConnection } from '../clients/connection.ts';
import { grpcMessage, requestFrames } from '../clients/http2.ts';
import { SUBJECTS } from '../clients/nats.ts';
import { hello } from '../clients/peer_bytes.ts';
import { binaryPayload, KEY_OPCODES } from '../requests/binary.ts';
import { ETCD_METHODS, etcdMessage, protobufFlood } from '../requests/etcd.ts';
import { type Inputs, MIB, PREFIX, repeated } from '../requests/inputs.ts';
import { jsonBytes, jsonFlood, routeBody, routeParameters } from '../requests/rest.ts';

export interface Addresses {
  readonly clients: string;
  readonly peers: string;
  readonly nats: string;
  readonly cluster: bigint;
  /** Of a user with rights on `PREFIX` alone, who therefore cannot change the members or make a node dial. */
  readonly token: string;
}

type Fields = [string, string][];
interface HttpMessage {
  readonly method: string;
  readonly path: string;
  readonly fields: Fields;
  readonly body: Buffer;
}
/** Bytes to send, and what the responses so far must contain before the next step. */
type Step = readonly [bytes: Uint8Array, until?: RegExp];

export const NATS_PAYLOAD_BYTES = 8 * MIB;
const OPCODES = Object.values(OPCODE);
// biome-ignore lint/suspicious/noControlCharactersInRegex: a RESULT frame for request 1
const LOGIN_RESULT = /\x81\x01\0\0\0/;
/** Length, opcode and request id. */
const FRAME_HEAD_BYTES = 9;
const KEPT_BYTES = 256 * 1024;

export const PROTOCOLS: Readonly<Record<string, (inputs: Inputs, to: Addresses) => Promise<string>>> = {
  async kvorum(inputs, to) {
    const greeting = helloFrame({ maxFrameBytes: inputs.pick([1_024, 32 * MIB]) });
    const login = frame(OPCODE.AUTHENTICATE, 1, (out) =>
      CREDENTIALS.write(out.varint(0), { token: to.token }),
    );
    const requests: Uint8Array[] = [];
    while (requests.length < (inputs.isFlood ? 1 : 8)) {
      const opcode = inputs.pick(inputs.chance(0.6) ? KEY_OPCODES : OPCODES);
      const payload = await binaryPayload(inputs, opcode, 16 * MIB);
      requests.push(frame(opcode, 2 + inputs.below(8), (out) => void out.raw(payload)));
    }
    const all = inputs.mutateBytes(Buffer.concat(requests), 0.05);
    return exchange(inputs, to.clients, [
      [inputs.mutateBytes(greeting, 0.03)],
      ...(isStranger(inputs) ? [] : [[login, LOGIN_RESULT] as const]),
      [repeated(all, all.length * copies(inputs, all.length))],
    ]).then(errorsAsJson);
  },
  rest: (inputs, to) => overHttp(inputs, to, restMessage(inputs, to)),
  gateway(inputs, to) {
    const [path, name] = inputs.chance(0.3)
      ? ['kv/txn', GATEWAY_PATHS['kv/txn']!]
      : inputs.pick(Object.entries(GATEWAY_PATHS));
    const body = inputs.isFlood
      ? jsonFlood(inputs, 'success', 32 * MIB)
      : jsonBytes(inputs, etcdMessage(inputs, ETCD_METHODS.get(name)!.request));
    return overHttp(inputs, to, {
      method: 'POST',
      path: `/v3/${path}`,
      fields: commonFields(inputs, to),
      body,
    });
  },
  grpc(inputs, to) {
    const path = inputs.chance(0.3) ? '/etcdserverpb.KV/Txn' : inputs.pick([...ETCD_METHODS.keys()]);
    const { request, kind } = ETCD_METHODS.get(path)!;
    const gzip = inputs.chance(0.2);
    const message = (): Buffer => {
      const out = new ByteOutput();
      if (!inputs.isFlood) request.encodeGeneric(out, fromJson(request, etcdMessage(inputs, request)));
      const plain = inputs.isFlood
        ? protobufFlood(inputs, inputs.pick([150_000, 16 * MIB]))
        : inputs.mutateBytes(out.view());
      return gzip ? grpcMessage(gzipSync(plain, { level: 3 }), 1) : grpcMessage(plain);
    };
    const first = message();
    const body =
      kind === 'unary'
        ? first
        : repeated(first, first.length * (inputs.isFlood && first.length < 2_000 ? 500 : 2));
    const fields: Fields = [['content-type', 'application/grpc'], ...commonFields(inputs, to)];
    if (gzip) fields.push(['grpc-encoding', 'gzip']);
    fields.push(['grpc-timeout', inputs.pick(['50m', '50m', '1S', '1n', inputs.text().slice(0, 20)])]);
    return overHttp2(inputs, to, { method: 'POST', path, fields, body: inputs.mutateBytes(body, 0.03) });
  },
  async nats(inputs, to) {
    const fields = commonFields(inputs, to);
    const maxBytes = NATS_PAYLOAD_BYTES - 200_000;
    let [subject, body] = [
      SUBJECTS.stream(1),
      inputs.mutateBytes(Buffer.alloc(inputs.below(20), inputs.below(4)), 0.7),
    ];
    if (inputs.chance(0.45)) {
      const [name, opcode] = inputs.chance(0.4)
        ? (['write', OPCODE.WRITE] as const)
        : inputs.pick([...OPCODE_BY_CALL]);
      [subject, body] = [SUBJECTS.call(name), await binaryPayload(inputs, opcode, maxBytes)];
    } else if (inputs.chance(0.9)) {
      const [name, route] = inputs.chance(0.3)
        ? (['txn', ROUTE_BY_CALL.get('txn')!] as const)
        : inputs.pick([...ROUTE_BY_CALL]);
      const parameters = [
        ...routeParameters(inputs, route, 'path'),
        ...routeParameters(inputs, route, 'query'),
      ];
      if (route.bytes !== undefined)
        parameters.push(['value', inputs.text()], ['valueEncoding', inputs.pick(['utf8', inputs.text()])]);
      fields.push(['Content-Type', 'application/json'], ...routeParameters(inputs, route, 'header'));
      subject = SUBJECTS.call(inputs.chance(0.05) ? 'watch' : name);
      body =
        route.body !== undefined || inputs.isFlood
          ? routeBody(inputs, route, maxBytes)
          : jsonBytes(inputs, Object.fromEntries(parameters));
    }
    const head = inputs
      .mutateBytes(Buffer.from(`NATS/1.0\r\n${fieldLines(fields)}\r\n`), 0.1)
      .subarray(0, 150_000);
    const payload = body.subarray(0, maxBytes);
    const inbox = `_INBOX.${inputs.below(2 ** 30)}${inputs.chance(0.02) ? 'x'.repeat(3_900 + inputs.below(150)) : ''}`;
    const lines = `CONNECT {"headers":true,"verbose":false}\r\nSUB ${inbox} 1\r\nHPUB ${subject} ${inbox} ${head.length} ${head.length + payload.length}\r\n`;
    return exchange(inputs, to.nats, [
      [Buffer.concat([Buffer.from(lines), head, payload, Buffer.from('\r\n')]), /MSG _INBOX/],
    ]);
  },
  /** The handshake only: without TLS, whoever completes it is a member, and Raft trusts its members. */
  peers(inputs, to) {
    const greeting = {
      version: inputs.below(3),
      from: 2 + (inputs.number() % 1_000),
      // A hello for a later member shows the node that its directory is an old copy, which stops it.
      to: 1,
      more: Buffer.from(inputs.text()),
    };
    const bytes = inputs.chance(0.5)
      ? hello(to.cluster, greeting)
      : inputs.mutateBytes(hello(to.cluster, { magic: Buffer.from('none') }), 0.7);
    return exchange(inputs, to.peers, [[bytes]]);
  },
};

const isStranger = (inputs: Inputs): boolean => inputs.chance(0.2);
const fieldLines = (fields: Fields): string =>
  fields.map(([name, value]) => `${name}: ${value}\r\n`).join('');

function commonFields(inputs: Inputs, { token }: Addresses): Fields {
  const names = [
    'traceparent',
    'tracestate',
    'x-request-id',
    'idempotency-key',
    'accept',
    'origin',
    'hasleader',
    'token',
    'expect',
    'if-match',
  ];
  const credentials = inputs.chance(0.95)
    ? token
    : inputs.mutateBytes(Buffer.from(token), 0.7).toString('latin1').slice(0, 5_000);
  return [
    ...(isStranger(inputs) ? [] : [['authorization', `Bearer ${credentials}`] as [string, string]]),
    ...names
      .filter(() => inputs.chance(0.02))
      .map((name): [string, string] => [name, inputs.text().slice(0, 5_000)]),
  ];
}

function restMessage(inputs: Inputs, to: Addresses): HttpMessage {
  const route = inputs.pick(
    inputs.chance(0.3) ? ROUTES.filter(({ path }) => /txn|batch/.test(path)) : ROUTES,
  );
  const encode = (text: string): string =>
    inputs.chance(0.95) ? encodeURIComponent(text.slice(0, 70_000).toWellFormed()) : text;
  const inPath = new Map(routeParameters(inputs, route, 'path'));
  const query = routeParameters(inputs, route, 'query').map(([name, value]) => `${name}=${encode(value)}`);
  if (route.path.includes('watch') && inputs.chance(0.7)) query.push(`prefix=${PREFIX}`);
  // A logout would end the token that all later requests need.
  const caller = route.operationId === 'logout' ? { ...to, token: 'ended' } : to;
  return {
    method: inputs.chance(0.95)
      ? route.method
      : inputs.pick(['HEAD', 'OPTIONS', 'CONNECT', 'PATCH', 'TRACE']),
    path: `${route.path.replace(/\{(\w+)\}/g, (_, name) => encode(inPath.get(name) ?? ''))}?${query.join('&')}`,
    fields: [...commonFields(inputs, caller), ...routeParameters(inputs, route, 'header')],
    body: routeBody(inputs, route, 32 * MIB),
  };
}

function overHttp(inputs: Inputs, to: Addresses, message: HttpMessage): Promise<string> {
  if (inputs.chance(0.4)) return overHttp2(inputs, to, message);
  const { method, path, fields, body } = message;
  const chunked = inputs.chance(0.2);
  const framing = chunked
    ? `transfer-encoding: chunked\r\n\r\n${body.length.toString(16)}`
    : `content-length: ${body.length}\r\n`;
  const head = Buffer.from(
    `${method} ${path} HTTP/1.1\r\nhost: ${to.clients}\r\n${fieldLines(fields)}${framing}\r\n`,
  );
  const request = Buffer.concat([
    inputs.mutateBytes(head, 0.05),
    body,
    Buffer.from(chunked ? '\r\n0\r\n\r\n' : ''),
  ]);
  return exchange(inputs, to.clients, [
    [repeated(request, request.length * copies(inputs, request.length)), /^HTTP/],
  ]);
}

function overHttp2(
  inputs: Inputs,
  to: Addresses,
  { method, path, fields, body }: HttpMessage,
): Promise<string> {
  const pseudo: Fields = [
    [':method', method],
    [':scheme', 'http'],
    [':path', path.slice(0, 200_000)],
    [':authority', to.clients],
  ];
  const block = inputs.mutateBytes(
    literalBlock([
      ...pseudo,
      ...fields.map(([name, value]): [string, string] => [name.toLowerCase(), value]),
    ]),
    0.05,
  );
  const ends = inputs.chance(0.9);
  const frames = Array.from({ length: copies(inputs, block.length + body.length) }, (_, at) =>
    requestFrames(2 * at + 1, block, body, ends),
  ).flat();
  if (inputs.chance(0.1))
    frames.splice(
      inputs.below(frames.length + 1),
      0,
      rawFrame(
        inputs.below(11),
        inputs.below(256),
        inputs.below(3),
        inputs.mutateBytes(u32(inputs.number() % 2 ** 32)),
      ),
    );
  return exchange(inputs, to.clients, [[Buffer.concat([rawPreface, ...frames])]]);
}

/** How often a request is sent on its connection without waiting for a response. */
function copies(inputs: Inputs, sizeBytes: number): number {
  const wanted = inputs.chance(inputs.isFlood ? 0.5 : 0.003) ? 5_000 : 1 + inputs.below(2);
  return Math.max(1, Math.min(wanted, Math.floor((4 * MIB) / sizeBytes)));
}

async function exchange(inputs: Inputs, address: string, steps: readonly Step[]): Promise<string> {
  const connection = new RawConnection(address, KEPT_BYTES);
  const { socket } = connection;
  const patienceMs = inputs.isFlood ? 500 : inputs.pick([0, 15, 15, 15, 15]);
  for (const [index, [bytes, until]] of steps.entries()) {
    await new Promise((resolve) => socket.write(bytes, resolve));
    const isLast = index === steps.length - 1;
    if (isLast || until !== undefined) await connection.settled(isLast ? patienceMs : 200, until);
  }
  // Usually wait until the node has read everything, or requests would pile up faster than it works.
  if (inputs.chance(0.95)) {
    socket.end();
    await connection.settled(10_000);
  }
  socket.destroy();
  return connection.received;
}

/** Decodes the error frames of our protocol: a search in the bytes would also match stored data. */
export function errorsAsJson(received: string): string {
  const bytes = Buffer.from(received, 'latin1');
  const errors: object[] = [];
  for (let at = 0, end = 0; at + 4 <= bytes.length; at = end) {
    end = at + 4 + bytes.readUInt32LE(at);
    // The last frame may be cut off, and a stream that ended well has no payload.
    if (end > bytes.length || end === at + FRAME_HEAD_BYTES) continue;
    if (bytes[at + 4] !== OPCODE.ERROR && bytes[at + 4] !== OPCODE.STREAM_END) continue;
    const { code, message } = decodeError(new ByteReader(bytes.subarray(at + FRAME_HEAD_BYTES, end)));
    errors.push({ code, message });
  }
  return JSON.stringify(errors);
}
