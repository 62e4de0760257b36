/** Tests the commands that name keys before the store has any of them: grants, quotas and watches. */
import * as assert from 'uvu/assert';
import { collection } from '../../../src/layers/collections.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { rejects } from '../../support/outcomes.ts';
import { Command, killAll, kvorum, reuseCommandProcess } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';
import { enableAuth } from './rights_lab.ts';

reuseCommandProcess();

let node: TestServer;
test.before(async () => {
  node = await startTestServer();
  await enableAuth(node.server.store);
});
test.after(async () => {
  await killAll();
  await node.stop();
});

const argumentsOf = (line: string, user = 'root') => [
  '--endpoints',
  node.tcp,
  '--user',
  `${user}:pw`,
  ...line.split(' '),
];
async function run(status: number, line: string, user?: string): Promise<string> {
  const ended = await kvorum(argumentsOf(line, user));
  assert.is(ended.status, status, `${line}: ${ended.stderr}`);
  return ended.stderr + ended.stdout;
}

test('refuses a grant or a quota for a layer when the store has neither its tuple nor that text', async () => {
  const grant = 'role grant app read ["queue","a"]';
  for (const line of [
    grant,
    `${grant} --prefix`,
    `${grant} --from-key`,
    `${grant} --to ["b"]`,
    'quota set ["collection","a"]',
  ])
    assert.match(await run(1, line), 'add --tuple for the tuple, or --no-tuple');
  for (const flag of ['--tuple', '--no-tuple']) {
    await run(0, `${grant} --prefix ${flag}`);
    await run(0, `${grant} --prefix`);
    await run(0, 'role revoke app ["queue","a"] --prefix');
    assert.equal((await node.server.store.auth.role('app')).grants, []);
  }
});

test('takes other new keys that look like tuples as text, with a note', async () => {
  for (const line of ['role grant app read ["a",1]', 'quota set [7] --keys 5'])
    assert.match(await run(0, line), 'is read as text');
  await run(0, 'role revoke app ["a",1] --no-tuple');
  await run(0, 'quota remove [7] --no-tuple');
});

test('grants and revokes a collection by its name or its tuple', async () => {
  for (const keys of ['--collection refunds', '["collection","refunds"] --prefix']) {
    await run(0, 'role grant app readwrite refunds --collection');
    assert.match(await run(0, 'role show app'), 'the prefix ["collection", "refunds"]');
    await run(0, `role revoke app ${keys}`);
    assert.equal((await node.server.store.auth.role('app')).grants, []);
  }
  for (const command of ['role grant app read', 'quota set']) {
    assert.match(await run(1, `${command} a --collection --queue`), 'cannot be used with');
    assert.match(await run(1, `${command} --collection `), 'the name of a collection');
    assert.match(await run(1, `${command} --collection ["collection","a"]`), 'the name of a collection');
  }
});

test('limits a collection by its name', async () => {
  const { store } = node.server;
  await run(0, 'quota set small --collection --bytes 1');
  await eventually('the count', async () => (await store.maintenance.quotas()).find((one) => one.counted));
  await rejects(collection(store, 'small').put(1, {}), 'QUOTA_EXCEEDED');
  await collection(store, 'smaller').put(1, {});
  await run(0, 'quota remove small --collection');
  await collection(store, 'small').put(1, {});
});

test('watches the tuple and the text, as far as the user may, when the store has neither', async () => {
  const { store } = node.server;
  const line = 'watch ["w"] --prefix --from 1';
  assert.match(await run(1, line, 'app'), 'permission denied');
  await run(0, 'role grant app read ["w"] --prefix --tuple');
  const [root, app] = [new Command(argumentsOf(line)), new Command(argumentsOf(line, 'app'))];
  await until(() => [root, app].every(({ stderr }) => stderr.includes('watching')), 'the watches', 30_000);
  await store.put(['w', 1], 'of the tuple');
  await store.put('["w"]1', 'of the text');
  await until(() => [root, app].every(({ stdout }) => stdout.includes('of the tuple')), 'the tuple', 30_000);
  await until(() => root.stdout.includes('of the text'), 'the text', 30_000);
});

test.run();
