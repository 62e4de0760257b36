/** Tests that large requests wait in their sockets, and that nothing waits for them for long. */
import { once } from 'node:events';
import { type OutgoingHttpHeaders, request } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import * as assert from 'uvu/assert';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { MessageAssembler } from '../../src/api/etcd/grpc_call.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { RequestBudget } from '../../src/api/request_budget.ts';
import { restApi } from '../../src/api/rest/rest_api.ts';
import { UploadQueue, UploadTurn } from '../../src/api/upload_queue.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';
import { until } from '../support/waiting.ts';
import { u32 } from './etcd/h2_server.ts';
import { FakeService } from './fake_service.ts';
import { getFields, putFields, type RawClient, withListener } from './raw_client.ts';

const MIB = 1024 * 1024;
const VALUE = Buffer.alloc(2 * MIB);
const EVENTS = { admitted: () => undefined };

/** A queue with room for one value, a budget for three, and writes that last until `finishWrites`. */
class Lab {
  readonly time = new TestTime();
  readonly queue = new UploadQueue(3 * MIB, this.time.ports().timers);
  readonly requests = Object.assign(new RequestBudget(7 * MIB), { uploads: this.queue });
  writes = 0;
  finishWrites = (): void => undefined;

  holdWrites(service: FakeService): void {
    const finished = new Promise<void>((resolve) => (this.finishWrites = resolve));
    service.before = (name) => {
      if (name !== 'write') return undefined;
      this.writes++;
      return finished;
    };
  }

  reaches(writes: number, waiting: number): Promise<void> {
    return until(
      () => this.writes === writes && this.queue.waitingCount === waiting,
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
  assert.is(lab.queue.waitingCount, 1);
  await lab.time.advance(1_000);
  await assertGets(client);
});

overTcp('does not pause a connection when it renews a lease', async (lab, dial) => {
  put(await dial());
  await lab.reaches(1, 0);
  const client = await dial();
  client.send(OPCODE.LEASE_KEEP_ALIVE, 3, (out) => out.varint(0).bigU64(7n));
  put(client);
  await lab.reaches(2, 0);
});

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

overTcp('charges only the bytes that have arrived when a connection renews a lease', async (lab, dial) => {
  const client = await dial();
  client.send(OPCODE.LEASE_KEEP_ALIVE, 3, (out) => out.varint(0).bigU64(7n));
  await client.next(3);
  const start = Buffer.alloc(MIB);
  start.writeUInt32LE(6 * MIB);
  client.socket.write(start);
  await until(() => lab.requests.heldBytes >= MIB, 'the bytes have arrived');
  assert.is(lab.requests.heldBytes, MIB);
});

for (const [what, receivedBytes, lapseMs] of [
  ['arrives slowly', 1, 500],
  ['runs long', 9 * MIB, 4_250],
] as const) {
  test(`admits the next request when one ${what}`, async () => {
    const { queue, time } = new Lab();
    queue.add(9 * MIB, EVENTS).received(receivedBytes);
    const next = queue.add(MIB, EVENTS);
    await time.advance(lapseMs - 1);
    assert.is(next.isWaiting, true);
    await time.advance(1);
    assert.is(next.isWaiting, false);
  });
}

test('charges only the bytes that have arrived when a gRPC message is large', () => {
  const budget = new RequestBudget(3 * MIB);
  const assembler = new MessageAssembler(4 * MIB, budget, false);
  for (const at of [0, MIB / 2]) assembler.push(GRPC_PUT.subarray(at, at + MIB / 2), () => undefined);
  assert.is(budget.heldBytes, MIB);
});

test('extends the timeout of a paused request, and resumes it when an estimate was too high', async () => {
  const { queue, time } = new Lab();
  const calls: unknown[] = [];
  const source = {
    pause: () => calls.push('pause'),
    resume: () => calls.push('resume'),
    extendTimeout: (ms: number) => calls.push(ms),
  };
  const unsized = new UploadTurn(queue, source);
  new UploadTurn(queue, source, MIB);
  await time.advance(250);
  unsized.received(MIB, true);
  await time.advance(1);
  assert.equal([calls, time.timers], [['pause', 250, 'resume'], 0]);
});

test('admits requests in order, also when one leaves the queue', () => {
  const { queue } = new Lab();
  const uploads = [2, 2, 1].map((mib) => queue.add(mib * MIB, EVENTS));
  assert.is(uploads[2]!.isWaiting, true);
  uploads[1]!.release();
  assert.is(uploads[2]!.isWaiting, false);
});

test('lets small requests overtake while large ones arrive slowly, as far as memory is unused', () => {
  const time = new TestTime();
  const queue = new UploadQueue(16 * MIB, time.ports().timers);
  const uploads = [16, 16, 4, 4, 4, 4].map((size) => queue.add(size * MIB, EVENTS));
  for (const size of [1, 2]) {
    assert.is(queue.waitingCount, 5);
    uploads[0]!.received(size * MIB);
    time.advance(250);
  }
  assert.equal(
    uploads.map(({ isWaiting }) => isWaiting),
    [false, true, false, false, false, true],
  );
});

test.run();
