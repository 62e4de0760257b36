/** Tests that a follower that lags does not slow a client down, whether or not it says so. */

import * as assert from 'uvu/assert';
import { storeOnCluster } from '../../src/client/connect_with.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvService } from '../../src/node/calls/kv_service.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { type Servers, scenario } from './memory_servers.ts';

useVirtualTime({ turnMs: 1 });

const PROMPT_MS = 150;

/** The nodes that do not tell of their lag. */
const quiet = new WeakSet<KvService>();
const { summary } = KvService.prototype;
test.before(() => {
  KvService.prototype.summary = function () {
    return { ...summary.call(this), ...(quiet.has(this) && { divertsClients: false }) };
  };
});
test.after(() => {
  KvService.prototype.summary = summary;
});

/** Returns the virtual time of the slowest of some reads, each of which needs the latest write. */
async function slowestReadMs(store: Store): Promise<number> {
  let slowestMs = 0;
  for (let i = 0; i < 6; i++) {
    await store.put('key', String(i));
    const startMs = testPorts.clock.monotonicMs();
    if (i < 3) await store.get('key', { level: 'sequential' });
    else await store.transaction(async (tx) => [await tx.get('a'), await tx.get('b')]);
    slowestMs = Math.max(slowestMs, testPorts.clock.monotonicMs() - startMs);
  }
  return slowestMs;
}

async function writeUntilDiverting(servers: Servers): Promise<void> {
  await until(async () => {
    await Promise.all([servers.server(1).store.put('other', 'x'), sleep(100)]);
    return servers.service(3).summary().divertsClients === true;
  });
}

const hang = (servers: Servers): void => servers.disks[2]!.hang();

for (const [what, impair] of [
  ['a full disk', (servers: Servers) => servers.fillDisk(3)],
  ['a hung disk', hang],
  ['a slow disk', (servers: Servers) => servers.disks[2]!.slowDown(/sync/, 400)],
] as const)
  scenario(`spends no read on a follower that says it has ${what}`, 3, async (servers) => {
    const store = await servers.connect(1, 2, 3);
    await store.put('key', 'before');
    await impair(servers);
    await writeUntilDiverting(servers);
    await sleep(1_100);
    const ms = await slowestReadMs(store);
    assert.ok(ms < PROMPT_MS, `${ms} ms`);
  });

for (const ids of [[3], [3, 2, 1]])
  scenario(`leaves a follower that was behind before it connected to ${ids}`, 3, async (servers) => {
    hang(servers);
    await writeUntilDiverting(servers);
    const startMs = testPorts.clock.monotonicMs();
    const store = await servers.connect(...ids);
    await store.get('key');
    const firstMs = testPorts.clock.monotonicMs() - startMs;
    assert.ok(firstMs < 500, `${firstMs} ms`);
    const ms = await slowestReadMs(store);
    assert.ok(ms < PROMPT_MS, `${ms} ms`);
  });

scenario('avoids a silent follower from its first timeout until it has caught up', 3, async (servers) => {
  quiet.add(servers.service(3));
  const client = servers.client(1, 2, 3);
  const store = await storeOnCluster(client, {});
  await store.put('key', 'before');
  await servers.fillDisk(3);
  assert.ok((await slowestReadMs(store)) > 1_000);
  for (let i = 0; i < 4; i++, await sleep(2_000)) {
    const ms = await slowestReadMs(store);
    assert.ok(ms < PROMPT_MS, `${ms} ms`);
  }
  servers.disks[2]!.disk.makeSpace();
  await until(() => client.endpoints.pick(false, undefined)?.welcome.nodeId === 3);
});

scenario(
  'moves reads and watches from a follower whose link is too fast for timeouts',
  3,
  async (servers) => {
    const store = await servers.connect(1, 2, 3);
    await store.put('key', 'before');
    await sleep(500);
    const events = Promise.allSettled(
      [1, 2, 3].map(() => store.watch({ key: 'watched' })[Symbol.asyncIterator]().next()),
    );
    servers.delaysMs.set(3, 400);
    for (let i = 0; i < 10; i++) await Promise.all([slowestReadMs(store), sleep(500)]);
    assert.not(servers.service(3).summary().divertsClients);
    const ms = await slowestReadMs(store);
    assert.ok(ms < PROMPT_MS, `${ms} ms`);
    await store.put('watched', 'x');
    const arrived = await Promise.race([events, sleep(PROMPT_MS)]);
    assert.equal(
      arrived?.map(({ status }) => status),
      new Array(3).fill('fulfilled'),
    );
  },
);

scenario('keeps using all nodes when all links are slow', 3, async (servers) => {
  const client = servers.client(1, 2, 3);
  const store = await storeOnCluster(client, {});
  for (const id of [1, 2, 3]) servers.delaysMs.set(id, 150);
  for (let i = 0; i < 3; i++) await slowestReadMs(store);
  const picked = [1, 2, 3].map(() => client.endpoints.pick(false, undefined)?.welcome.nodeId);
  assert.equal(picked.sort(), [1, 2, 3]);
});

test.run();
