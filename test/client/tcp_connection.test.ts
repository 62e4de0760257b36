/**
 * Tests one client connection against a misbehaving node. Every call must settle, whatever the node sends.
 */
import { createServer, type Socket } from 'node:net';
import * as assert from 'uvu/assert';
import {
  type ConnectionCall,
  openConnection,
  type TcpConnection,
} from '../../src/client/cluster/tcp_connection.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { ByteWriter } from '../../src/wire/bytes/varint.ts';
import { writeWelcome } from '../../src/wire/client/client_codec.ts';
import { beginFrame, endFrame, FrameReader, OPCODE } from '../../src/wire/client/client_frames.ts';
import { encodeError } from '../../src/wire/error_codec.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

type Responder = (
  opcode: number,
  requestId: number,
  send: (opcode: number, requestId: number, write?: (w: ByteWriter) => void) => void,
  socket: Socket,
) => void;

function welcome(version = 1, idleTimeoutMs = 60_000, maxFrameBytes = 4096): (writer: ByteWriter) => void {
  return (writer) =>
    writeWelcome(writer, {
      version,
      lineage: { terms: [] },
      nodeId: 1,
      leader: 1,
      clusterId: '1',
      limits: {
        maxFrameBytes,
        maxKeyBytes: 9,
        maxValueBytes: 9,
        maxCommandBytes: 9,
        maxTxnOperations: 9,
        maxDeleteRangeKeys: 9,
        maxSessionResults: 9,
        maxRequests: 9,
        idleTimeoutMs,
      },
    });
}

interface RecordedEvents {
  readonly closed: KvError[];
  readonly leaders: number[];
}

/**
 * Runs a server that passes requests to `answer`. It responds to HELLO with WELCOME itself, unless `greet` is
 * false.
 */
async function withServer(
  answer: Responder,
  run: (connect: () => Promise<TcpConnection>, heard: RecordedEvents) => Promise<void>,
  greet = true,
): Promise<void> {
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => {});
    const frames = new FrameReader(1 << 20);
    const send = (opcode: number, requestId: number, write: (w: ByteWriter) => void = () => {}) => {
      const writer = new ByteWriter();
      const start = beginFrame(writer, opcode, requestId);
      write(writer);
      endFrame(writer, start);
      socket.write(writer.copy());
    };
    socket.on('data', (chunk: Buffer) => {
      frames.push(chunk);
      while (frames.next()) {
        if (greet && frames.opcode === OPCODE.HELLO) send(OPCODE.WELCOME, 0, welcome());
        else answer(frames.opcode, frames.requestId, send, socket);
      }
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('no address');
  const heard: RecordedEvents = { closed: [], leaders: [] };
  const opened: TcpConnection[] = [];
  try {
    await run(async () => {
      const connection = await openConnection(`127.0.0.1:${address.port}`, {
        ports: realPorts(),
        timeoutMs: 200,
        name: 'test',
        closed: (_connection, error) => heard.closed.push(error),
        leader: (_connection, leader) => heard.leaders.push(leader),
        progressed: () => {},
      });
      opened.push(connection);
      return connection;
    }, heard);
  } finally {
    for (const connection of opened) connection.close();
    for (const socket of sockets) socket.destroy();
    await new Promise<void>((resolve) => server.close(() => resolve()));
  }
}

/** Sends one call. Resolves with the response bytes or rejects with the call's error. */
function call(
  connection: TcpConnection,
  changes = true,
  sizeBytes = 1,
  deadlineMs = Number.POSITIVE_INFINITY,
): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const one: ConnectionCall = {
      opcode: OPCODE.WRITE,
      changes,
      attemptDeadlineMs: deadlineMs,
      write: (writer) => void writer.raw(new Uint8Array(sizeBytes)),
      answered: (reader) => resolve(Uint8Array.from(reader.view(1))),
      failed: reject,
    };
    connection.send(one);
  });
}

test('fails to connect, with the reason, on an invalid, incompatible or missing handshake', async () => {
  const greetings: [Responder, string][] = [
    [(_opcode, _id, send) => send(OPCODE.PONG, 0), 'UNAVAILABLE'],
    [(_opcode, _id, send) => send(OPCODE.WELCOME, 0, welcome(2)), 'UNSUPPORTED_VERSION'],
    [
      (_opcode, _id, send) => send(OPCODE.ERROR, 0, (w) => encodeError(w, new KvError('OVERLOADED', 'full'))),
      'OVERLOADED',
    ],
    [(_opcode, _id, _send, socket) => socket.end(), 'UNAVAILABLE'],
    [() => {}, 'TIMEOUT'],
  ];
  for (const [answer, code] of greetings) {
    await withServer(answer, async (connect) => assert.is((await failureOf(connect())).code, code), false);
  }
});

