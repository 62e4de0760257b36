/** Every flow of the console on a million keys, 100,000 records and 100,000 jobs, in every look. */
// needs: chromium-headless-shell
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { thrownBy } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { type ConsoleNode, closeBrowser, startConsoleNode, visit } from './browser.ts';
import { fillStore, KEY_FLOWS } from './key_flows.ts';
import { fillApplication, PANEL_FLOWS } from './panel_flows.ts';

let node: ConsoleNode;
test.before(async () => {
  node = await startConsoleNode();
  await fillStore(node.store, 1_000_000);
  await fillApplication(node.store, 100_000);
});
test.after(() => closeBrowser().finally(() => node.stop()));

for (const { title, run } of [...KEY_FLOWS, ...PANEL_FLOWS])
  test(title, () => visit(node.url, (one) => run(one, node), { isThorough: true }));

test('fails a visit when the page violates its policy or has a finding', async () => {
  if (requireBinaries(['chromium-headless-shell']) === undefined) return;
  const misbehave = `document.querySelector('main').append(document.createElement('button'));
    document.body.setAttribute('style', 'color: red')`;
  const error = await thrownBy(() =>
    visit(node.url, async ({ page, see, check }) => {
      await see('many/');
      await page.evaluate(misbehave);
      await check('misbehaviour');
    }),
  );
  for (const found of ['Content Security Policy', 'button-name']) assert.match(String(error), found);
});

test.run();
