/** Tests that a client leaves nodes that are cut off or whose disks hang, and finds the majority. */

import * as assert from 'uvu/assert';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { type Servers, scenario } from './memory_servers.ts';

useVirtualTime({ turnMs: 1 });

scenario('learns the other members from its only endpoint when that has no leader', 3, async (servers) => {
  servers.network.partition(['3']);
  await until(() => servers.service(3).summary().leader === 0);
  const store = await servers.connect(3);
  await store.put('key', 'value');
  assert.is(text(await store.get('key')), 'value');
});

scenario(
  'writes within its timeout when the leader and one follower of five are cut off',
  5,
  async (servers) => {
    // Each order of the endpoints makes another node the second choice.
    const orders = [
      [1, 2, 3, 4, 5],
      [2, 3, 4, 5, 1],
      [3, 4, 5, 1, 2],
      [4, 5, 1, 2, 3],
      [5, 1, 2, 3, 4],
    ];
    const stores = await Promise.all(orders.map((ids) => servers.connect(...ids)));
    await Promise.all(stores.map((store) => store.put('key', 'before')));
    await sleep(500);
    servers.network.partition(['1', '2']);
    await Promise.all(stores.flatMap((store) => [1, 2, 3, 4].map((i) => store.put(`key${i}`, 'after'))));
  },
);

for (const [what, impair] of [
  ['is cut off', (servers: Servers) => servers.network.partition(['3'])],
  ['has a hung disk', (servers: Servers) => servers.disks[2]!.hang()],
] as const)
  scenario(`moves its watches and weak reads when their node ${what}`, 3, async (servers) => {
    const store = await servers.connect(1, 2, 3);
    await store.put('key', 'before');
    await sleep(500);
    const watches = Array.from({ length: 6 }, () => store.watch({ key: 'key' })[Symbol.asyncIterator]());
    let events = 0;
    void Promise.allSettled(watches.map((watch) => watch.next().then(() => events++)));
    await sleep(500);
    impair(servers);
    await store.put('key', 'after');
    await until(() => events === watches.length, 'an event on every watch', 15_000);
    const weakReads = () => Promise.all([1, 2, 3].map(() => store.get('key', { level: 'eventual' })));
    await until(
      async () => (await weakReads()).every((value) => text(value) === 'after'),
      'the move',
      15_000,
    );
    for (const level of ['eventual', 'sequential', 'linearizable'] as const)
      for (let i = 0; i < 3; i++) assert.is(text(await store.get('key', { level })), 'after');
  });

scenario(
  'applies a write once when its leader hangs, which shows in health and metrics',
  3,
  async (servers) => {
    const store = await servers.connect(1);
    await store.increment('count');
    servers.disks[0]!.hang();
    assert.is(await store.increment('count', { timeoutMs: 15_000 }), 2);
    assert.match(await servers.page(1, '/health?serializable=true'), /503.*DISK_STALLED/s);
    assert.match(await servers.page(1, '/metrics'), /^kvorum_disk_stalled 1$/m);
    assert.match(await servers.page(2, '/metrics'), /^kvorum_disk_stalled 0$/m);
  },
);

test.run();
