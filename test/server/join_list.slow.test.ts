/** Tests `join` with several addresses, and the disposal of a server. */
import * as assert from 'uvu/assert';
import { startServer } from '../../src/server/start_server.ts';
import { freePort } from '../support/free_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };

test('joins through a later address of the list when the first is down', async () => {
  await using first = await startServer({ path: temporaryDirectory(), config });
  await first.store.put('k', 'v');
  const join = [`127.0.0.1:${await freePort()}`, first.clientAddress];
  const second = await startServer({ path: temporaryDirectory(), config, join, learner: true });
  const value = await second.store.get('k').finally(() => second.stop());
  assert.equal([second.clusterId, Buffer.from(value!).toString()], [first.clusterId, 'v']);
});

test('starts no cluster of its own when the list is empty', async () => {
  assert.is(await codeOf(startServer({ path: temporaryDirectory(), config, join: [] })), 'CONFIG_INVALID');
});

test('frees the directory when a server is disposed of, also after a stop', async () => {
  const path = temporaryDirectory();
  await (await startServer({ path, config }))[Symbol.asyncDispose]();
  const again = await startServer({ path, config });
  await again.stop();
  await again[Symbol.asyncDispose]();
});

test.run();
