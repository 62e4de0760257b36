/**
 * The valid requests of the binary protocol, which NATS carries too, and floods of tiny items. A case
 * supplies the keys and values, and mutates the result.
 */
import * as fc from 'fast-check';
import type { Command, Compare, Operation } from '../../../../src/kv/model/command.ts';
import { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { COMPACT, CREDENTIALS, QUOTA_REQUEST } from '../../../../src/wire/client/call_layouts.ts';
import { writeGet, writeRange, writeScan, writeWatch } from '../../../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { LOG_PAGE_REQUEST } from '../../../../src/wire/client/log_page_codec.ts';
import { encodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { LEASE } from '../../../../src/wire/commands/lease_codec.ts';
import { compare, key, NO_ID, nested, put, range, remove, touch, txn, write } from '../../../kv/commands.ts';
import { rangeSelection, safeInteger } from '../../../wire/command_arbitraries.ts';
import { type Inputs, PREFIX, repeated } from './inputs.ts';
import { encodedWith } from './valid_inputs.ts';

/** What a case chooses, because its user's rights or its node's state decide which requests succeed. */
export interface Fields {
  readonly keys: fc.Arbitrary<string>;
  readonly values: fc.Arbitrary<string>;
  /** The end of a range. */
  readonly end: fc.Arbitrary<Uint8Array | undefined>;
  /** The lease of a put. */
  readonly leases: fc.Arbitrary<bigint>;
  readonly revision: fc.Arbitrary<number>;
  readonly timeoutMs: fc.Arbitrary<number>;
}

export interface RequestKind {
  readonly opcode: number;
  readonly payloads: fc.Arbitrary<Uint8Array>;
}

export const KEY_OPCODES: readonly number[] = [
  OPCODE.WRITE,
  OPCODE.WRITE,
  OPCODE.GET,
  OPCODE.RANGE,
  OPCODE.SCAN,
  OPCODE.WATCH,
];

const level = fc.constantFrom('linearizable' as const, 'sequential' as const, 'eventual' as const);
/** Lease ids, some of which exist. */
const signedLease = fc.constantFrom(0n, 1n, 2n, -1n, 2n ** 63n - 1n, -(2n ** 63n));
/** Request ids with sessions that may exist and with very small or very large sequence numbers. */
const id = fc
  .tuple(
    fc.nat(4),
    fc.oneof(fc.integer({ min: 1, max: 9 }), fc.constant(Number.MAX_SAFE_INTEGER)),
    fc.nat(20),
  )
  .map(([session, sequence, outstanding]) => ({
    session,
    sequence,
    acknowledgedBelow: Math.max(0, sequence - outstanding),
  }));

function commands({ keys, values, leases }: Fields): fc.Arbitrary<Command> {
  const operation = fc.oneof(
    fc
      .tuple(keys, values, fc.oneof(fc.nat(2_000), safeInteger), leases, fc.boolean())
      .map(([k, v, ttlMs, one, prevKv]) => put(k, v, { ttlMs, lease: one, prevKv })),
    fc.tuple(keys, fc.boolean()).map(([k, prevKv]) => ({ ...remove(k), prevKv })),
    fc.tuple(keys, keys).map(([from, to]) => remove(from, to)),
    fc.constant({ ...remove('a', 'c'), prevKv: true }),
    fc.tuple(keys, safeInteger).map(([k, ttlMs]) => touch(k, ttlMs)),
  );
  const comparison = fc.tuple(keys, fc.nat(1)).map(([k, version]) => compare('version', '=', k, version));
  const branches = (depth: number): fc.Arbitrary<[Operation[], Compare[], Operation[]]> => {
    const inner = depth > 2 ? [] : [branches(depth + 1).map((parts) => nested(...parts))];
    const read = fc.tuple(keys, keys).map(([from, to]) => range(from, to));
    const one = fc.oneof<fc.MaybeWeightedArbitrary<Operation>[]>(
      { weight: 5, arbitrary: operation },
      read,
      ...inner,
    );
    const few = { maxLength: 2 };
    return fc.tuple(fc.array(one, { maxLength: 3 }), fc.array(comparison, few), fc.array(one, few));
  };
  return fc.oneof(
    { weight: 2, arbitrary: operation.map((one) => write(one)) },
    { weight: 2, arbitrary: branches(0).map((parts) => txn(...parts)) },
    fc.tuple(operation, id).map(([one, under]) => write(one, under)),
    fc.array(operation, { maxLength: 4 }).map((all) => txn([...all, range('', 'z')])),
    // Nested transactions, some beyond the depth limit.
    fc.tuple(operation, fc.nat(30)).map(([one, depth]) => {
      let inner: Operation = one;
      for (let i = 0; i < depth; i++) inner = { type: 'txn', compares: [], success: [inner], failure: [] };
      return txn([inner, range('', 'z')]);
    }),
    fc.constant({ type: 'openSession' as const }),
    fc
      .tuple(id, signedLease, fc.oneof(fc.nat(3_000), safeInteger))
      .map(([under, one, ttlMs]) => ({ type: 'leaseGrant' as const, id: under, lease: one, ttlMs })),
    signedLease.map((one) => ({ type: 'leaseRevoke' as const, id: NO_ID, lease: one })),
    fc.record({ type: fc.constant('closeSession' as const), session: fc.nat(10) }),
  );
}

/** The `admin` requests concern members and users, and the `data` requests everything else. */
export function binaryRequests(fields: Fields): { data: RequestKind[]; admin: RequestKind[] } {
  const { keys, end, revision, timeoutMs } = fields;
  const command = commands(fields);
  const readOptions = { level, minRevision: revision, revision };
  const request = <T>(
    opcode: number,
    values: fc.Arbitrary<T>,
    encode: (writer: ByteWriter, value: T) => void,
  ): RequestKind => ({
    opcode,
    payloads: encodedWith(fc.tuple(timeoutMs, values), (writer, [limitMs, value]) =>
      encode(writer.varint(limitMs), value),
    ),
  });
  const data = [
    request(OPCODE.WRITE, command, (writer, one) => void writer.raw(encodeCommand(one))),
    request(OPCODE.WRITE, command, (writer, one) => void writer.raw(encodeCommand(one))),
    request(OPCODE.GET, fc.record({ ...readOptions, key: keys.map(key) }), writeGet),
    request(
      OPCODE.SCAN,
      fc.record({
        credit: fc.oneof(fc.constant(0), safeInteger),
        ...readOptions,
        start: keys.map(key),
        end,
        reverse: fc.boolean(),
        limit: safeInteger,
        maxBytes: safeInteger,
        keysOnly: fc.boolean(),
      }),
      (writer, one) => writeScan(writer.varint(one.credit), one),
    ),
    request(
      OPCODE.RANGE,
      fc
        .tuple(fc.record({ ...readOptions, key: keys.map(key), end, maxBytes: safeInteger }), rangeSelection)
        .map(([options, shown]) => ({ ...options, ...shown })),
      writeRange,
    ),
    request(OPCODE.ALARMS, fc.constant(0), () => undefined),
    request(
      OPCODE.COMPACT,
      fc.record({ revision: fc.oneof(fc.nat(20), safeInteger), physical: fc.boolean() }),
      COMPACT.write,
    ),
    request(
      OPCODE.WATCH,
      fc.record({
        credit: safeInteger,
        start: keys.map(key),
        end,
        fromRevision: fc.oneof(fc.nat(20), safeInteger),
        prevKv: fc.boolean(),
      }),
      (writer, one) => writeWatch(writer.varint(one.credit), one),
    ),
    request(
      OPCODE.SNAPSHOT,
      fc.oneof(fc.constantFrom(0, 1, 1_000, 1 << 24), safeInteger),
      (writer, credit) => void writer.varint(credit),
    ),
    request(
      OPCODE.ARCHIVE_LOG,
      fc.record({
        ...{ from: safeInteger, archived: safeInteger, maxBytes: safeInteger },
        ...{ waitMs: fc.constant(0), reader: fc.string({ maxLength: 70 }) },
      }),
      (writer, one) => LOG_PAGE_REQUEST.write(writer, one),
    ),
    request(OPCODE.LEASE_KEEP_ALIVE, signedLease, (writer, one) => void LEASE.write(writer, one)),
    request(
      OPCODE.LEASE_TIME_TO_LIVE,
      fc.tuple(signedLease, fc.boolean()),
      (writer, [one, keys]) => void writer.bigU64(BigInt.asUintN(64, one)).bool(keys),
    ),
    request(OPCODE.LEASES, fc.constant(0), () => undefined),
    request(OPCODE.QUOTAS, fc.constant(0), () => undefined),
    request(
      OPCODE.QUOTA,
      fc.record({
        prefix: fc.oneof(keys.map(key), fc.uint8Array({ maxLength: 300 })),
        limits: fc.option(
          fc.record({ maxBytes: safeInteger, maxKeys: safeInteger, maxRequestsPerSecond: safeInteger }),
          { nil: undefined },
        ),
      }),
      QUOTA_REQUEST.write,
    ),
    request(OPCODE.STATUS, fc.constant(0), () => undefined),
    request(OPCODE.MEMBERS, fc.constant(0), () => undefined),
    {
      opcode: OPCODE.CREDIT,
      payloads: encodedWith(safeInteger, (writer, credit) => void writer.varint(credit)),
    },
    ...[OPCODE.CANCEL, OPCODE.PING, OPCODE.PONG].map((opcode) => ({
      opcode,
      payloads: fc.constant(new Uint8Array(0)),
    })),
  ];
  const admin = [
    request(
      OPCODE.MEMBER_ADD,
      fc.tuple(fc.string({ maxLength: 20 }), fc.string({ maxLength: 20 })),
      (writer, [peer, client]) => void writer.string(peer).string(client),
    ),
    request(OPCODE.MEMBER_PROMOTE, safeInteger, (writer, id) => void writer.varint(id)),
    request(OPCODE.MEMBER_REMOVE, safeInteger, (writer, id) => void writer.varint(id)),
    request(OPCODE.MOVE_LEADER, safeInteger, (writer, id) => void writer.varint(id)),
    request(OPCODE.CLUSTER_STATUS, fc.constant(0), () => undefined),
    request(
      OPCODE.AUTHENTICATE,
      fc.record({ user: fc.string({ maxLength: 20 }), password: fc.string({ maxLength: 20 }) }),
      (writer, one) => void CREDENTIALS.write(writer, one),
    ),
    request(OPCODE.USER_GET, fc.string({ maxLength: 20 }), (writer, name) => void writer.string(name)),
  ];
  return { data, admin };
}

/** Returns the payload of a request for the fuzzer: a valid one, a flood or random fields, often mutated. */
export async function binaryPayload(inputs: Inputs, opcode: number, maxBytes: number): Promise<Buffer> {
  // A timeout of 0 selects the default. A long one would keep the call running after the fuzzing ends.
  const timeoutMs = inputs.below(100);
  const drawn = <T>(draw: () => T): fc.Arbitrary<T> => fc.constant(0).map(draw);
  const { data, admin } = binaryRequests({
    keys: drawn(() => inputs.key()),
    values: drawn(() => inputs.text()),
    end: drawn(() => (inputs.chance(0.7) ? key(`${PREFIX}z`) : undefined)),
    leases: fc.constant(0n),
    revision: fc.nat(2),
    timeoutMs: fc.constant(timeoutMs),
  });
  const valid = [...data, ...admin].find((kind) => kind.opcode === opcode);
  const out = new ByteWriter();
  if (opcode === OPCODE.WRITE && inputs.isFlood) out.raw(commandFlood(inputs, maxBytes));
  else if (valid !== undefined && inputs.chance(KEY_OPCODES.includes(opcode) ? 1 : 0.5))
    // The first byte is the timeout, which must not be mutated.
    out.raw((await fc.sample(valid.payloads, { seed: inputs.below(2 ** 31), numRuns: 1 }))[0]!.subarray(1));
  else
    inputs.list(4, () =>
      inputs.pick([
        () => out.u8(inputs.below(12)),
        () => out.varint(inputs.number()),
        () => out.byteString(Buffer.from(inputs.text())),
      ])(),
    );
  return Buffer.concat([Uint8Array.of(timeoutMs), inputs.mutateBytes(out.finish())]);
}

/** A command whose list holds very many of the shortest items: ranges, puts, transactions, keys or leases. */
function commandFlood(inputs: Inputs, maxBytes: number): Buffer {
  const [head, item, tail] = inputs
    .pick([
      [[1, 2, 0, 0], [3, 0, 0], [0]],
      [[1, 2, 0, 0], [3, 0, 3, 1, ...Buffer.from(PREFIX)], [0]],
      [[1, 2, 0, 0], [1, 0, 0, 0], [0]],
      [[1, 2, 0, 0], [5, 0, 0, 0, 0], [0]],
      [[1, 13, 0, 0, 1, 5], [0], []],
      [[1, 5], [0], []],
      [[1, 9], [1, 0, 0, 0, 0, 0, 0, 0], []],
    ])
    .map((bytes) => Uint8Array.from(bytes)) as [Uint8Array, Uint8Array, Uint8Array];
  const count = inputs.floodCount(item.length, maxBytes);
  return Buffer.concat([
    head,
    new ByteWriter().varint(count).finish(),
    repeated(item, count * item.length),
    tail,
  ]);
}
