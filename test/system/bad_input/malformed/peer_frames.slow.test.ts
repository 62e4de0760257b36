/**
 * Tests the peer port with input from non-peers and from faulty peers
 * (docs/internals/formats/peer_protocol.md).
 */
import { connect } from 'node:net';
import {
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  FRAME_REQUEST,
  FRAME_RESPONSE,
  FRAME_TIME,
} from '../../../../src/wire/peer_codec.ts';
import { KIND_DATA, KIND_PING } from '../../../../transports/peer_handshake.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { framed } from '../../../transports/tcp_lab.ts';
import {
  exchangeBytes,
  FAKE_PEER_ID,
  hello as greet,
  type HelloFields,
  PEER_MAGIC,
} from '../clients/peer_bytes.ts';
import { checkRows, type Row } from '../rows.ts';
import { Target } from '../target.ts';

let target: Target;
const hello = (greeting: HelloFields & { readonly cluster?: bigint } = {}): Buffer =>
  greet(greeting.cluster ?? target.cluster, greeting);

const lengthPrefix = (value: number): Buffer => {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
};

const HANDSHAKES: readonly Row<() => Buffer>[] = [
  ['a request of HTTP', () => Buffer.from('GET / HTTP/1.1\r\nHost: a\r\n\r\n'), 'closed'],
  [
    'the greeting of a client',
    () => Buffer.from('0e0000000100000000' + '4b56524d' + '0101ff0700', 'hex'),
    'closed',
  ],
  ['a frame of 4 GiB', () => lengthPrefix(0xffff_ffff), 'closed'],
  ['a handshake of 513 bytes', () => lengthPrefix(513), 'closed'],
  ['an empty frame', () => lengthPrefix(0), 'closed'],
  ['a hello of another protocol', () => hello({ magic: Buffer.from('KVRM') }), 'closed'],
  ['a hello with something behind it', () => hello({ more: Buffer.from('x') }), 'closed'],
  [
    'a hello that is cut off',
    () => framed(Buffer.concat([Uint8Array.of(1), PEER_MAGIC, Uint8Array.of(1, 2)])),
    'closed',
  ],
  [
    'a welcome instead of a hello',
    () => framed(Buffer.concat([Uint8Array.of(2), PEER_MAGIC, Buffer.alloc(10)])),
    'closed',
  ],
  ['data before the handshake', () => framed(Uint8Array.of(KIND_DATA, FRAME_RAFT, 1, 3)), 'closed'],
  ['a ping before the handshake', () => framed(Uint8Array.of(KIND_PING)), 'closed'],
  ['a protocol of the future', () => hello({ version: 9 }), 'UNSUPPORTED_VERSION, closed'],
  ['a node of another cluster', () => hello({ cluster: 77n }), 'CLUSTER_MISMATCH, closed'],
  ['a node that looks for another', () => hello({ to: 2 }), 'MEMBER_NOT_FOUND, closed'],
  ['a node with the id of this one', () => hello({ from: 1 }), 'MEMBER_EXISTS, closed'],
  ['a node without an id', () => hello({ from: 0 }), 'MEMBER_EXISTS, closed'],
];

const data = (...bytes: number[]): Buffer => framed(Uint8Array.of(KIND_DATA, ...bytes));
/** Builds a version 1 Raft message from `FAKE_PEER_ID` to node 1. */
const raft = (type: number, ...rest: number[]): Buffer => data(FRAME_RAFT, 1, type, FAKE_PEER_ID, 1, ...rest);
const SERVED = 'welcome, served';

const FRAMES: readonly Row<Buffer>[] = [
  ['an unknown kind of frame', framed(Uint8Array.of(99)), 'welcome, closed'],
  ['an empty frame after the greeting', lengthPrefix(0), 'welcome, closed'],
  ['a frame of 4 GiB after the greeting', lengthPrefix(0xffff_ffff), 'welcome, closed'],
  ['a second hello', framed(Uint8Array.of(1, ...PEER_MAGIC, 1)), 'welcome, closed'],
  ['data that holds nothing', data(), SERVED],
  ['data of an unknown kind', data(77, 1, 2), SERVED],
  ['an introduction without an address', data(FRAME_INTRODUCTION, 0), SERVED],
  ['an introduction with control characters', data(FRAME_INTRODUCTION, 4, 0x1b, 0x5b, 0x32, 0x4a), SERVED],
  ['the time of a term that never was, without the time', data(FRAME_TIME, 9), SERVED],
  ['an answer to nothing', data(FRAME_RESPONSE, 9, 1, 0x7b, 0x7d), SERVED],
  ['an operation that nodes do not have', data(FRAME_REQUEST, 9, 200, 0), SERVED],
  ['a write that is none', data(FRAME_REQUEST, 9, 1, 0, 0xff), SERVED],
  ['a member that is no JSON', data(FRAME_REQUEST, 9, 4, 0, 0x7b), SERVED],
  ['a message of Raft in another version', data(FRAME_RAFT, 9, 3, FAKE_PEER_ID, 1, 1), SERVED],
  ['a message of Raft that does not exist', raft(99, 1), SERVED],
  ['a message of Raft that is cut off', raft(3, 1), SERVED],
  ['a message of Raft in the name of another node', data(FRAME_RAFT, 1, 3, 1, 1, 9, 9, 9, 0), SERVED],
  ['a billion entries in ten bytes', raft(5, 1, 1, 1, 1, 0x80, 0x94, 0xeb, 0xdc, 0x03), SERVED],
  ['an entry that is longer than its frame', raft(5, 1, 1, 1, 1, 1, 1, 0, 0x7f), SERVED],
  ['a snapshot without members', raft(11, 1, 9, 9, 9, 0, 0, 0, 0, 0, 0), SERVED],
];

function sendBytes(bytes: Uint8Array): Promise<string> {
  const [host, port] = target.peers.split(':');
  return exchangeBytes(connect(Number(port), host), bytes);
}

test.before(async () => {
  target = await Target.start();
});

test('rejects invalid handshakes on the peer port', () =>
  checkRows(HANDSHAKES, (bytes) => sendBytes(bytes())));

// Rows run sequentially, because a new connection from a peer closes its previous one.
test('ignores a malformed peer frame after the handshake, or closes that connection', async () => {
  for (const row of FRAMES) await checkRows([row], (bytes) => sendBytes(Buffer.concat([hello(), bytes])));
});

test('logs only a few lines for 1,000 invalid connections to the peer port', async () => {
  const rows = Array.from(
    { length: 1_000 },
    (_, i): Row<() => Buffer> => [
      `stranger ${i}`,
      () => hello({ cluster: BigInt(i) }),
      'CLUSTER_MISMATCH, closed',
    ],
  );
  await checkRows(rows, (bytes) => sendBytes(bytes()));
});

test('keeps its data and serves clients after malformed peer frames', () => target.checkUnharmed());

test.after(killAll);
test.run();
