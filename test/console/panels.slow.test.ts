/** The console's views of the cluster, leases, locks, queues and users, in a browser. */
// needs: chromium-headless-shell
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { queue } from '../../src/layers/queue.ts';
import { test } from '../support/suite.ts';
import { type ConsoleNode, closeBrowser, PHONE, startConsoleNode, tuplesBelow, visit } from './browser.ts';
import { keyboardOf } from './keyboard.ts';
import { PANEL_FLOWS } from './panel_flows.ts';

const REUSING = { reusesPage: true };

/** The node of the flows, and one with the rows of `fill`. */
let shared: ConsoleNode;
let filled: ConsoleNode;
test.before(async () => {
  shared = await startConsoleNode();
  filled = await startConsoleNode();
  await fill(filled);
});
test.after(() => closeBrowser().finally(() => Promise.all([shared.stop(), filled.stop()])));

async function withNode(use: (node: ConsoleNode) => Promise<void>, config?: ConfigInput): Promise<void> {
  const node = await startConsoleNode(config);
  try {
    await use(node);
  } finally {
    await node.stop();
  }
}

/** Gives every view a row. */
async function fill({ store }: ConsoleNode): Promise<void> {
  await store.leases.grant({ id: 7n, ttlMs: 3_600_000 });
  await store.put('lock/7', '', { lease: 7n });
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  await jobs.enqueue('payload');
  await (await jobs.claim())!.fail('refused');
  await store.auth.addUser('ann', undefined);
  await store.auth.addRole('app');
  await store.auth.grant('app', 'read', { prefix: 'app/' });
  await store.auth.grantRole('ann', 'app');
}

for (const { title, run } of PANEL_FLOWS)
  test(title, () => visit(shared.url, (one) => run(one, shared), REUSING));

test('marks a damaged queue, schedule and dead letter beside the others', () =>
  withNode(async (node) => {
    await fill(node);
    await queue(node.store, 'q').schedule('hourly', 1, { everyMs: 3_600_000 });
    await node.store.put(['queue', 'q', 'schedule', 'broken'], '{');
    await node.store.put(['queue', 'q', 'dead', 'foreign'], '{"error":{"toString":0}}');
    await node.store.put(['queue', 'bad', 'paused'], 'x'.repeat(50_000));
    await visit(node.url, async ({ page, go, see }) => {
      const rowWith = (text: string) => page.getByRole('row').filter({ hasText: text });
      await go('queues');
      await page.getByRole('status').filter({ hasText: 'bad' }).getByText('unreadable').waitFor();
      await page.getByRole('link', { name: 'q', exact: true }).click();
      await rowWith('broken').getByText('damaged', { exact: true }).waitFor();
      assert.not.match(String(await rowWith('hourly').textContent()), 'damaged');
      await rowWith('foreign').getByText('is damaged').waitFor();
      await see('refused');
    });
  }));

test('shows groups, progress, rates and waiting workers, with the text of users as text', () =>
  withNode(async ({ store, url }) => {
    const [jobs, group] = [queue(store, 'hooks'), '<i>acme</i>'];
    const rate = { limit: 100, windowMs: 1_000 };
    await jobs.setRules({ groupConcurrency: 2, rate, groupRate: rate, keepDoneMs: 3_600_000 });
    for (const id of ['a', 'b', 'c']) await jobs.enqueue({ event: id }, { id, group });
    for (let at = 0; at < 20; at++) await jobs.enqueue({ at }, { group: `tenant ${at}` });
    await (await jobs.claim())!.progress('<b>half</b>');
    await using _worker = queue(store, 'idle').work(() => undefined);
    await visit(url, async ({ page, go, see, press, check }) => {
      const rowsOf = (name: string) => page.getByLabel(name, { exact: true }).getByRole('row');
      await go('queues');
      await rowsOf('Queues').filter({ hasText: 'idle 1 waiting worker' }).waitFor();
      await go('queues?queue=hooks');
      await see('group concurrency 2, rate 100 per 1 s, group rate 100 per 1 s, done jobs kept for 1 h');
      await press('Active 1');
      await rowsOf('Jobs').filter({ hasText: group }).getByText('<b>half</b>').waitFor();
      const cells = rowsOf('Groups').filter({ hasText: group }).getByRole('cell');
      await cells.first().waitFor();
      assert.equal(await cells.allTextContents(), [group, 'a, b', '1']);
      await check('groups');
      await page.getByLabel('Pages of groups').getByText('Next').click();
      await rowsOf('Groups').filter({ hasText: 'tenant 9' }).waitFor();
    });
  }));

