// alone: it measures the heap, and fills the process's account of watches
/** Tests that the watches of every API are counted at no less than their heap, and refused past the bound. */

import { connect as connectHttp2 } from 'node:http2';
import { connect as connectTcp } from 'node:net';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { CONNECTION_BYTES } from '../../src/api/admission/connection_gate.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import { connect } from '../../src/index.ts';
import { clientHeap, heapShareBytes } from '../../src/storage/heap_account.ts';
import { memoryLimit } from '../../src/storage/memory_limit.ts';
import { writeWatch } from '../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { test } from '../support/suite.ts';
import { turns, until } from '../support/waiting.ts';
import { startTestServer, type TestServer } from './conformance/one_server.ts';
import { frame, helloFrame, toStoredKey } from './raw_client.ts';

const REFUSAL = /too many watches.*heap_clients/;
const WATCHES = 2_000;
let lab: TestServer;
test.before(async () => {
  lab = await startTestServer();
});
test.after(() => lab.stop());

const openCount = (): Promise<number> => metric('kvorum_watches');

async function metric(name: string): Promise<number> {
  const metrics = await (await fetch(`http://${lab.etcd}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\d+)`, 'm').exec(metrics)?.[1]);
}
const post = (path: string, body: string, signal?: AbortSignal) =>
  fetch(`http://${lab.etcd}${path}`, { method: 'POST', body, signal: signal ?? null });

