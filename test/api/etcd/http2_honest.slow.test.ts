/**
 * Tests that busy, well-behaved clients never trigger flood protection. They send the same frames as real
 * clients, at full speed.
 */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { blockFor, useVirtualTime } from '../../support/virtual_time.ts';
import { until } from '../../support/waiting.ts';
import {
  type H2Server,
  literalBlock,
  RawClient,
  REQUEST_FIELDS,
  rawFrame,
  rawPreface,
  startH2Server,
  u32,
} from './h2_server.ts';

useVirtualTime({ paced: true });

const HEADERS = 1;
const RST = 3;
const PING = 6;
const WINDOW = 8;
const END = 5;
const CANCEL = 8;
const CONCURRENCY = 200;

const block = literalBlock(REQUEST_FIELDS);

/**
 * Sends `count` requests, `CONCURRENCY` at a time, and returns the number of responses. `after` returns the
 * frames to send after each response.
 */
async function sendRequests(
  server: H2Server,
  count: number,
  after: (id: number) => Buffer[],
): Promise<number> {
  const client = new RawClient(server.port);
  client.send(rawPreface);
  let answered = 0;
  for (let first = 1; first < 2 * count && !client.ended; first += 2 * CONCURRENCY) {
    const ids = Array.from({ length: CONCURRENCY }, (_, i) => first + 2 * i);
    client.frames.length = 0;
    client.send(...ids.map((id) => rawFrame(HEADERS, END, id, block)));
    const isAnswered = (): boolean =>
      client.frames.filter(({ type }) => type === HEADERS).length === CONCURRENCY;
    await client.until(() => (isAnswered() ? true : undefined));
    if (client.ended) break;
    answered += CONCURRENCY;
    client.send(...ids.flatMap(after));
  }
  client.close();
  return answered;
}

test('does not treat two window updates and a ping per call as an HTTP/2 flood', async () => {
  const server = await startH2Server({ limits: { maxStreams: CONCURRENCY } });
  const after = (id: number): Buffer[] => [
    rawFrame(WINDOW, 0, 0, u32(100)),
    rawFrame(WINDOW, 0, id, u32(100)),
    rawFrame(PING, 0, 0, Buffer.alloc(8)),
  ];
  assert.is(await sendRequests(server, 30_000, after), 30_000);
  assert.equal(server.met, []);
  await server.close();
});

test('does not treat resets of already answered HTTP/2 streams as a rapid reset attack', async () => {
  const server = await startH2Server({
    limits: { maxStreams: CONCURRENCY },
    // Respond but leave the stream open, as a keep-alive stream does.
    answer({ stream }) {
      stream.headers(200, [], false);
      const start = stream.beginData();
      stream.out.bytes(Buffer.from('ok'));
      stream.endData(start);
    },
  });
  const after = (id: number): Buffer[] => [rawFrame(RST, 0, id, u32(CANCEL)), rawFrame(WINDOW, 0, 0, u32(2))];
  assert.is(await sendRequests(server, 10_000, after), 10_000);
  assert.equal(server.met, []);
  await server.close();
});

test('does not treat resets of thousands of timed-out requests as a rapid reset attack', async () => {
  const server = await startH2Server({ limits: { maxStreams: 3_000 }, answer: () => undefined });
  const client = new RawClient(server.port);
  client.send(rawPreface);
  for (let round = 0; round < 4; round++) {
    const ids = Array.from({ length: 3_000 }, (_, i) => 2 * (round * 3_000 + i) + 1);
    client.send(...ids.map((id) => rawFrame(HEADERS, END, id, block)));
    await until(() => server.requests.length >= (round + 1) * 3_000);
    blockFor(60);
    client.send(...ids.map((id) => rawFrame(RST, 0, id, u32(CANCEL))));
  }
  client.send(rawFrame(PING, 0, 0, Buffer.alloc(8)));
  assert.ok((await client.frame(PING)) !== undefined, 'the connection goes on');
  assert.equal(server.met, []);
  client.close();
  await server.close();
});

test.run();
