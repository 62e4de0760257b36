/** The console over TLS, on three real nodes: a login that ends elsewhere takes the data off the page. */
// needs: chromium-headless-shell
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import * as assert from 'uvu/assert';
import { PASSWORD, SecuredTrio } from '../security/secured_trio.ts';
import { test } from '../support/suite.ts';
import { closeBrowser, trustCertificates, type Visit, visit } from './browser.ts';

const SECRET = 'the combination';

test.after(closeBrowser);

const urlOf = (trio: SecuredTrio, node: number): string => `https://${trio.endpoints[node]}/console`;

/** Opens a second tab of the same browser, and logs in. */
async function otherTab({ page }: Visit, url: string): Promise<Page> {
  const tab = await page.context().newPage();
  await tab.goto(url);
  await tab.getByLabel('User').fill('app');
  await tab.getByLabel('Password').fill(PASSWORD);
  await tab.keyboard.press('Enter');
  await tab.getByRole('dialog').waitFor({ state: 'detached' });
  return tab;
}

async function logOutIn(tab: Page): Promise<void> {
  await tab.getByRole('button', { name: 'Log out' }).click();
  await tab.getByText('This store requires a login.').waitFor();
  await tab.close();
}

test('shows no data when the login ends on another node or in another tab, and keeps what was typed', async () => {
  const trio = await SecuredTrio.start({ clientCertAuth: 'optional', tokenTtlSeconds: 3_600 });
  const root = await trio.connect('root', { endpoints: [trio.endpoints[2]!] });
  const use = async (one: Visit): Promise<void> => {
    const { page, go, press, see, logIn, check } = one;
    const losesData = async (): Promise<void> => {
      await see('Your login has expired.');
      assert.not.match(await page.content(), new RegExp(`${SECRET}|safe|half a thought`));
    };
    await logIn('app', PASSWORD);
    await go('keys?key=app/safe');
    await see(SECRET);
    await logOutIn(await otherTab(one, urlOf(trio, 1)));
    await losesData();
    await check('ended login');

    await logIn('app', PASSWORD);
    await see(SECRET);
    // A hidden tab asks no node, so it must hear of the logout from the other tab.
    await page.route('**/v1/**', (route) => route.abort());
    await logOutIn(await otherTab(one, urlOf(trio, 0)));
    await losesData();
    await page.unroute('**/v1/**');

    await logIn('app', PASSWORD);
    await press('New key');
    await page.getByRole('textbox', { name: 'Key', exact: true }).fill('app/new');
    await page.getByRole('textbox', { name: 'Value' }).fill('half a thought');
    await root.auth.changePassword('app', 'another password');
    await losesData();
    await logIn('app', 'another password');
    await page.locator('dialog:modal').waitFor();
    await press('Create');
    await page.getByRole('heading', { name: 'app/new' }).waitFor();
    assert.is(String(await root.get('app/new')), 'half a thought');
  };
  try {
    await root.put('app/safe', SECRET);
    await trustCertificates([1, 2].map((id) => readFileSync(join(trio.directory, `node-${id}.pem`), 'utf8')));
    await visit(urlOf(trio, 0), use);
  } finally {
    await root.close();
    await trio.stop();
  }
});

test.run();
