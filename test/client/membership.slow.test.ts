/**
 * Tests how the client tracks membership: it is notified of changes, disconnects from removed members and
 * recovers from a stale member list.
 */

import * as assert from 'uvu/assert';
import { connectAdmin } from '../../src/client/cluster/admin.ts';
import { test } from '../suite.ts';
import { testPorts, useVirtualTime } from '../virtual_time.ts';
import { until } from '../waiting.ts';
import { type FakeNode, memberOf, waitForConnection, withCluster } from './fake_cluster.ts';

useVirtualTime({ paced: true });

function memberRequestCount({ service }: FakeNode): number {
  return service.calls.filter((name) => name === 'members').length;
}

test('a client is told of new members, and has connections to them before it needs them', () =>
  withCluster(3, async ([first, second, third], store, open) => {
    store.members = [memberOf(first!)];
    const kv = await open();
    await kv.put('k', 'v');
    await until(() => memberRequestCount(first!) > 0);
    assert.is(second!.door.connections(), 0);
    store.members = [first!, second!, third!].map(memberOf);
    await until(() => second!.door.connections() > 0 && third!.door.connections() > 0);
    assert.is(second!.proxy.connectionsMade, 1);
  }));

test('a client that no node tells of changes asks no more often than it must', () =>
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

test('a member that an answer left out is asked again when nobody else is there', () =>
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

test('a node that was named and is no member any longer is left, though it answers', () =>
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

test('a node that was named by another address than its own is kept', () =>
  withCluster(2, async ([first, second], store, open) => {
    store.members = [{ ...memberOf(first!), clientAddress: second!.proxy.address }];
    const kv = await open();
    await kv.put('k', 'v');
    await until(() => memberRequestCount(first!) > 0);
    await waitForConnection(kv, second!);
    assert.is(first!.door.connections(), 1);
  }));

test('of many former members those known longest are forgotten', () =>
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
    const before = second!.proxy.connectionsMade;
    store.members = [first!, second!].map(memberOf);
    await until(() => second!.proxy.connectionsMade > before);
  }));

test('who asks for a change of members learns of it from the answer', () =>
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
