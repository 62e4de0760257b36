/**
 * Tests the bounds on connections: per address, by descriptors and by heap, and what a refused client hears.
 */
// alone: changes the limit of the process's heap account

import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { connect, Socket } from 'node:net';
import * as assert from 'uvu/assert';
import { ConnectionGate } from '../../src/api/admission/connection_gate.ts';
import { Descriptors } from '../../src/api/admission/descriptors.ts';
import { RejectionLog } from '../../src/api/admission/rejection_log.ts';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { restApi } from '../../src/api/rest/rest_api.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { addressLimitKey } from '../../src/foundation/streams/address.ts';
import { clientHeap } from '../../src/storage/heap_account.ts';
import { SocketWriter } from '../../src/wire/bytes/socket_writer.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { decodeError } from '../../src/wire/error_codec.ts';
import { firstSeed } from '../support/budget.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';
import { testPorts } from '../support/virtual_time.ts';
import { turns, until } from '../support/waiting.ts';
import { FakeService } from './fake_service.ts';
import { getFields, putFields, withListener } from './raw_client.ts';

const sockets: Socket[] = [];
const { limitBytes } = clientHeap;
test.after.each(async () => {
  clientHeap.limitBytes = limitBytes;
  for (const socket of sockets.splice(0)) socket.destroy();
  await until(() => clientHeap.heldBytes === 0, 'every connection has returned its heap');
});

function resolvers(): { promise: Promise<void>; resolve(): void } {
  let resolve = (): void => undefined;
  const promise = new Promise<void>((done) => (resolve = done));
  return { promise, resolve };
}

function socketFrom(remoteAddress?: string): Socket {
  sockets.push(Object.defineProperty(new Socket(), 'remoteAddress', { value: remoteAddress }));
  return sockets.at(-1)!;
}

/** A process with a limit of 1,000 descriptors, of which storage has `files`. */
function gateLab(maxConnectionsPerAddress = 10_000) {
  const time = new TestTime();
  const ports = time.ports();
  const state = { files: 100 };
  const openCount = (): number => sockets.filter(({ destroyed }) => !destroyed).length;
  const descriptors = new Descriptors({ limit: () => 1_000, open: () => state.files + openCount() });
  const rejections = new RejectionLog(ports, undefined);
  const config = { maxConnections: 10_000, maxConnectionsPerAddress };
  const newGate = (isSilent = false) =>
    new ConnectionGate({ ports, config, rejections, descriptors, isSilent });
  const admitted = (gate: ConnectionGate, count: number): number =>
    Array.from({ length: count }, () => gate.admit(socketFrom())).filter(Boolean).length;
  return { time, state, rejections, newGate, admitted, openCount };
}

test('counts a connection against its IP address until it is closed or leaves, only once', () => {
  const gate = gateLab(2).newGate();
  const [first, second] = [socketFrom('10.0.0.1'), socketFrom('::ffff:10.0.0.1')];
  assert.ok(gate.admit(first) && gate.admit(second));
  assert.not(gate.admit(socketFrom('10.0.0.1')));
  assert.ok(gate.admit(socketFrom('10.0.0.2')), 'another address');
  gate.leave(second);
  gate.leave(second);
  assert.ok(gate.admit(socketFrom('10.0.0.1')));
  assert.not(gate.admit(socketFrom('10.0.0.1')), 'given back once');
  first.emit('close');
  assert.ok(gate.admit(socketFrom('10.0.0.1')));
  for (let i = 0; i < 5; i++) assert.ok(gate.admit(socketFrom()), 'no address, no count');
});

test('leaves a tenth of the descriptors free, and a few connections to every listener', async () => {
  const { time, rejections, newGate, admitted, openCount } = gateLab();
  assert.is(admitted(newGate(), 2_000), 800);
  assert.is(rejections.counts.descriptors, 1_200);
  assert.ok(openCount() <= 825, 'those that are told why hold few descriptors');
  time.advance(1_000);
  assert.is(admitted(newGate(), 20), 8);
});

test('closes the oldest silent connection for a new one when descriptors are short', async () => {
  const { newGate, admitted, openCount } = gateLab();
  assert.is(admitted(newGate(true), 900), 900);
  assert.is(openCount(), 825);
  assert.equal([sockets[74]!.destroyed, sockets[75]!.destroyed], [true, false]);
});

test('closes the newest connections when storage needs its reserve', async () => {
  const { time, state, newGate, admitted, openCount } = gateLab();
  const gate = newGate();
  admitted(gate, 800);
  for (const [files, left] of [
    [140, 800],
    [160, 740],
    [990, 8],
  ] as const) {
    state.files = files;
    time.advance(1_000);
    gate.shed();
    assert.is(openCount(), left);
    assert.is(sockets[left - 1]!.destroyed, false);
    await turns(2);
  }
});