test('offers no change when the console is read-only', () =>
  withNode(
    async (node) => {
      await fill(node);
      await visit(node.url, async ({ page, go, see }) => {
        const views = {
          leases: '1 lease',
          'leases?lease=7': 'lock/7',
          'queues?queue=q': 'refused',
          users: '1 key range',
          'users?user=ann': '1 key range',
          'users?role=app': 'app/',
        };
        for (const [route, text] of Object.entries(views)) {
          await go(route);
          await see(text);
          assert.equal(
            await page.locator('main button:not([aria-pressed], [aria-expanded])').allTextContents(),
            { leases: ['Open'], 'queues?queue=q': ['Find'] }[route] ?? [],
            route,
          );
        }
      });
    },
    { server: { console: 'read-only' } },
  ));

test('explains what is missing when the user lacks a right', () =>
  withNode(async (node) => {
    await fill(node);
    const { auth } = node.store;
    await auth.changePassword('ann', 'pw');
    await auth.addUser('root', 'pw');
    await auth.grantRole('root', 'root');
    await auth.enable();
    await visit(`${node.url}#/users`, async ({ page, see, check, logIn, poll }) => {
      const { follow, hit, answer } = keyboardOf(page);
      await logIn('ann', 'pw');
      await see('Managing users and roles needs the admin action');
      await check('users denied');
      await follow('ann');
      await follow('app');
      await see('app/');
      assert.is(await page.locator('main button').count(), 0);
      await follow('Locks');
      await see('Search for a prefix that you may read.');
      await follow('Queues');
      await see('No queue that you may read has jobs.');
      await node.store.auth.grant('app', 'read', { prefix: encodeTuple(['queue', 'q']) });
      await poll();
      await page.getByRole('row', { name: 'q 0 0 0 1' }).waitFor();
      await follow('Leases');
      await hit('Revoke 7');
      await answer('Revoke');
      await see(/^Permission denied/);
      await page.keyboard.press('Escape');
      await follow('7');
      await see('This lease has keys that you may not read.');
    });
  }));

test('shows users, roles and rights without a reload when another client changes them', () =>
  visit(filled.url, async ({ go, see, poll }) => {
    const { auth } = filled.store;
    await go('users');
    await see('1 key range');
    await auth.addRole('later');
    await poll();
    await see('later');
    await go('users?user=ann');
    await see('Grant role');
    await auth.grantRole('ann', 'later');
    await poll();
    await see('later');
    await go('users?role=later');
    await see('No rights on keys.');
    await auth.grant('later', 'read', tuplesBelow('queue'));
    await poll();
    await see('tuples below ["queue"]');
  }));

test('shows every cell and button of a row when the screen is a phone', () =>
  visit(
    filled.url,
    async ({ page, go, see, check }) => {
      await page.setViewportSize(PHONE);
      for (const [route, text] of Object.entries({ leases: 'Revoke', 'queues?queue=q': 'refused' })) {
        await go(route);
        await see(text);
        await page.locator('.scrolls:has(button)').first().waitFor();
        const overflow = `(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)(
          document.querySelector('.scrolls:has(button)'))`;
        assert.is(await page.evaluate(overflow), 0, route);
        await check(`narrow ${route}`);
      }
    },
    REUSING,
  ));

test('splits keys at the delimiter that most of them have', async () => {
  for (const key of ['user:1', 'user:2']) await filled.store.put(key, '');
  await visit(filled.url, ({ press }) => press('user:'), REUSING);
});

test('sends no request when a browser would resolve a name such as ".." to another path', async () => {
  await filled.store.auth.addUser('..', undefined);
  await visit(
    filled.url,
    ({ go, see }) => go('users?user=..').then(() => see('A browser cannot address')),
    REUSING,
  );
});

test.run();
