/** Tests that a call refuses what it would ignore, and lets only results, `level` and an index pass. */
import * as assert from 'uvu/assert';
import { connect, jsonCodec, open, startServer } from '../../../src/index.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rateLimit } from '../../../src/layers/limiter.ts';
import { mirror } from '../../../src/layers/mirror.ts';
import { queue } from '../../../src/layers/queue.ts';
import { tracing } from '../../../src/otel.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { warningsOf } from './words.ts';
import { itemsOf } from './world.ts';

const openStore = (strict = false) => open({ memory: true, keys: 'utf8', codec: jsonCodec(), strict });
type Store = Awaited<ReturnType<typeof openStore>>;
/** Passes arguments unchecked, as a JavaScript caller does. */
const loosely = (target: object, method: string, ...args: unknown[]): Promise<unknown> =>
  Reflect.apply(Reflect.get(target, method), target, args);
const library = { open, connect, startServer, collection, queue, mirror, rateLimit };

const REFUSED: readonly [call: (store: Store) => unknown, says: string][] = [
  [(s) => loosely(s, 'put', 'a', 2, { revision: 2 }), 'put has no option revision: use ifRevision'],
  [(s) => loosely(s, 'put', 'a', 2, { expiresInMs: 5 }), 'use ttlMs, in milliseconds'],
  [(s) => loosely(s, 'put', 'a', 2, { requestId: 5 }), 'put has no option requestId, allowed: ttlMs'],
  [(s) => loosely(s, 'put', 'a', 2, { nx: false }), 'use ifAbsent'],
  [(s) => loosely(s, 'put', 'a', 2, { level: 'info' }), 'put has no option level'],
  [(s) => loosely(s, 'put', 'a', 2, 60), 'got a number'],
  [(s) => loosely(s, 'put', 'a', 2, {}, { requestId: 5 }), 'too many arguments'],
  [(s) => loosely(s, 'batch', [{ type: 'delete', key: 'a' }], { ttlMs: 5 }), 'batch has no option ttlMs'],
  [(s) => loosely(s, 'deleteRange', { prefix: '', keep: 2 }), 'deleteRange has no option keep'],
  [(s) => loosely(s, 'range', { startWith: 'b' }), 'use prefix'],
  [(s) => loosely(s, 'range', { prefix: 'a' }, 10), 'too many arguments'],
  [(s) => loosely(s, 'range', { countOnly: 'yes' }), 'countOnly of range is "yes"'],
  [(s) => loosely(s, 'get', 'a', { level: 'strong' }), 'allowed: linearizable, sequential, eventual'],
  [(s) => loosely(s, 'get', 'a', { timeoutMs: '500' }), 'timeoutMs of get is "500"'],
  [(s) => loosely(s, 'get', 'a', { signal: new AbortController() }), 'allowed: an AbortSignal'],
  [(s) => loosely(s.leases, 'list', 'all'), 'got a string'],
  [async (s) => loosely(s, 'put', 'a', 2, { ...(await s.getEntry('a')), ttl: 5 }), 'use ttlMs'],
  [async (s) => loosely(s, 'range', { ...(await s.page()), cursor: 'c' }), 'has no option cursor'],
  [async (s) => itemsOf(s.watch({ ...(await s.range()) } as never), 1), 'use fromRevision'],
  [(s) => loosely(queue(s, 'q'), 'add', 'welcome', { userId: 7 }), "unlike in BullMQ's add(name, data)"],
  [(s) => loosely(queue(s, 'q'), 'add', 'welcome', {}, { priority: 1 }), 'too many arguments'],
  [async (s) => loosely(queue(s, 'q'), 'add', 'copy', await s.getEntry('a')), 'add(name, data)'],
  [(s) => loosely(queue(s, 'q'), 'enqueue', 1, { jobId: 'a' }), 'enqueue has no option jobId: use id'],
  [(s) => loosely(queue(s, 'q'), 'enqueueMany', [], { delayMs: 5 }), 'give the options with each job'],
  [(s) => loosely(queue(s, 'q'), 'work', () => {}, { limiter: {} }), 'work has no option limiter'],
  [(s) => loosely(queue(s, 'q'), 'retryAllDead', { count: 5 }), 'has no option count'],
  [(s) => loosely(queue(s, 'q'), 'cancel', 'a', { force: true }), 'has no option force'],
  [() => loosely(library, 'open', { memory: true, tracer: true }), 'tracer of open is true'],
  [() => loosely(library, 'connect', { name: 5 }), 'name of connect is 5'],
  [() => tracing({ keys: 'false' as never }), 'keys of tracing is "false"'],
  [(s) => loosely(library, 'queue', s, 'q', { defaultJobOptions: {} }), 'queue has no option'],
  [(s) => loosely(collection(s, 'c'), 'put', 1, {}, { merge: true }), 'has no option merge'],
  [(s) => loosely(library, 'mirror', s, 'a', { filter: 'x' }), 'mirror has no option filter'],
  [(s) => loosely(library, 'rateLimit', s, 'a', { limit: 1, windowMs: 1, burst: 5 }), 'no option burst'],
  [(s) => new KvorumKeyv(Promise.resolve(s), { table: 'a' } as never), 'has no option table'],
  [() => loosely(library, 'connect', { endpoints: [], db: 1 }), 'use store.withPrefix'],
  [() => loosely(library, 'connect', { endpoints: [], wait: 'no' }), 'wait of connect is "no"'],
  [() => loosely(library, 'open', { memory: true, ttlMs: 5 }), 'open has no option ttlMs'],
  [() => loosely(library, 'open', { memory: true, level: 'eventual' }), 'open has no option level'],
  [() => loosely(library, 'open', { memory: 'disabled' }), 'memory of open is "disabled"'],
  [() => loosely(library, 'open', { memory: true, logger: { warn() {} } }), 'logger of open'],
  [() => loosely(library, 'startServer', { transport: 'nats' }), 'transport of startServer is "nats"'],
  [() => loosely(library, 'startServer', { keys: 'text' }), 'keys of startServer is "text"'],
  [() => loosely(library, 'startServer', { middleware: { begin() {} } }), 'an array of objects'],
];

