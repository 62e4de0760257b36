/** Tests that watches do not stay silent on a node that applies nothing, and that their clients resume. */

import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { type Servers, scenario } from '../client/memory_servers.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

useVirtualTime({ turnMs: 1 });

const RESUME = /applies no writes.*resume the watch on another node/s;
const ETCD_WATCH = '{"create_request":{"key":"a2V5"}}';
const REQUEST = { start: storedKey(Buffer.from('key')), end: undefined, fromRevision: 0, prevKv: false };

/** Fills the disk of node 3, and returns the revision of a write that it misses. */
async function leaveBehind(servers: Servers): Promise<number> {
  await servers.fillDisk(3);
  const { revision } = await servers.server(1).store.put('key', 'missed');
  await until(() => servers.service(3).summary().isLeftBehind === true);
  return revision;
}

function follow(store: Store) {
  const seen: { revisions: number[]; error?: KvError; hasEnded?: true } = { revisions: [] };
  const read = async (): Promise<void> => {
    for await (const { revision } of store.watch({ key: 'key' })) seen.revisions.push(revision);
    seen.hasEnded = true;
  };
  read().catch((error: KvError) => Object.assign(seen, { error }));
  return seen;
}

async function watchOn(servers: Servers, id: number) {
  const seen: { notices: number; error?: KvError } = { notices: 0 };
  const handle = await servers.service(id).watch(REQUEST, {
    deliver: ({ events }) => {
      if (events.length === 0) seen.notices++;
      return true;
    },
    end: (error) => Object.assign(seen, { error }),
  });
  return { seen, handle };
}

/** Opens a watch over HTTP, and collects its response. Real sockets take any amount of virtual time. */
async function httpWatch(servers: Servers, path: string, body = '') {
  const socket = await servers.request(3, path, { body });
  const response = {
    socket,
    text: '',
    has: (pattern: RegExp) => until(() => pattern.test(response.text), String(pattern), 120_000),
  };
  socket.on('data', (chunk) => (response.text += chunk));
  await response.has(/from revision|created/);
  return response;
}

scenario(
  'ends its watches, and refuses new ones after a pause, until it applies again',
  3,
  async (servers) => {
    const { seen } = await watchOn(servers, 3);
    await leaveBehind(servers);
    assert.equal([seen.error?.code, seen.error?.retryable], ['UNAVAILABLE', true]);
    assert.match(seen.error!.message, RESUME);
    const startMs = testPorts.clock.monotonicMs();
    assert.match(await watchOn(servers, 3).then(String, String), RESUME);
    assert.ok(testPorts.clock.monotonicMs() - startMs >= 500);
    servers.disks[2]!.disk.makeSpace();
    await until(() => !servers.service(3).summary().isLeftBehind);
    await watchOn(servers, 3);
  },
);

scenario("ends the watches of REST and of etcd's API, and lets an EventSource retry", 3, async (servers) => {
  const rest = await httpWatch(servers, '/v1/watch?key=key');
  const etcd = await httpWatch(servers, '/v3/watch', ETCD_WATCH);
  await leaveBehind(servers);
  await Promise.all([rest.has(/event: error.*UNAVAILABLE/s), etcd.has(RESUME)]);
  assert.match(await servers.page(3, '/v1/watch?key=key'), /^HTTP\/1.1 503/);
  const resumed = await servers.page(3, '/v1/watch?key=key', { headers: 'Last-Event-ID: 0\r\n' });
  assert.match(resumed, /^HTTP\/1.1 200.*event: error/s);
  assert.not.match(resumed, /^id:/m);
});

scenario('lets an etcd client that requires a leader retry its watch', 3, async (servers) => {
  await leaveBehind(servers);
  const request = { headers: 'hasleader: true\r\n', body: ETCD_WATCH };
  assert.match(await servers.page(3, '/v3/watch', request), RESUME);
});

scenario("resumes a watch of a member's store when the trouble passes", 3, async (servers) => {
  const seen = follow(servers.server(3).store);
  const before = await servers.server(1).store.put('key', 'before');
  const missed = await leaveBehind(servers);
  await sleep(12_000);
  servers.disks[2]!.disk.makeSpace();
  const after = await servers.server(1).store.put('key', 'after');
  await until(() => seen.revisions.includes(after.revision));
  assert.equal(seen, { revisions: [before.revision, missed, after.revision] });
});

scenario("ends a waiting watch of a member's store when the member stops", 3, async (servers) => {
  const seen = follow(servers.server(3).store);
  await leaveBehind(servers);
  await servers.server(3).stop();
  await until(() => seen.hasEnded === true, 'the end of the watch');
});

scenario('resumes a watch without a gap when the client reaches only that node', 3, async (servers) => {
  servers.unreachable.add(1).add(2);
  const seen = follow(await servers.connect(3));
  await sleep(500);
  const before = await servers.server(1).store.put('key', 'before');
  await until(() => seen.revisions.length === 1);
  const missed = await leaveBehind(servers);
  await sleep(8_000);
  servers.disks[2]!.disk.makeSpace();
  const after = await servers.server(1).store.put('key', 'after');
  await until(() => seen.revisions.includes(after.revision));
  assert.equal(seen, { revisions: [before.revision, missed, after.revision] });
});

for (const [what, impair, isImpaired] of [
  ['has no leader', (servers: Servers) => servers.network.partition(['3']), 'leader'],
  ['is behind', (servers: Servers) => servers.delaysMs.set(3, 1_500), 'divertsClients'],
] as const)
  scenario(`sends no progress while it ${what}`, 3, async (servers) => {
    const { seen, handle } = await watchOn(servers, 3);
    handle.progress();
    assert.is(seen.notices, 1);
    const write = testPorts.timers.every(
      300,
      () => void servers.server(1).store.put('other', '').catch(String),
    );
    try {
      const before = servers.service(3).summary()[isImpaired];
      impair(servers);
      await until(() => servers.service(3).summary()[isImpaired] !== before);
      seen.notices = 0;
      handle.progress();
      const etcd = await httpWatch(servers, '/v3/watch', `${ETCD_WATCH}\n{"progress_request":{}}`);
      await sleep(6_000);
      etcd.socket.destroy();
      assert.equal([seen, etcd.text.match(/"result"/g)?.length], [{ notices: 0 }, 1]);
    } finally {
      write.cancel();
    }
  });

test.run();