test('refuses connections and further calls by name when the heap of clients is used up (binary)', () =>
  withListener(async (_, service, dial) => {
    const idleBytes = clientHeap.heldBytes;
    clientHeap.limitBytes = idleBytes + 200_000;
    const finished = resolvers();
    service.before = (name) => (name === 'write' ? finished.promise : undefined);
    const clients = Array.from({ length: 8 }, dial);
    for (const client of clients) await client.hello();
    for (let id = 1; id <= 1_000; id++) clients[0]!.send(OPCODE.WRITE, id, putFields('k', 'v'));
    const error = decodeError((await clients[0]!.next(1_000)).reader);
    assert.equal([error.code, error.message.includes('heap_clients')], ['OVERLOADED', true]);
    assert.ok(clientHeap.heldBytes < clientHeap.limitBytes + 10_000);
    clients[1]!.send(OPCODE.GET, 1, getFields('k'));
    assert.is((await clients[1]!.next(1)).opcode, OPCODE.RESULT);
    // The frames that waited to be read were charged too, and are gone now.
    clientHeap.limitBytes = clientHeap.heldBytes;
    assert.match(decodeError((await dial().next()).reader).message, 'heap_clients');
    finished.resolve();
    for (const { socket } of clients) socket.destroy();
    await until(() => clientHeap.heldBytes === idleBytes, 'all is returned');
  }));

test('refuses connections and further calls by name when the heap of clients is used up (HTTP)', async () => {
  const { server: config, limits } = parseConfig({});
  const service = new FakeService();
  const finished = resolvers();
  service.before = () => finished.promise;
  const shared = { service, limits, ports: testPorts };
  const api = new EtcdApi({
    ...{ ...shared, config, http1: http1Server, closeTimeoutMs: 100 },
    moreHttp: (others) => restApi({ ...shared, others, onError: console.error }),
  });
  const address = await api.listen('127.0.0.1:0');
  const idleBytes = clientHeap.heldBytes;
  clientHeap.limitBytes = idleBytes + 200_000;
  const session = connectHttp2(`http://${address}`);
  const get = `GET /v1/kv/k HTTP/1.1\r\nhost: ${address}\r\n\r\n`;
  const send = (text: string): (() => string) => {
    let received = '';
    sockets.push(
      connect(Number(address.split(':')[1]), '127.0.0.1').on('data', (part) => (received += part)),
    );
    sockets.at(-1)!.write(text);
    return () => received;
  };
  try {
    const streams = Array.from({ length: 300 }, () =>
      session.request({ ':path': '/v1/kv/k' }).on('error', () => {}),
    );
    assert.is((await once(streams.at(-1)!, 'response'))[0][':status'], 429);
    const put = { ':method': 'POST', ':path': '/etcdserverpb.KV/Put', 'content-type': 'application/grpc' };
    const [trailers] = await once(session.request(put), 'response');
    assert.equal([trailers['grpc-status'], trailers['grpc-message'].includes('heap_clients')], ['8', true]);
    const pipelined = Array.from({ length: 7 }, () => send(get.repeat(50)));
    await until(() => api.connections === 8, 'they have connected');
    const refused = send(get);
    await until(() => refused().includes('heap_clients'), 'the refusal');
    assert.match(refused(), /^HTTP\/1.1 429 .*"code":"OVERLOADED"/s);
    // Each connection is assured three requests, which count as 20 kB each.
    assert.ok(clientHeap.heldBytes < clientHeap.limitBytes + pipelined.length * 3 * 20_000);
    finished.resolve();
    await until(() => pipelined.every((text) => text().split('HTTP/1.1 ').length === 51), 'all are answered');
    for (const text of pipelined) assert.match(text(), /^HTTP\/1.1 404 .*heap_clients/s);
  } finally {
    finished.resolve();
    session.destroy();
    for (const socket of sockets) socket.destroy();
    await api.close();
  }
  await until(() => clientHeap.heldBytes === idleBytes, 'all is returned');
});

