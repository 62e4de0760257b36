/** The console's panels with three nodes, a backup, an embedded store and many leases, in every look. */
// needs: chromium-headless-shell
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import {
  Command,
  killAll,
  localBasePort,
  signal,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { closeBrowser, startConsoleNode, visit } from './browser.ts';
import { keyboardOf } from './keyboard.ts';
import { PANEL_FLOWS } from './panel_flows.ts';

test.after(closeBrowser);
test.after(killAll);

test('passes every flow when the store has 100,000 leases, each holding a lock', async () => {
  const node = await startConsoleNode();
  const { leases } = node.store;
  try {
    for (let at = 0; at < 100; at++)
      await Promise.all(
        Array.from({ length: 1_000 }, async (_, n) => {
          const id = BigInt(1e6 + 1_000 * at + n);
          await leases.grant({ id, ttlMs: 3_600_000 });
          await node.store.put(`worker/${id}/${id.toString(16)}`, '', { lease: id });
        }),
      );
    await visit(`${node.url}#/leases`, async ({ page, see }) => {
      await see('100,000 leases');
      await keyboardOf(page).follow('Locks');
      await see('Only the first 500 are listed');
      assert.is(await page.getByRole('row').count(), 21);
    });
    for (const { run } of PANEL_FLOWS) await visit(node.url, (one) => run(one, node), { isThorough: true });
  } finally {
    await node.stop();
  }
});

test('shows an embedded store and its backup when the console is started for its directory', async () => {
  const path = temporaryDirectory();
  await using store = await open({ path, shared: true, backup: { to: temporaryDirectory() } });
  await store.put('a', '1');
  const command = new Command(['console', '--data', path]);
  await visit(`${await command.line(/^http/)}#/cluster`, async ({ page, see, check }) => {
    const { follow, hit, type, confirm } = keyboardOf(page);
    await see('Healthy');
    await see('Log entries not yet archived: none.');
    await see('An embedded store does not measure');
    await check('cluster embedded');
    await follow('Users');
    await hit('Enable authentication');
    for (const label of ['New password', 'Repeat password']) await type(label, 'pw');
    await confirm('Enable');
    await hit('Disable authentication');
    await confirm('Disable');
    await see('Authentication is off');
  });
  signal(command.pid, 'SIGTERM');
  await command.ended;
});

test('shows no good news when a member dies, the majority is lost, or its own node hangs', async () => {
  const { endpoints, command } = await startLocal(
    3,
    join(temporaryDirectory(), 'data'),
    await localBasePort(3),
  );
  const nodes = await statusOf(endpoints);
  const leader = nodes.find(({ role }) => role === 'leader')!;
  const [own, other] = nodes.filter((node) => node !== leader) as [typeof leader, typeof leader];
  // It would restart the nodes.
  signal(command.pid, 'SIGSTOP');
  try {
    await visit(
      `http://${endpoints[own.id - 1]}/console#/cluster`,
      async ({ page, see, check }) => {
        await see('reaches 3 of 3 members');
        await page.getByRole('row', { name: `${leader.id} leader ok` }).waitFor();
        const put = () =>
          fetch(`http://${endpoints[own.id - 1]}/v1/kv/k`, { method: 'PUT' }).then((answer) => answer.text());
        const writes = page.getByRole('img', { name: /^Writes.* to [1-9]/ });
        await until(() => put().then(() => writes.isVisible()));
        await check('cluster');
        signal(leader.pid, 'SIGKILL');
        await page.getByRole('row', { name: `${leader.id} voter unreachable` }).waitFor();
        await see('Degraded');
        await check('cluster degraded');
        signal(other.pid, 'SIGKILL');
        await keyboardOf(page).follow('Keys');
        await see('reaches 1 of 3 members. Writes fail');
        await keyboardOf(page).follow('See the cluster');
        await page.getByRole('row').first().waitFor();
        assert.is(await page.getByRole('cell', { name: /^(ok|leader)$/ }).count(), 0);
        await check('cluster no leader');
        signal(own.pid, 'SIGSTOP');
        await see('State unknown');
        assert.is(await page.getByRole('row').count(), 0);
        await check('cluster unknown');
      },
      { isThorough: true },
    );
  } finally {
    for (const pid of [own.pid, command.pid]) signal(pid, 'SIGKILL');
  }
});

test.run();
