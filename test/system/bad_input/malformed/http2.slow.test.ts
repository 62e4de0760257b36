/**
 * Tests a running node with bad HTTP/2 and gRPC input: invalid HPACK table references, malformed requests,
 * and invalid gRPC or Protobuf messages. Framing violations are tested in
 * test/api/etcd/http2_attacks.test.ts.
 */
import { gzipSync } from 'node:zlib';
import { FLAG, FRAME } from '../../../../src/api/http2/frames.ts';
import { literalBlock, rawFrame } from '../../../api/etcd/h2_server.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { grpcMessage as message, requestFrames, sendFrames } from '../clients/http2.ts';
import { checkRows, type Row } from '../rows.ts';
import { SECRET, Target } from '../target.ts';

type Fields = readonly (readonly [string, string])[];
const POST: Fields = [
  [':method', 'POST'],
  [':scheme', 'http'],
  [':path', '/v1/batch'],
  [':authority', 'a'],
];
const withoutHeader = (name: string): Fields => POST.filter(([one]) => one !== name);
const headersFrame = (block: Uint8Array): Buffer =>
  rawFrame(FRAME.HEADERS, FLAG.END_HEADERS | FLAG.END_STREAM, 1, block);
const request = (fields: Fields): Buffer => headersFrame(literalBlock(fields));
const bytes = (...list: number[]): Uint8Array => Uint8Array.from(list);

/**
 * Adds a 4,000-byte field to the HPACK table, then sends 12,000 one-byte references to it. This expands to 48
 * MB of headers.
 */
const HPACK_BOMB = Buffer.concat([
  bytes(0x40, 1, 0x78, 0x7f, 0xa1, 0x1e),
  Buffer.alloc(4_000, 0x61),
  Buffer.alloc(12_000, 0xbe),
]);

const BLOCKS: readonly Row<Buffer>[] = [
  ['field 0 of the table', headersFrame(bytes(0x80)), 'COMPRESSION_ERROR, closed'],
  ['a field that the table does not have', headersFrame(bytes(0xbe)), 'COMPRESSION_ERROR, closed'],
  ['a field far behind the table', headersFrame(bytes(0xff, 0xff, 0xff, 0x7f)), 'COMPRESSION_ERROR, closed'],
  ['a table of 4 GiB', headersFrame(bytes(0x3f, 0xe0, 0xff, 0xff, 0xff, 0x0f)), 'COMPRESSION_ERROR, closed'],
  ['a table that is resized between fields', headersFrame(bytes(0x83, 0x20)), 'COMPRESSION_ERROR, closed'],
  [
    'a number without end',
    headersFrame(bytes(0xff, ...Array<number>(20).fill(0x80))),
    'COMPRESSION_ERROR, closed',
  ],
  ['a name longer than its block', headersFrame(bytes(0, 100, 0x61)), 'COMPRESSION_ERROR, closed'],
  [
    'a code of Huffman that ends within a letter',
    headersFrame(bytes(0, 0x81, 0x00, 1, 0x61)),
    'COMPRESSION_ERROR, closed',
  ],
  [
    'the end of a text within a text',
    headersFrame(bytes(0, 0x84, 0xff, 0xff, 0xff, 0xff, 1, 0x61)),
    'COMPRESSION_ERROR, closed',
  ],
  ['headers that unfold to 48 MB', headersFrame(HPACK_BOMB), 'ENHANCE_YOUR_CALM'],
  ['no method', request(withoutHeader(':method')), 'PROTOCOL_ERROR'],
  ['no path', request(withoutHeader(':path')), 'PROTOCOL_ERROR'],
  ['two paths', request([...POST, [':path', '/v1/kv/a']]), 'PROTOCOL_ERROR'],
  ['a line end in a field', request([...POST, ['x', 'a\r\nauthorization: root']]), 'PROTOCOL_ERROR'],
  ['a zero byte in a field', request([...POST, ['x', 'a\0b']]), 'PROTOCOL_ERROR'],
  [
    'chunks, which HTTP/2 does not have',
    request([...POST, ['transfer-encoding', 'chunked']]),
    'PROTOCOL_ERROR',
  ],
  ['an upgrade to another protocol', request([...POST, ['upgrade', 'websocket']]), 'PROTOCOL_ERROR'],
  ['a body shorter than it says', request([...POST, ['content-length', '50']]), 'PROTOCOL_ERROR'],
  ['a page of somebody else', request([...POST, ['origin', 'https://evil.example']]), '403'],
  ['a body that is no JSON', request(POST), '400'],
  ['a path that is no path', request([...withoutHeader(':path'), [':path', '*']]), '404'],
];

interface Call {
  readonly path?: string;
  readonly fields?: Fields;
  readonly body: Uint8Array;
}

