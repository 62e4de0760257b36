/** Tests that all connections together take only a part of each turn of the event loop. */

import * as assert from 'uvu/assert';
import { RequestBudget } from '../../src/api/admission/request_budget.ts';
import { PacedRequests } from '../../src/api/admission/request_pace.ts';
import { startNatsListener } from '../../src/api/nats/listener.ts';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { subjectsOf } from '../../src/foundation/nats/subjects.ts';
import { nextTurn } from '../../src/foundation/pacing/turns.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { encodePut } from '../../src/wire/commands/command_codec.ts';
import { MemoryBus } from '../foundation/nats/memory_bus.ts';
import { firstSeed } from '../support/budget.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { settled, TestTime } from '../support/test_time.ts';
import { turns, until } from '../support/waiting.ts';
import { times } from '../system/bad_input/largest/structures.ts';
import * as h2 from './etcd/h2_server.ts';
import { FakeService } from './fake_service.ts';
import { frame, getFields, putFields, type RawClient, withListener } from './raw_client.ts';

const CONNECTIONS = 100;
/**
 * The iteration in which the queue forms has two shares. The first begins and ends at a reading of the clock,
 * up to 32 requests late.
 */
const MOST_MS = 2 * (50 + 32);

/** A clock that only the work of requests advances. */
class Work extends TestTime {
  started = 0;
  longestTurnMs = 0;
  #turnMs = 0;