for (const [call, says] of REFUSED)
  test(`refuses ${String(call).replace(/\s+/g, ' ')}`, async () => {
    await using store = await openStore();
    const { revision } = await store.put('a', 1);
    assert.match((await rejects(() => call(store), 'INVALID_ARGUMENT')).message, says);
    assert.is((await store.range()).revision, revision);
  });

const copy = (store: Store, result: unknown) => loosely(store, 'put', 'b', 2, { ...(result as object) });

const PASSING: Readonly<Record<string, (store: Store) => unknown>> = {
  'an entry': async (s) => s.batch([{ type: 'put', ...(await s.getEntry('a'))!, key: 'b' }]),
  'an event': async (s) => s.batch((await itemsOf(s.watch({ key: 'a', fromRevision: 1 }), 1)) as never),
  'a range': async (s) => s.range({ ...(await s.range()) }),
  'a page': async (s) => s.page({ ...(await s.page()) }),
  'the result of a txn': async (s) => copy(s, await s.txn({ then: [] })),
  'a lock': async (s) => {
    await using lock = await s.lock('l');
    await copy(s, lock);
  },
  'a leader': async (s) => {
    await using _ = await s.election('e').campaign('me');
    await copy(s, await s.election('e').leader());
  },
  'the times of a lease': async ({ leases }) => {
    const times = await leases.timeToLive(await leases.grant({ ttlMs: 60_000 }));
    await leases.grant({ ...times!, id: 9n });
  },
  'a quota': async ({ maintenance }) => {
    await maintenance.setQuota('q', { maxKeys: 1 });
    await maintenance.setQuota('q', { ...(await maintenance.quotas())[0], maxKeys: 2 });
  },
  'a record': async (s) => {
    const users = collection(s, 'users');
    await users.put(1, {});
    await loosely(users, 'put', 1, {}, await users.getEntry(1));
  },
  'level on a write': (s) => loosely(s, 'put', 'b', 2, { level: 'eventual' }),
  'level on an enqueue': (s) => loosely(queue(s, 'q'), 'enqueue', 1, { level: 'eventual' }),
  'an index in place of the options': (s) => Promise.all(['a'].map(s.get.bind(s) as never)),
  'an index after the options': (s) => Promise.all([{ prefix: 'a' }].map(s.count.bind(s) as never)),
  'an index after a range to delete': (s) => Promise.all([{ key: 'a' }].map(s.deleteRange.bind(s))),
  'an index after a lease': (s) => Promise.all([{ ttlMs: 60_000 }].map(s.leases.grant)),
  'an index after an id': (s) => Promise.all([1].map(collection(s, 'users').get as never)),
  'an index after a payload': (s) => Promise.all([1].map(queue(s, 'q').enqueue as never)),
};

for (const [name, call] of Object.entries(PASSING))
  test(`takes ${name} without a warning, unless the store is strict`, async () => {
    await using store = await openStore();
    await using strict = await openStore(true);
    for (const one of [store, strict]) await one.put('a', 1);
    assert.equal(await warningsOf(() => call(store)), []);
    await rejects(() => call(strict), 'INVALID_ARGUMENT');
  });

test('opens stores when map passes their options', async () => {
  const stores = await Promise.all([{ memory: true }, { memory: true }].map(open));
  for (const store of stores) {
    assert.is(await store.count(), 0);
    await store.close();
  }
});

test.run();
