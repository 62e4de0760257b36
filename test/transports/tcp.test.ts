/** Runs the transport conformance suite over TCP, and tests dead connection detection and clean shutdown. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { Ports } from '../../src/foundation/ports.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { rejects, transportConformance } from './conformance.ts';
import { tcpHarness } from './tcp_harness.ts';
import { FAST_RETRY_OPTIONS, scenariosOf, type TcpOptions, tcpTransport } from './tcp_lab.ts';

useVirtualTime({ paced: true });

transportConformance(test, (options) => tcpHarness(options));

const scenario = scenariosOf(test);

scenario('notifies the receiver of a large frame before it has fully arrived', async (lab) => {
  const a = await lab.node(1);
  const b = await lab.node(2);
  a.transport.setPeer(2, b.address);
  await a.sendWithRetry(2, [new Uint8Array(10)]);
  await until(() => b.inbox.length === 1, 'the small one');
  assert.is(b.receiving.size, 0);
  await a.sendWithRetry(2, [new Uint8Array(8 * 1024 * 1024)]);
  await until(() => b.inbox.length === 2, 'the large one');
  assert.equal([...b.receiving], [[1, 1]]);
});

scenario('detects a half-open connection at both ends', async (lab) => {
  const quick = { keepAliveMs: 20, deadAfterMs: 100, handshakeTimeoutMs: 100 };
  const a = await lab.node(1, quick);
  const b = await lab.node(2, quick);
  const { proxy, address } = await lab.proxy(b.address);
  a.transport.setPeer(2, address);
  await until(() => a.connected.has(2), 'connected');
  proxy.freeze();
  await until(() => a.lost.some((reason) => /no data from the peer/.test(reason)), 'the dialing end notices');
  await until(
    () =>
      lab.events.some(
        (event) => event.type === 'incomingClosed' && /no data from the peer/.test(event.reason),
      ),
    'the accepting end notices',
  );
  assert.not(a.transport.send(2, [new Uint8Array(1)]));
  proxy.thaw();
  await until(() => a.connected.has(2), 'connected again');
});

scenario('keeps an idle peer connection alive with pings', async (lab) => {
  const quick = { keepAliveMs: 10, deadAfterMs: 60 };
  const a = await lab.node(1, quick);
  const b = await lab.node(2, quick);
  a.transport.setPeer(2, b.address);
  await until(() => a.connected.has(2), 'connected');
  // Wait for five times the dead connection timeout.
  await sleep(300);
  assert.is(a.lost.length, 0);
  assert.equal(
    lab.events.filter((event) => event.type === 'incomingClosed'),
    [],
  );
});

scenario('does not time out peer connections when its own process was paused', async (lab) => {
  let skippedMs = 0;
  const ports: Ports = {
    ...testPorts,
    clock: { ...testPorts.clock, monotonicMs: () => testPorts.clock.monotonicMs() + skippedMs },
  };
  const a = await lab.node(1, { keepAliveMs: 20, deadAfterMs: 5000, ports });
  const b = await lab.node(2);
  a.transport.setPeer(2, b.address);
  await until(() => a.connected.has(2), 'connected');
  skippedMs = 60_000;
  await a.sendWithRetry(2, [Buffer.from('still there')]);
  await until(() => b.inbox.length === 1, 'heard');
  // Wait for several keep-alive intervals.
  await sleep(100);
  assert.is(a.lost.length, 0);
});

scenario("dials a peer's listed fallback address when it is not at its registered address", async (lab) => {
  const silent = await lab.server((socket) => socket.destroy());
  const b = await lab.node(2);
  const other = await lab.node(3);
  for (const recorded of [silent.address, other.address]) {
    // If the wrong node answers and rejects the connection, the dialer must try the listed address without a
    // long backoff.
    const a = await lab.node(1, { listed: new Map([[2, b.address]]), refusedRetryMs: 60_000 });
    a.transport.setPeer(2, recorded);
    await until(() => a.connected.has(2), 'connected');
    await a.tcp.close();
  }
  const c = await lab.node(4, { listed: new Map([[2, silent.address]]) });
  c.transport.setPeer(2, b.address);
  await until(() => c.connected.has(2), 'the address on record to be tried first');
});

scenario('loses only the frame in transit when a connection breaks in the middle of it', async (lab) => {
  const a = await lab.node(1);
  const b = await lab.node(2);
  const { proxy, address } = await lab.proxy(b.address);
  a.transport.setPeer(2, address);
  for (let round = 0; round < 10; round++) {
    await until(() => a.connected.has(2), 'connected');
    const losses = a.lost.length;
    for (let i = 0; i < 20; i++) a.transport.send(2, [Buffer.alloc(100_000, round)]);
    a.transport.flush();
    if (round % 2 === 0) await new Promise((resolve) => setImmediate(resolve));
    proxy.cut();
    await until(() => a.lost.length > losses, 'the loss is noticed');
  }
  for (const { payload } of b.inbox) {
    assert.is(payload.length, 100_000);
    assert.ok(Buffer.from(payload).equals(Buffer.alloc(100_000, payload[0])));
  }
});

scenario('reports an invalid peer address and accepts a valid one later', async (lab) => {
  const a = await lab.node(1);
  const b = await lab.node(2);
  a.transport.setPeer(2, 'nowhere');
  await until(
    () =>
      lab.events.some((event) => event.type === 'connectFailed' && event.error.code === 'INVALID_ARGUMENT'),
    'reported',
  );
  a.transport.setPeer(2, b.address);
  await until(() => a.connected.has(2), 'connected');
  a.transport.setPeer(2, b.address);
  assert.is(a.lost.length, 0, 'the same address again changes nothing');
});

scenario("keeps a live connection when a peer's address changes, then dials the new one", async (lab) => {
  const a = await lab.node(1);
  const b = await lab.node(2);
  const old = await lab.proxy(b.address);
  a.transport.setPeer(2, old.address);
  await until(() => a.connected.has(2), 'connected');
  const { proxy, address } = await lab.proxy(b.address);
  a.transport.setPeer(2, address);
  await a.sendWithRetry(2, [Buffer.from('still there')]);
  await until(() => b.inbox.length === 1, 'heard');
  assert.is(a.lost.length, 0);
  assert.is(proxy.accepted, 0);
  old.proxy.cut();
  await until(() => a.lost.length === 1 && a.connected.has(2), 'connected anew');
  assert.is(proxy.accepted, 1);
  await a.sendWithRetry(2, [Buffer.from('there now')]);
  await until(() => b.inbox.length === 2, 'heard again');
});

scenario('dials an unreachable peer at once when its address changes', async (lab) => {
  const a = await lab.node(1, { reconnectMinMs: 3_600_000, reconnectMaxMs: 3_600_000 });
  const b = await lab.node(2);
  a.transport.setPeer(2, 'nowhere');
  await until(() => lab.events.some((event) => event.type === 'connectFailed'), 'reported');
  a.transport.setPeer(2, b.address);
  await until(() => a.connected.has(2), 'connected');
});

scenario('leaves no socket, server or timer when the TCP transport closes', async (lab) => {
  let timers = 0;
  const counted: Ports = {
    ...testPorts,
    timers: {
      ...testPorts.timers,
      after(delayMs, run) {
        timers++;
        let live = true;
        const done = () => {
          if (live) timers--;
          live = false;
        };
        const handle = testPorts.timers.after(delayMs, () => {
          done();
          run();
        });
        return {
          cancel: () => {
            done();
            handle.cancel();
          },
        };
      },
      every(intervalMs, run) {
        timers++;
        const handle = testPorts.timers.every(intervalMs, run);
        return {
          cancel: () => {
            timers--;
            handle.cancel();
          },
        };
      },
    },
  };
  const handles = () =>
    process.getActiveResourcesInfo().filter((name) => /TCP|Timeout|GetAddrInfo/.test(name)).length;
  const before = handles();
  const a = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 1, ports: counted });
  const b = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 2, ports: counted });
  const heard = { frame: () => {} };
  const [addressA, addressB] = [await a.start(heard), await b.start(heard)];
  a.setPeer(2, addressB);
  b.setPeer(1, addressA);
  a.setPeer(3, '127.0.0.1:1');
  await until(() => a.stats().connectedPeers === 1 && b.stats().connectedPeers === 1, 'connected');
  lab.rawClient(addressA);
  a.send(2, [new Uint8Array(1_000_000)]);
  await Promise.all([a.close(), b.close()]);
  assert.is(timers, 0);
  assert.is(a.stats().connections + b.stats().connections, 0);
  await until(() => handles() <= before, 'no handle is left', 2000);
});

scenario('fails to start a TCP transport whose port is in use, or that runs or is closing', async (lab) => {
  const node = await lab.node(1);
  const second = tcpTransport({ ...FAST_RETRY_OPTIONS, listen: node.address, id: 2, ports: testPorts });
  await rejects('UNAVAILABLE', () => second.start({ frame: () => {} }));
  await second.close();
  await rejects('INTERNAL', () => node.transport.start({ frame: () => {} }));
  const hasty = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 3, ports: testPorts });
  const starting = rejects('CLOSED', () => hasty.start({ frame: () => {} }));
  await hasty.close();
  await starting;
});

scenario('reports the advertised peer address with the bound port in place of port 0', async (lab) => {
  assert.match((await lab.node(1)).address, /^127\.0\.0\.1:[1-9]\d*$/);
  assert.match((await lab.node(2, { advertise: 'node.example:0' })).address, /^node\.example:[1-9]\d*$/);
  assert.is((await lab.node(3, { advertise: '[::1]:7401' })).address, '[::1]:7401');
});

test('names the invalid option when a TCP transport is misconfigured', () => {
  const wrong = (options: Partial<TcpOptions>, pattern: RegExp) =>
    assert.throws(
      () => tcpTransport({ ...FAST_RETRY_OPTIONS, id: 1, ports: testPorts, ...options }),
      (error: unknown) =>
        error instanceof KvError && error.code === 'CONFIG_INVALID' && pattern.test(error.message),
    );
  wrong({ id: 0 }, /id is 0/);
  wrong({ clusterId: 'seven' }, /clusterId is seven/);
  wrong({ clusterId: 1n << 64n }, /clusterId/);
  wrong({ clusterId: -1n }, /clusterId/);
  wrong({ listen: '127.0.0.1' }, /listen is "127.0.0.1"/);
  wrong({ advertise: 'x:99999' }, /advertise/);
  wrong({ keepAliveMs: 100, deadAfterMs: 150 }, /deadAfterMs is 150/);
  wrong({ maxFrameBytes: 1.5 }, /maxFrameBytes/);
});

test.run();
