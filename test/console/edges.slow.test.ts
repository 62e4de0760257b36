/** The console at its edges: compacted history, tuple folders, lost answers, long numbers and logouts. */
// needs: chromium-headless-shell
import type { Page } from 'playwright-core';
import * as assert from 'uvu/assert';
import { richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { type ConsoleNode, closeBrowser, startConsoleNode, type Visit, visit } from './browser.ts';

const ID = '9007199254740993';
const PLAIN = `{"id":${ID},"n":"old"}`;
const RICH = `{"$kvorum":"rich/1","json":{"id":${ID},"n":"old","at":"1970-01-01T00:00:00.000Z"},"meta":{"values":{"at":["Date"]},"v":1}}`;

test.after(closeBrowser);

function flow(title: string, run: (visit: Visit, node: ConsoleNode) => Promise<void>): void {
  test(title, async () => {
    const node = await startConsoleNode();
    await visit(node.url, (one) => run(one, node)).finally(() => node.stop());
  });
}

const editor = (page: Page) => page.getByRole('textbox', { name: 'Value' });
const link = (page: Page, name: string) => page.getByRole('link', { name, exact: true });
const opened = (page: Page) => page.getByRole('dialog').waitFor();
const closed = (page: Page) => page.getByRole('dialog').waitFor({ state: 'detached' });

async function confirm({ page, press }: Visit, action: string): Promise<void> {
  await opened(page);
  await press(action);
  await closed(page);
}

async function enableLogin({ store: { auth } }: ConsoleNode): Promise<void> {
  for (const user of ['root', 'ann']) await auth.addUser(user, 'pw');
  await auth.grantRole('root', 'root');
  await auth.enable();
}

flow('ends the token of a duplicated tab when the user logs out', async (visit, node) => {
  const { page, press, see, logIn, check } = visit;
  await enableLogin(node);
  for (const user of ['root', 'ann', 'ann']) {
    await logIn(user, 'pw');
    const token = await page.evaluate<string>('Object.values(sessionStorage)[0]');
    const statusOf = async (method: string, path: string) =>
      (await fetch(`http://${node.tcp}/v1/${path}`, { method, headers: { token } })).status;
    assert.is(await statusOf('GET', 'whoami'), 200);
    await press('Log out');
    await see('This store requires a login.');
    assert.equal(
      [await statusOf('GET', 'kv/a'), await statusOf('PUT', 'kv/a'), await statusOf('POST', 'login')],
      [401, 401, 401],
    );
  }
  await logIn('ann', 'pw');
  await page.route('**/v1/logout', (route) => route.abort());
  await press('Log out');
  await see('You may still be logged in');
  await check('failed logout');
  await page.unroute('**/v1/logout');
});

flow('closes the login dialog when authentication is disabled', async ({ page, see }, node) => {
  await node.store.put('greeting', '');
  await enableLogin(node);
  await page.reload();
  await see('This store requires a login.');
  await node.store.auth.disable();
  await closed(page);
  await see('greeting');
});

flow(
  'restores a version, and shows no time for it, when a compaction has kept it',
  async (visit, { store }) => {
    const { page, go, press, see, check } = visit;
    for (const key of ['edited', 'deleted']) await store.put(key, 'kept');
    await store.maintenance.compact((await store.put('other', '')).revision);
    await store.put('edited', 'newer');
    await store.delete('deleted');
    for (const key of ['edited', 'deleted']) {
      await go(`keys?key=${key}`);
      await page.getByRole('heading', { name: key }).waitFor();
      await press('History');
      const version = page.getByRole('button', { name: 'kept' });
      await version.click();
      await see('Restore this version');
      assert.not.match(String(await version.textContent()), /\d\d:\d\d/);
      await check(`compacted history ${key}`);
      await press('Restore this version');
      await confirm(visit, 'Restore');
      assert.is(text(await store.get(key)), 'kept');
    }
  },
);

flow(
  'counts, lists and deletes only the longer tuples when a folder is a tuple',
  async (visit, { store }) => {
    const { page, press, see, check } = visit;
    const kept = [
      ['orders', 'a'],
      ['orders', 'a\0b', 1],
      ['orders', 7],
    ];
    for (const key of [...kept, ['orders', 'a', 1], ['orders', 7, 'lines', 0]]) await store.put(key, '');
    await page.reload();
    await press('["orders"]');
    await page.getByRole('button', { name: '"a\\u0000b"' }).waitFor();
    for (const folder of ['7', '"a"']) {
      await press(folder);
      await press(`Delete ${folder}`);
      await see('Delete 1 key?');
      assert.is(await page.getByRole('dialog').getByRole('listitem').count(), 1);
      await check(`tuple folder ${folder}`);
      await confirm(visit, 'Delete');
    }
    for (const key of kept) assert.ok(await store.get(key), String(key));
    assert.is(await store.count(), kept.length);
    await page.getByRole('searchbox').fill('["orders", 7]');
    await link(page, '["orders", 7]').waitFor();
  },
);

flow('keeps the question and the page when a record is opened and closed', async (visit, { store }) => {
  const { page, go, press, see, check } = visit;
  const items = collection(store, 'items', { indexes: { shelf: {} } });
  for (let id = 1; id <= 25; id++) await items.put(id, { shelf: 'top' });
  await go('collections?name=items');
  await page.getByLabel('Find by').selectOption('By shelf');
  await page.getByLabel('Order').selectOption('Descending');
  await page.getByLabel('Sought value').fill('top');
  await press('Find');
  await link(page, '25').waitFor();
  await press('Next');
  const detours = [
    () => link(page, 'Close').click(),
    () => page.goBack(),
    async () => {
      await link(page, 'Leases').click();
      await see('0 leases');
      await page.evaluate('history.go(-2)');
    },
  ];
  for (const comeBack of detours) {
    await link(page, '3').click();
    await see('Saving keeps the indexes');
    await comeBack();
    await link(page, '3').waitFor();
    const chosen = ['Find by', 'Order', 'Sought value'].map((label) => page.getByLabel(label).inputValue());
    assert.equal(await Promise.all(chosen), ['shelf', 'down', 'top']);
    await see('Page 2');
  }
  await check('kept question');
});

flow('finds a bigint and a date when they are typed as the table shows them', async (visit, { store }) => {
  const { page, go, press } = visit;
  const indexes = { big: {}, at: {} };
  const items = collection(store, 'items', { codec: richCodec(), indexes });
  for (const [id, big] of [5n, BigInt(ID), BigInt(ID) - 1n].entries())
    await items.put(id, { big, at: new Date(id) });
  await go('collections?name=items');
  for (const [index, typed, id] of [
    ['big', '"5"', '0'],
    ['big', ID, '1'],
    ['big', '5', '0'],
    ['big', `"${ID}"`, '1'],
    ['at', '"1970-01-01T00:00:00.002Z"', '2'],
  ] as const) {
    await page.getByLabel('Find by').selectOption(`By ${index}`);
    await page.getByLabel('Sought value').fill(typed);
    await press('Find');
    await page
      .getByRole('region', { name: 'Records' })
      .locator('tbody tr:only-child a')
      .getByText(id)
      .waitFor();
  }
});

flow('blames nobody when the answer to a save was lost', async (visit, { store }) => {
  const { page, go, press, see } = visit;
  const saveUnanswered = async (value: string): Promise<void> => {
    await page.route('**/v1/kv?*', (route) =>
      route.request().method() === 'PUT' ? route.fetch().then(() => route.abort()) : route.fallback(),
    );
    await press('Edit');
    await editor(page).fill(value);
    await press('Review and save');
    await opened(page);
    await press('Save');
    await see('the change may have been applied');
    await page.unroute('**/v1/kv?*');
  };
  await store.put('a', 'first');
  await go('keys?key=a');
  await saveUnanswered('second');
  await confirm(visit, 'Save');
  assert.is((await store.getEntry('a'))!.version, 2);
  await page.getByRole('region', { name: 'Value' }).getByText('second').waitFor();
  await saveUnanswered('third');
  await press('Cancel');
  await editor(page).fill('fourth');
  await press('Review and save');
  await confirm(visit, 'Save');
  assert.is(text(await store.get('a')), 'fourth');
});

flow('keeps a dialog open on Escape when something was typed in it', async (visit, { store }) => {
  const { page, press } = visit;
  await press('New key');
  await opened(page);
  await page.keyboard.press('Escape');
  await closed(page);
  await press('New key');
  await page.getByRole('textbox', { name: 'Key', exact: true }).fill('a');
  await editor(page).fill('typed');
  for (let times = 0; times < 3; times++) await page.keyboard.press('Escape');
  await confirm(visit, 'Create');
  assert.is(text(await store.get('a')), 'typed');
});

flow('does not call a list empty when only its second page is', async (visit, { store }) => {
  const { page, go, press, see } = visit;
  for (let n = 100; n <= 200; n++) await store.put(`k${n}`, '');
  await press('Next page');
  await page.getByRole('region', { name: 'Key tree' }).getByText('k200').waitFor();
  await store.delete('k200');
  await see('No more keys.');
  const items = collection(store, 'items');
  for (let id = 1; id <= 21; id++) await items.put(id, {});
  await go('collections?name=items');
  await press('Next');
  await link(page, '21').waitFor();
  await items.delete(21);
  await see('No more records.');
});

flow('names a lease in hexadecimal when it has gone', async ({ page, go, press, see }, { store }) => {
  await store.leases.grant({ id: 0xabcn, ttlMs: 3_600_000 });
  await go('leases');
  await press('Revoke abc');
  await opened(page);
  await store.leases.revoke(0xabcn);
  await press('Revoke');
  await see('There is no lease abc');
});

flow('shows and keeps every digit of a long number in keys, records and jobs', async (visit, node) => {
  const { page, go, press, see } = visit;
  const { store } = node;
  const items = collection(store, 'items', { indexes: { n: {} } });
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  const showsDigits = async (): Promise<void> => {
    await see(ID);
    assert.not.match(String(await page.locator('main').textContent()), String(Number(ID)));
  };
  for (const [id, json] of Object.entries({ rich: RICH, plain: PLAIN })) {
    await items.put(id, { n: 'old' });
    await store.put(['collection', 'items', 'record', id], json, { raw: true });
    await store.put(id, json);
    for (const key of [id, ['collection', 'items', 'record', id]]) {
      await go(key === id ? `keys?key=${id}` : 'collections?name=items');
      if (key !== id) {
        await link(page, `"${id}"`).waitFor();
        await showsDigits();
        await link(page, `"${id}"`).click();
      }
      await page.getByRole('heading', { name: id }).waitFor();
      await showsDigits();
      await press('Edit');
      await editor(page).fill((await editor(page).inputValue()).replace('old', 'new'));
      await press('Review and save');
      await confirm(visit, 'Save');
      assert.is(text(await store.get(key)), json.replace('old', 'new'));
    }
    const added = await fetch(`http://${node.tcp}/v1/queues/${id}/jobs`, { method: 'POST', body: json });
    assert.ok(added.ok);
    await go(`queues?queue=${id}`);
    await page.getByRole('heading', { name: `Queues / ${id}` }).waitFor();
    await page.locator('.opener').click();
    await showsDigits();
  }
  await fetch(`http://${node.tcp}/v1/queues/q/jobs`, { method: 'POST', body: PLAIN });
  await (await jobs.claim())!.fail('refused');
  await go('queues?queue=q');
  await press('Retry all');
  await confirm(visit, 'Retry all');
  await page.getByRole('button', { name: /^Ready/ }).click();
  await see('Due');
  await showsDigits();
});

test.run();
