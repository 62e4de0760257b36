/** The console's frame and login, in a browser. */
// needs: chromium
import { test } from '../suite.ts';
import { closeBrowser, startConsoleNode, visit } from './browser.ts';

test.after(closeBrowser);

test('asks for a login when authentication is enabled', async () => {
  const node = await startConsoleNode();
  try {
    await node.store.put('greeting', 'hello');
    await node.store.auth.addUser('root', 'pw');
    await node.store.auth.grantRole('root', 'root');
    await node.store.auth.enable();
    await visit(node.url, async ({ see, check, logIn }) => {
      await see('This store requires a login.');
      await check('login');
      await logIn('root', 'pw');
      await see('greeting');
      await check('keys');
    });
  } finally {
    await node.stop();
  }
});

test.run();
