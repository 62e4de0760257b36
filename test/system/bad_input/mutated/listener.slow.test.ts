/**
 * Fuzzes the TCP door over real sockets, with mutated requests of every opcode to a real node and with
 * mutated frame streams. The node must respond to each request or close that connection. It must never crash
 * or return INTERNAL, and must keep serving other clients.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { startTcpListener, type TcpListener } from '../../../../src/api/tcp/listener.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { USER_SPACE_END } from '../../../../src/kv/model/keyspace.ts';
import { Waiters } from '../../../../src/node/waiters.ts';
import {
  MAX_TIMEOUT_MS,
  readGetResponse,
  readPage,
  writeScan,
  writeWatch,
} from '../../../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { encodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { decodeResult } from '../../../../src/wire/commands/result_codec.ts';
import { decodeError } from '../../../../src/wire/error_codec.ts';
import {
  type Frame,
  frame,
  getFields,
  helloFrame,
  putFields,
  RawClient,
  toStoredKey,
  withListener,
} from '../../../api/raw_client.ts';
import { key, NO_ID, put, Store, write } from '../../../kv/commands.ts';
import { ClusterLab } from '../../../node/cluster_lab.ts';
import { test } from '../../../support/suite.ts';
import { until } from '../../../support/waiting.ts';
import { safeInteger } from '../../../wire/command_arbitraries.ts';
import { binaryRequests, type RequestKind } from '../requests/binary.ts';
import { countInput, edgeParameters, edgeRuns, report } from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';

const RUNS = edgeRuns(60);
const MAX_FRAMES = 20;

interface Request {
  readonly opcode: number;
  readonly payload: Uint8Array;
}

const { data, admin } = binaryRequests({
  keys: fc.constantFrom('a', 'b', 'c', 'key', 'k'.repeat(200)),
  values: fc.constantFrom('', '1', 'v'.repeat(3_000)),
  end: fc.constantFrom(undefined, USER_SPACE_END, key('b')),
  leases: fc.constantFrom(0n, 1n, 2n ** 63n - 1n, 2n ** 63n, 2n ** 64n - 1n),
  revision: fc.oneof(fc.nat(5), safeInteger),
  timeoutMs: fc.oneof(fc.nat(40), safeInteger),
});
const requestOf = ({ opcode, payloads }: RequestKind): fc.Arbitrary<Request> =>
  payloads.map((payload) => ({ opcode, payload }));
const dataRequest = fc.oneof(...data.map(requestOf));
const adminRequest = fc.oneof(dataRequest, ...admin.map(requestOf));

const HELLO = helloFrame({ maxFrameBytes: 1 << 24 });
const LAST_PING = 0xffff_ff00;

/** Throws if a response carries an error code that client input must never cause. */
function checkResponse(answer: Frame): void {
  if (answer.opcode !== OPCODE.ERROR && answer.opcode !== OPCODE.GOAWAY) {
    if (answer.opcode !== OPCODE.STREAM_END || answer.reader.remaining === 0) return;
  }
  const error = decodeError(answer.reader);
  if (error.code === 'INTERNAL' || error.code === 'CORRUPT' || error.code === 'STORAGE_FAILED')
    throw new Error(`request ${answer.requestId} is answered with ${error.code}: ${error.message}`);
}

/** Sends HELLO and then `stream`. Waits until the door has processed all of it or closed the connection. */
async function sendStream(door: TcpListener, stream: Uint8Array): Promise<void> {
  const client = new RawClient(door.address);
  try {
    client.socket.write(HELLO);
    client.socket.write(stream);
    client.socket.write(frame(OPCODE.PING, LAST_PING, () => undefined));
    await client.until(() => client.ended || client.frames.some((one) => one.requestId === LAST_PING));
    for (const answer of client.frames) checkResponse(answer);
    countInput('door', !client.ended);
  } finally {
    client.socket.destroy();
  }
}

async function assertStillServes(door: TcpListener): Promise<void> {
  const client = new RawClient(door.address);
  try {
    await client.hello();
    client.send(OPCODE.WRITE, 1, putFields('still', 'here'));
    const answer = await client.next(1);
    assert.is(answer.opcode, OPCODE.RESULT, 'a write of another client');
    assert.is(decodeResult(answer.reader).type, 'put');
    client.send(OPCODE.GET, 2, getFields('still'));
    const got = readGetResponse((await client.next(2)).reader);
    assert.is(Buffer.from(got.record!.value).toString(), 'here');
  } finally {
    client.socket.destroy();
  }
}

