/** Tests `kvorum --data DIR` on a closed store, beside a shared one, and beside a server. */

import { existsSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect, open, silentLogger, startServer, stringCodec } from '../../../src/index.ts';
import { enableRoot } from '../../support/accounts.ts';
import { codeOf, rejects } from '../../support/outcomes.ts';
import { killAll, kvorum, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
const newPath = (): string => `${temporaryDirectory()}/data`;

async function succeeds(...args: string[]): Promise<string> {
  const { status, stdout, stderr } = await kvorum(args);
  assert.is(status, 0, stderr);
  return stdout.trim();
}

async function fails(problem: RegExp, ...args: string[]): Promise<void> {
  const { status, stderr } = await kvorum(args);
  assert.is(status, 1);
  assert.match(stderr, problem);
}

test('creates a store only for put, and serves commands that run at once', async () => {
  const path = newPath();
  await fails(/not a Kvorum data directory/, '--data', path, 'get', 'a');
  await fails(/either --data/, '--data', path, '--endpoints', '127.0.0.1:1', 'put', 'a', '1');
  assert.not.ok(existsSync(path));
  await Promise.all(['a', 'b', 'c'].map((key) => succeeds('--data', path, 'put', key, '1')));
  assert.is((await succeeds('scan', '--data', path)).split('\n').length, 3);
  assert.match(await succeeds('--data', path, 'status'), /leader/);
  await using _alone = await open({ path });
  await fails(/does not share it/, '--data', path, 'get', 'a');
});

test('reads and writes when a program has the store open', async () => {
  const path = newPath();
  await using store = await open({ path, shared: true, codec: stringCodec });
  await succeeds('--data', path, 'put', 'a', '1');
  assert.is(await store.get('a'), '1');
});

test("applies a server's users and rights, and leaves the directory to it when it restarts", async () => {
  const path = newPath();
  let server = await startServer({ path, config, logger: silentLogger });
  await using script = await open({ path, shared: true, codec: stringCodec });
  await script.put('a', '1');
  await server.stop();
  await rejects(script.get('a', { timeoutMs: 500 }), 'UNAVAILABLE');
  server = await startServer({ path, config, logger: silentLogger });
  try {
    assert.is(await script.get('a'), '1');
    await enableRoot(script, 'a long password');
    assert.is(await codeOf(script.get('a')), 'USER_EMPTY');
    await fails(/USER_EMPTY/, '--data', path, 'get', 'a');
    assert.is(await succeeds('--data', path, '--user', 'root:a long password', 'get', 'a'), '1');
  } finally {
    await server.stop();
  }
});

test("a server's guest does not take over after another process has had the directory", async () => {
  const path = newPath();
  const server = await startServer({ path, config, logger: silentLogger });
  await using script = await open({ path, shared: true, codec: stringCodec });
  await script.put('a', '1');
  await server.stop();
  const visitor = await open({ path, shared: true });
  assert.is(await script.get('a'), '1');
  await visitor.close();
  await rejects(script.get('a', { timeoutMs: 1_000 }), 'UNAVAILABLE');
  await (await startServer({ path, config, logger: silentLogger })).stop();
});

test("works through a running member, and never opens a stopped member's directory alone", async () => {
  const paths = [newPath(), newPath()] as const;
  const options = { config, logger: silentLogger };
  const first = await startServer({ path: paths[0], ...options });
  const second = await startServer({ path: paths[1], ...options, join: first.clientAddress, learner: true });
  try {
    await succeeds('--data', paths[1], 'put', 'a', '1');
    await using store = await connect({ endpoints: [first.clientAddress], codec: stringCodec });
    assert.is(await store.get('a'), '1');
  } finally {
    await second.stop();
    await first.stop();
  }
  for (const path of paths)
    await fails(/2 members and cannot be opened alone.*CONFIG_INVALID/, '--data', path, 'put', 'a', '2');
});

test.after(killAll);

test.run();
