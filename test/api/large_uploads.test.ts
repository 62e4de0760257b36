/** Tests that large requests wait in their sockets, and that nothing waits for them for long. */

import { once } from 'node:events';
import { type OutgoingHttpHeaders, request } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import * as assert from 'uvu/assert';
import {
  RequestBudget,
  type RequestSource,
  type Reservation,
} from '../../src/api/admission/request_budget.ts';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { restApi } from '../../src/api/rest/rest_api.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { Caller } from '../../src/service/caller.ts';
import { orderOf } from '../../src/service/session_order.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { OPCODE, SMALL_REQUEST_BYTES } from '../../src/wire/client/client_frames.ts';
import { encodePut, withWriteId } from '../../src/wire/commands/command_codec.ts';
import { decodeError } from '../../src/wire/error_codec.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';
import { until } from '../support/waiting.ts';
import { u32 } from './etcd/h2_server.ts';
import { FakeService } from './fake_service.ts';
import { frame as frameOf, getFields, putFields, type RawClient, withListener } from './raw_client.ts';

const MIB = 1024 * 1024;
const VALUE = Buffer.alloc(2 * MIB);
const SOURCE: RequestSource = { pause() {}, resume() {}, extendTimeout() {} };
const FIRST_BYTES = SMALL_REQUEST_BYTES + 1;

function start(budget: RequestBudget, sizeBytes: number | undefined, source = SOURCE): Reservation {
  const reservation = budget.begin(source);
  assert.ok(reservation.update(FIRST_BYTES, sizeBytes));
  return reservation;
}

/** A queue with room for one value, a budget for three, and writes that last until `finishWrites`. */
class Lab {
  readonly time = new TestTime();
  readonly requests = new RequestBudget(
    { limitBytes: 8 * MIB, inProgressBytes: 3 * MIB },
    this.time.ports().timers,
  );
  writes = 0;
  /** The connection of the last get. */
  caller: Caller | undefined;
  finishWrites = (): void => undefined;

  holdWrites(service: FakeService): void {
    const finished = new Promise<void>((resolve) => (this.finishWrites = resolve));
    const get = service.get.bind(service);
    service.get = (request, options) => {
      this.caller = options?.caller;
      return get(request, options);
    };
    service.before = (name) => {
      if (name !== 'write') return undefined;
      this.writes++;
      return finished;
    };
  }

  reaches(writes: number, waiting: number): Promise<void> {
    return until(
      () => this.writes === writes && this.requests.waitingCount === waiting,
      `${writes} writes run and ${waiting} wait`,
    );
  }
}

function overTcp(title: string, run: (lab: Lab, dial: () => Promise<RawClient>) => Promise<void>): void {
  test(title, () => {
    const lab = new Lab();
    return withListener(
      (_, service, dial) => {
        lab.holdWrites(service);
        const greeted = async (): Promise<RawClient> => {
          const client = dial();
          await client.hello();
          return client;
        };
        return run(lab, greeted).finally(lab.finishWrites);
      },
      {},
      { requests: lab.requests },
    );
  });
}

test('reserves what the connection of a waiting request buffers, and refuses it if that does not fit', () => {
  const { requests } = new Lab();
  const source = { ...SOURCE, pausedBytes: MIB };
  start(requests, 3 * MIB);
  const waiting = [1, 2, 3, 4].map(() => start(requests, 8 * MIB, source));
  assert.ok(waiting[0]!.update(FIRST_BYTES, 8 * MIB));
  assert.is(requests.heldBytes, 3 * MIB + 4 * (MIB + FIRST_BYTES));
  assert.not.ok(requests.begin(source).update(FIRST_BYTES, 8 * MIB));
  assert.ok(start(requests, 2 * FIRST_BYTES, source).isWaiting, 'it cannot buffer more than its size');
});

function put(client: RawClient): RawClient {
  client.send(OPCODE.WRITE, 1, putFields('k', VALUE));
  return client;
}

async function assertGets(client: RawClient): Promise<void> {
  client.send(OPCODE.GET, 2, getFields('none'));
  assert.is((await client.next(2)).opcode, OPCODE.RESULT);
}

overTcp('delays large writes and rejects none when they exceed the budget', async (lab, dial) => {
  const clients = (await Promise.all(Array.from({ length: 8 }, dial))).map(put);
  await lab.reaches(1, 7);
  assert.ok(lab.requests.heldBytes < 4 * MIB);
  await assertGets(await dial());
  lab.finishWrites();
  for (const client of clients) assert.is((await client.next(1)).opcode, OPCODE.RESULT);
  assert.equal([lab.requests.heldBytes, lab.time.timers], [0, 0]);
});

overTcp('pings a waiting client, and reads its later calls when writes stall', async (lab, dial) => {
  put(await dial());
  await lab.reaches(1, 0);
  const client = put(await dial());
  await lab.reaches(1, 1);
  await lab.time.advance(1_000);
  await until(() => client.frames.filter(({ opcode }) => opcode === OPCODE.PING).length >= 4, 'the pings');
  assert.is(lab.requests.waitingCount, 1);
  await lab.time.advance(1_000);
  await assertGets(client);
});

