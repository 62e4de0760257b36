/** Tests that the stack of a node's error has the application's function that awaited the call. */
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import type { Store, Transaction } from '../../../src/client/types/store_types.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../../src/layers/adapters/level.ts';
import { kvorumDriver } from '../../../src/layers/adapters/unstorage.ts';
import { collection } from '../../../src/layers/collections.ts';
import { rateLimit } from '../../../src/layers/limiter.ts';
import { mirror } from '../../../src/layers/mirror.ts';
import { queue } from '../../../src/layers/queue.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { failureOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { APP, enableAuth } from './rights_lab.ts';

let node: TestServer;
test.before(async () => {
  node = await startTestServer();
  const { store } = node.server;
  await enableAuth(store);
  await store.auth.grant('app', 'read', { prefix: 'read/' });
  await store.auth.grant('app', 'readwrite', { prefix: 'own/' });
});
test.after(() => node.stop());

async function drain(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}
const records = (store: Store) => collection(store, 'c', { indexes: { n: { fields: ['n'] } } });
const BOUNDED = { signal: new AbortController().signal, timeoutMs: 30_000 };

type Calls = Record<string, (store: Store) => Promise<unknown>>;
const WRITES: Calls = {
  put: (store) => store.put('k', ''),
  boundedPut: (store) => store.put('k', '', BOUNDED),
  putIfAbsent: (store) => store.put('k', '', { ifAbsent: true }),
  delete: (store) => store.delete('k'),
  deleteRange: (store) => store.deleteRange({ prefix: 'k' }),
  increment: (store) => store.increment('k'),
  batch: (store) => store.batch([{ type: 'put', key: 'k', value: '' }]),
  update: (store) => store.update('k', () => ''),
  transaction: (store) => store.transaction(async (tx) => tx.put('k', (await tx.get('k')) ?? '')),
  lock: (store) => store.lock('k'),
  boundedLock: (store) => store.lock('k', BOUNDED),
  campaign: (store) => store.election('k').campaign(''),
  rateLimit: (store) => rateLimit(store, 'k', { limit: 1, windowMs: 1_000 }),
  putRecord: (store) => records(store).put(1, { n: 1 }),
  putRecords: (store) => records(store).putMany([{ id: 1, value: { n: 1 } }]),
  updateRecord: (store) => records(store).update(1, () => ({ n: 1 })),
  putInTransaction: (store) => store.transaction((tx) => records(store).in(tx).put(1, { n: 1 })),
  ready: (store) => records(store).ready(BOUNDED),
  enqueue: (store) => queue(store, 'q').enqueue(1),
  enqueueWithId: (store) => queue(store, 'q').enqueue(1, { id: 'a' }),
  claim: (store) => queue(store, 'q').claim(),
  waitingClaim: (store) => queue(store, 'q').claim({ waitMs: 100, signal: BOUNDED.signal }),
  pause: (store) => queue(store, 'q').pause(),
  keyv: (store) => new KvorumKeyv(store).set('a:k', ''),
  level: (store) => new KvorumLevel(store).put('k', ''),
  unstorage: (store) => kvorumDriver(store).setItem('k', ''),
};
const OTHERS: Calls = {
  get: (store) => store.get('k'),
  getMany: (store) => store.getMany(['k', 'l']),
  count: (store) => store.count('k'),
  scan: (store) => drain(store.scan('k')),
  watch: (store) => drain(store.watch({ prefix: 'k' })),
  watchFrom: (store) => drain(store.watch({ prefix: 'k', fromRevision: 1 })),
  snapshot: (store) => store.snapshot(),
  users: (store) => store.auth.users(),
  mirror: (store) => mirror(store, 'k'),
  getRecord: (store) => records(store).get(1),
  getRecords: (store) => records(store).getMany([1, 2]),
  deleteRecord: (store) => records(store).delete(1),
  deleteRecords: (store) => records(store).deleteMany([1, 2]),
  find: (store) => records(store).find('n', 1),
  list: (store) => records(store).list(),
  scanRecords: (store) => drain(records(store).scan()),
  migrate: (store) => records(store).migrate((old) => old),
  clear: (store) => records(store).clear(),
  length: (store) => queue(store, 'q').length(),
  cancel: (store) => queue(store, 'q').cancel('a'),
};

async function application(call: () => Promise<unknown>): Promise<void> {
  await call();
}

/** Makes each call twice at once, because overlapping calls may share work or wait for each other. */
async function withoutCaller(store: Store, calls: Calls): Promise<string[]> {
  const names: string[] = [];
  for (const [name, call] of Object.entries(calls)) {
    const denied = () =>
      rejects(
        application(() => call(store)),
        'PERMISSION_DENIED',
      );
    for (const { stack, details } of await Promise.all([denied(), denied()]))
      if (!stack?.includes('at async application ') || details['user'] !== 'app') names.push(name);
  }
  return names;
}

for (const reads of ['leader', 'spread'] as const)
  test(`names the caller and the user of every denied call when reads are ${reads}`, async () => {
    await using store = await connect({ endpoints: [node.tcp], reads, ...APP });
    const limit = Error.stackTraceLimit;
    const unreadable = await withoutCaller(store, { ...WRITES, ...OTHERS });
    const readOnly = await withoutCaller(store.withPrefix('read/'), WRITES);
    assert.is(`${unreadable} | ${readOnly}`, ' | ');
    assert.is(Error.stackTraceLimit, limit);
  });

test('names the function that awaited a read within a transaction', async () => {
  await using store = await connect({ endpoints: [node.tcp], ...APP });
  const reads: ((tx: Transaction) => Promise<unknown>)[] = [
    (tx) => tx.get('k'),
    (tx) => drain(tx.scan('k')),
    (tx) => records(store).in(tx).get(1),
    (tx) => records(store).in(tx).put(1, { n: 1 }),
  ];
  for (const read of reads) {
    const { stack } = await failureOf(store.transaction((tx) => application(() => read(tx))));
    assert.match(stack!, 'at async application ', `${read}`);
  }
});

test('names the caller for other errors of a node', async () => {
  await using store = await connect({ endpoints: [node.tcp], ...APP });
  await using anonymous = await connect({ endpoints: [node.tcp] });
  for (const [code, call] of [
    ['FUTURE_REVISION', () => store.get('own/k', { revision: 1_000_000 })],
    ['LEASE_NOT_FOUND', () => store.put('own/k', '', { lease: 5n })],
    ['USER_EMPTY', () => anonymous.put('k', '')],
  ] as const)
    assert.match((await rejects(application(call), code)).stack!, 'at async application ', code);
});

test.run();
