/** Tests an application's cluster on real ports and directories, through the package's exports alone. */
import { existsSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import * as assert from 'uvu/assert';
import * as kvorum from '../../src/index.ts';
import { warningsOf } from '../client/options/words.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const { jsonCodec, open, silentLogger, startServer, stringCodec } = kvorum;
const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
const patient = { timeoutMs: 30_000 };

test('gives its store the keys and the codec of its options', async () => {
  const options = { path: temporaryDirectory(), config, strict: true };
  {
    await using server = await startServer({ ...options, keys: 'utf8', codec: jsonCodec<number>() });
    await server.store.increment('visits');
    await server.store.update('visits', (visits = 0) => visits + 1);
    const { key, value } = (await server.store.range()).entries[0]!;
    assert.equal([key satisfies string, value satisfies number], ['visits', 2]);
    await server.close();
    await rejects(server.store.get('visits'), 'CLOSED');
  }
  await using server = await startServer({ ...options, keys: 'tuple' });
  await server.store.put(['a', 1], 'b');
  assert.equal((await server.store.range({ prefix: ['a'] })).entries[0]!.key satisfies kvorum.Tuple, [
    'a',
    1,
  ]);
});

test('refuses to start when keys or codec holds another value', async () => {
  for (const wrong of [{ keys: ['secret'] }, { codec: 'json' }] as object[])
    await rejects(startServer({ path: temporaryDirectory(), config, ...wrong }), 'INVALID_ARGUMENT');
});

test('frees its ports and its directory before it ends when it was removed', async () => {
  await using first = await startServer({ path: temporaryDirectory(), config, logger: silentLogger });
  const [clientListen, peerListen] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const path = `${temporaryDirectory()}/second`;
  const options = { path, config: { server: { clientListen, peerListen } }, join: first.clientAddress };
  const warnings = await warningsOf(async () => {
    await using removed = await startServer(options);
    await first.removeMember(removed.nodeId, patient);
    await removed.ended;
    await using again = await startServer(options);
    await again.ended;
    rmSync(path, { recursive: true });
    await using fresh = await startServer(options);
    assert.is(fresh.nodeId, 3);
    await fresh.store.put('a', 'b', patient);
    await fresh.leave(patient);
  });
  assert.is(warnings.filter((line) => line.startsWith('node 2 was removed')).length, 2, warnings.join());
});

test("restores a follower's snapshot, with its users, as a store that others can join", async () => {
  const folder = temporaryDirectory();
  const [file, path] = [`${folder}/app.snap`, `${folder}/restored`];
  const joinAs = { user: 'root', password: 'a long secret' };
  const common = { config, logger: silentLogger, codec: stringCodec };
  {
    await using store = await open({ path: `${folder}/1` });
    await store.put('before', 'alone');
  }
  {
    await using first = await startServer({ ...common, path: `${folder}/1` });
    await first.store.auth.addUser(joinAs.user, joinAs.password);
    await first.store.auth.grantRole('root', 'root');
    await first.store.auth.enable();
    await using second = await startServer({
      ...common,
      path: `${folder}/2`,
      join: first.clientAddress,
      joinAs,
    });
    assert.is(await second.store.get('before', patient), 'alone');
    await writeFile(file, (await second.store.snapshot()).chunks);
    await second.store.put('after', 'the backup', patient);
    await second.leave(patient);
  }
  await rejects(kvorum.restoreSnapshot({ file, path: `${folder}/1` }), 'INVALID_ARGUMENT');
  await rejects(kvorum.restoreSnapshot({ file: `${file}.missing`, path }), 'NOT_FOUND');
  await rejects(kvorum.restoreSnapshot({ file: `${folder}/1/node.json`, path }), 'CORRUPT');
  for (const wrong of [
    undefined,
    { file },
    { path },
    { file, path: '' },
    { file: folder, path },
    { file, path, revision: 1 },
  ])
    await rejects(kvorum.restoreSnapshot(wrong as never), 'INVALID_ARGUMENT');
  assert.not(existsSync(path));

  await kvorum.restoreSnapshot({ file, path });
  {
    await using store = await open({ path });
    assert.ok((await store.range()).revision > 1_000_000_000);
  }
  await using first = await startServer({ ...common, path });
  const joining = { ...common, path: `${folder}/3`, join: first.clientAddress };
  await rejects(startServer(joining), 'USER_EMPTY');
  await using second = await startServer({ ...joining, joinAs });
  await until(async () => (await first.members()).every(({ role }) => role === 'voter'), 'voters', 30_000);
  assert.equal(
    [await second.store.get('before', patient), await second.store.get('after')],
    ['alone', undefined],
  );
});

test.run();