overTcp('does not pause a connection on which a client without RENW renews a lease', async (lab, dial) => {
  put(await dial());
  await lab.reaches(1, 0);
  const client = await dial();
  client.send(OPCODE.LEASE_KEEP_ALIVE, 3, (out) => out.varint(0).bigU64(7n));
  put(client);
  await lab.reaches(2, 0);
});

overTcp(
  'remembers the id of a refused upload, so that later writes of its session wait for it',
  async (lab, dial) => {
    put(await dial());
    await lab.reaches(1, 0);
    const client = await dial();
    const id = { session: 7, sequence: 5, acknowledgedBelow: 4 };
    client.send(OPCODE.WRITE, 1, (out) =>
      out.varint(700).raw(withWriteId(encodePut('k', Buffer.alloc(7 * MIB), 0, 0, 0, 0), id)),
    );
    await lab.reaches(1, 1);
    await lab.time.advance(2_000);
    assert.is((await client.nextError(1)).code, 'OVERLOADED');
    await assertGets(client);
    assert.is(orderOf(lab.caller)?.begin({ ...id, sequence: 6 })?.refusal?.code, 'OVERLOADED');
  },
);

/** Resolves to whether the write has succeeded. */
type Send = (address: string, session: ClientHttp2Session) => Promise<boolean>;

const overHttp1 =
  (headers: OutgoingHttpHeaders): Send =>
  async (address) => {
    const sent = request(`http://${address}/v1/kv/k`, { method: 'PUT', headers, agent: false });
    const [response] = await once(sent.end(VALUE), 'response');
    return response.resume().statusCode < 300;
  };

const overHttp2 =
  (headers: OutgoingHttpHeaders, body = VALUE): Send =>
  async (_, session) => {
    const stream = session.request({ ':method': 'PUT', ':path': '/v1/kv/k', ...headers });
    const [head] = await once(stream.end(body).resume(), 'response');
    return head[':status'] < 300 && head['grpc-status'] === undefined;
  };

const PUT_REQUEST = new ByteWriter().u8(0x0a).string('k').u8(0x12).byteString(VALUE).finish();
const GRPC_PUT = Buffer.concat([Uint8Array.of(0), u32(PUT_REQUEST.length), PUT_REQUEST]);

for (const [what, send] of Object.entries({
  REST: overHttp1({}),
  chunked: overHttp1({ 'transfer-encoding': 'chunked' }),
  'HTTP/2': overHttp2({ 'content-length': VALUE.length }),
  'unsized HTTP/2': overHttp2({}),
  gRPC: overHttp2(
    { ':method': 'POST', ':path': '/etcdserverpb.KV/Put', 'content-type': 'application/grpc' },
    GRPC_PUT,
  ),
})) {
  test(`delays large ${what} writes and rejects none when they exceed the budget`, async () => {
    const lab = new Lab();
    const service = new FakeService();
    lab.holdWrites(service);
    const { server: config, limits } = parseConfig({});
    const shared = { service, limits, ports: lab.time.ports() };
    const api = new EtcdApi({
      ...{ ...shared, config, requests: lab.requests, http1: http1Server },
      moreHttp: (others) => restApi({ ...shared, others, onError: console.error }),
    });
    const address = await api.listen('127.0.0.1:0');
    const session = connect(`http://${address}`, { maxSessionMemory: 100 });
    try {
      const puts = Array.from({ length: 8 }, () => send(address, session).catch(String));
      await lab.reaches(1, 7);
      const [small] = await once(session.request({ ':path': '/v1/kv/none' }).resume(), 'response');
      assert.is(small[':status'], 404);
      lab.finishWrites();
      assert.equal(await Promise.all(puts), Array(8).fill(true));
      await until(() => lab.requests.heldBytes === 0, 'their memory is free');
    } finally {
      lab.finishWrites();
      session.destroy();
      await Promise.all([api.close(), lab.time.advance(5_000)]);
    }
  });
}

overTcp(
  'reserves the whole size of a request that cannot wait, or refuses it at its start',
  async (lab, dial) => {
    const holders = await Promise.all([dial(), dial(), dial()]);
    for (const client of holders) {
      client.send(OPCODE.LEASE_KEEP_ALIVE, 3, (out) => out.varint(0).bigU64(7n));
      await client.next(3);
    }
    const frame = Buffer.alloc(4 + 4 * MIB);
    frame.writeUInt32LE(4 * MIB);
    frame.set([OPCODE.WRITE, 1], 4);
    for (const [at, { socket }] of holders.slice(0, 2).entries()) {
      socket.write(frame.subarray(0, MIB));
      await until(() => lab.requests.heldBytes === (at + 1) * 4 * MIB, 'its size is reserved');
    }
    holders[2]!.socket.write(frame);
    const { opcode, reader } = await holders[2]!.next(1);
    assert.equal([opcode, decodeError(reader).code], [OPCODE.ERROR, 'OVERLOADED']);
    assert.is(lab.requests.heldBytes, 8 * MIB);
  },
);

