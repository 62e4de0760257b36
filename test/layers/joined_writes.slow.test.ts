/** Tests the enqueues and appends that share a transaction. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { drain, intercept, now, scenario } from './queue/queue_lab.ts';

useVirtualTime();

const numbers = (length: number) => Array.from({ length }, (_, n) => n);
const codeOf = (one: PromiseSettledResult<unknown>) => (one.status === 'fulfilled' ? 'ok' : one.reason.code);
const valuesOf = async (store: Store, name: string) =>
  (await log(store, name, { keepMs: 60_000 }).read({ limit: 1_000 })).map(({ value }) => value);

/** Delays the answer to each write of the store, and counts them. */
function overNetwork(store: Store, delayMs = 1) {
  const sent = { writes: 0 };
  intercept(store, (send) => {
    sent.writes++;
    return Promise.try(send).finally(() => sleep(delayMs));
  });
  return sent;
}

async function setQuota(store: Store, prefix: string[], limits: { maxBytes?: number; maxKeys?: number }) {
  await store.maintenance.setQuota(prefix, limits);
  await until(async () => (await store.maintenance.quotas()).every(({ counted }) => counted));
}

async function warmLog(store: Store, name: string) {
  const events = log<unknown>(store, name, { keepMs: 60_000 });
  await events.append('first');
  return events;
}

scenario('sends the calls of one turn as one write, each with its own position', async (store) => {
  const [a, b, jobs] = [await warmLog(store, 'a'), await warmLog(store, 'b'), queue(store, 'jobs')];
  const sent = overNetwork(store);
  const calls = numbers(30).map((n) => (n % 3 === 2 ? jobs.enqueue(n) : [a, b][n % 3]!.append(n)));
  const answers = await Promise.all(calls);
  assert.is(sent.writes, 2);
  for (const [rest, events] of [a, b].entries()) {
    const expected = numbers(10).map((n) => ({ value: 3 * n + rest, position: answers[3 * n + rest] }));
    const entries = (await events.read()).slice(1);
    assert.equal(
      entries.map(({ value, position }) => ({ value, position })),
      expected,
    );
    assert.is(await events.lag('new'), 11);
  }
  assert.equal(
    await drain(jobs),
    numbers(10).map((n) => 3 * n + 2),
  );
});

scenario('sends the write of a lone caller within the call', async (store) => {
  const sent = overNetwork(store);
  for (const n of [1, 2, 3]) {
    const adding = queue(store, 'jobs').enqueue(n);
    assert.is(sent.writes, n);
    await adding;
  }
});

scenario('tells each call whether its id was taken', async (store) => {
  const jobs = queue(store, 'jobs');
  await jobs.enqueue('old', { id: 'taken' });
  overNetwork(store);
  const added = await Promise.all(['a', 'b', 'taken', 'c', 'b', 'd'].map((id, n) => jobs.add(n, { id })));
  assert.equal(
    added.map(({ outcome }) => outcome),
    ['added', 'added', 'kept', 'added', 'kept', 'added'],
  );
  assert.equal(await drain(jobs), ['old', 0, 1, 3, 5]);
});

scenario('fails only the calls for which a quota has no room, and keeps the order', async (store) => {
  const events = await warmLog(store, 'events');
  await setQuota(store, ['log', 'events'], { maxBytes: 60_000 });
  overNetwork(store);
  const values = numbers(600).map((n) => (n % 100 === 50 ? 'x'.repeat(60_000) : n));
  const codes = (await Promise.allSettled(values.map((value) => events.append(value)))).map(codeOf);
  assert.equal(
    codes,
    values.map((value) => (typeof value === 'number' ? 'ok' : 'QUOTA_EXCEEDED')),
  );
  assert.equal(await valuesOf(store, 'events'), [
    'first',
    ...values.filter((value) => typeof value === 'number'),
  ]);
});