const mutatedRequests = (requests: fc.Arbitrary<Request>) =>
  fc.array(
    fc.tuple(
      requests,
      requests,
      fc.oneof(steps, fc.constant([]), fc.constant([])),
      fc.oneof(fc.constant(-1), fc.nat(255)),
    ),
    {
      minLength: 1,
      maxLength: MAX_FRAMES,
    },
  );

async function withRealNode(run: (door: TcpListener, lab: ClusterLab) => Promise<void>): Promise<void> {
  const lab = await ClusterLab.start(1);
  const config = parseConfig({ server: { clientListen: '127.0.0.1:0' } });
  const { service } = await lab.leader().then(({ node }) => node);
  const door = await startTcpListener({
    service,
    config: config.server,
    limits: config.limits,
    ports: realPorts(),
  });
  try {
    await run(door, lab);
  } finally {
    await door.close();
    await lab.stop();
  }
}

test('corrupted requests to a real node do not affect other clients', async () => {
  await withRealNode(async (door, lab) => {
    await fc.assert(
      fc.property(mutatedRequests(dataRequest), async (requests) => {
        const frames = requests.map(([{ opcode, payload }, other, how, swapped], i) => {
          // Occasionally use the opcode of another request.
          const under = swapped >= 0 && swapped < 8 ? other.opcode : opcode;
          return frame(under, i + 1, (writer) => void writer.raw(mutate(payload, other.payload, how)));
        });
        await sendStream(door, Buffer.concat(frames));
        await assertStillServes(door);
        assert.not(lab.node(1).ended.is, String(lab.node(1).ended.reason));
      }),
      edgeParameters(RUNS),
    );
  });
});

test('corrupted membership requests and unknown opcodes do not affect other clients', async () => {
  await withListener(async (door) => {
    await fc.assert(
      fc.property(mutatedRequests(adminRequest), async (requests) => {
        const frames = requests.map(([{ opcode, payload }, other, how, swapped], i) =>
          frame(swapped < 0 ? opcode : swapped, i + 1, (writer) => {
            writer.raw(mutate(payload, other.payload, how));
          }),
        );
        await sendStream(door, Buffer.concat(frames));
        await assertStillServes(door);
      }),
      edgeParameters(RUNS),
    );
  });
});

test('the TCP listener survives truncated, spliced and wrong-length frames', async () => {
  await withListener(async (door) => {
    await fc.assert(
      fc.property(
        fc.array(adminRequest, { minLength: 1, maxLength: 6 }),
        steps,
        noise,
        async (requests, how, more) => {
          const stream = Buffer.concat(
            requests.map(({ opcode, payload }, i) =>
              frame(opcode, i + 1, (writer) => void writer.raw(payload)),
            ),
          );
          const client = new RawClient(door.address);
          client.socket.write(mutate(Buffer.concat([HELLO, stream]), more, how));
          client.socket.end();
          await client.until(() => client.ended);
          for (const answer of client.frames) if (answer.opcode !== OPCODE.WELCOME) checkResponse(answer);
          countInput('door stream', client.frames.length > 0);
          await assertStillServes(door);
        },
      ),
      edgeParameters(RUNS),
    );
    await until(() => door.connections() === 0);
  });
});

test("clamps a request's timeout to the maximum allowed", async () => {
  await withListener(async (_door, service, dialed) => {
    const client = dialed();
    await client.hello();
    const longest = Number.MAX_SAFE_INTEGER;
    client.send(OPCODE.WRITE, 1, (w) => void w.varint(longest).raw(encodeCommand(write(put('a', '1')))));
    assert.is((await client.next(1)).opcode, OPCODE.RESULT);
    assert.is(service.lastTimeoutMs, MAX_TIMEOUT_MS);
  });
});

test('closes a session whose sequence numbers have reached the maximum integer', () => {
  const store = new Store();
  for (const behind of [0, 1, 9, 15, 16, 17]) {
    const opened = store.run({ type: 'openSession' });
    if (opened.type !== 'session') throw new Error(opened.type);
    const { session } = opened;
    const acknowledgedBelow = Number.MAX_SAFE_INTEGER - behind;
    const last = { session, sequence: Number.MAX_SAFE_INTEGER, acknowledgedBelow };
    const written = store.run(write(put('a', '1'), last));
    assert.is(written.type, 'put');
    assert.equal(store.run(write(put('a', '2'), last)), written, 'applied once');
    assert.is(store.run({ type: 'closeSession', session }).type, 'done');
  }
});

