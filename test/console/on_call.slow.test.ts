/** What whoever is on call does with jobs, groups and logs, in a browser. */
// needs: chromium-headless-shell
import type { Page } from 'playwright-core';
import * as assert from 'uvu/assert';
import { richCodec } from '../../src/client/rich_codec.ts';
import { queue } from '../../src/layers/queue.ts';
import { consumedLog } from '../layers/consumed_log.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { type ConsoleNode, closeBrowser, type Flow, startConsoleNode, visit } from './browser.ts';
import { keyboardOf } from './keyboard.ts';

const HOUR_MS = 3_600_000;
const MARKUP = '<img src=x onerror=alert(1)>';

let node: ConsoleNode;
test.before(async () => {
  node = await startConsoleNode();
});
test.after(() => closeBrowser().finally(() => node.stop()));

const flow = (title: string, run: Flow['run']): void =>
  test(title, () => visit(node.url, (one) => run(one, node), { reusesPage: true }));
const rowsOf = (page: Page, table: string) => page.getByLabel(table, { exact: true }).locator('tbody tr');

async function find(page: Page, id: string): Promise<void> {
  await page.getByLabel('Job id').fill(id);
  await page.keyboard.press('Enter');
}

flow(
  'finds a job by its id, and shows the result of a done one',
  async ({ page, go, see, check }, { store }) => {
    const jobs = queue(store, 'reports', { codec: richCodec() });
    await jobs.setRules({ keepDoneMs: HOUR_MS });
    const results = { rich: { at: new Date(0), note: MARKUP }, lost: 'x'.repeat(300_000), none: undefined };
    {
      await using _worker = jobs.work(({ id }) => results[id as keyof typeof results], {
        onError: () => undefined,
      });
      for (const id of Object.keys(results)) await jobs.enqueue(1, { id });
      await until(async () => (await jobs.getDone('none')) !== undefined);
    }
    const id = 'a/b,"result":1';
    await jobs.enqueue(1, { id });
    const url = `http://${node.tcp}/v1/queues/reports`;
    const claims = (await (await fetch(`${url}/claims`, { method: 'POST' })).json()) as {
      jobs: { fence: number }[];
    };
    const ack = `${url}/jobs/${encodeURIComponent(id)}/ack?fence=${claims.jobs[0]!.fence}`;
    await fetch(ack, { method: 'POST', body: '{"sum":9007199254740993}' });
    await jobs.enqueue({ month: 'May' }, { id: 'later', delayMs: HOUR_MS });

    await go('queues?queue=reports');
    await find(page, 'rich');
    await see('"at": "1970-01-01T00:00:00.000Z"');
    await see(MARKUP);
    await check('done job');
    await find(page, id);
    await see('"sum": 9007199254740993');
    await find(page, 'lost');
    await see(/The result was not kept: .*\d+/);
    await find(page, 'none');
    await see('The job has returned no result.');
    await find(page, 'later');
    await see('"month": "May"');
    await rowsOf(page, 'Jobs').getByText('delayed').waitFor();
    await find(page, 'never');
    await see('There is no job with this id. The queue keeps a done job for 1 h.');
  },
);

flow('shows the largest group first, and leads to its jobs', async ({ page, go, see, check }, { store }) => {
  const { follow, hit, confirm } = keyboardOf(page);
  const jobs = queue(store, 'hooks');
  await jobs.enqueueMany(Array.from({ length: 149 }, (_, n) => ({ payload: n, group: `tenant ${100 + n}` })));
  for (let from = 0; from < 1_500; from += 500)
    await jobs.enqueueMany(
      Array.from({ length: 500 }, (_, n) => ({
        payload: { n: from + n },
        id: `j${from + n}`,
        group: 'tenant 205/x',
      })),
    );
  await go('queues?queue=hooks');
  await see('150 groups');
  assert.match(String(await rowsOf(page, 'Groups').first().textContent()), /^tenant 205\/x.*1,500$/);
  await check('largest groups');
  await page.getByLabel('Groups', { exact: true }).getByRole('link').first().click();
  await see('{"n":19}');
  await check('jobs of a group');
  await hit('Cancel j0');
  await confirm('Cancel job');
  await see('{"n":20}');
  await hit('Next');
  await see('{"n":40}');
  await follow('All jobs');
  await see('1,499');
});

flow('shows the progress of a running job, and stops it', async ({ page, go, see, check }, { store }) => {
  const { hit, confirm } = keyboardOf(page);
  const jobs = queue(store, 'videos');
  const { promise: stopped, resolve } = Promise.withResolvers<{ code: string }>();
  await jobs.enqueue('film.mov', { id: 'film' });
  await using _worker = jobs.work(async (job) => {
    job.signal.addEventListener('abort', () => resolve(job.signal.reason));
    await job.progress({ step: 'encoding', percent: 40 });
    await stopped;
  });
  try {
    await until(async () => (await jobs.length()).active === 1);
    await go('queues?queue=videos');
    await see('{"step":"encoding","percent":40}');
    await hit('Stop film');
    await check('stop question');
    await confirm('Stop job');
    await see('No job is running.');
    assert.is((await stopped).code, 'CANCELLED');
    assert.is(await page.getByText('There is no queue').count(), 0);
  } finally {
    resolve({ code: 'the flow has failed' });
  }
});

flow('tells a mistyped queue from an empty one', async ({ page, go, see, check, poll }, { store }) => {
  await queue(store, 'idle').setRules({ maxAttempts: 2 });
  await go('queues?queue=idle');
  await see('No job is ready.');
  await go('queues?queue=idl');
  await see('There is no queue with this name');
  assert.is(await page.locator('main button').count(), 0);
  await check('missing queue');
  await queue(store, 'idl').enqueue('the first job');
  await poll();
  await see('the first job');
});

flow("shows a log's entries newest first, and the lag of its consumer", async (visit, { store }) => {
  const { page, go, see, check, poll } = visit;
  const { follow, hit } = keyboardOf(page);
  const { events } = await consumedLog(store, 'orders/ü', 250, 120);
  await follow('Logs');
  await page.getByRole('row', { name: 'orders/ü 1 h 250 1 130' }).waitFor();
  await check('logs');
  await follow('orders/ü');
  await page.getByRole('row', { name: /^mailer \S+ 130$/ }).waitFor();
  await see('{"n":250}');
  assert.equal(
    await rowsOf(page, 'Entries').getByRole('button').allTextContents(),
    Array.from({ length: 20 }, (_, at) => `{"n":${250 - at}}`),
  );
  await hit('{"n":249}');
  await check('log');
  await Promise.all(Array.from({ length: 20 }, () => events.append(MARKUP)));
  await poll();
  await page.getByRole('row', { name: /^mailer \S+ 150$/ }).waitFor();
  await see('"n": 249');
  await hit('{"n":249}');
  await see(MARKUP);
  await hit('Next');
  await see('{"n":231}');
  await go('logs?log=order');
  await see('There is no log with this name');
});

test.run();
