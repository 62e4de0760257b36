/** The console's view of the caches, in a browser. */
// needs: chromium-headless-shell
import * as assert from 'uvu/assert';
import { cache } from '../../src/layers/cache.ts';
import { entriesOf, fill, untilCounted, untilKeys } from '../layers/cache/cache_lab.ts';
import { test } from '../support/suite.ts';
import { closeBrowser, startConsoleNode, visit } from './browser.ts';

test.after(closeBrowser);

test('shows each cache with its size and bound, and no quota that lacks a bound', async () => {
  const node = await startConsoleNode();
  try {
    const { store } = node;
    await store.maintenance.setQuota(entriesOf('plain'), { maxKeys: 5 });
    await fill(cache(store, '<i>a</i>', { maxKeys: 3 }), 0, 10);
    await fill(cache(store.withPrefix(['shop']), 'größe', { maxBytes: 2_048 }), 0, 1);
    await untilCounted(store, 3);
    await untilKeys(store, '<i>a</i>', 3);
    await visit(node.url, async ({ page, go, see, check }) => {
      await go('caches');
      await see('größe');
      assert.equal(await page.getByRole('cell').allTextContents(), [
        ...['<i>a</i>', '–', '114 B', '–', '3', '3'],
        ...['größe', '["shop"]', '43 B', '2.0 KiB', '1', '–'],
      ]);
      await check('caches');
    });
  } finally {
    await node.stop();
  }
});

test.run();
