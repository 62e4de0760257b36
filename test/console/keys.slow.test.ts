/** The flows of the Keys view on a small store. */
// needs: chromium-headless-shell
import { test } from '../support/suite.ts';
import { type ConsoleNode, closeBrowser, startConsoleNode, visit } from './browser.ts';
import { fillStore, KEY_FLOWS } from './key_flows.ts';

let node: ConsoleNode;
test.before(async () => {
  node = await startConsoleNode();
  await fillStore(node.store, 250);
});
test.after(() => closeBrowser().finally(() => node.stop()));

for (const { title, run } of KEY_FLOWS)
  test(title, () => visit(node.url, (one) => run(one, node), { reusesPage: true }));

test.run();
