/** `connect({ wait: false })`: an application that starts before its server. */
// needs: nats-server

import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { type ConfigInput, connect, startServer, stringCodec } from '../../src/index.ts';
import { KvorumKeyv } from '../../src/layers/adapters/keyv.ts';
import { NatsLab } from '../api/nats/nats_lab.ts';
import { enableRoot } from '../support/accounts.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePort } from '../support/free_ports.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { temporaryDirectory, UNMEASURED_INDEX } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const PATIENT = { timeoutMs: 60_000 };

async function lateServer() {
  const address = `127.0.0.1:${await freePort()}`;
  const server = { clientListen: address, peerListen: '127.0.0.1:0' };
  const start = (config: ConfigInput = {}) =>
    startServer({ path: temporaryDirectory(), config: { ...config, server } });
  return { endpoints: [address], start };
}

test('fails calls while the server is absent, and serves waiting and later ones once it is there', async () => {
  const { endpoints, start } = await lateServer();
  const connecting = connect({ endpoints, wait: false, timeoutMs: 300, codec: stringCodec });
  const cache = new KvorumKeyv(connecting);
  await using store = await connecting;
  const { message, retryable, maybeApplied } = await rejects(store.put('a', 'lost'), 'UNAVAILABLE');
  assert.match(message, 'ECONNREFUSED');
  assert.equal({ retryable, maybeApplied }, { retryable: true, maybeApplied: false });
  await rejects(cache.get('a'), 'UNAVAILABLE');
  const waiting = Promise.all([store.put('a', '1', PATIENT), store.put('a', '2', PATIENT)]);
  await using _ = await start();
  await waiting;
  assert.is(await store.get('a', PATIENT), '2');
  assert.is(await cache.get('a'), undefined);
});

test("takes the server's limits, also in a view that is older than the connection", async () => {
  const { endpoints, start } = await lateServer();
  await using store = await connect({ endpoints, wait: false, ...PATIENT });
  const view = store.withPrefix('a/').withPrefix('b/');
  const tooLarge = codeOf(view.put('k', 'x'.repeat(2_000)));
  const counts = Promise.all(Array.from({ length: 200 }, () => view.increment('n')));
  await using _ = await start({
    limits: { maxSessionResults: 4, maxValueBytes: 1_024, maxTxnOperations: 20_000 },
  });
  assert.is(await tooLarge, 'VALUE_TOO_LARGE');
  assert.is(Math.max(...(await counts)), 200);
  await view.batch(Array.from({ length: 15_000 }, (_, at) => ({ type: 'put', key: `k${at}`, value: '' })));
});

test('logs in once the server is there, and names a wrong password in every call', async () => {
  const { endpoints, start } = await lateServer();
  await using server = await start();
  await enableRoot(server.store, 'secret');
  await using right = await connect({ endpoints, wait: false, user: 'root', password: 'secret', ...PATIENT });
  await using wrong = await connect({
    endpoints,
    wait: false,
    user: 'root',
    password: 'guess',
    timeoutMs: 3_000,
  });
  assert.is(await right.increment('n'), 1);
  await rejects(wrong.get('n'), 'AUTH_FAILED');
});

test('reaches a cluster through a NATS server that starts later', async () => {
  const found = requireBinaries(['nats-server']);
  if (found === undefined) return;
  await using lab = await NatsLab.start(found['nats-server']);
  await lab.nats.kill();
  await using store = await connect({ nats: { servers: [lab.nats.address] }, wait: false });
  await rejects(store.get('n', { timeoutMs: 300 }), 'UNAVAILABLE');
  await lab.nats.start();
  assert.is(await store.increment('n', PATIENT), 1);
});

test('still refuses wrong options at once, and lets a program end that never reaches its server', async () => {
  await rejects(connect({ endpoints: ['no port'], wait: false }), 'INVALID_ARGUMENT');
  await rejects(connect({ wait: false }), 'INVALID_ARGUMENT');
  const program = `const { connect } = await import('${UNMEASURED_INDEX}');
    await connect({ endpoints: ['127.0.0.1:${await freePort()}'], wait: false, timeoutMs: 600_000 });
    console.log('ended');`;
  const options = { encoding: 'utf8', timeout: 60_000 } as const;
  assert.is(execFileSync(process.execPath, ['--input-type=module', '-e', program], options), 'ended\n');
});

test.run();
