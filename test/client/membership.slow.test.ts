/**
 * Tests how the client tracks membership: it is notified of changes, disconnects from removed members and
 * recovers from a stale member list.
 */

import * as assert from 'uvu/assert';
import { connectAdmin } from '../../src/client/cluster/admin.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { type FakeNode, memberOf, waitForConnection, withCluster } from './fake_cluster.ts';

useVirtualTime({ paced: true });

function memberRequestCount({ service }: FakeNode): number {
  return service.calls.filter((name) => name === 'members').length;
}

test('the client learns of new members and connects to them in advance', () =>
  withCluster(3, async ([first, second, third], store, open) => {
    store.members = [memberOf(first!)];
    const kv = await open();
    await kv.put('k', 'v');
    await until(() => memberRequestCount(first!) > 0);
    assert.is(second!.door.connections(), 0);
    store.members = [first!, second!, third!].map(memberOf);
    await until(() => second!.door.connections() > 0 && third!.door.connections() > 0);
    assert.is(second!.proxy.accepted, 1);
  }));

test('the client limits member list polling when no node pushes membership changes', () =>
  withCluster(1, async ([only], _store, open) => {
    const kv = await open();
    await kv.put('k', 'v');
    await until(() => memberRequestCount(only!) > 0);
    const before = memberRequestCount(only!);
    // Twice the time that a door needs to announce a membership change.
    const endMs = testPorts.clock.monotonicMs() + 2_200;
    while (testPorts.clock.monotonicMs() < endMs) await kv.get('k');
    // Allow one retry: on a busy machine the first request may go unanswered.
    assert.ok(memberRequestCount(only!) - before <= 1, `asked ${memberRequestCount(only!) - before} times`);
  }));

test('the client retries a member missing from a stale member list when no other is reachable', () =>
  withCluster(2, async ([first, second], store, open) => {
    const kv = await open();
    await kv.put('k', 'v');
    await waitForConnection(kv, second!);
    // Simulates the member list of a leader that was partitioned before the second node joined.
    store.members = [memberOf(first!)];
    await until(() => second!.door.connections() === 0);
    store.members = [memberOf(second!)];
    store.leader = 2;
    await first!.proxy.close();
    assert.ok(await kv.get('k'));
  }));

test('the client stops using a configured endpoint that is no longer a member', () =>
  withCluster(2, async ([first, second], store, open) => {
    const kv = await open();
    await kv.put('k', 'v');
    await waitForConnection(kv, second!);
    store.leader = 2;
    store.members = [memberOf(second!)];
    await until(() => first!.door.connections() === 0);
    const before = first!.service.calls.length;
    for (let i = 0; i < 10; i++) await kv.get('k', { level: 'eventual' });
    assert.is(first!.service.calls.length, before);
  }));

test("the client keeps a configured endpoint that differs from the node's advertised address", () =>
  withCluster(2, async ([first, second], store, open) => {
    store.members = [{ ...memberOf(first!), clientAddress: second!.proxy.address }];
    const kv = await open();
    await kv.put('k', 'v');
    await until(() => memberRequestCount(first!) > 0);
    await waitForConnection(kv, second!);
    assert.is(first!.door.connections(), 1);
  }));

test('the client forgets the oldest former members when it knows too many', () =>
  withCluster(2, async ([first, second], store, open) => {
    const kv = await open();
    await kv.put('k', 'v');
    for (let round = 0; round < 3; round++) {
      const before = memberRequestCount(first!);
      const gone = Array.from({ length: 12 }, (_, i) => ({
        ...memberOf(second!),
        id: 100 * round + i + 10,
        clientAddress: `127.0.0.1:${round * 20 + i + 1}`,
      }));
      store.members = [memberOf(first!), ...gone];
      await until(() => memberRequestCount(first!) > before);
    }
    const before = second!.proxy.accepted;
    store.members = [first!, second!].map(memberOf);
    await until(() => second!.proxy.accepted > before);
  }));

test('the client updates its member list from the response to its own membership change', () =>
  withCluster(2, async ([first, second]) => {
    await using admin = connectAdmin({
      endpoints: [first!.proxy.address],
      ports: testPorts,
      timeoutMs: 2_000,
    });
    await admin.memberAdd({ peerAddress: 'p:2', clientAddress: second!.proxy.address });
    await first!.proxy.close();
    assert.is((await admin.status()).id, 2);
  }));

test.run();
