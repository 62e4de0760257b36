/** Tests `mirror` through `connect`, while real servers are stopped, compacted and restored. */
import { writeFile } from 'node:fs/promises';
import * as assert from 'uvu/assert';
import { stringCodec } from '../../src/client/codecs.ts';
import { connect } from '../../src/client/connect.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { mirror } from '../../src/layers/mirror.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOfSync, failureIfAnySync } from '../support/outcomes.ts';
import { kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually, until } from '../support/waiting.ts';

const maxStaleMs = 1_000;
const opened: { close(): Promise<void> }[] = [];
test.after.each(async () => {
  for (const one of opened.splice(0).reverse()) await one.close();
});

const address = (port: number): string => `127.0.0.1:${port}`;

async function start(path: string, port: number, peerPort: number): Promise<Server> {
  const config = {
    server: { clientListen: address(port), peerListen: address(peerPort), etcdListen: 'none' },
  };
  const server = await startServer({ path, logger: silentLogger, config });
  opened.push({ close: () => server.stop() });
  return server;
}

async function clientOf(port: number) {
  const store = await connect({ endpoints: [address(port)], codec: stringCodec, timeoutMs: 30_000 });
  opened.push(store);
  return store;
}

test('catches up when its server returns, also with a history that was compacted meanwhile', async () => {
  const [port, peerPort, hiddenPort] = (await freePorts(3)) as [number, number, number];
  const path = `${temporaryDirectory()}/node`;
  let server = await start(path, port, peerPort);
  const store = await clientOf(port);
  await store.put('f/gone', 'old');
  const copy = await mirror(store, 'f/', { maxStaleMs });
  for (const compacts of [false, true]) {
    await server.stop();
    await until(() => codeOfSync(() => copy.size) === 'STALE');
    const hidden = await start(path, hiddenPort, peerPort);
    const writer = await clientOf(hiddenPort);
    await writer.put('f/a', `compacts: ${compacts}`);
    if (compacts) await writer.delete('f/gone');
    const { revision } = await writer.put('other', 'x');
    if (compacts) await writer.maintenance.compact(revision);
    await writer.close();
    await hidden.stop();
    server = await start(path, port, peerPort);
    const entries = await eventually('a fresh copy', () => copy.entries());
    assert.equal(entries, [['f/a', `compacts: ${compacts}`], ...(compacts ? [] : [['f/gone', 'old']])]);
  }
});

test('follows a restore into the cluster, and refuses reads when a restored cluster replaces it', async () => {
  const [port, peerPort] = (await freePorts(2)) as [number, number];
  const directory = temporaryDirectory();
  const server = await start(`${directory}/node`, port, peerPort);
  const store = await clientOf(port);
  const { revision } = await store.put('f/a', 'saved');
  await writeFile(`${directory}/snap`, (await store.snapshot()).chunks);
  await store.put('f/a', 'mistake');
  const copy = await mirror(store, 'f/', { maxStaleMs, onError: () => undefined });
  const restore = async (...args: string[]): Promise<void> => {
    const { status, stderr } = await kvorum(['restore', ...args], {
      env: { KVORUM_ENDPOINTS: address(port) },
    });
    assert.is(status, 0, stderr);
  };
  await restore('--into-cluster', '--prefix', 'f/', '--revision', String(revision), '--replace', '--yes');
  await eventually('the restored value', () => copy.get('f/a') === 'saved' || undefined);

  await store.put('f/a', 'lost');
  await restore(`${directory}/snap`, '--data', `${directory}/restored`);
  await server.stop();
  await start(`${directory}/restored`, port, peerPort);
  await until(
    () => /cluster mismatch/.test(failureIfAnySync(() => copy.size)?.message ?? ''),
    'a mismatch',
    30_000,
  );
  assert.is((await mirror(await clientOf(port), 'f/')).get('f/a'), 'saved');
});

test.run();
