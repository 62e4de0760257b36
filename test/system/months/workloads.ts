/**
 * What the clients do for two months. Each workload keeps the amount of live data constant, and checks its
 * answers, so that a store that has stopped working does not pass for a level one.
 */
import assert from 'node:assert/strict';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { Logger } from '../../../src/foundation/observability/logger.ts';
import { queue } from '../../../src/layers/queue.ts';
import { DAY_MS, type EventLoop, HOUR_MS, MINUTE_MS } from './event_loop.ts';
import type { MemoryArchive } from './memory_archive.ts';
import { type Client, LOG_RETAIN_BYTES, type Login, type Site } from './sites.ts';

const VALUE = new Uint8Array(4 * 1024).fill(7);
const ROOT: Login = { user: 'root', password: 'a password for root' };
const APP: Login = { user: 'app', password: 'a password for the app' };
/** Longer than the longest timer of Node.js. */
const MONTH_MS = 30 * DAY_MS;
const LEASE_TTL_MS = 3 * HOUR_MS;

export interface Surroundings {
  readonly site: Site;
  readonly loop: EventLoop;
  readonly archive: MemoryArchive;
  readonly logger: Logger;
}

export interface Workload {
  /** A client that stays for the whole run. */
  readonly store: Store;
  /** Does the work of one hour, and may return early. */
  hour(hour: number): Promise<void>;
}

/** Writes more than the retained log, so that every node truncates it. */
export async function burst(store: Store): Promise<void> {
  const value = new Uint8Array(LOG_RETAIN_BYTES / 16);
  for (let at = 0; at < 24; at++) await store.put('burst', value);
  // Every backup and comparison of hashes would read that history for days.
  await store.maintenance.compact((await store.delete('burst')).revision);
}

export async function idle({ site }: Surroundings): Promise<Workload> {
  return { store: (await site.connect()).store, hour: async () => undefined };
}

export async function trickle({ site, loop }: Surroundings): Promise<Workload> {
  const { store } = await site.connect();
  return {
    store,
    async hour(hour) {
      for (let at = 0; at < 2; at++) {
        const key = `trickle/${(2 * hour + at) % 20}`;
        const { revision } = await store.put(key, VALUE);
        assert.equal((await store.getEntry(key))?.modRevision, revision);
        await loop.sleep(20 * MINUTE_MS);
      }
    },
  };
}

/** Visitors come from 8 to 20 o'clock. A watcher, a worker, a lock and the backup stay day and night. */
export async function daily(surroundings: Surroundings): Promise<Workload> {
  const { site, loop, archive, logger } = surroundings;
  if (site.dial !== undefined) await enableLogins(await site.connect());
  const { store } = await site.connect(ROOT);
  const archiver = archive.archiver(site.logSource(ROOT), logger);
  void archiver.run(new AbortController().signal);
  const lock = await store.lock('resident', { ttlMs: LEASE_TTL_MS });
  const seen = { visits: 0, jobs: 0 };
  void (async () => {
    for await (const { type } of store.watch({ prefix: 'visits/' })) if (type === 'put') seen.visits++;
  })();
  queue(store, 'jobs').work(() => void seen.jobs++);
  const checkLongWaits = await beginLongWaits(store, loop);
  let visits = 0;
  return {
    store,
    async hour(hour) {
      if (hour % 24 >= 8 && hour % 24 < 20 && hour % 2 === 0) await visit(surroundings, visits++);
      if (hour % 24 !== 23) return;
      assert.deepEqual(seen, { visits, jobs: visits });
      assert.equal(lock.signal.reason, undefined);
      assert.deepEqual([archiver.state, archiver.problem], ['archiving', '']);
      assert.equal(await store.count('present/'), 0, 'the leases of visitors have ended');
      await checkLongWaits();
      let savedBytes = 0;
      for await (const chunk of (await store.snapshot()).chunks) savedBytes += chunk.length;
      assert.ok(savedBytes > VALUE.length);
    },
  };
}

async function enableLogins({ store: { auth }, leave }: Client): Promise<void> {
  await auth.addUser(ROOT.user, ROOT.password);
  await auth.grantRole(ROOT.user, 'root');
  await auth.addUser(APP.user, APP.password);
  await auth.addRole('app');
  await auth.grant('app', 'readwrite', { prefix: '' });
  await auth.grantRole(APP.user, 'app');
  await auth.enable();
  await leave();
}