overTcp(
  'charges small requests that are incomplete, and refuses those beyond the budget',
  async (lab, dial) => {
    const frame = frameOf(OPCODE.WRITE, 1, putFields('k', Buffer.alloc(150_000)));
    const clients = await Promise.all(Array.from({ length: 60 }, dial));
    for (const { socket } of clients) socket.write(frame.subarray(0, -1));
    await until(() => lab.requests.heldBytes > 4.5 * MIB, 'their bytes are counted');
    await assertGets(await dial());
    assert.ok(lab.requests.heldBytes <= 5 * MIB);
    lab.finishWrites();
    for (const { socket } of clients) socket.write(frame.subarray(-1));
    const opcodes = await Promise.all(clients.map(async (client) => (await client.next(1)).opcode));
    assert.equal(new Set(opcodes), new Set([OPCODE.RESULT, OPCODE.ERROR]));
    assert.is(lab.requests.heldBytes, 0);
  },
);

for (const [what, receivedBytes, lapseMs] of [
  ['arrives slowly', FIRST_BYTES, 500],
  ['runs long', 3 * MIB, 4_250],
] as const) {
  test(`admits the next request when one ${what}`, async () => {
    const { requests, time } = new Lab();
    start(requests, 3 * MIB).update(receivedBytes, 3 * MIB);
    const next = start(requests, MIB);
    await time.advance(lapseMs - 1);
    assert.is(next.isWaiting, true);
    await time.advance(1);
    assert.is(next.isWaiting, false);
    assert.is(requests.heldBytes, receivedBytes + MIB);
  });
}

test('extends the timeout of a paused request, and resumes it when an estimate was too high', async () => {
  const { requests, time } = new Lab();
  const calls: unknown[] = [];
  const unsized = start(requests, undefined);
  const next = start(requests, MIB, {
    pause: () => calls.push('pause'),
    resume: () => calls.push('resume'),
    extendTimeout: (ms) => calls.push(ms),
  });
  await time.advance(250);
  unsized.update(MIB, MIB);
  await time.advance(1);
  for (const one of [unsized, next]) one.release();
  assert.equal([calls, time.timers], [['pause', 250, 'resume'], 0]);
});

test('admits requests in order, also when one leaves the queue', () => {
  const { requests } = new Lab();
  const uploads = [2, 2, 1].map((mib) => start(requests, mib * MIB));
  assert.is(uploads[2]!.isWaiting, true);
  uploads[1]!.release();
  assert.is(uploads[2]!.isWaiting, false);
});

test('lets small requests overtake while large ones arrive slowly, as far as memory is unused', () => {
  const time = new TestTime();
  const requests = new RequestBudget(
    { limitBytes: 72 * MIB, inProgressBytes: 16 * MIB },
    time.ports().timers,
  );
  const uploads = [16, 16, 4, 4, 4, 4].map((size) => start(requests, size * MIB));
  for (const size of [1, 2]) {
    assert.is(requests.waitingCount, 5);
    uploads[0]!.update(size * MIB, 16 * MIB);
    time.advance(250);
  }
  assert.equal(
    uploads.map(({ isWaiting }) => isWaiting),
    [false, true, false, false, false, true],
  );
});

test('completes every upload that can wait, within the budget, at any sizes and speeds', async () => {
  for (let seed = 1; seed <= 30; seed++) {
    const random = seeded(seed);
    const time = new TestTime();
    const requests = new RequestBudget(
      { limitBytes: 72 * MIB, inProgressBytes: 16 * MIB },
      time.ports().timers,
    );
    const slowest = random() < 0.5 ? 4_000 : 400_000;
    let uploads = Array.from({ length: 60 }, () => {
      const sizeBytes = Math.ceil(FIRST_BYTES + 1 + random() ** 2 * 15 * MIB);
      const [stepBytes, runSteps] = [Math.ceil(slowest * (1 + 4 * random())), Math.floor(random() ** 4 * 80)];
      return { sizeBytes, stepBytes, runSteps, reservation: start(requests, sizeBytes) };
    });
    for (let step = 0; uploads.length > 0; step++) {
      assert.ok(step < 200_000, `seed ${seed}: ${uploads.length} uploads never end`);
      uploads = uploads.filter((upload) => {
        const { reservation, sizeBytes, stepBytes } = upload;
        if (reservation.isWaiting) return true;
        if (reservation.isArriving) {
          const bytes = Math.min(sizeBytes, reservation.receivedBytes + stepBytes);
          assert.ok(
            reservation.update(bytes, sizeBytes),
            `seed ${seed}: refused at ${bytes} of ${sizeBytes}`,
          );
        } else if (upload.runSteps-- === 0) reservation.release();
        return upload.runSteps >= 0;
      });
      assert.ok(requests.heldBytes <= 72 * MIB, `seed ${seed}: ${requests.heldBytes} bytes`);
      time.advance(100);
    }
    assert.equal([requests.heldBytes, time.timers], [0, 0]);
  }
});

test.run();
