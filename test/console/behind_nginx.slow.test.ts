/** The console behind the manual's nginx, with a running backup, and a node that is suspended or killed. */
// needs: chromium-headless-shell, nginx
// waits: for the console to give up on a suspended node
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import { startNginx } from '../support/nginx.ts';
import {
  Command,
  killAll,
  type ServedNode,
  serve,
  signal,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { closeBrowser, type Visit, visit } from './browser.ts';

const NOTICE = 'What you see may be out of date';

test.after(() => closeBrowser().finally(killAll));

function flow(title: string, run: (visit: Visit, node: ServedNode) => Promise<void>) {
  test(title, async () => {
    const program = requireBinaries(['nginx'])?.nginx;
    if (program === undefined) return;
    const [clientPort = 0, peerPort = 0, port = 0] = await freePorts(3);
    const node = await serve({ data: temporaryDirectory(), clientPort, peerPort });
    const nginx = await startNginx(program, node.endpoint, port);
    try {
      await fetch(`http://${node.endpoint}/v1/kv/a/greeting`, { method: 'PUT', body: 'hello' });
      await fetch(`http://${node.endpoint}/v1/queues/mail/jobs`, { method: 'POST', body: '1' });
      await visit(`http://127.0.0.1:${port}/kvorum/console`, (one) => run(one, node));
    } finally {
      nginx.kill('SIGKILL');
      await node.stop('SIGKILL');
    }
  });
}

flow(
  'edits, watches and shows the backup when behind nginx, and says when the node has gone',
  async (visit, node) => {
    const { page, go, see, press, check } = visit;
    const to = temporaryDirectory();
    const backup = new Command([
      'backup',
      'start',
      '--to',
      to,
      '--log-every',
      '1s',
      '--endpoints',
      node.endpoint,
    ]);
    await see('Watching');
    await fetch(`http://${node.endpoint}/v1/kv/news`, { method: 'PUT', body: 'just in' });
    await see('just in');
    await go('keys?key=a/greeting');
    await press('Edit');
    await page.getByRole('textbox', { name: 'Value' }).fill('through nginx');
    await press('Review and save');
    await page.getByRole('dialog').waitFor();
    await press('Save');
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    assert.is(await (await fetch(`http://${node.endpoint}/v1/kv/a/greeting`)).text(), 'through nginx');
    await go('cluster');
    await see('Log entries not yet archived: none.');
    await see('Healthy');
    await check('backup behind nginx');
    await backup.stop('SIGTERM');
    await go('keys?key=a/greeting');
    await press('Delete');
    await page.getByRole('dialog').waitFor();
    await node.stop('SIGKILL');
    await press('Delete');
    await see('The node does not respond; the change may have been applied');
    await see(NOTICE);
  },
);

flow('says that its data is old, and answers Delete, when the node is suspended', async (visit, { pid }) => {
  const { page, go, see, press, check } = visit;
  const whileSuspended = async (look: () => Promise<void>): Promise<void> => {
    signal(pid, 'SIGSTOP');
    await look().finally(() => signal(pid, 'SIGCONT'));
    await page.getByText(NOTICE).waitFor({ state: 'detached' });
  };
  await go('keys?key=a/greeting');
  await see('hello');
  await whileSuspended(async () => {
    await press('Delete');
    await see('Waiting for the node');
    await check('waiting');
    await see(NOTICE);
    await see('Nothing was changed');
    await check('suspended keys');
    await press('OK');
  });
  await go('queues');
  await see('mail');
  await whileSuspended(async () => {
    await see(NOTICE);
    await page.getByRole('row').first().waitFor({ state: 'detached' });
    await check('suspended queues');
  });
  await see('mail');
});

test.run();