/** Starts what ends after a month, and returns a check that it ends neither earlier nor later. */
async function beginLongWaits(store: Store, loop: EventLoop): Promise<() => Promise<void>> {
  const dueMs = loop.nowMs + MONTH_MS;
  const ended = { job: false, keys: 0 };
  await store.put('month/ttl', '', { ttlMs: MONTH_MS });
  await store.put('month/lease', '', { lease: (await store.leases.grant({ ttlMs: MONTH_MS })).id });
  const jobs = queue(store, 'month');
  await jobs.enqueue('late', { delayMs: MONTH_MS });
  jobs.work(() => {
    ended.job = true;
  });
  // Its interval would overflow a timer.
  const updates = store.watchRevisions({ prefix: 'month/', progressMs: MONTH_MS });
  void (async () => {
    for await (const update of updates) if (update.type === 'changes') ended.keys += update.events.length;
  })();
  return async () => {
    const isDue = loop.nowMs > dueMs;
    assert.equal(await store.count('month/'), isDue ? 0 : 2);
    assert.deepEqual(ended, { job: isDue, keys: isDue ? 2 : 0 });
  };
}

/** One client's stay. Every name is new, and every third client is killed. */
async function visit({ site, loop }: Surroundings, turn: number): Promise<void> {
  const client = await site.connect(APP);
  const { store } = client;
  const lease = await store.leases.grant({ ttlMs: 2 * HOUR_MS });
  const kept = await store.leases.keepAlive(lease.id);
  const { revision } = await store.put(`present/${turn}`, '', { lease: lease.id });
  const watch = store.watch({ prefix: `visits/${turn}/`, fromRevision: revision })[Symbol.asyncIterator]();
  const event = watch.next();
  const written = await store.put(`visits/${turn}/page`, VALUE, { ttlMs: DAY_MS });
  assert.equal((await event).value.revision, written.revision);
  const lock = await store.lock(`locks/${turn}`, { lease: kept });
  await store.put(`documents/${turn % 10}`, VALUE);
  // A flush a day, so that the tree goes through its merges within the first week.
  await store.put('upload', new Uint8Array(LOG_RETAIN_BYTES / 4));
  await store.delete('upload');
  assert.equal(await store.increment(`hits/${turn}`, { ttlMs: HOUR_MS }), 1);
  await store.transaction(async (tx) => tx.put('last', `${turn} of ${await tx.count('present/')}`));
  assert.ok((await store.range('visits/', { keysOnly: true })).entries.length <= 8);
  await queue(store, 'jobs').enqueue(turn, { delayMs: HOUR_MS });
  if (site.dial !== undefined) await visitOverHttp(site, turn);
  await loop.sleep(45 * MINUTE_MS);
  if (client.vanish !== undefined && turn % 3 === 0) return client.vanish();
  await lock.release();
  await watch.return?.();
  kept.close();
  if (turn % 2 === 0) await store.leases.revoke(lease.id);
  await client.leave();
}

/** Logs in and reads through etcd's gateway and REST, and probes the node. */
async function visitOverHttp(site: Site, turn: number): Promise<void> {
  const request = async (line: string, body = '', token?: string): Promise<string> => {
    const stream = site.dial!(turn);
    const head = [
      `${line} HTTP/1.1`,
      'Host: localhost',
      'Connection: close',
      `Content-Length: ${body.length}`,
    ];
    if (token !== undefined) head.push(`Authorization: Bearer ${token}`);
    stream.write(`${head.join('\r\n')}\r\n\r\n${body}`);
    const response = Buffer.concat(await stream.toArray()).toString();
    assert.match(response, /^HTTP\/1.1 200/);
    return response;
  };
  const login = JSON.stringify({ name: APP.user, password: APP.password });
  const token = /"token":"([^"]+)"/.exec(await request('POST /v3/auth/authenticate', login))?.[1];
  await request('POST /v3/kv/range', JSON.stringify({ key: btoa('last') }), token);
  await request(`GET /v1/kv/hits/${turn}`, '', token);
  await request('GET /readyz');
}