  take(ms: number): void {
    if (this.#turnMs === 0) setImmediate(() => (this.#turnMs = 0));
    this.started++;
    this.nowMs += ms;
    this.#turnMs += ms;
    this.longestTurnMs = Math.max(this.longestTurnMs, this.#turnMs);
  }
}

interface Crowd {
  readonly work: Work;
  readonly clients: RawClient[];
  readonly other: RawClient;
  readonly requests: RequestBudget;
}

/** Each client sends `count` puts at once, and each put takes `ms`. */
function withCrowd(count: number, bytes: number, ms: number, run: (crowd: Crowd) => Promise<void>) {
  const work = new Work();
  const ports = work.ports();
  const requests = new RequestBudget({ limitBytes: 64e6 }, ports.timers);
  const puts = Buffer.concat(
    times(count, (at) => frame(OPCODE.WRITE, at + 1, putFields('k', Buffer.alloc(bytes)))),
  );
  return withListener(
    async (_, service, dial) => {
      const [other, ...clients] = times(CONNECTIONS + 1, dial);
      for (const client of [other!, ...clients]) await client.hello();
      service.before = (name) => void (name === 'write' && work.take(ms));
      for (const client of clients) client.socket.write(puts);
      await run({ work, clients, other: other!, requests });
    },
    {},
    { ports, requests },
  );
}

for (const [count, bytes, ms] of [
  [30, 10, 1],
  [3, 10, 1],
  [1, 20_000, 20],
  [2, 200_000, 20],
] as const) {
  test(`spreads ${count} puts of ${bytes} B from each of many connections over turns, in order`, () =>
    withCrowd(count, bytes, ms, async ({ work, clients, requests }) => {
      for (const client of clients) {
        const answers = () => client.frames.filter(({ opcode }) => opcode !== OPCODE.PING);
        await client.until(() => answers().length === count);
        assert.equal(
          answers().map(({ opcode, requestId }) => [opcode, requestId]),
          times(count, (at) => [OPCODE.RESULT, at + 1]),
        );
      }
      assert.ok(work.longestTurnMs <= MOST_MS, `a turn took ${work.longestTurnMs} ms`);
      assert.is(requests.heldBytes, 0);
    }));
}

test('lets work of many iterations, such as a flush, finish within a few shares of a full queue', () =>
  withCrowd(30, 10, 1, async ({ work }) => {
    await until(() => work.started > 0, 'the first put');
    const before = work.started;
    await turns(50);
    assert.ok(work.started - before <= 2 * MOST_MS, `${work.started - before} puts came first`);
    assert.ok(work.started < 30 * CONNECTIONS, 'the queue was full');
  }));

test('lets such work finish also while reads that have waited for memory fill the iterations', async () => {
  const work = new Work();
  const budget = new ResponseBudget({ limitBytes: 16e6, ports: work.ports() });
  const blocking = budget.connect('10.0.0.1', () => undefined).begin();
  blocking.charge(16e6);
  const reads = times(CONNECTIONS, async () => {
    const hold = budget.connect('10.0.0.1', () => undefined).begin();
    await hold.grow(8e6, Number.POSITIVE_INFINITY);
    work.take(60);
    hold.release();
  });
  blocking.release();
  await turns(100);
  assert.ok(work.started >= 1 && work.started <= 3, `${work.started} reads in 100 iterations`);
  await Promise.all(reads);
});

test('answers a lone get after a pong ahead of large puts, and frees the requests of clients that leave', () =>
  withCrowd(1, 200_000, 50, async ({ work, clients, other, requests }) => {
    await clients[0]!.next(1);
    other.socket.write(
      Buffer.concat([frame(OPCODE.PONG, 0, () => {}), frame(OPCODE.GET, 1, getFields('none'))]),
    );
    assert.is((await other.next(1)).opcode, OPCODE.RESULT);
    assert.ok(work.started < CONNECTIONS / 2, `the get waited for ${work.started} puts`);
    assert.ok(requests.heldBytes > 1e6);
    for (const client of clients) client.socket.destroy();
    await until(() => requests.heldBytes === 0, 'the release');
  }));

test('spreads the calls of many HTTP/2 connections over turns, also if all headers come first', async () => {
  const work = new Work();
  const server = await h2.startH2Server({
    ports: work.ports(),
    answer({ stream }) {
      work.take(1);
      h2.respond(stream, undefined);
    },
  });
  const clients = times(CONNECTIONS, () => new h2.RawClient(server.port).send(h2.rawPreface));
  try {
    await until(() => server.connections.size === CONNECTIONS, 'the connections');
    const heads = times(30, (at) => h2.rawFrame(1, 4, 2 * at + 1, h2.literalBlock(h2.REQUEST_FIELDS)));
    const bodies = times(30, (at) => h2.rawFrame(0, 1, 2 * at + 1, Buffer.from('body')));
    for (const client of clients) client.send(...heads, ...bodies);
    for (const client of clients) assert.ok(await client.frame(1, 59));
    assert.is(work.started, 30 * CONNECTIONS);
    // Four frames count as one request.
    assert.ok(work.longestTurnMs <= 2 * (50 + 4 * 32), `a turn took ${work.longestTurnMs} ms`);
  } finally {
    for (const client of clients) client.close();
    await server.close();
  }
});

/** Sends a thousand plain puts at once, of which each takes 1 ms, and waits for all replies. */
async function floodOverNats(timeoutMs: number, requestTimeoutMs: number): Promise<Work> {
  const work = new Work();
  const ports = work.ports();
  const [bus, service] = [new MemoryBus(), new FakeService()];
  const { server: config, limits } = parseConfig({ server: { maxRequestsPerConnection: 100 } });
  const answers = new ResponseBudget({ limitBytes: config.maxQueuedBytes, ports });
  const requests = new RequestBudget({ limitBytes: config.maxFrameBytes }, ports.timers);
  const options = { bus, cluster: 'main', service, config, limits, ports, answers, requests };
  const listener = await startNatsListener({ ...options, requestTimeoutMs });
  try {
    await settled();
    service.before = () => work.take(1);
    let replies = 0;
    bus.subscribe('inbox', () => void replies++);
    const put = new ByteWriter();
    put.varint(timeoutMs).raw(encodePut('k', 'v', 0, 0, 0, 0));
    for (let sent = 0; sent < 1_000; sent++)
      bus.publish(subjectsOf('main').call('write'), put.copy(), { reply: 'inbox' });
    await until(() => replies === 1_000, 'the replies');
    return work;
  } finally {
    await listener.close();
  }
}

test('spreads plain NATS requests over turns, and refuses none within its timeout', async () => {
  const work = await floodOverNats(5_000, 300);
  assert.is(work.started, 1_000);
  assert.ok(work.longestTurnMs <= MOST_MS, `a turn took ${work.longestTurnMs} ms`);
});

test("starts no plain NATS request after its own timeout, or else the node's", async () => {
  for (const { started } of [await floodOverNats(300, 5_000), await floodOverNats(0, 300)])
    assert.ok(started >= 300 && started < 400, `${started} have started`);
});

test('keeps iterations short, serves a cheap caller at once and starves none, in drawn crowds', async () => {
  for (let seed = firstSeed(); seed < firstSeed() + 12; seed++) {
    const random = new SeededRandom(seed);
    const work = new Work();
    const ports = work.ports();
    let isRunning = true;
    /** A connection with one call at a time, whose work follows in a later microtask. */
    const connect = (costMs: number, sizeBytes: number) => {
      const requests = new PacedRequests(ports);
      const waitsMs: number[] = [];
      const run = async () => {
        for (await nextTurn(ports.timers); isRunning; await nextTurn(ports.timers)) {
          const sentMs = work.nowMs;
          await new Promise<void>((start) => requests.add(start, sizeBytes));
          waitsMs.push(work.nowMs - sentMs);
          work.take(costMs);
        }
      };
      return { waitsMs, ended: run() };
    };
    const crowd = times(random.pick([300, 1_000]), () =>
      random.chance(0.8) ? connect(1, 100) : connect(random.pick([5, 20]), 60_000),
    );
    await until(() => crowd.every(({ waitsMs }) => waitsMs.length >= 2), `two calls of each, seed ${seed}`);
    const cheap = connect(0.1, 100);
    await until(() => cheap.waitsMs.length >= 10, `the cheap calls, seed ${seed}`);
    isRunning = false;
    await Promise.all([cheap, ...crowd].map(({ ended }) => ended));
    assert.ok(work.longestTurnMs <= MOST_MS, `seed ${seed}: a turn took ${work.longestTurnMs} ms`);
    assert.ok(Math.max(...cheap.waitsMs) <= MOST_MS, `seed ${seed}: waits of ${cheap.waitsMs}`);
  }
});

test.run();