test('drops the connection and fails its calls on a malformed frame or connection-level error', async () => {
  const answers: Responder[] = [
    (_opcode, id, send) => send(OPCODE.RESULT, id),
    (_opcode, _id, send) => send(0xee, 0),
    (_opcode, _id, send) => send(OPCODE.ERROR, 0, (w) => encodeError(w, new KvError('PROTOCOL', 'you lie'))),
    (_opcode, _id, _send, socket) => socket.write(Uint8Array.of(0, 0, 0, 0)),
    (_opcode, _id, _send, socket) => socket.destroy(),
  ];
  for (const answer of answers) {
    await withServer(answer, async (connect, heard) => {
      const connection = await connect();
      const [write, read] = await Promise.all([
        failureOf(call(connection)),
        failureOf(call(connection, false)),
      ]);
      assert.is(write.code, 'UNAVAILABLE');
      assert.is(write.maybeApplied, true);
      assert.is(read.maybeApplied, false);
      assert.is(connection.usable, false);
      assert.is(heard.closed.length, 1);
      connection.cancel(1);
      connection.grant(1, 1);
    });
  }
});

test('ends streams with their response or connection, answers PING, and learns the leader by PONG', () =>
  withServer(
    (opcode, id, send) => {
      if (opcode === OPCODE.WATCH) {
        send(OPCODE.PING, 77);
        send(OPCODE.STREAM_DATA, id, (w) => void w.u8(5));
        send(OPCODE.STREAM_DATA, 999);
        if (id === 1) send(OPCODE.STREAM_END, id);
        if (id === 2) send(OPCODE.ERROR, id, (w) => encodeError(w, new KvError('UNSUPPORTED', 'no')));
        if (id === 3) send(OPCODE.STREAM_END, id, (w) => encodeError(w, new KvError('COMPACTED', 'gone')));
      }
      if (opcode === OPCODE.PONG) send(OPCODE.PONG, id, (w) => void w.varint(3));
    },
    async (connect, heard) => {
      const connection = await connect();
      const ends: (string | undefined)[] = [];
      for (let i = 0; i < 4; i++) {
        let got = 0;
        await new Promise<void>((resolve) => {
          connection.open({
            opcode: OPCODE.WATCH,
            write: () => {},
            data: (reader) => {
              got = reader.u8();
              if (i === 3) connection.close();
            },
            ended: (error) => {
              ends.push(error?.code);
              resolve();
            },
          });
        });
        assert.is(got, 5);
      }
      assert.equal(ends, [undefined, 'UNSUPPORTED', 'COMPACTED', 'CLOSED']);
      assert.ok(heard.leaders.length > 0 && heard.leaders.every((leader) => leader === 3));
    },
  ));

test("the client rejects a request above the node's size limit, and keeps the connection", () =>
  withServer(
    (_opcode, id, send) => send(OPCODE.RESULT, id, (w) => void w.u8(1)),
    async (connect) => {
      const connection = await connect();
      assert.throws(
        () =>
          void connection.send({
            opcode: 1,
            changes: true,
            attemptDeadlineMs: 0,
            write: (w) => void w.raw(new Uint8Array(5000)),
            answered: () => {},
            failed: () => {},
          }),
        (error: KvError) => error.code === 'REQUEST_TOO_LARGE',
      );
      assert.equal(await call(connection), Uint8Array.of(1));
      assert.is(connection.pendingCalls, 0);
    },
  ));

test('times out calls and drops a silent node, except right after the client process was paused', () =>
  withServer(
    () => {},
    async (connect, heard) => {
      const connection = await connect();
      const { clock } = realPorts();
      let now = clock.monotonicMs();
      const late = failureOf(call(connection, true, 1, now + 50));
      now += 100;
      connection.sweep(now);
      assert.is((await late).code, 'TIMEOUT');
      assert.is((await late).maybeApplied, true);
      const lost = failureOf(call(connection));
      now += 60_000;
      connection.sweep(now);
      assert.is(connection.usable, true);
      for (let i = 0; i < 30; i++) {
        now += 100;
        connection.sweep(now);
      }
      assert.is((await lost).code, 'UNAVAILABLE');
      assert.is(heard.closed.length, 1);
      connection.sweep(now);
    },
  ));

test('the client finishes in-flight calls after GOAWAY and sends no new ones', () =>
  withServer(
    (_opcode, id, send) => {
      send(OPCODE.GOAWAY, 0, (w) => encodeError(w, new KvError('UNAVAILABLE', 'closing')));
      send(OPCODE.RESULT, id, (w) => void w.u8(4));
    },
    async (connect, heard) => {
      const connection = await connect();
      assert.equal(await call(connection), Uint8Array.of(4));
      assert.is(connection.usable, false);
      assert.equal(
        heard.closed.map(({ message }) => message),
        ['closing'],
      );
    },
  ));

test.run();