scenario('fills a quota with the first jobs, and lets those of another queue pass', async (store) => {
  const [full, other] = [queue(store, 'full'), queue(store, 'other')];
  await setQuota(store, ['queue', 'full'], { maxKeys: 300 });
  overNetwork(store);
  const calls = numbers(200).flatMap((n) => [full.enqueue(n), other.enqueue(n)]);
  assert.equal(
    (await Promise.allSettled(calls)).map(codeOf),
    numbers(200).flatMap((n) => [n < 150 ? 'ok' : 'QUOTA_EXCEEDED', 'ok']),
  );
  assert.equal([await drain(full), await drain(other)], [numbers(150), numbers(200)]);
});

for (const [title, delayMs, second, expected] of [
  ['keeps outcomes and order when other writes come during a refusal', 10, 'ok', [1, 2, 3, 4]],
  ['refuses an entry rather than writing it behind a later one', 500, 'QUOTA_EXCEEDED', [1, 3, 4]],
] as const)
  scenario(title, async (store) => {
    const events = await warmLog(store, 'events');
    await setQuota(store, ['log', 'events'], { maxBytes: 10_000 });
    overNetwork(store, delayMs);
    const early = Promise.allSettled([1, 2, 'x'.repeat(10_000)].map((value) => events.append(value)));
    await sleep(5);
    const value = Buffer.from('value');
    const later = Promise.all([events.append(3), store.put('key', value), events.append(4)]);
    value.fill(0);
    const [third, { revision }, fourth] = await later;
    assert.equal((await early).map(codeOf), ['ok', second, 'QUOTA_EXCEEDED']);
    assert.equal(await valuesOf(store, 'events'), ['first', ...expected]);
    assert.ok(Number.parseInt(third, 10) < revision && revision < Number.parseInt(fourth, 10));
    assert.is(String(await store.get('key')), 'value');
  });

scenario('does not let the timeout or the signal of one call end another', async (store) => {
  const jobs = queue(store, 'jobs');
  overNetwork(store);
  const signal = AbortSignal.abort();
  const calls = [
    jobs.enqueue(1),
    jobs.enqueue(2),
    jobs.enqueue(3, { signal }),
    jobs.enqueue(4),
    jobs.enqueue(5),
  ];
  assert.equal((await Promise.allSettled(calls)).map(codeOf), ['ok', 'ok', 'CANCELLED', 'ok', 'ok']);
  assert.equal(await drain(jobs), [1, 2, 4, 5]);
});

scenario('does not add the timeout of a shared write to that of later calls', async (store) => {
  const jobs = queue(store, 'jobs');
  intercept(store, async () => {
    await sleep(5_000);
    throw new KvError('TIMEOUT', 'injected', { maybeApplied: true });
  });
  const startMs = now();
  const ends = await Promise.allSettled(numbers(1_000).map((n) => jobs.enqueue(n)));
  assert.ok(now() - startMs <= 5_200, `${now() - startMs} ms`);
  const errors = new Set(
    ends.map((one) => one.status === 'rejected' && one.reason.maybeApplied && one.reason),
  );
  assert.equal([errors.size, errors.has(false)], [1_000, false]);
});

scenario('lets no later write of the store pass them', async (store) => {
  const jobs = queue(store, 'jobs');
  overNetwork(store);
  const ends = await Promise.all([
    jobs.add(1),
    jobs.add(2),
    jobs.add(3),
    store.put('key', 'value'),
    jobs.add(4),
  ]);
  const revisions = ends.map(({ revision }) => revision!);
  assert.equal(
    revisions,
    [...new Set(revisions)].sort((a, b) => a - b),
  );
});

scenario('finishes them at close', async (store, client) => {
  const far = client();
  const events = await warmLog(far, 'events');
  overNetwork(far);
  const calls = numbers(300).flatMap((n) => [queue(far, 'jobs').enqueue(n), events.append(n)]);
  await far.close();
  await Promise.all(calls);
  assert.equal(
    [await drain(queue(store, 'jobs')), await valuesOf(store, 'events')],
    [numbers(300), ['first', ...numbers(300)]],
  );
});

test.run();
