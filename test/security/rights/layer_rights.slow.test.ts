/** Proves each row of the manual's table "Rights of the layers", with the grants that it spells out. */
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { KvorumRateLimitStore } from '../../../src/layers/adapters/express_rate_limit.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../../src/layers/adapters/level.ts';
import { KvorumSessionStore } from '../../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../../src/layers/adapters/unstorage.ts';
import { cache as openCache } from '../../../src/layers/cache.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rateLimit } from '../../../src/layers/limiter.ts';
import { log } from '../../../src/layers/log.ts';
import { mirror } from '../../../src/layers/mirror.ts';
import { queue } from '../../../src/layers/queue.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { failureIfAny } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { APP, enableAuth } from './rights_lab.ts';

reuseCommandProcess();

const PERMISSIONS = ['readwrite', 'read', 'write'] as const;
/** Calls by the least permission that allows them. */
type Calls = Partial<Record<(typeof PERMISSIONS)[number], (() => Promise<unknown>)[]>>;

async function first(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items) return;
}

const LAYERS: Record<string, (store: Store) => Calls> = {
  collection(store) {
    const records = collection(store, 'NAME', { indexes: { n: { fields: ['n'], unique: true } } });
    return {
      readwrite: [
        () => records.put(1, { n: 1 }).then(() => records.drop()),
        () => records.put(1, { n: 1 }).then(() => records.clear()),
        () => records.put(1, { n: 1 }).then(() => records.delete(1)),
        () => records.putMany([{ id: 2, value: { n: 2 } }]).then(() => records.ready()),
        () => records.update(2, () => ({ n: 3 })),
        () => records.migrate(() => ({ n: 4, at: Math.random() })),
      ],
      read: [
        () => records.get(2),
        () => records.find('n', 4),
        () => first(records.scan()),
        () => records.count(),
        () => records.check(),
      ],
    };
  },
  queue(store) {
    const jobs = queue(store, 'NAME');
    return {
      readwrite: [
        () => jobs.enqueue(1, { id: 'a' }),
        async () => (await jobs.claim())!.ack(),
        async () => {
          await jobs.enqueue(1, { id: 'stopped', priority: 9 });
          await (await jobs.claim())!.progress({ page: 1 });
          assert.ok(await jobs.cancel('stopped', { running: true }));
        },
        () => jobs.schedule('s', 1, { everyMs: 600_000 }).then(() => jobs.unschedule('s')),
        async () => {
          const rate = { limit: 1_000, windowMs: 60_000 };
          await jobs.setRules({ rate, groupRate: rate, keepDoneMs: 600_000 });
          await jobs.enqueue(1, { id: 'b', group: 'g' });
          await (await jobs.claim({ waitMs: 30_000 }))!.fail('once', { delayMs: 0 });
          const job = (await jobs.claim({ waitMs: 30_000 }))!;
          await job.progress(1);
          await job.ack(2);
          await jobs.enqueue(1, { id: 'c', group: 'g' });
          assert.is(await jobs.cancel('c'), true);
          await jobs.enqueue(1, { group: 'g' });
          assert.is(await jobs.clear(), 1);
        },
      ],
      read: [
        () => jobs.length(),
        () => jobs.peek(),
        () => jobs.deadLetters(),
        () => jobs.schedules(),
        () => jobs.groups(),
        () => jobs.list({ state: 'ready' }),
        () => jobs.getDone('b'),
        () => jobs.wait('b'),
      ],
      write: [() => jobs.enqueue(1), () => jobs.enqueue(1, { group: 'g' })],
    };
  },
  log(store) {
    const events = log(store, 'NAME', { keepMs: 600_000 });
    const appendAsRoot = () => log(node.server.store, 'NAME', { keepMs: 600_000 }).append(0);
    const consume = async (): Promise<void> => {
      const { promise, resolve, reject } = Promise.withResolvers<unknown>();
      await appendAsRoot();
      await using _ = events.consume('c', resolve, { onError: reject });
      await promise;
      await until(async () => (await events.lag('c')) === 0, 'the consumer');
    };
    return {
      readwrite: [() => events.append(1), () => store.transaction((tx) => events.in(tx).append(2)), consume],
      write: [() => events.setRetention(null), () => events.drop().then(appendAsRoot)],
      read: [
        () => events.read(),
        () => first(events.follow()),
        () => events.lag('c'),
        () => events.lag('new'),
        () => events.retention(),
        () => events.read({ reverse: true }),
      ],
    };
  },
  cache(store) {
    const pages = openCache(store, 'NAME', { maxKeys: 1 });
    const isEvicted = async (): Promise<boolean> => (await pages.get('old')) === undefined;
    return {
      readwrite: [
        async () => {
          await pages.set('old', 1);
          await pages.getOrSet('new', () => 2);
          await until(isEvicted, 'the eviction');
          await pages.clear();
        },
      ],
      read: [() => pages.get('k')],
      write: [() => pages.set('k', 1), () => pages.delete('k')],
    };
  },
  '`rateLimit`': (store) => ({ readwrite: [() => rateLimit(store, 'k', { limit: 9, windowMs: 1_000 })] }),
  mirror: (store) => ({ read: [async () => (await mirror(store, 'NAME')).close()] }),
  'lock, election'(store) {
    const election = store.election('NAME');
    const whileLed = async (read: () => Promise<unknown>): Promise<void> => {
      await using _ = await node.server.store.election('NAME').campaign('');
      await read();
    };
    return {
      readwrite: [
        async () => (await store.lock('NAME')).release(),
        async () => (await election.campaign('')).resign(),
      ],
      read: [() => whileLed(() => election.leader()), () => whileLed(() => first(election.observe()))],
    };
  },
  Level(store) {
    const db = new KvorumLevel(store);
    return {
      readwrite: [
        () =>
          db
            .put('k', '')
            .then(() => db.clear({ limit: 1 }))
            .then(() => db.clear()),
      ],
      read: [() => db.get('k'), () => db.iterator().all()],
      write: [() => db.put('k', ''), () => db.del('k')],
    };
  },
  Keyv(store) {
    const cache = new KvorumKeyv(store);
    return {
      readwrite: [() => cache.set('a:k', '').then(() => cache.clear())],
      read: [() => cache.get('a:k')],
    };
  },
  unstorage(store) {
    const driver = kvorumDriver(store);
    return {
      readwrite: [
        () =>
          driver
            .setItem('k', '')
            .then(() => driver.getMeta('k'))
            .then(() => driver.clear()),
      ],
      read: [() => driver.getItem('k'), () => driver.getKeys()],
      write: [() => driver.setItem('k', ''), () => driver.removeItem('k')],
    };
  },
  sessions(store) {
    const sessions = new KvorumSessionStore(store);
    const call = (
      name: 'get' | 'all' | 'set' | 'destroy' | 'touch' | 'clear',
      ...args: unknown[]
    ): Promise<unknown> => Reflect.apply(promisify(sessions[name]), sessions, args);
    return {
      readwrite: [
        () =>
          call('set', 'k', {})
            .then(async () => call('touch', 'k', await call('get', 'k')))
            .then(() => call('clear')),
      ],
      read: [() => call('get', 'k'), () => call('all')],
      write: [() => call('set', 'k', {}), () => call('destroy', 'k')],
    };
  },
  'express-rate-limit'(store) {
    const hits = new KvorumRateLimitStore(store, 'NAME');
    hits.init({ windowMs: 60_000 });
    return {
      readwrite: [
        () =>
          hits
            .increment('k')
            .then(() => hits.decrement('k'))
            .then(() => hits.resetAll()),
      ],
      read: [() => hits.get('k')],
      write: [() => hits.resetKey('k')],
    };
  },
};

