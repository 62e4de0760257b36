/** `kvorum console`, and the address that `kvorum serve` prints. */
// needs: chromium-headless-shell

import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { enableRoot } from '../support/accounts.ts';
import { text } from '../support/bytes.ts';
import {
  Command,
  killAll,
  kvorum,
  PACKED_MAIN,
  reuseCommandProcess,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';
import { closeBrowser, visit } from './browser.ts';

reuseCommandProcess();
test.after(() => closeBrowser().finally(killAll));

async function startConsole(data: string, main?: string) {
  const command = new Command(['console', '--data', data], { main });
  const url = await command.line(/^http:/);
  return { command, url, rest: url.replace(/console$/, 'v1') };
}

test('edits the store of a running application, and goes on when that closes it', async () => {
  const path = join(temporaryDirectory(), 'data');
  const store = await open({ path, shared: true });
  await store.put('greeting', 'hello');
  // Whoever can open the directory needs no login, like the application.
  await enableRoot(store, 'pw');
  const { command, url, rest } = await startConsole(path);
  try {
    await visit(url, async ({ page, see, press }) => {
      await see('Watching');
      await store.put('greeting', 'hello again');
      await see('hello again');
      await press('New key');
      await page.getByRole('textbox', { name: 'Key' }).fill('made');
      await press('Create');
      await see('The value is empty.');
      assert.is(text(await store.get('made')), '');
    });
  } finally {
    await store.close();
  }
  await eventually(
    'the takeover',
    async () => assert.is((await fetch(`${rest}/kv/greeting`)).status, 200) ?? true,
  );
  command.child.kill('SIGINT');
  assert.is((await command.ended).status, 0);
  await (await open({ path })).close();
});

test('refuses a request without the secret or from another page, when the packed command opens the store', async () => {
  const data = join(temporaryDirectory(), 'data');
  const store = await open({ path: data });
  await store.put('greeting', 'hello').finally(() => store.close());
  const { command, url, rest } = await startConsole(data, PACKED_MAIN);
  const { origin, hostname, port } = new URL(url);
  assert.is(hostname, '127.0.0.1');
  for (const path of ['/', '/console', '/v1/kv/greeting', `/${'0'.repeat(32)}/v1/kv/greeting`]) {
    const response = await fetch(origin + path);
    assert.is(response.status, 403, path);
    assert.not.match(await response.text(), /[\da-f]{32}/);
  }
  assert.is((await fetch(`${rest}/kv/greeting`, { headers: { origin: 'http://page.example' } })).status, 403);
  assert.is(await (await fetch(`${rest}/kv/greeting`)).text(), 'hello');
  assert.is((await fetch(`${url}/script.js`)).status, 200);
  assert.match((await kvorum(['console', '--data', data, '--port', port])).stderr, `127.0.0.1:${port}`);
  command.child.kill('SIGTERM');
  assert.is((await command.ended).status, 0);
});

test("prints a node's console, and needs its login when the directory is a node's", async () => {
  const data = join(temporaryDirectory(), 'node');
  const node = new Command([
    'serve',
    '--data',
    data,
    '--listen',
    '127.0.0.1:0',
    '--peer-listen',
    '127.0.0.1:0',
  ]);
  const { console: printed, clients } = JSON.parse(await node.line(/"listening"/));
  assert.is(printed, `http://${clients}/console`);
  const { rest } = await startConsole(data);
  assert.is((await fetch(`${rest}/tree`)).status, 200);
  const store = await open({ path: data, shared: true });
  await store.auth.addUser('root', 'pw');
  await store.auth.grantRole('root', 'root');
  await store.auth.enable().finally(() => store.close());
  assert.is((await fetch(`${rest}/tree`)).status, 401);
});

test('says what is wrong when the directory or a flag is', async () => {
  const data = join(temporaryDirectory(), 'missing');
  for (const [args, message] of [
    [[], '--data is missing'],
    [['--data', data], 'NOT_FOUND'],
    [['--data', data, '--port', '70000'], 'allowed: 0 to 65535'],
    [['--data', data, '--password-file', 'file'], '--password-file has no effect'],
  ] as const) {
    const { status, stderr } = await kvorum(['console', ...args]);
    assert.ok(status !== 0 && stderr.includes(message), stderr);
  }
});

test.run();
