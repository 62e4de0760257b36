/**
 * Tests peers with several addresses. The transport uses the most preferred address that works, and switches
 * while frames are in flight.
 */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { type Lab, scenariosOf } from './tcp_lab.ts';

const scenario = scenariosOf(test);
const FAST_FAILBACK = { preferredEndpointRetryMs: 50 };

/** Starts nodes `a` and `b`, with `b` reachable through two proxies, `best` and `second`. */
async function peerWithTwoAddresses(lab: Lab) {
  const a = await lab.node(1, FAST_FAILBACK);
  const b = await lab.node(2);
  const [best, second] = [await lab.proxy(b.address), await lab.proxy(b.address)];
  return { a, b, best, second };
}

scenario('uses the first peer address that answers and returns to the preferred one', async (lab) => {
  const { a, b, best, second } = await peerWithTwoAddresses(lab);
  const down = await lab.server((socket) => socket.destroy());
  a.transport.setPeer(2, `${down.address},${second.address}`);
  await until(() => a.connected.has(2), 'connected');
  await a.sendWithRetry(2, [Buffer.from('by the second')]);
  await until(() => b.inbox.length === 1, 'it arrived');
  assert.is(second.proxy.accepted, 1);
  assert.not(a.unreachable.has(2), 'a peer that has another place is not out of reach');
  a.transport.setPeer(2, `${best.address},${second.address}`);
  await until(() => best.proxy.accepted === 1 && a.lost.length === 1, 'the best one is used');
  await a.sendWithRetry(2, [Buffer.from('by the best')]);
  await until(() => b.inbox.length === 2, 'it arrived');
  best.proxy.cut();
  await until(() => a.connected.has(2) && best.proxy.accepted === 2, 'connected again, to the best one');
});

scenario("delivers frames in order and at most once while the peer's address keeps changing", async (lab) => {
  const { a, b, best, second } = await peerWithTwoAddresses(lab);
  a.transport.setPeer(2, best.address);
  let sent = 0;
  for (let move = 1; move <= 10; move++) {
    const there = move % 2 === 0 ? best : second;
    a.transport.setPeer(2, there.address);
    const accepted = there.proxy.accepted;
    await until(() => {
      if (a.transport.send(2, [Buffer.from(String(sent))])) sent++;
      return there.proxy.accepted > accepted && a.connected.has(2);
    }, 'it is reached at the new place');
  }
  // Frames in flight during an address switch may be lost.
  const before = sent;
  const numbers = (): number[] => b.inbox.map(({ payload }) => Number(Buffer.from(payload).toString()));
  await until(() => {
    if (a.transport.send(2, [Buffer.from(String(sent))])) sent++;
    return (numbers().at(-1) ?? 0) > before;
  }, 'new ones arrive');
  const seen = numbers();
  assert.equal(
    seen,
    [...new Set(seen)].sort((x, y) => x - y),
  );
});

scenario('keeps a working connection while the preferred peer address does not answer', async (lab) => {
  const { a, b, second } = await peerWithTwoAddresses(lab);
  const tried: number[] = [];
  const down = await lab.server((socket) => {
    tried.push(1);
    socket.destroy();
  });
  a.transport.setPeer(2, `${down.address},${second.address}`);
  await until(() => a.connected.has(2) && tried.length > 3, 'the better one was tried again');
  assert.equal([a.lost.length, second.proxy.accepted], [0, 1]);
  await a.sendWithRetry(2, [Buffer.from('still there')]);
  await until(() => b.inbox.length === 1, 'it arrived');
});

scenario("falls back to a peer's old address when its new one is unreachable", async (lab) => {
  const { a, best } = await peerWithTwoAddresses(lab);
  const down = await lab.server((socket) => socket.destroy());
  a.transport.setPeer(2, best.address);
  await until(() => a.connected.has(2), 'connected');
  a.transport.setPeer(2, down.address);
  best.proxy.cut();
  await until(() => best.proxy.accepted === 2 && a.connected.has(2), 'connected again');
});

test.run();
