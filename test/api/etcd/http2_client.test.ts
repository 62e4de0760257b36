/**
 * Tests our HTTP/2 server with Node's client (nghttp2): body sizes, concurrent streams, flow control in both
 * directions, cancellation and GOAWAY.
 */
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2';
import * as assert from 'uvu/assert';
import type { Http2Connection } from '../../../src/api/http2/connection.ts';
import { test } from '../../support/suite.ts';
import {
  literalBlock,
  RawClient,
  REQUEST_FIELDS,
  rawFrame,
  rawPreface,
  respond,
  startH2Server,
  u32,
} from './h2_server.ts';

interface H2Response {
  readonly status: number;
  readonly body: Buffer;
  readonly trailers: Record<string, unknown>;
}

function readResponse(stream: ClientHttp2Stream): Promise<H2Response> {
  return new Promise((resolve, reject) => {
    const parts: Buffer[] = [];
    let status = 0;
    let trailers: Record<string, unknown> = {};
    stream.on('response', (headers) => {
      status = Number(headers[':status']);
    });
    stream.on('trailers', (fields) => {
      trailers = fields;
    });
    stream.on('data', (part: Buffer) => parts.push(part));
    stream.on('error', reject);
    stream.on('end', () => resolve({ status, body: Buffer.concat(parts), trailers }));
  });
}

function send(session: ClientHttp2Session, body: Uint8Array, headers: Record<string, string> = {}) {
  const stream = session.request({ ':method': 'POST', ':path': '/x', ...headers });
  stream.end(body);
  return readResponse(stream);
}

const closeSession = (session: ClientHttp2Session): Promise<void> =>
  new Promise((resolve) => session.close(() => resolve()));

test('echoes HTTP/2 bodies unchanged, from empty to several flow-control windows long', async () => {
  const server = await startH2Server();
  const session = connect(`http://127.0.0.1:${server.port}`);
  for (const size of [0, 1, 16_383, 16_384, 16_385, 65_535, 65_536, 1_048_576, 3_500_000]) {
    const body = Buffer.alloc(size, `${size} `);
    const answer = await send(session, body);
    assert.is(answer.status, 200);
    assert.ok(answer.body.equals(body), `${size} bytes`);
  }
  await closeSession(session);
  await server.close();
});

test('sends each of many concurrent HTTP/2 streams its own response', async () => {
  const server = await startH2Server({ limits: { maxStreams: 300 } });
  const session = connect(`http://127.0.0.1:${server.port}`);
  const answers = await Promise.all(
    Array.from({ length: 300 }, (_, i) => send(session, Buffer.alloc(i * 100, i))),
  );
  answers.forEach(({ body }, i) => {
    assert.ok(body.equals(Buffer.alloc(i * 100, i)));
  });
  await closeSession(session);
  await server.close();
});

test('delivers a full response to an HTTP/2 client with small windows and frames', async () => {
  const server = await startH2Server();
  const settings = { initialWindowSize: 1_000, maxFrameSize: 16_384 };
  const session = connect(`http://127.0.0.1:${server.port}`, { settings });
  const bodies = [40_000, 100_001, 5, 0].map((size) => Buffer.alloc(size, 'abc'));
  const answers = await Promise.all(bodies.map((body) => send(session, body)));
  answers.forEach(({ body }, i) => {
    assert.ok(body.equals(bodies[i]!));
  });
  await closeSession(session);
  await server.close();
});

test('sends HTTP/2 trailers after the data, even when flow control delays the data', async () => {
  const server = await startH2Server({
    answer({ stream, body }) {
      stream.headers(200, ['x-first', 'yes'], false);
      for (let i = 0; i < 3; i++) {
        const start = stream.beginData();
        stream.out.bytes(body);
        stream.endData(start);
      }
      stream.trailers(['x-last', 'done', 'x-empty', '']);
    },
  });
  const session = connect(`http://127.0.0.1:${server.port}`);
  for (const size of [10, 100_000]) {
    const answer = await send(session, Buffer.alloc(size, 'z'));
    assert.is(answer.body.length, 3 * size);
    assert.is(answer.trailers['x-last'], 'done');
    assert.is(answer.trailers['x-empty'], '');
  }
  await closeSession(session);
  await server.close();
});

test('accepts HTTP/2 headers that are long, numerous or contain any allowed byte', async () => {
  const server = await startH2Server();
  const session = connect(`http://127.0.0.1:${server.port}`);
  // Repeat common characters so that the client chooses Huffman coding.
  const all = Array.from({ length: 94 }, (_, i) => String.fromCharCode(0x21 + i)).join('');
  const long = `${all}eeeeeeaaaaaaa000011122`.repeat(20);
  for (let round = 0; round < 3; round++) {
    await send(session, Buffer.from('x'), { 'x-all': all, 'x-long': long, 'x-round': String(round) });
    const { fields } = server.requests.at(-1)!.head;
    assert.is(fields[fields.indexOf('x-all') + 1], all);
    assert.is(fields[fields.indexOf('x-long') + 1], long);
    assert.is(fields[fields.indexOf('x-round') + 1], String(round));
  }
  const many = Object.fromEntries(Array.from({ length: 150 }, (_, i) => [`x-${i}`, 'v'.repeat(40)]));
  await send(session, Buffer.from('x'), many);
  assert.is(server.requests.at(-1)!.head.fields.indexOf('x-149') > 0, true);
  await closeSession(session);
  await server.close();
});