const PUT = '/etcdserverpb.KV/Put';
const KEY = bytes(0x0a, 1, 0x6e);
const grpcCall = (path: string, ...content: number[]): Call => ({ path, body: message(bytes(...content)) });
const put = (...content: number[]): Call => grpcCall(PUT, ...content);
const gzip = (content: Uint8Array): Call => ({
  fields: [['grpc-encoding', 'gzip']],
  body: message(content, 1),
});
const withHeader = (name: string, value: string): Call => ({ fields: [[name, value]], body: message(KEY) });
const text = (value: string): number[] => [value.length, ...Buffer.from(value)];

const MESSAGES: readonly Row<Call>[] = [
  ['no message', { body: bytes() }, 'Internal'],
  ['two messages for one call', { body: Buffer.concat([message(KEY), message(KEY)]) }, 'Internal'],
  ['a message that is cut off', { body: message(KEY, 0, 50) }, 'Internal'],
  ['a message of 4 GiB', { body: message(KEY, 0, 0xffff_ffff) }, 'ResourceExhausted'],
  ['a message that is neither plain nor compressed', { body: message(KEY, 7) }, 'Internal'],
  ['a compressed message without saying how', { body: message(KEY, 1) }, 'Internal'],
  ['gzip that is none', gzip(KEY), 'Internal'],
  ['30 KB of gzip that unfold to 30 MB', gzip(gzipSync(Buffer.alloc(30 << 20))), 'ResourceExhausted'],
  ['a compression that nobody knows', withHeader('grpc-encoding', 'rot13'), 'Unimplemented'],
  ['a time-out that is a word', withHeader('grpc-timeout', 'soon'), 'Internal'],
  ['a time-out of nine digits', withHeader('grpc-timeout', '999999999S'), 'Internal'],
  ['a call that does not exist', grpcCall('/etcdserverpb.KV/Rename'), 'Unimplemented'],
  ['a service that does not exist', grpcCall('/evil.Service/Put'), 'Unimplemented'],
  ['a path without a call', grpcCall('/'), 'Unimplemented'],
  ['the property of all objects as a call', grpcCall('/__proto__/constructor'), 'Unimplemented'],
  ['field 0', put(0x02, 0), 'Internal'],
  ['a field that goes beyond its message', put(0x0a, 100, 0x6e), 'Internal'],
  ['a field of 4 GiB', put(0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f), 'Internal'],
  ['a number where a key belongs', put(0x08, 1), 'Internal'],
  ['a group, which nobody has used since 2008', put(0x0b, 0x0c), 'Internal'],
  ['a kind of field that does not exist', put(0x0f, 1), 'Internal'],
  ['a number of eleven bytes', put(0x18, ...Array<number>(10).fill(0x80), 1), 'Internal'],
  ['a name that is no text', grpcCall('/etcdserverpb.Auth/UserGet', 0x0a, 2, 0xc0, 0xaf), 'Internal'],
  ['a put without a key', put(), 'InvalidArgument'],
  ['a put under a lease that nobody granted', put(...KEY, 0x18, 77), 'NotFound'],
  [
    'a lease for ever',
    grpcCall('/etcdserverpb.Lease/LeaseGrant', 0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f),
    'OutOfRange',
  ],
  ['history up to a revision to come', grpcCall('/etcdserverpb.KV/Compact', 0x08, 0x8f, 0x4e), 'OutOfRange'],
  [
    'history up to a revision below 0',
    grpcCall('/etcdserverpb.KV/Compact', 0x08, ...Array<number>(9).fill(0xff), 1),
    'OutOfRange',
  ],
  ['a member that is not there', grpcCall('/etcdserverpb.Cluster/MemberRemove', 0x08, 77), 'NotFound'],
  [
    'a member at a path',
    grpcCall('/etcdserverpb.Cluster/MemberAdd', 0x0a, ...text('file:///etc')),
    'InvalidArgument',
  ],
  [
    'rights to be enforced without a user root',
    grpcCall('/etcdserverpb.Auth/AuthEnable'),
    'FailedPrecondition',
  ],
  [
    'a password where rights are not enforced',
    grpcCall('/etcdserverpb.Auth/Authenticate', 0x0a, ...text('root'), 0x12, ...text(SECRET)),
    'FailedPrecondition',
  ],
  [
    'a user whose hash the client has made',
    grpcCall('/etcdserverpb.Auth/UserAdd', 0x0a, ...text('n'), 0x22, ...text(SECRET)),
    'Unimplemented',
  ],
];

let target: Target;
test.before(async () => {
  target = await Target.start();
});

test('rejects malformed HTTP/2 header blocks and requests', () =>
  checkRows(BLOCKS, (frame) => sendFrames(target.clients, frame)));

test('rejects malformed gRPC messages', () =>
  checkRows(MESSAGES, ({ path = PUT, fields = [], body }) => {
    const head: Fields = [
      ...withoutHeader(':path'),
      [':path', path],
      ['content-type', 'application/grpc'],
      ['te', 'trailers'],
      ...fields,
    ];
    return sendFrames(target.clients, ...requestFrames(1, literalBlock(head), body));
  }));

test('keeps its data and serves other clients after malformed HTTP/2 requests', () => target.checkUnharmed());

test.after(killAll);
test.run();