for (const [bodyBytes, count] of [
  [60_000, 100],
  [2, 50_000],
] as const)
  test(`counts a pipelined body of ${bodyBytes} B while it waits to start, and parses no further`, async () => {
    const { server: config, limits } = parseConfig({});
    // No later iteration of the event loop comes, so the requests after the first batch wait.
    const ports = { ...testPorts, timers: { ...testPorts.timers, afterIo: () => undefined } };
    const api = new EtcdApi({
      service: new FakeService(),
      limits,
      ports,
      config,
      closeTimeoutMs: 100,
      http1: http1Server,
    });
    const address = await api.listen('127.0.0.1:0');
    const socket = connect(Number(address.split(':')[1]), '127.0.0.1');
    try {
      const head = `POST /v3/kv/put HTTP/1.1\r\nhost: ${address}\r\ncontent-length: ${bodyBytes}\r\n\r\n`;
      socket.write(`${head}${' '.repeat(bodyBytes)}`.repeat(count));
      await until(() => clientHeap.heldBytes > 60_000, 'the requests are counted');
      await turns(200);
      assert.ok(clientHeap.heldBytes < 500_000, `${clientHeap.heldBytes} bytes`);
    } finally {
      socket.destroy();
      await api.close();
    }
  });

test('answers thousands of pipelined requests of drawn sizes in order, however they are cut', async () => {
  const { server: config, limits } = parseConfig({});
  const shared = { service: new FakeService(), limits, ports: testPorts };
  const api = new EtcdApi({
    ...{ ...shared, config, http1: http1Server, closeTimeoutMs: 100 },
    moreHttp: (others) => restApi({ ...shared, others, onError: console.error }),
  });
  const address = await api.listen('127.0.0.1:0');
  const random = new SeededRandom(firstSeed());
  const ids = Array.from({ length: 1_500 }, (_, at) => `r${at}`);
  const requests = ids.map((id) => {
    const rest = `/v1/kv/k HTTP/1.1\r\nhost: ${address}\r\nx-request-id: ${id}\r\n`;
    const body = 'x\r\n\r\n'.repeat(random.chance(0.005) ? 50_000 : random.pick([0, 1, 300, 4_000]));
    const isPut = id === 'r0' || random.chance(0.5);
    return isPut ? `PUT ${rest}content-length: ${body.length}\r\n\r\n${body}` : `GET ${rest}\r\n`;
  });
  try {
    for (const firstBytes of [10, 100_000]) {
      let received = '';
      const socket = connect(Number(address.split(':')[1]), '127.0.0.1');
      sockets.push(socket.on('data', (part) => (received += part)));
      for (let text = requests.join(''), bytes = firstBytes; text !== ''; await turns(2)) {
        socket.write(text.slice(0, bytes));
        [text, bytes] = [text.slice(bytes), random.pick([1, 700, 200_000])];
      }
      await until(() => received.includes(`${ids.at(-1)}\r\n`), 'the last response');
      assert.equal(received.match(/(?<=x-request-id: )r\d+/gi), ids);
      assert.not.match(received, /HTTP\/1.1 (?!20|404)/);
    }
  } finally {
    await api.close();
  }
});

test('keeps output buffers for as many connections as fit a share of the heap, and answers all alike', () =>
  withListener(async (_, service, dial) => {
    clientHeap.limitBytes = 8 * 1024 * 1024;
    service.store.apply(decodeCommand(encodePut('k', new Uint8Array(40_000), 0, 0, 0, 0)));
    const writers = new Set<SocketWriter>();
    const { sendTo } = SocketWriter.prototype;
    SocketWriter.prototype.sendTo = function (socket) {
      writers.add(this);
      sendTo.call(this, socket);
    };
    try {
      for (const client of Array.from({ length: 100 }, dial)) {
        await client.hello();
        for (const id of [1, 2]) {
          client.send(OPCODE.GET, id, getFields('k'));
          assert.ok((await client.next(id)).reader.remaining > 40_000);
        }
      }
    } finally {
      SocketWriter.prototype.sendTo = sendTo;
    }
    const keptBytes = [...writers].reduce((sum, { capacityBytes }) => sum + capacityBytes, 0);
    assert.ok(keptBytes > 500_000 && keptBytes <= 1024 * 1024, `${keptBytes} bytes`);
  }));

test('counts IPv6 connections per network prefix, however the address is spelled', () => {
  const same = ['2001:db8:0:1::1', '2001:DB8:0:1:2:3:4:5', '2001:db8:0:1::', '2001:db8::1:0:0:0:9'];
  assert.equal([...new Set(same.map(addressLimitKey))], ['2001:db8:0:1']);
  assert.is(addressLimitKey('fe80::1%eth0'), 'fe80:0:0:0');
  assert.is(addressLimitKey('::1'), '0:0:0:0');
  assert.is(addressLimitKey('::ffff:192.168.1.2'), '192.168.1.2');
  assert.is(addressLimitKey('192.168.1.2'), '192.168.1.2');
});

test.run();