test('limits calls that wait for a far-future revision', async () => {
  const conditions = new Waiters();
  const late = () => new KvError('TIMEOUT', 'late');
  const wait = () =>
    conditions.until(() => false, Number.MAX_SAFE_INTEGER, late).then(String, (error: KvError) => error.code);
  const waiting = Array.from({ length: 65_536 }, wait);
  assert.is(await wait(), 'OVERLOADED');
  conditions.close();
  assert.equal(new Set(await Promise.all(waiting)), new Set(['UNAVAILABLE']));
  await conditions.until(() => true, 0, late);
});

test('ends a stream but keeps the connection when a record cannot be encoded', async () => {
  await withListener(async (_door, service, dialed) => {
    const client = dialed();
    await client.hello();
    client.send(OPCODE.WRITE, 1, (w) => void w.varint(0).raw(encodeCommand(write(put('a', '1')))));
    await client.next(1);
    const { store } = service;
    const record = { ...store.at(key('a'), 0)!, modRevision: -1 };
    store.scan = () => ({ revision: 1, records: [record], more: false });
    store.events[0] = {
      type: 'put',
      record: {
        ...record,
        get modRevision() {
          return 1;
        },
        version: -1,
      },
      previous: undefined,
    };
    const range = { start: toStoredKey(''), end: USER_SPACE_END };
    const scan = {
      ...range,
      level: 'linearizable' as const,
      minRevision: 0,
      revision: 0,
      reverse: false,
      limit: 9,
      maxBytes: 99,
      keysOnly: false,
    };
    client.send(OPCODE.SCAN, 2, (w) => writeScan(w.varint(0).varint(1000), scan));
    assert.is((await client.nextError(2)).code, 'INTERNAL');
    client.send(OPCODE.WATCH, 3, (w) =>
      writeWatch(w.varint(0).varint(1000), { ...range, fromRevision: 1, prevKv: false }),
    );
    assert.is((await client.next(3)).opcode, OPCODE.STREAM_DATA, 'from where it begins');
    assert.is((await client.nextError(3)).code, 'INTERNAL');
    client.send(OPCODE.PING, 4);
    assert.is((await client.next(4)).opcode, OPCODE.PONG);
  });
});

test('reads, scans and watches a key whose lease ID is above 2^63 (negative as int64)', async () => {
  await withRealNode(async (door, lab) => {
    const client = new RawClient(door.address);
    await client.hello();
    const watch = { start: toStoredKey(''), end: USER_SPACE_END, fromRevision: 1, prevKv: true };
    client.send(OPCODE.WATCH, 9, (writer) => writeWatch(writer.varint(0).varint(1 << 20), watch));
    for (const [i, big] of [2n ** 64n - 1n, 2n ** 63n].entries()) {
      const grant = encodeCommand({ type: 'leaseGrant', id: NO_ID, lease: big, ttlMs: 60_000 });
      client.send(OPCODE.WRITE, 20 + i, (writer) => void writer.varint(0).raw(grant));
      assert.is((await client.next(20 + i)).opcode, OPCODE.RESULT);
      const bytes = encodeCommand(write(put('leased', 'v', { lease: big, prevKv: true })));
      client.send(OPCODE.WRITE, 10 + i, (writer) => void writer.varint(0).raw(bytes));
      const answer = await client.next(10 + i);
      assert.is(answer.opcode, OPCODE.RESULT);
      const result = decodeResult(answer.reader);
      if (i === 1) assert.is(result.type === 'put' && result.previous?.lease, -1n);
    }
    client.send(OPCODE.GET, 2, getFields('leased'));
    const got = await client.next(2);
    assert.is(got.opcode, OPCODE.RESULT, 'the key can be read');
    assert.is(readGetResponse(got.reader).record?.lease, -(2n ** 63n));
    const scan = {
      level: 'linearizable' as const,
      minRevision: 0,
      revision: 0,
      start: toStoredKey(''),
      end: USER_SPACE_END,
      reverse: false,
      limit: 10,
      maxBytes: 1 << 20,
      keysOnly: false,
    };
    client.send(OPCODE.SCAN, 3, (writer) => writeScan(writer.varint(0).varint(0), scan));
    const page = await client.next(3);
    assert.is(page.opcode, OPCODE.RESULT, 'the range can be scanned');
    assert.is(readPage(page.reader).records.length, 1);
    assert.is((await client.next(9)).opcode, OPCODE.STREAM_DATA);
    client.socket.destroy();
    await assertStillServes(door);
    assert.not(lab.node(1).ended.is, String(lab.node(1).ended.reason));
  });
});

test.after(report);
test.run();