async function heapBytes(): Promise<number> {
  await turns(2);
  setFlagsFromString('--expose-gc');
  // Another thread frees the buffers of a collection, and the next collection waits for it.
  runInNewContext('gc(); gc()');
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

/** Each opens `WATCHES` watches on one connection, which holds next to nothing here, and returns its end. */
const CLIENTS: Record<string, (keys: string[], isRange: boolean) => () => void> = {
  binary(keys, isRange) {
    const socket = connectTcp(Number(lab.tcp.split(':')[1]), '127.0.0.1').resume();
    socket.write(helloFrame());
    for (const [n, key] of keys.entries()) {
      const range = { start: toStoredKey(key), end: isRange ? toStoredKey(`${key}z`) : undefined };
      const request = { ...range, fromRevision: 0, prevKv: false };
      socket.write(frame(OPCODE.WATCH, n + 1, (out) => writeWatch(out.varint(0).varint(1 << 20), request)));
    }
    return () => socket.destroy();
  },
  grpc(keys, isRange) {
    const session = connectHttp2(`http://${lab.etcd}`);
    const head = {
      ':method': 'POST',
      ':path': '/etcdserverpb.Watch/Watch',
      'content-type': 'application/grpc',
    };
    const stream = session.request(head).resume();
    for (const key of keys) {
      const bytes = [...Buffer.from(key)];
      const create = [10, bytes.length, ...bytes, ...(isRange ? [18, bytes.length + 1, ...bytes, 122] : [])];
      stream.write(Buffer.of(0, 0, 0, 0, create.length + 2, 10, create.length, ...create));
    }
    return () => session.destroy();
  },
};

for (const [name, open] of Object.entries(CLIENTS))
  for (const isRange of [false, true])
    test(`counts the heap of ${name} watches of ${isRange ? 'ranges' : 'keys'}, and releases it`, async () => {
      // The requests for metrics keep up to two connections open.
      const idleBytes = clientHeap.heldBytes + 2 * CONNECTION_BYTES;
      const keys = Array.from({ length: WATCHES }, (_, n) => `devices/${n}`);
      // The first connection pays for the code.
      const closes = [open(keys, isRange)];
      await until(async () => (await openCount()) === WATCHES, 'the watches start', 60_000);
      const [usedBefore, countedBefore] = [await heapBytes(), clientHeap.heldBytes];
      for (const prefix of ['a', 'b'])
        closes.push(
          open(
            keys.map((key) => prefix + key),
            isRange,
          ),
        );
      await until(async () => (await openCount()) === 3 * WATCHES, 'the watches start', 60_000);
      const used = ((await heapBytes()) - usedBefore) / (2 * WATCHES);
      const counted = (clientHeap.heldBytes - countedBefore) / (2 * WATCHES);
      for (const close of closes) close();
      await until(async () => (await openCount()) === 0 && clientHeap.heldBytes <= idleBytes);
      assert.ok(used <= counted, `a watch takes ${used} bytes and counts as ${counted}`);
      // A limit of 512 MiB gives a heap of 259 MiB, which must hold 88,000 watches.
      assert.ok(88_000 * counted <= (259 * 2 ** 20 * heapShareBytes('watches')) / memoryLimit().heapBytes);
    });

/** Runs `body` while watches have no room, but connections have. */
async function whileFull(body: (makeRoom: () => void) => Promise<void>): Promise<void> {
  let takenBytes = heapShareBytes('watches');
  clientHeap.add(takenBytes);
  const makeRoom = (): void => {
    clientHeap.add(-takenBytes);
    takenBytes = 0;
  };
  await body(makeRoom).finally(makeRoom);
}

test("fails a client's watch at its timeout, and opens one that finds room in time", async () => {
  const store = await connect({ endpoints: [lab.tcp] });
  const { revision: fromRevision } = await store.put('key', 'value');
  await whileFull(async (makeRoom) => {
    const first = (timeoutMs: number) =>
      store.watch({ key: 'key', fromRevision, timeoutMs })[Symbol.asyncIterator]().next();
    const patient = first(60_000);
    const error: KvError = await first(300).catch((error) => error);
    assert.is(error.code, 'OVERLOADED');
    assert.match(error.message, REFUSAL);
    makeRoom();
    assert.is((await patient).value.revision, fromRevision);
  }).finally(() => store.close());
});

test('refuses a REST watch with 429, but lets a browser that reconnects try again', () =>
  whileFull(async () => {
    const url = `http://${lab.etcd}/v1/watch?key=key`;
    const refused = await fetch(url);
    assert.is(refused.status, 429);
    assert.match(await refused.text(), REFUSAL);
    const resumed = await fetch(url, { headers: { 'last-event-id': '1' } });
    assert.is(resumed.status, 200);
    assert.match(await resumed.text(), REFUSAL);
  }));

test('cancels only the refused watch of an etcd stream', async () => {
  const session = connectHttp2(`http://${lab.etcd}`);
  const head = {
    ':method': 'POST',
    ':path': '/etcdserverpb.Watch/Watch',
    'content-type': 'application/grpc',
  };
  let received = '';
  const stream = session.request(head).on('data', (chunk) => (received += chunk));
  const create = () => stream.write(Buffer.of(0, 0, 0, 0, 5, 10, 3, 10, 1, ...Buffer.from('e')));
  try {
    create();
    await until(() => received !== '');
    await whileFull(async () => {
      create();
      await until(() => REFUSAL.test(received));
      await lab.server.store.put('e', 'still watched');
      await until(() => received.includes('still watched'));
    });
  } finally {
    session.destroy();
  }
});

test('grants a free lock, and refuses a waiter and removes it from the queue', () =>
  whileFull(async () => {
    const lock = () =>
      post('/v3/lock/lock', JSON.stringify({ name: btoa('lock') }), AbortSignal.timeout(10_000));
    assert.is((await lock()).status, 200);
    assert.is((await lock()).status, 429);
    assert.is(await lab.server.store.count({ prefix: 'lock/' }), 1);
  }));

test('keeps the values for a stalled observer of an election where the node counts them', async () => {
  await until(async () => (await openCount()) === 0);
  const campaign = await post('/v3/election/campaign', JSON.stringify({ name: btoa('vote'), value: '' }));
  const { leader } = (await campaign.json()) as { leader: unknown };
  const session = connectHttp2(`http://${lab.etcd}`);
  try {
    session
      .request({ ':method': 'POST', ':path': '/v3/election/observe' })
      .end(JSON.stringify({ name: btoa('vote') }));
    await until(async () => (await openCount()) === 1);
    for (let n = 0; n < 6; n++)
      await post('/v3/election/proclaim', JSON.stringify({ leader, value: btoa(String(n).repeat(1e6)) }));
    assert.ok((await metric('kvorum_watch_queued_bytes')) >= 2e6);
  } finally {
    session.destroy();
  }
});

test("counts a watch of the store's own program, and never refuses it", async () => {
  await until(async () => (await openCount()) === 0);
  const store = lab.embedded();
  const { revision: fromRevision } = await store.put('own', 'value');
  await whileFull(async () => {
    for await (const { revision } of store.watch({ key: 'own', fromRevision })) {
      assert.is(revision, fromRevision);
      assert.ok(clientHeap.heldBytes > heapShareBytes('watches'));
      break;
    }
  }).finally(() => store.close());
});

test.run();
