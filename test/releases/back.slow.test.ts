/**
 * Tests a downgrade. An earlier release opens this release's data and preserves the records it does not
 * recognize.
 */
// waits: for nodes that start and stop
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { connect, open } from '../../src/index.ts';
import { openStorage } from '../../src/node/directory/node_storage.ts';
import { readLevel, SUPPORTED_LEVEL } from '../../src/node/upgrade/features.ts';
import { realPorts } from '../../src/real_ports.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { killAll, kvorum, serve, temporaryDirectory } from '../end_to_end/processes.ts';
import { freePorts } from '../free_ports.ts';
import { codeOf } from '../outcomes.ts';
import { test } from '../suite.ts';
import { contentOf, fill } from './content.ts';
import { KEPT_RELEASES, unpackProgram } from './kept_program.ts';

const importLibrary = (index: string): Promise<{ open: typeof open; connect: typeof connect }> =>
  import(pathToFileURL(index).href);

async function storedLevel(path: string): Promise<number> {
  const create = async () => {
    throw new Error('the directory holds a node');
  };
  const options = { disk: new NodeDisk(), path, config: parseConfig({}), ports: realPorts(), create };
  const { engine, stateMachine, close } = await openStorage(options);
  const level = await readLevel(engine, stateMachine.revision);
  await close();
  return level;
}

test('a store that uses no new feature opens in each earlier release, and again in this one', async () => {
  const path = temporaryDirectory();
  let store = await open({ path });
  await fill(store);
  for (const release of KEPT_RELEASES) {
    const content = await contentOf(store);
    await store.close();
    const before = await (await importLibrary(unpackProgram(release).index)).open({ path });
    assert.equal(await contentOf(before), content, release);
    const { revision } = await before.put(`of ${release}`, 'x');
    await before.close();
    store = await open({ path });
    assert.is((await store.getEntry(`of ${release}`))?.modRevision, revision, release);
  }
  await store.close();
  assert.is(await storedLevel(path), 0);
});

test('release 0.1.0 applies, copies and restores the feature level record without exposing it', async () => {
  const old = unpackProgram('0.1.0');
  const oldLibrary = await importLibrary(old.index);
  const directory = temporaryDirectory();
  const path = join(directory, 'node');
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const own = (release: typeof connect) => release({ endpoints: [`127.0.0.1:${clientPort}`] });
  const content = async (release: typeof connect) => {
    const store = await own(release);
    const found = await contentOf(store);
    await store.close();
    return found;
  };
  const endpoints = ['--endpoints', `127.0.0.1:${clientPort}`];
  let node = await serve({ data: path, clientPort, peerPort });
  const store = await own(connect);
  await fill(store);
  const finished = await kvorum(['upgrade', 'finish', ...endpoints]);
  assert.is(finished.status, 0, finished.stderr);
  await store.put('after it', 'x');
  const expected = await contentOf(store);
  await store.close();
  // After the kill the entry exists only in the log, so the earlier release applies it.
  node.command.child.kill('SIGKILL');
  await node.command.ended;

  node = await serve({ data: path, clientPort, peerPort, main: old.main });
  assert.equal(await content(oldLibrary.connect), expected);
  const snapshot = join(directory, 'snapshot');
  const saved = await kvorum(['snapshot', 'save', snapshot, ...endpoints], { main: old.main });
  assert.is(saved.status, 0, saved.stderr);
  await node.command.stop();
  const restored = join(directory, 'restored');
  const restore = await kvorum(['restore', snapshot, '--data', restored], { main: old.main });
  assert.is(restore.status, 0, restore.stderr);
  assert.is(await storedLevel(path), SUPPORTED_LEVEL);
  assert.is(await storedLevel(restored), SUPPORTED_LEVEL);
});

test('increment works against a node of release 0.2.0, which rejects new operations', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const { main } = unpackProgram('0.2.0');
  const node = await serve({ data: join(temporaryDirectory(), 'data'), clientPort, peerPort, main });
  await using store = await connect({ endpoints: [node.endpoint] });
  assert.equal([await store.increment('n'), await store.increment('n', { by: 4 })], [1, 5]);
  assert.is(await codeOf(store.put('n', '1', { keepTtl: true })), 'UNSUPPORTED');
  assert.is(await codeOf(store.txn({ then: [{ type: 'increment', key: 'n' }] })), 'UNSUPPORTED');
  assert.is(await store.increment('n'), 6);
});

test.after(killAll);

test.run();
