/** Tests that all connections together take only a part of each turn of the event loop. */

import * as assert from 'uvu/assert';
import { RequestBudget } from '../../src/api/admission/request_budget.ts';
import { startNatsListener } from '../../src/api/nats/listener.ts';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { subjectsOf } from '../../src/foundation/nats/subjects.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { MemoryBus } from '../foundation/nats/memory_bus.ts';
import { test } from '../support/suite.ts';
import { settled, TestTime } from '../support/test_time.ts';
import { until } from '../support/waiting.ts';
import * as h2 from './etcd/h2_server.ts';
import { FakeService } from './fake_service.ts';
import { frame, getFields, putFields, type RawClient, withListener } from './raw_client.ts';

const CONNECTIONS = 40;
/**
 * The turn in which the line forms has two shared parts, and each may overrun by the requests between two
 * looks at the clock. Beside them, each connection may start three short requests.
 */
const MOST_MS = 2 * (50 + 32) + 3 * CONNECTIONS;
const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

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

test('answers a lone get after a pong ahead of the line, and frees the requests of clients that leave it', () =>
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

test('spreads plain NATS requests over turns, and refuses none for having waited', async () => {
  const work = new Work();
  const ports = work.ports();
  const [bus, service] = [new MemoryBus(), new FakeService()];
  const { server: config, limits } = parseConfig({ server: { maxRequestsPerConnection: 100 } });
  const answers = new ResponseBudget({ limitBytes: config.maxQueuedBytes, ports });
  const requests = new RequestBudget({ limitBytes: config.maxFrameBytes }, ports.timers);
  const options = { bus, cluster: 'main', service, config, limits, ports, answers, requests };
  const listener = await startNatsListener(options);
  try {
    await settled();
    service.before = () => work.take(1);
    let replies = 0;
    bus.subscribe('inbox', () => void replies++);
    const put = new ByteWriter();
    putFields('k', 'v')(put);
    for (let sent = 0; sent < 1_000; sent++)
      bus.publish(subjectsOf('main').call('write'), put.copy(), { reply: 'inbox' });
    await until(() => replies === 1_000, 'the replies');
    assert.is(work.started, 1_000);
    assert.ok(work.longestTurnMs <= MOST_MS, `a turn took ${work.longestTurnMs} ms`);
  } finally {
    await listener.close();
  }
});

test.run();
