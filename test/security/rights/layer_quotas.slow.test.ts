/** Tests that a quota bounds the groups of a queue and a log, for a user with rights on them alone. */
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { log } from '../../../src/layers/log.ts';
import { queue } from '../../../src/layers/queue.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { codeOf, failureIfAny } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { APP, enableAuth } from './rights_lab.ts';

const MAX_KEYS = 40;
const KEEP = { keepMs: 600_000 };

let node: TestServer;
let store: Store;
test.before(async () => {
  node = await startTestServer();
  const { auth, maintenance } = node.server.store;
  await enableAuth({ auth });
  for (const layer of ['queue', 'log']) {
    await auth.grant('app', 'readwrite', { prefix: encodeTuple([layer, 'own']) });
    await maintenance.setQuota([layer, 'own'], { maxKeys: MAX_KEYS });
  }
  await until(async () => (await maintenance.quotas()).every(({ counted }) => counted));
  store = await connect({ endpoints: [node.tcp], ...APP });
});
test.after(async () => {
  await store.close();
  await node.stop();
});

/** Returns the numbers that were added before the quota refused one. */
async function fill(layer: string, add: (n: number) => Promise<unknown>): Promise<number[]> {
  for (const added: number[] = []; ; added.push(added.length)) {
    const error = await failureIfAny(() => add(added.length));
    assert.ok((await store.count({ prefix: [layer, 'own'] })) <= MAX_KEYS);
    if (error === undefined) continue;
    assert.equal([error.code, added.length > 0], ['QUOTA_EXCEEDED', true]);
    return added;
  }
}

test('denies groups and appends beside the granted names', async () => {
  for (const name of ['ow', 'own2']) {
    assert.is(await codeOf(queue(store, name).enqueue(1, { group: 'g' })), 'PERMISSION_DENIED');
    assert.is(await codeOf(log(store, name, KEEP).append(1)), 'PERMISSION_DENIED');
  }
});

test('refuses jobs of a group at the quota, while a worker drains them in order', async () => {
  const jobs = queue<number>(store, 'own');
  const rate = { limit: 1_000, windowMs: 60_000 };
  await jobs.setRules({ rate, groupRate: rate, keepDoneMs: 600_000 });
  const added = await fill('queue', (n) => jobs.enqueue(n, { group: 'g' }));
  const ran: number[] = [];
  await using _ = jobs.work(({ payload }) => void ran.push(payload), { concurrency: 4 });
  await until(() => ran.length >= added.length, 'the jobs');
  assert.equal(ran, added);
  await until(async () => (await jobs.groups()).entries.length === 0, 'the seat');
  await jobs.enqueue(0, { group: 'g' });
});

test('refuses entries at the quota, while a running consumer reads them all', async () => {
  const events = log<number>(store, 'own', KEEP);
  const [read, errors]: [number[], unknown[]] = [[], []];
  const consume = () =>
    events.consume('c', (entries) => read.push(...entries.map(({ value }) => value)), {
      onError: (error) => errors.push(error),
    });
  const consumer = consume();
  await until(() => store.getEntry(['log', 'own', 'consumer', 'c']).then(Boolean), 'the consumer');
  const added = await fill('log', (n) => events.append(n));
  await until(async () => (await events.lag('c')) === 0, 'the entries');
  await consumer.close();
  assert.equal([read, errors], [added, []]);
  const shorten = () => events.setRetention({ ...KEEP, maxEntries: 1 });
  assert.match(
    (await failureIfAny(shorten))?.message ?? '',
    'raise the quota for this call, or drop the log',
  );
  const { entries } = await store.range({ prefix: ['log', 'own', 'entry'], limit: 2 });
  for (const { key } of entries) await store.delete(key);
  await shorten();
  await until(async () => (await events.read()).length === 1, 'the trimming');
  await events.append(0);
});

test.run();
