/** Tests which queues `/metrics` names to whom, and the totals that stand for the others. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/index.ts';
import { userKey } from '../../src/kv/model/keyspace.ts';
import { prefixOfQueue } from '../../src/layers/queue/reports/queue_names.ts';
import { queue } from '../../src/layers/queue.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { makeOverdue } from '../api/overdue_schedule.ts';
import { base64 } from '../support/bytes.ts';
import { freePort } from '../support/free_ports.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const PASSWORD = 'a password';
const MINUTE_MS = 60_000;

/** Returns the samples of the queues by series. */
async function scrape(address: string, login?: string): Promise<Record<string, number>> {
  const headers = login === undefined ? {} : { authorization: `Basic ${base64(login)}` };
  const response = await fetch(`http://${address}/metrics`, { headers });
  assert.is(response.status, 200);
  const samples = (await response.text()).matchAll(/^kvorum_queue_(\S+) (\S+)$/gm);
  return Object.fromEntries(Array.from(samples, ([, series, value]) => [series, Number(value)]));
}

const namesIn = (samples: object): string[] =>
  [...new Set(Object.keys(samples).flatMap((series) => /queue="(\w+)"/.exec(series)?.[1] ?? []))].sort();

/** Each queue has one job that is done and one that is ready. `paused` lags most. */
async function fill(store: Store): Promise<void> {
  for (const name of ['mine', 'paused', 'theirs']) {
    const jobs = queue(store, name);
    await jobs.enqueue('first');
    await (await jobs.claim())!.ack();
    await jobs.enqueue('second');
    await jobs.schedule('nightly', {}, { cron: '0 3 29 2 *' });
    await makeOverdue(store, name, 'nightly', (name === 'paused' ? 60 : 20) * MINUTE_MS);
  }
  await queue(store, 'paused').pause();
}

async function enableAuth({ auth }: Store): Promise<void> {
  for (const user of ['root', 'ann']) await auth.addUser(user, PASSWORD);
  await auth.grantRole('root', 'root');
  await auth.addRole('team');
  await auth.grant('team', 'read', { prefix: userKey(prefixOfQueue('mine')) });
  await auth.grantRole('ann', 'team');
  await auth.enable();
}

test('names only the queues that the caller may read, and sums the others, when auth is enabled', async () => {
  const probes = `127.0.0.1:${await freePort()}`;
  const { server, tcp, etcd, stop } = await startTestServer({ probes: { listen: probes } });
  try {
    await fill(server.store);
    await until(async () => (await scrape(tcp))['paused{queue="paused"}'] === 1);
    assert.equal(namesIn(await scrape(probes)), ['mine', 'paused', 'theirs']);
    await enableAuth(server.store);

    const root = `root:${PASSWORD}`;
    const strangers = [[tcp], [etcd], [tcp, 'root:wrong'], [probes], [probes, root]] as const;
    for (const [address, login] of strangers) {
      const totals = await scrape(address, login);
      assert.equal(namesIn(totals), []);
      const counts = ['jobs{state="ready"}', 'attempts_total{result="done"}', 'run_seconds_count'];
      for (const series of [...counts, 'overdue_schedules']) assert.is(totals[series], 3, series);
      // The alert ignores the lag of a paused queue, and must still see that of the others.
      assert.equal([Math.floor(totals['oldest_job_seconds']! / 600), totals['paused']], [2, 0]);
    }

    const ofAnn = await scrape(tcp, `ann:${PASSWORD}`);
    assert.equal(namesIn(ofAnn), ['mine']);
    assert.equal([ofAnn['jobs{queue="mine",state="ready"}'], ofAnn['jobs{state="ready"}']], [1, 2]);
    const ofRoot = await scrape(tcp, root);
    assert.equal([namesIn(ofRoot), ofRoot['jobs{state="ready"}']], [['mine', 'paused', 'theirs'], undefined]);
  } finally {
    await stop();
  }
});

test('counts the queues in views, and sums those after the hundredth', async () => {
  const { server, tcp, stop } = await startTestServer();
  const { store } = server;
  try {
    await store.batch(Array.from({ length: 500 }, (_, at) => ({ type: 'put', key: `a/${at}`, value: '' })));
    for (const view of [store.withPrefix(['shop']), store.withPrefix('blog/')])
      await queue(view, 'mails').enqueueMany(Array.from({ length: 50 }, () => ({ payload: 1 })));
    const ready = (view: string): string => `jobs{queue="mails",view=${JSON.stringify(view)},state="ready"}`;
    await until(async () => (await scrape(tcp))[ready('"blog/"')] === 50);
    assert.is(Object.keys(await scrape(tcp)).filter((series) => series.startsWith('paused{')).length, 2);
    await Promise.all(Array.from({ length: 103 }, (_, at) => queue(store, `q${at}`).enqueue(1)));
    await until(async () => (await scrape(tcp))['jobs{state="ready"}'] === 103, 'the sum', 30_000);
    await enableAuth(store);
    const ofAnn = await scrape(tcp, `ann:${PASSWORD}`);
    assert.equal([namesIn(ofAnn), ofAnn['jobs{state="ready"}']], [[], 203]);
  } finally {
    await stop();
  }
});

test.run();