test('notices when a client cancels an HTTP/2 stream, and continues the other streams', async () => {
  const server = await startH2Server({ answer: () => undefined });
  const session = connect(`http://127.0.0.1:${server.port}`);
  const stream = session.request({ ':method': 'POST', ':path': '/x' });
  stream.on('error', () => undefined);
  stream.write('begun');
  const begun = server.requests;
  while (begun.length === 0 || begun[0]!.body.length === 0) await new Promise((done) => setImmediate(done));
  stream.close(constants.NGHTTP2_CANCEL);
  while (!begun[0]!.aborted) await new Promise((done) => setImmediate(done));
  assert.is([...server.connections][0]!.streams.size, 0);
  session.destroy();
  await server.close();
});

test('aborts only the stalled HTTP/2 stream when a client stops reading one response', async () => {
  const server = await startH2Server();
  const session = connect(`http://127.0.0.1:${server.port}`);
  const unread = session.request({ ':method': 'POST', ':path': '/x' });
  unread.end(Buffer.alloc(1_000_000));
  const failed = new Promise((resolve) => unread.on('error', () => resolve(unread.rstCode)));
  await new Promise((resolve) => unread.on('response', resolve));
  unread.pause();
  assert.is((await send(session, Buffer.from('beside'))).body.toString(), 'beside');
  const [connection] = server.connections;
  assert.ok(connection?.sender.hasWaiting && connection.sender.socketBytes === 0);
  connection.closeStuck('not read');
  unread.resume();
  assert.is(await failed, constants.NGHTTP2_ENHANCE_YOUR_CALM);
  assert.is(connection.sender.hasWaiting, false, 'what waited is gone');
  assert.is((await send(session, Buffer.from('after'))).body.toString(), 'after');
  await closeSession(session);
  await server.close();
});

test('closes an HTTP/2 connection when the client reads nothing at all', async () => {
  const more = Buffer.alloc(24 * 1024 * 1024);
  const server = await startH2Server({ answer: ({ stream }) => respond(stream, more) });
  const client = new RawClient(server.port);
  client.socket.pause();
  const largestWindows = [
    rawFrame(8, 0, 0, u32(2 ** 31 - 1 - 65_535)),
    rawFrame(4, 0, 0, Buffer.from('00047fffffff', 'hex')),
  ];
  client.send(rawPreface, ...largestWindows, rawFrame(1, 5, 1, literalBlock(REQUEST_FIELDS)));
  const isStuck = ({ sender }: Http2Connection): boolean => sender.hasWaiting && sender.socketBytes > 0;
  let stuck: Http2Connection | undefined;
  while (stuck === undefined) {
    await new Promise((resolve) => setImmediate(resolve));
    stuck = [...server.connections].find(isStuck);
  }
  stuck.closeStuck('reads nothing');
  assert.equal(server.closed, ['reads nothing']);
  client.close();
  await server.close();
});

test('ends the HTTP/2 stream but keeps the connection when responding before the request ends', async () => {
  const server = await startH2Server({
    begin: ({ stream, head }) => {
      if (head.path === '/early') respond(stream, Buffer.from('no'));
    },
  });
  const session = connect(`http://127.0.0.1:${server.port}`);
  const stream = session.request({ ':method': 'POST', ':path': '/early' });
  stream.write('much more would follow');
  const answer = await readResponse(stream);
  assert.is(answer.body.toString(), 'no');
  assert.is((await send(session, Buffer.from('next'))).body.toString(), 'next');
  await closeSession(session);
  await server.close();
});

test('after GOAWAY, finishes open HTTP/2 streams, accepts no new ones, then closes', async () => {
  let release: (() => void) | undefined;
  const server = await startH2Server({
    answer({ stream, body }) {
      release = () => respond(stream, body);
    },
  });
  const session = connect(`http://127.0.0.1:${server.port}`);
  const goneAway = new Promise<number>((resolve) => session.on('goaway', resolve));
  const ended = new Promise((resolve) => session.on('close', resolve));
  const answer = send(session, Buffer.from('late'));
  while (release === undefined) await new Promise((done) => setImmediate(done));
  for (const connection of server.connections) connection.goAway();
  assert.is(await goneAway, 0);
  release();
  assert.is((await answer).body.toString(), 'late');
  await ended;
  await server.close();
});

test('notifies the writer of a full HTTP/2 stream when it can write again', async () => {
  let told = 0;
  const part = Buffer.alloc(256 * 1024, 'p');
  let written = 0;
  const server = await startH2Server({
    answer({ stream }) {
      stream.headers(200, [], false);
      writeMore(stream);
    },
    spaceAgain({ stream }) {
      told++;
      writeMore(stream);
    },
  });
  function writeMore(stream: (typeof server.requests)[number]['stream']): void {
    while (written < 40 && stream.hasSpace) {
      written++;
      const start = stream.beginData();
      stream.out.bytes(part);
      stream.endData(start, written === 40);
    }
  }
  const session = connect(`http://127.0.0.1:${server.port}`);
  const answer = await send(session, Buffer.from('go'));
  assert.is(answer.body.length, 40 * part.length);
  assert.ok(told > 2, `told ${told} times`);
  await closeSession(session);
  await server.close();
});

test.run();
