/** Tests that nothing is created at a path that means something else, or that a build deletes. */
import { mkdirSync, readdirSync, renameSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { open, restoreSnapshot, startServer } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
const REMEDIES = {
  ...(process.platform !== 'win32' && { ':memory:': 'memory: true' }),
  '~': 'homedir',
  '~/x': 'homedir',
  '.next/standalone/data': 'outside the project',
};

test('refuses a new store, replica, server, restore or backup there, and creates nothing', async () => {
  await using server = await startServer({ path: temporaryDirectory(), config });
  const file = join(temporaryDirectory(), 'snapshot');
  await writeFile(file, (await server.store.snapshot()).chunks);
  const creators = [
    (path: string) => open({ path }),
    (path: string) => open({ path, shared: true }),
    (path: string) => open({ path, join: server.clientAddress }),
    (path: string) => startServer({ path, config }),
    (path: string) => restoreSnapshot({ file, path }),
    (to: string) => open({ path: temporaryDirectory(), backup: { to } }),
  ];
  const root = temporaryDirectory();
  for (const [name, remedy] of Object.entries(REMEDIES))
    for (const create of creators)
      assert.match((await rejects(create(join(root, name)), 'INVALID_ARGUMENT')).message, remedy);
  assert.equal(readdirSync(root), []);
});

test('opens a store that exists there, and creates one at a path that only looks alike', async () => {
  const root = temporaryDirectory();
  let path = join(root, 'my.next/.nextcloud/a~/memory');
  await (await open({ path })).close();
  for (const name of Object.keys(REMEDIES)) {
    const next = join(temporaryDirectory(), name);
    mkdirSync(dirname(next), { recursive: true });
    renameSync(path, next);
    path = next;
    await using store = await open({ path });
    await store.put(name, '');
  }
  await using store = await open({ path });
  assert.is(await store.count(), Object.keys(REMEDIES).length);
});

test.run();
