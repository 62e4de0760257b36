/**
 * Tests malformed client protocol frames (docs/reference/binary_protocol.md): invalid handshakes, broken
 * framing, and requests that violate their grammar.
 */
import type { Command, Operation } from '../../../../src/kv/model/command.ts';
import { storedKey } from '../../../../src/kv/model/keyspace.ts';
import type { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import {
  COMPACT,
  CREDENTIALS,
  HASH_REQUEST,
  QUOTA_REQUEST,
} from '../../../../src/wire/client/call_layouts.ts';
import { writeWatch } from '../../../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { encodeAsUser } from '../../../../src/wire/commands/as_user.ts';
import { encodeCommand, encodePut } from '../../../../src/wire/commands/command_codec.ts';
import { decodeResult } from '../../../../src/wire/commands/result_codec.ts';
import { decodeError } from '../../../../src/wire/error_codec.ts';
import { type Frame, frame, helloFrame as hello, RawClient, toStoredKey } from '../../../api/raw_client.ts';
import { NO_ID, put, range, remove, txn, write } from '../../../kv/commands.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { checkRows, flagLeakedSecret, type Row } from '../rows.ts';
import { SECRET, Target } from '../target.ts';

/** ID of the single request that each row sends. */
const REQUEST_ID = 7;
const FINAL_PING_ID = 99;
const IGNORED = 'ignored';
/** Includes PING, which a node sends while it receives a large request. */
const IGNORED_OPCODES: ReadonlySet<number> = new Set([OPCODE.WELCOME, OPCODE.PONG, OPCODE.PING]);

const raw = (opcode: number, ...payload: number[]): Uint8Array =>
  frame(opcode, REQUEST_ID, (w) => void w.raw(Uint8Array.from(payload)));
const lengthPrefixed = (value: number, ...rest: number[]): Uint8Array => {
  const bytes = Buffer.alloc(4 + rest.length);
  bytes.writeUInt32LE(value);
  bytes.set(rest, 4);
  return bytes;
};
const request = (opcode: number, write: (w: ByteWriter) => void): Uint8Array =>
  frame(opcode, REQUEST_ID, (w) => write(w.varint(0)));
const command = (one: Command): Uint8Array => request(OPCODE.WRITE, (w) => void w.raw(encodeCommand(one)));
const bytesOfCommand = (...bytes: number[]): Uint8Array => raw(OPCODE.WRITE, 0, ...bytes);

const HANDSHAKES: readonly Row<Uint8Array>[] = [
  ['a first frame that is no HELLO', raw(OPCODE.PING), 'PROTOCOL, closed'],
  ['a first frame that only nodes send', raw(OPCODE.WELCOME, 1, 2, 3), 'PROTOCOL, closed'],
  [
    'a write before the greeting',
    request(OPCODE.WRITE, (w) => void w.raw(encodePut('k', 'v', 0, 0, 0, 0))),
    'PROTOCOL, closed',
  ],
  ['a HELLO without anything', raw(OPCODE.HELLO), 'PROTOCOL, closed'],
  ['a HELLO of another protocol', raw(OPCODE.HELLO, 0x4b, 0x56, 0x50, 0x52, 1, 1, 0, 0), 'PROTOCOL, closed'],
  ['a HELLO that ends behind its magic', raw(OPCODE.HELLO, 0x4b, 0x56, 0x52, 0x4d), 'PROTOCOL, closed'],
  [
    'a HELLO whose name is longer than the frame',
    raw(OPCODE.HELLO, 0x4b, 0x56, 0x52, 0x4d, 1, 1, 0x80, 0x08, 99, 0x61),
    'PROTOCOL, closed',
  ],
  ['a client of later versions only', hello({ minVersion: 2, maxVersion: 9 }), 'UNSUPPORTED_VERSION, closed'],
  ['versions the wrong way round', hello({ minVersion: 1, maxVersion: 0 }), 'UNSUPPORTED_VERSION, closed'],
  ['a client that takes frames of 1023 bytes', hello({ maxFrameBytes: 1023 }), 'PROTOCOL, closed'],
  [
    'a HELLO longer than one may be',
    lengthPrefixed(1025, OPCODE.HELLO, 0, 0, 0, 0),
    'FRAME_TOO_LARGE, closed',
  ],
  ['a first frame of 4 GiB', lengthPrefixed(0xffff_ffff), 'FRAME_TOO_LARGE, closed'],
  ['a first frame of no bytes', lengthPrefixed(0, 0, 0, 0, 0), 'PROTOCOL, closed'],
  ['a first frame too short for its head', lengthPrefixed(4, 1, 0, 0, 0), 'PROTOCOL, closed'],
];

const FRAMING_ERRORS: readonly Row<Uint8Array>[] = [
  ['three bytes and no more', Uint8Array.of(18, 0, 0), 'closed'],
  ['a HELLO that is cut off', hello().subarray(0, 12), 'closed'],
  [
    'a request that is cut off',
    Buffer.concat([hello(), request(OPCODE.GET, (w) => void w.u8(0)).subarray(0, 9)]),
    'closed',
  ],
  [
    '19 MiB announced and ten bytes sent',
    Buffer.concat([hello(), lengthPrefixed(19 << 20, OPCODE.WRITE, 1, 0, 0, 0, 0, 1, 1, 0, 1)]),
    'closed',
  ],
];

const FRAMES: readonly Row<Uint8Array>[] = [
  ['a second HELLO', hello(), 'PROTOCOL, closed'],
  [
    'a frame longer than frames may be',
    lengthPrefixed((20 << 20) + 1, OPCODE.GET),
    'FRAME_TOO_LARGE, closed',
  ],
  ['a frame of no bytes', lengthPrefixed(0), 'PROTOCOL, closed'],
  ['a CREDIT for a stream that is not there', raw(OPCODE.CREDIT, 5), IGNORED],
  ['a CANCEL of nothing', raw(OPCODE.CANCEL), IGNORED],
  ['an opcode that nobody knows', raw(0x7f, 0), 'UNSUPPORTED'],
  ['a RESULT sent by a client', raw(OPCODE.RESULT, 0), 'UNSUPPORTED'],
  ['opcode 0', raw(0, 0), 'UNSUPPORTED'],
];

const level = (value: number) => (w: ByteWriter) => w.u8(value).varint(0).varint(0);
const READS: readonly Row<Uint8Array>[] = [
  ['a GET without anything', raw(OPCODE.GET), 'PROTOCOL'],
  ['a time-out in a longer form than needed', raw(OPCODE.GET, 0x80, 0x00), 'PROTOCOL'],
  ['a number above 2^53', raw(OPCODE.GET, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f), 'PROTOCOL'],
  ['a number without end', raw(OPCODE.GET, ...Array<number>(12).fill(0x80)), 'PROTOCOL'],
  [
    'a level of reading that does not exist',
    request(OPCODE.GET, (w) => void level(3)(w).byteString(toStoredKey('a'))),
    'PROTOCOL',
  ],
  [
    'a key longer than the frame',
    request(
      OPCODE.GET,
      (w) =>
        void level(0)(w)
          .varint(1 << 30)
          .u8(1),
    ),
    'PROTOCOL',
  ],
  [
    'bytes behind the key',
    request(OPCODE.GET, (w) => void level(0)(w).byteString(toStoredKey('a')).u8(0)),
    'PROTOCOL',
  ],
  [
    'a key without its space',
    request(OPCODE.GET, (w) => void level(0)(w).byteString(new Uint8Array(0))),
    'INVALID_ARGUMENT',
  ],
  [
    "a key of the node's own",
    request(OPCODE.GET, (w) => void level(0)(w).byteString(Uint8Array.of(0, 1))),
    'INVALID_ARGUMENT',
  ],
  [
    'a key behind those of users',
    request(OPCODE.GET, (w) => void level(0)(w).byteString(Uint8Array.of(2, 1))),
    'INVALID_ARGUMENT',
  ],
  [
    'the state of a revision to come',
    request(OPCODE.GET, (w) => void w.u8(0).varint(0).varint(9_999).byteString(toStoredKey('a'))),
    'FUTURE_REVISION',
  ],
  ['unknown flags of a SCAN', request(OPCODE.SCAN, (w) => void level(0)(w.varint(0)).u8(0xf0)), 'PROTOCOL'],
  [
    'a SCAN of no records',
    request(
      OPCODE.SCAN,
      (w) => void level(0)(w.varint(0)).u8(0).byteString(toStoredKey('')).varint(0).varint(1),
    ),
    'INVALID_ARGUMENT',
  ],
  [
    "a SCAN from the node's own keys on",
    request(
      OPCODE.SCAN,
      (w) => void level(0)(w.varint(0)).u8(0).byteString(Uint8Array.of(0)).varint(9).varint(99),
    ),
    'INVALID_ARGUMENT',
  ],
  [
    'a SCAN to behind the keys of users',
    request(
      OPCODE.SCAN,
      (w) =>
        void level(0)(w.varint(0))
          .u8(4)
          .byteString(toStoredKey(''))
          .byteString(Uint8Array.of(9))
          .varint(9)
          .varint(99),
    ),
    'INVALID_ARGUMENT',
  ],
  ['unknown flags of a RANGE', request(OPCODE.RANGE, (w) => void level(0)(w).u8(0xfe)), 'PROTOCOL'],
  [
    'an order that does not exist',
    request(
      OPCODE.RANGE,
      (w) => void level(0)(w).u8(0).u8(0).u8(0xff).byteString(toStoredKey('a')).varint(0),
    ),
    'PROTOCOL',
  ],
  ['unknown flags of a WATCH', request(OPCODE.WATCH, (w) => void w.varint(9).u8(0xf0)), 'PROTOCOL'],
  [
    "a WATCH of the node's own keys",
    request(OPCODE.WATCH, (w) =>
      writeWatch(w.varint(9), { start: Uint8Array.of(0), end: undefined, fromRevision: 0, prevKv: false }),
    ),
    'INVALID_ARGUMENT',
  ],
  ['a SNAPSHOT without its credit', request(OPCODE.SNAPSHOT, () => undefined), 'PROTOCOL'],
];

const nestedTxn = (depth: number): Operation => {
  let inner: Operation = range('a');
  for (let i = 0; i < depth; i++) inner = { type: 'txn', compares: [], success: [inner], failure: [] };
  return inner;
};
const AS_ROOT = encodeAsUser('root', 1, encodeCommand(write(put('a', 'stolen'))));
const stringOfSize = (bytes: number): string => 'x'.repeat(bytes);
const WRITES: readonly Row<Uint8Array>[] = [
  ['a WRITE without a command', bytesOfCommand(), 'PROTOCOL'],
  ['a command of a later version', bytesOfCommand(9, 1, 0), 'UNSUPPORTED_VERSION'],
  ['a command that does not exist', bytesOfCommand(1, 200), 'UNSUPPORTED'],
  ['an operation that does not exist', bytesOfCommand(1, 1, 0, 77, 0, 2, 1, 0x61), 'UNSUPPORTED'],
  ['a put that is cut off in its value', bytesOfCommand(1, 1, 0, 1, 0, 2, 1, 0x61, 50, 0x62), 'PROTOCOL'],
  ['a put with unknown flags', bytesOfCommand(1, 1, 0, 1, 0x80, 2, 1, 0x61, 1, 0x62), 'PROTOCOL'],
  ['a put with something behind it', bytesOfCommand(1, 1, 0, 1, 0, 2, 1, 0x61, 1, 0x62, 9), 'PROTOCOL'],
  ['a billion comparisons in ten bytes', bytesOfCommand(1, 2, 0, 0x80, 0x94, 0xeb, 0xdc, 0x03), 'PROTOCOL'],
  [
    'an expiry, which only leaders propose',
    command({ type: 'expire', keys: [storedKey(Buffer.from('a'))] }),
    'INVALID_ARGUMENT',
  ],
  [
    'the end of leases, which only leaders propose',
    command({ type: 'leaseExpire', leases: [1n] }),
    'INVALID_ARGUMENT',
  ],
  ['a write in the name of root', request(OPCODE.WRITE, (w) => void w.raw(AS_ROOT)), 'INVALID_ARGUMENT'],
  [
    'a change of rights as a plain write',
    command({ type: 'authChange', change: { type: 'disable' } }),
    'INVALID_ARGUMENT',
  ],
  [
    "a put to the node's own keys",
    command(write({ ...put('a', 'x'), key: Uint8Array.of(0, 0x61) })),
    'INVALID_ARGUMENT',
  ],
  ['a put without a key', command(write(put('', 'x'))), 'INVALID_ARGUMENT'],
  ['a key of 64 KiB and a byte', command(write(put(stringOfSize(65_537), 'x'))), 'KEY_TOO_LARGE'],
  ['a value of 8 MiB and a byte', command(write(put('a', stringOfSize((8 << 20) + 1)))), 'VALUE_TOO_LARGE'],
  ['a delete of a range that ends before it begins: of nothing', command(write(remove('z', 'a'))), 'delete'],
  ['a key that is written twice', command(txn([put('n', '1'), put('n', '2')])), 'DUPLICATE_KEY'],
  ['transactions within each other, nine deep', command(txn([nestedTxn(9)])), 'TXN_TOO_DEEP'],
  [
    'more operations than a transaction takes',
    command(txn(Array.from({ length: 10_001 }, () => range('a')))),
    'TOO_MANY_OPERATIONS',
  ],
  [
    'a put under a lease that does not exist',
    command(write(put('n', 'x', { lease: 5n }))),
    'LEASE_NOT_FOUND',
  ],
  [
    'a write of a session that does not exist',
    command(write(put('n', 'x'), { session: 77, sequence: 1, acknowledgedBelow: 1 })),
    'SESSION_EXPIRED',
  ],
  [
    'a lease for 300 million years',
    command({ type: 'leaseGrant', id: NO_ID, lease: 0n, ttlMs: Number.MAX_SAFE_INTEGER }),
    'LEASE_TTL_TOO_LARGE',
  ],
  [
    'the end of a lease that does not exist',
    command({ type: 'leaseRevoke', id: NO_ID, lease: 77n }),
    'LEASE_NOT_FOUND',
  ],
];

const address = (opcode: number, peer: string, client: string): Uint8Array =>
  request(opcode, (w) => void w.string(peer).string(client));
const MANAGEMENT: readonly Row<Uint8Array>[] = [
  [
    'a password where rights are not enforced',
    request(OPCODE.AUTHENTICATE, (w) => CREDENTIALS.write(w, { user: 'root', password: SECRET })),
    'AUTH_NOT_ENABLED',
  ],
  [
    'credentials of an unknown kind',
    request(OPCODE.AUTHENTICATE, (w) => void w.u8(2).string('root').string(SECRET)),
    'PROTOCOL',
  ],
  [
    'a password that is cut off',
    request(OPCODE.AUTHENTICATE, (w) => void w.u8(0).string('root').varint(99).raw(Buffer.from(SECRET))),
    'PROTOCOL',
  ],
  [
    'rights to be enforced without a user root',
    request(OPCODE.AUTH_CHANGE, (w) => void w.u8(1)),
    'ROOT_USER_NOT_FOUND',
  ],
  ['a change of rights that does not exist', request(OPCODE.AUTH_CHANGE, (w) => void w.u8(99)), 'PROTOCOL'],
  ['a member without an address', address(OPCODE.MEMBER_ADD, '', ''), 'INVALID_ARGUMENT'],
  ['a member at no address', address(OPCODE.MEMBER_ADD, 'not an address', '\u001b[2J'), 'INVALID_ARGUMENT'],
  ['a member at port 99999', address(OPCODE.MEMBER_ADD, 'a:99999', 'a:1'), 'INVALID_ARGUMENT'],
  ['a vote for nobody', request(OPCODE.MEMBER_PROMOTE, (w) => void w.varint(77)), 'MEMBER_NOT_FOUND'],
  ['the removal of nobody', request(OPCODE.MEMBER_REMOVE, (w) => void w.varint(77)), 'MEMBER_NOT_FOUND'],
  ['leadership for nobody', request(OPCODE.MOVE_LEADER, (w) => void w.varint(77)), 'MEMBER_NOT_FOUND'],
  [
    'history up to a revision to come',
    request(OPCODE.COMPACT, (w) => COMPACT.write(w, { revision: 9_999, physical: false })),
    'FUTURE_REVISION',
  ],
  [
    'a hash of a revision to come',
    request(OPCODE.HASH, (w) => HASH_REQUEST.write(w, { revision: 9_999, compactRevision: 0 })),
    'FUTURE_REVISION',
  ],
  [
    "a quota for the node's own keys",
    request(OPCODE.QUOTA, (w) => QUOTA_REQUEST.write(w, { prefix: Uint8Array.of(0), limits: undefined })),
    'INVALID_ARGUMENT',
  ],
  [
    'an alarm that does not exist',
    request(OPCODE.ALARM, (w) => void w.u8(0).u8(9).u8(0).varint(0)),
    'PROTOCOL',
  ],
  ['a lease of three bytes', request(OPCODE.LEASE_KEEP_ALIVE, (w) => void w.u8(1).u8(2).u8(3)), 'PROTOCOL'],
  [
    'the rest of a lease, and maybe its keys',
    request(OPCODE.LEASE_TIME_TO_LIVE, (w) => void w.bigU64(1n).u8(7)),
    'PROTOCOL',
  ],
];

let target: Target;

function responseCode({ opcode, reader }: Frame): string {
  if (opcode === OPCODE.ERROR || (opcode === OPCODE.STREAM_END && reader.remaining > 0)) {
    const { code, message } = decodeError(reader);
    return flagLeakedSecret(`${code} ${message}`).startsWith(code) ? code : message;
  }
  if (opcode !== OPCODE.RESULT) return `frame ${opcode.toString(16)}`;
  const result = decodeResult(reader);
  return result.type === 'failed' ? result.code : result.type;
}

/**
 * Sends bytes. Returns the response codes for the request or the connection, plus "closed" if the node
 * disconnects.
 */
async function sendBytes(bytes: Uint8Array, isGreeted: boolean, expected: string): Promise<string> {
  const client = new RawClient(target.clients);
  const answers = (): Frame[] => client.frames.filter(({ opcode }) => !IGNORED_OPCODES.has(opcode));
  try {
    client.socket.write(isGreeted ? Buffer.concat([hello(), bytes]) : bytes);
    if (isGreeted) client.send(OPCODE.PING, FINAL_PING_ID);
    const isServed = (): boolean => client.frames.some(({ requestId }) => requestId === FINAL_PING_ID);
    await client.until(() => client.ended || (isServed() && (answers().length > 0 || expected === IGNORED)));
    const codes = answers().map(responseCode);
    if (client.ended) codes.push('closed');
    return codes.join(', ') || IGNORED;
  } finally {
    client.socket.destroy();
  }
}

test.before(async () => {
  target = await Target.start();
});

test('rejects invalid handshakes on the client port', () =>
  checkRows(HANDSHAKES, (bytes, expected) => sendBytes(bytes, false, expected)));

test('closes a client connection that ends in the middle of a frame', () =>
  checkRows(FRAMING_ERRORS, async (bytes) => {
    const client = new RawClient(target.clients);
    client.socket.end(bytes);
    await client.until(() => client.ended);
    return 'closed';
  }));

for (const [name, rows] of Object.entries({ FRAMES, READS, WRITES, MANAGEMENT }))
  test(`returns the expected response to malformed TCP requests (${name.toLowerCase()})`, () =>
    checkRows(rows, (bytes, expected) => sendBytes(bytes, true, expected)));

test('allocates no memory up front when 200 clients each announce a 19 MiB frame', async () => {
  const part = Buffer.concat([
    hello(),
    lengthPrefixed(19 << 20, OPCODE.WRITE, 1, 0, 0, 0),
    Buffer.alloc(1_000),
  ]);
  const crowd = Array.from({ length: 200 }, () => new RawClient(target.clients));
  for (const client of crowd) client.socket.write(part);
  await Promise.all(crowd.map((client) => client.until(() => client.frames.length > 0)));
  for (const client of crowd) client.socket.destroy();
});

test('keeps its data and serves other clients after malformed client frames', () => target.checkUnharmed());

test.after(killAll);
test.run();