const page = readFileSync(new URL('../../../../docs/operations/security.md', import.meta.url), 'utf8');
const rows = page
  .split('### ')
  .find((section) => section.startsWith('Rights of the layers'))!
  .split('\n')
  .filter((line) => line.startsWith('|'))
  .slice(2)
  .map((line) =>
    line
      .split('|')
      .slice(1)
      .map((cell) => cell.trim()),
  );

let node: TestServer;
test.before(async () => {
  node = await startTestServer();
  await enableAuth(node.server.store);
});
test.after(async () => {
  await killAll();
  await node.stop();
});

test('has a row for every layer', () =>
  assert.equal(
    rows.map(([layer]) => layer),
    Object.keys(LAYERS),
  ));

for (const [layer = '', keys = '', reads, writes] of rows)
  test(`allows the calls of ${layer} exactly when their right is granted`, async () => {
    const role = async (...args: string[]): Promise<void> => {
      const words = keys.replaceAll(/[`']/g, '').split(' ');
      const { status, stderr } = await kvorum([
        '--endpoints',
        node.tcp,
        '--user',
        'root:pw',
        'role',
        ...args,
        ...words,
      ]);
      assert.is(status, 0, stderr);
    };
    for (const granted of PERMISSIONS) {
      await role('grant', 'app', granted);
      await using store = await connect({ endpoints: [node.tcp], ...APP });
      const calls = LAYERS[layer]!(store);
      assert.equal(['read' in calls, 'write' in calls], [reads !== '', writes !== '']);
      for (const needed of PERMISSIONS)
        for (const call of calls[needed] ?? []) {
          const error = await failureIfAny(call);
          assert.is(
            error?.code,
            granted.includes(needed) ? undefined : 'PERMISSION_DENIED',
            `${granted}: ${call}: ${error}`,
          );
        }
    }
    await role('revoke', 'app');
  });

test.run();
