/** The console when its user slips: a late Cancel, a value of the wrong type, the wrong key or folder. */
// needs: chromium-headless-shell
import type { Page, Route } from 'playwright-core';
import * as assert from 'uvu/assert';
import { richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { type ConsoleNode, closeBrowser, startConsoleNode, type Visit, visit } from './browser.ts';

const LARGE = '9007199254740993';

test.after(closeBrowser);

function flow(title: string, run: (visit: Visit, node: ConsoleNode) => Promise<void>): void {
  test(title, async () => {
    const node = await startConsoleNode();
    const use = (one: Visit): Promise<void> => run(one, node);
    await visit(node.url, use).finally(() => node.stop());
  });
}

const editor = (page: Page) => page.getByRole('textbox', { name: 'Value' });
const keyField = (page: Page) => page.getByRole('textbox', { name: 'Key', exact: true });
const link = (page: Page, name: string) => page.getByRole('link', { name, exact: true });
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const opened = (page: Page) => page.getByRole('dialog').waitFor();
const closed = (page: Page) => page.getByRole('dialog').waitFor({ state: 'detached' });

flow('keeps a dialog open while its action is under way', async (visit, { store }) => {
  const { page, go, press, see, check } = visit;
  await store.put('folder/a', '');
  await store.leases.grant({ id: 0xabcn, ttlMs: 3_600_000 });
  for (const [route, opener, action] of [
    ['keys?prefix=folder/', 'Delete folder/', 'Delete'],
    ['leases', 'Revoke abc', 'Revoke'],
  ] as const) {
    const held = Promise.withResolvers<Route>();
    await page.route('**/v1/**', (one) =>
      one.request().method() === 'GET' ? one.continue() : held.resolve(one),
    );
    await go(route);
    await press(opener);
    await opened(page);
    await press(action);
    const request = await held.promise;
    assert.ok(await button(page, 'Cancel').isDisabled());
    for (let times = 0; times < 3; times++) await page.keyboard.press('Escape');
    await page.mouse.click(2, 400);
    // As the back gesture of a phone does.
    await page.evaluate('document.querySelector("dialog").close()');
    await see('Under way');
    await check(`under way ${action}`);
    await request.abort();
    await see('Cancel does not undo it');
    await press('Cancel');
    await closed(page);
    await page.unroute('**/v1/**');
  }
});

flow('refuses an integer that programs would not read as a number', async (visit, { store }) => {
  const { page, go, press, see } = visit;
  await collection(store, 'stock').put('tea', { count: 1 });
  await go('collections?name=stock');
  await link(page, '"tea"').click();
  await press('Edit');
  await editor(page).fill(`{"count":${LARGE}}`);
  await press('Review and save');
  await see(`"count" is ${LARGE}, which is too large`);
  await press('Discard');
  await go('keys');
  await press('New key');
  await keyField(page).fill('a');
  await editor(page).fill(`[${LARGE}]`);
  await press('Create');
  await see('which is too large');
  await editor(page).fill(`["${LARGE}"]`);
  await press('Create');
  await closed(page);
  assert.is(text(await store.get('a')), `["${LARGE}"]`);
});

flow('gives a field that was null the type that it has in other records', async (visit, { store }) => {
  const { page, go, press, see, check } = visit;
  type Order = { paidAt: Date | null; cents?: bigint };
  const orders = collection(store, 'orders', { codec: richCodec<Order>(), indexes: { paidAt: {} } });
  // The only record with a date lies beyond one request of a search.
  await orders.putMany(Array.from({ length: 10_100 }, (_, id) => ({ id, value: { paidAt: null } })));
  await orders.put(20_000, { paidAt: new Date(0) });
  await orders.put(1, { paidAt: null, cents: 1n });
  await go('collections?name=orders');
  await link(page, '0').click();
  await press('Edit');
  await editor(page).fill('{"paidAt":"2026-05-01 12:00"}');
  await press('Review and save');
  await see('"paidAt" is a date elsewhere, and must be text such as');
  await editor(page).fill(`{"paidAt":"2026-05-01","cents":${LARGE}}`);
  await press('Review and save');
  await see('paidAt: date, cents: bigint');
  await check('gained types');
  await press('Save');
  await closed(page);
  const paidAt = new Date('2026-05-01');
  assert.equal(await orders.get(0), { paidAt, cents: BigInt(LARGE) });
  assert.is((await orders.findOne('paidAt', paidAt))?.id, 0);

  await go('keys');
  await press('New key');
  await keyField(page).fill('["collection", "orders", "record", "new"]');
  await editor(page).fill('{"paidAt":"2026-06-01"}');
  await press('Create');
  await closed(page);
  assert.is((await orders.findOne('paidAt', new Date('2026-06-01')))?.id, 'new');
});

flow('offers no way to delete a key that a queue, log or collection needs', async (visit, { store }) => {
  const { page, see } = visit;
  await queue(store, 'q').add('payload', { id: 'j' });
  await log(store, 'l', { keepMs: 60_000 }).append('entry');
  await collection(store, 'c', { indexes: { n: {} } }).put(1, { n: 1 });
  const open = async (key: string): Promise<void> => {
    await page.getByRole('searchbox').fill(key);
    await link(page, key).click();
    await page.getByRole('heading', { name: key }).waitFor();
    await button(page, 'Edit').waitFor();
  };
  for (const [key, owner] of [
    ['["queue", "q", "value", "j"]', 'queue'],
    ['["log", "l", "count"]', 'log'],
    ['["collection", "c", "indexes"]', 'collection'],
  ] as const) {
    await open(key);
    assert.is(await page.getByRole('button', { name: /^(Delete|Change expiry)$/ }).count(), 0);
    await see(`This key is part of a ${owner}`);
  }
  await open('["collection", "c", "record", 1]');
  await button(page, 'Delete').waitFor();
});

flow("finds a tuple's number, and keeps the search for Back", async (visit, { store }) => {
  const { page, go, see } = visit;
  const [search, mode] = [page.getByRole('searchbox'), page.getByLabel('Search mode')];
  await store.put(['orders', 4711], '');
  await store.put('other', '');
  await go('keys?prefix=ot');
  await link(page, 'other').waitFor();
  await mode.selectOption('In keys');
  await search.fill('471');
  await link(page, '["orders", 4711]').waitFor();
  await link(page, 'Leases').click();
  await see('0 leases');
  await page.goBack();
  await search.waitFor();
  assert.equal([await search.inputValue(), await mode.inputValue()], ['471', 'keys']);
  await link(page, '["orders", 4711]').click();
  await search.fill('the');
  await link(page, 'other').waitFor();
  await page.goBack();
  await link(page, '["orders", 4711]').waitFor();
  assert.is(await search.inputValue(), '471');
});

flow("offers the selected key's folder for a new key and for a delete", async (visit, { store }) => {
  const { page, press } = visit;
  const deletes = () => page.getByRole('button', { name: /^Delete ./ }).allTextContents();
  for (const key of ['a/1', 'b/2', 'top', ['files', 'x/y']]) await store.put(key, '');
  await press('a/');
  await press('b/');
  await press('["files"]');
  for (const [name, heading, folder, label] of [
    ['1', 'a/1', 'a/', ['Delete a/']],
    ['top', 'top', '', []],
    ['"x/y"', '["files", "x/y"]', '["files"]', ['Delete "files"']],
  ] as const) {
    await link(page, name).click();
    await page.getByRole('heading', { name: heading }).waitFor();
    assert.equal(await deletes(), label);
    await press('New key');
    assert.is(await keyField(page).inputValue(), folder);
    await press('Cancel');
  }
});

test.run();
