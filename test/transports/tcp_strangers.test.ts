/**
 * Tests that unknown clients, impostors and broken peers only lose their own TCP connection and cannot harm
 * the node.
 */
import { connect } from 'node:net';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { parseAddress } from '../../src/foundation/streams/address.ts';
import { encodeHello, encodeRefusal, encodeWelcome } from '../../transports/peer_handshake.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { assertStillServes, framed, RawClient, scenariosOf } from './tcp_lab.ts';

useVirtualTime({ paced: true });

const scenario = scenariosOf(test);

for (const [name, bytes, reason] of [
  ['an over-long length prefix', Buffer.from([0xff, 0xff, 0xff, 0x7f]), /FRAME_TOO_LARGE/],
  ['a request of another protocol', Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'), /FRAME_TOO_LARGE/],
  ['a frame that is no hello', framed(Buffer.from([6, 1, 2, 3])), /PROTOCOL/],
  ['a hello with the wrong magic', framed(Buffer.from([1, 0x4b, 0x56, 0x50, 0x51, 1, 0, 0])), /PROTOCOL/],
  ['a hello that is cut off', framed(encodeHello(77n, 5, 1).subarray(0, 9)), /PROTOCOL/],
  [
    'a hello with something behind it',
    framed(Buffer.concat([encodeHello(77n, 5, 1), Buffer.from([0])])),
    /PROTOCOL/,
  ],
  ['an empty frame', framed(new Uint8Array(0)), /PROTOCOL/],
] as const) {
  scenario(`closes only the offending peer connection when its first data is ${name}`, async (lab) => {
    const node = await lab.node(1);
    const stranger = lab.rawClient(node.address);
    stranger.socket.write(bytes);
    await until(() => stranger.closed, 'the connection is closed');
    assert.is(stranger.received.length, 0);
    const event = lab.events.find((candidate) => candidate.type === 'incomingClosed');
    assert.match(event?.type === 'incomingClosed' ? event.reason : '', reason);
    await assertStillServes(lab, node);
  });
}

scenario('closes only the offending connection when a bad frame follows the handshake', async (lab) => {
  const node = await lab.node(1, { maxFrameBytes: 1000 });
  const noise = [
    framed(Buffer.from([99])),
    framed(new Uint8Array(0)),
    Buffer.from([0xea, 0x03, 0, 0]),
    framed(encodeHello(77n, 5, 1)),
  ];
  for (const bytes of noise) {
    const stranger = lab.rawClient(node.address);
    stranger.socket.write(framed(encodeHello(77n, 5, 1)));
    await until(() => stranger.received.length === 1, 'welcome');
    stranger.socket.write(framed(Buffer.from([6, 42])));
    stranger.socket.write(bytes);
    await until(() => stranger.closed, 'the connection is closed');
  }
  assert.is(node.inbox.length, noise.length, 'what came before was delivered');
  await assertStillServes(lab, node);
});

scenario('closes a peer connection when the node finds its payload malformed', async (lab) => {
  const node = await lab.node(1);
  node.onFrame = () => {
    throw new KvError('PROTOCOL', 'not a message');
  };
  const stranger = lab.rawClient(node.address);
  stranger.socket.write(Buffer.concat([framed(encodeHello(77n, 5, 1)), framed(Buffer.from([6, 1]))]));
  await until(() => stranger.closed, 'the connection is closed');
  node.onFrame = undefined;
  await assertStillServes(lab, node);
});

scenario('rejects a peer of another cluster with CLUSTER_MISMATCH and slows its retries', async (lab) => {
  const node = await lab.node(1);
  const other = await lab.node(2, { clusterId: '78', refusedRetryMs: 200 });
  other.transport.setPeer(1, node.address);
  const failures = () => lab.events.filter((event) => event.type === 'connectFailed');
  await until(() => failures().length === 2, 'two attempts were refused');
  for (const event of failures()) {
    if (event.type !== 'connectFailed') continue;
    assert.is(event.error.code, 'CLUSTER_MISMATCH');
    assert.ok(event.retryMs >= 200);
  }
  assert.not(other.transport.send(1, [new Uint8Array(1)]));
  assert.ok(
    lab.events.some((event) => event.type === 'incomingRefused' && event.code === 'CLUSTER_MISMATCH'),
  );
  await assertStillServes(lab, node);
});

scenario(
  'redials a vacant address quickly, but slows down for another node that stays there',
  async (lab) => {
    const node = await lab.node(1);
    const slow = { reconnectMinMs: 60_000, reconnectMaxMs: 60_000, refusedRetryMs: 60_000 };
    const other = await lab.node(2, { ...slow, clusterId: '78', vacantRetryMs: 10 });
    const gone = await lab.node(3);
    await gone.tcp.close();
    other.transport.setPeer(1, node.address);
    other.transport.setPeer(3, gone.address);
    const areQuick = (id: number): boolean[] =>
      lab.events.flatMap((one) =>
        one.type === 'connectFailed' && one.peer === id ? [one.retryMs <= 10] : [],
      );
    await until(() => areQuick(1).length === 4 && areQuick(3).length > 8, 'the attempts');
    assert.equal(areQuick(1), [true, true, true, false]);
    assert.not(areQuick(3).includes(false));
  },
);

scenario('reports UNSUPPORTED_VERSION in both directions when protocol versions differ', async (lab) => {
  const node = await lab.node(1);
  const stranger = lab.rawClient(node.address);
  const hello = Buffer.from(encodeHello(77n, 5, 1));
  hello[5] = 9;
  stranger.socket.write(framed(hello));
  await until(() => stranger.closed, 'it was refused');
  assert.is(Buffer.from(stranger.received[0]!).readUInt16LE(1), 21, 'UNSUPPORTED_VERSION');
  const { address } = await lab.server((socket) =>
    socket.write(framed(encodeRefusal('UNSUPPORTED_VERSION', 'I speak version 9'))),
  );
  node.transport.setPeer(3, address);
  await until(
    () =>
      lab.events.some(
        (event) => event.type === 'connectFailed' && event.error.code === 'UNSUPPORTED_VERSION',
      ),
    'the refusal is reported',
  );
});

scenario('rejects a connection when the node at the dialed address has another id', async (lab) => {
  const node = await lab.node(1);
  const two = await lab.node(2);
  two.transport.setPeer(3, node.address);
  await until(
    () =>
      lab.events.some((event) => event.type === 'connectFailed' && event.error.code === 'MEMBER_NOT_FOUND'),
    'refused',
  );
  const impostor = lab.rawClient(node.address);
  impostor.socket.write(framed(encodeHello(77n, 1, 1)));
  await until(() => impostor.closed, 'somebody with our own id is refused');
});

scenario("does not connect when the peer's handshake response is invalid", async (lab) => {
  const node = await lab.node(1);
  const answers = [encodeWelcome(78n, 3), encodeWelcome(77n, 4), Buffer.from([2, 0]), encodeHello(77n, 3, 1)];
  let next = 0;
  const { address } = await lab.server((socket) => {
    socket.write(framed(answers[next++ % answers.length]!));
  });
  node.transport.setPeer(3, address);
  await until(() => next > answers.length, 'every answer was tried');
  assert.is(node.connected.size, 0);
  const codes = new Set(lab.events.map((event) => (event.type === 'connectFailed' ? event.error.code : '')));
  assert.ok(codes.has('CLUSTER_MISMATCH'));
});

scenario('closes an outgoing peer connection when the accepting side sends data on it', async (lab) => {
  const node = await lab.node(1);
  const { address } = await lab.server((socket) => {
    socket.write(framed(encodeWelcome(77n, 3)));
    socket.write(framed(Buffer.from([6, 1])));
  });
  node.transport.setPeer(3, address);
  await until(() => node.lost.length > 0, 'it was lost');
  assert.is(node.inbox.length, 0);
});

scenario('times out a slow or missing handshake at both ends', async (lab) => {
  const node = await lab.node(1, { handshakeTimeoutMs: 60 });
  const silent = lab.rawClient(node.address);
  const dripping = lab.rawClient(node.address);
  const hello = framed(encodeHello(77n, 5, 1));
  let at = 0;
  const drip = testPorts.timers.every(20, () => dripping.socket.write(hello.subarray(at, ++at)));
  await until(() => silent.closed && dripping.closed, 'both are closed');
  drip.cancel();
  assert.ok(at < hello.length);
  const { address } = await lab.server(() => {});
  node.transport.setPeer(3, address);
  await until(
    () =>
      lab.events.some((event) => event.type === 'connectFailed' && /no handshake/.test(event.error.message)),
    'the attempt was given up',
  );
  await assertStillServes(lab, node);
});

scenario('closes the connection of a rejected peer that does not disconnect', async (lab) => {
  const node = await lab.node(1, { handshakeTimeoutMs: 60 });
  const socket = connect({ ...parseAddress(node.address), allowHalfOpen: true });
  const stranger = new RawClient(socket);
  socket.write(framed(encodeHello(1n, 5, 1)));
  await until(() => stranger.received.length === 1, 'refused');
  socket.on('error', () => {});
  await until(() => node.tcp.stats().connections === 0, 'the node has let go');
  socket.destroy();
});

scenario('limits connections that have not completed a handshake and evicts the oldest', async (lab) => {
  const node = await lab.node(1, { maxConnections: 4 });
  const crowd = Array.from({ length: 20 }, () => lab.rawClient(node.address));
  await until(() => crowd.filter(({ closed }) => closed).length >= 16, 'all but four are closed');
  assert.ok(node.tcp.stats().connections <= 5);
  await assertStillServes(lab, node);
});

scenario('limits the number of accepted peer connections', async (lab) => {
  const node = await lab.node(1, { maxConnections: 2 });
  for (const id of [2, 3]) {
    const peer = await lab.node(id);
    peer.transport.setPeer(1, node.address);
    await until(() => peer.connected.has(1), 'connected');
  }
  const third = await lab.node(4);
  third.transport.setPeer(1, node.address);
  await until(
    () => lab.events.some((event) => event.type === 'connectFailed' && event.error.code === 'OVERLOADED'),
    'refused',
  );
});

scenario("replaces a peer's older connection when it opens a new one", async (lab) => {
  const node = await lab.node(1);
  const older = lab.rawClient(node.address);
  older.socket.write(framed(encodeHello(77n, 5, 1)));
  await until(() => older.received.length === 1, 'welcome');
  const newer = lab.rawClient(node.address);
  newer.socket.write(Buffer.concat([framed(encodeHello(77n, 5, 1)), framed(Buffer.from([6, 1]))]));
  await until(() => older.closed, 'the older is closed');
  await until(() => node.inbox.length === 1, 'the newer is heard');
  node.transport.removePeer(5);
  await until(() => newer.closed, 'a removed peer is closed');
});

test.run();
