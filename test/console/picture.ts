/**
 * Remakes docs/console.png: `node build/test/console/picture.js`. It looks best with the fonts Inter and
 * JetBrains Mono installed.
 */
import { join } from 'node:path';
import { projectRoot } from '../support/runner/test_files.ts';
import { closeBrowser, startConsoleNode, visit } from './browser.ts';

const KEY = 'config/checkout/payments';
const PAYMENTS = {
  provider: 'card-gateway',
  currencies: ['EUR', 'GBP', 'USD'],
  capture: { automatic: true, delayHours: 24 },
  retries: { attempts: 3, backoffMs: 250 },
  timeoutMs: 8_000,
};
const OTHERS = [
  ...['config/checkout/shipping', 'config/checkout/tax', 'config/search/ranking', 'config/log-level'],
  ...['flags/dark-launch', 'flags/new-basket', 'orders/10482', 'sessions/4f1c', 'users/ann'],
  ...['services/api/10.0.1.12:8080', 'services/api/10.0.1.13:8080', 'services/worker/10.0.2.7:9000'],
];

const node = await startConsoleNode();
try {
  for (const key of OTHERS) await node.store.put(key, '{}');
  for (const timeoutMs of [5_000, 6_000, PAYMENTS.timeoutMs])
    await node.store.put(KEY, JSON.stringify({ ...PAYMENTS, timeoutMs }));
  await visit(`${node.url}#/keys?key=${KEY}`, async ({ page, press, see }) => {
    await page.setViewportSize({ width: 1180, height: 740 });
    for (const folder of ['services/', 'api/']) await press(folder);
    for (const text of ['10.0.1.13', 'shipping', 'card-gateway']) await see(text);
    await page.getByRole('heading', { name: 'Keys' }).click();
    await page.screenshot({ path: join(projectRoot, 'docs', 'console.png') });
  });
} finally {
  await closeBrowser();
  await node.stop();
}
