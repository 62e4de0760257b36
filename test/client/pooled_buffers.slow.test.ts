/**
 * Tests that nothing long-lived keeps one of the pools from which Node.js cuts small buffers. The server runs
 * in this process, so its buffers count too.
 */
import { promisify } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { connect, jsonCodec, open, type Store, startServer } from '../../src/index.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { mirror } from '../../src/layers/mirror.ts';
import { queue } from '../../src/layers/queue.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

setFlagsFromString('--expose-gc');
const collect: () => void = runInNewContext('gc');
const COUNT = 10;
let names = 0;
const LISTEN = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };

async function bufferBytes(): Promise<number> {
  for (let round = 0; round < 2; round++) {
    collect();
    await turns(2);
  }
  return process.memoryUsage().arrayBuffers;
}

/** Returns the bytes of buffers that each result of `make` holds, if each comes from another pool. */
async function heldBytes(make: (name: string) => unknown): Promise<number> {
  const kept: unknown[] = [];
  const before = await bufferBytes();
  for (let at = 0; at < COUNT; at++) {
    kept.push(await make(`n${names++}`));
    for (let part = 0; part < 4; part++) Buffer.allocUnsafe(Buffer.poolSize / 4);
  }
  return ((await bufferBytes()) - before) / kept.length;
}

/** Measures twice, because a store allocates some memory once, whereas a kept pool shows every time. */
async function holdsMore(maxBytes: number, make: (name: string) => unknown): Promise<boolean> {
  return (await heldBytes(make)) > maxBytes && (await heldBytes(make)) > maxBytes;
}

type Values = Store<unknown, unknown>;
/** Returns a waiting iterator, which has yielded an item if `cause` is given. */
async function waiting(items: AsyncIterable<unknown>, cause?: () => Promise<unknown>): Promise<unknown> {
  const iterator = items[Symbol.asyncIterator]();
  if (cause !== undefined) await Promise.all([iterator.next(), cause()]);
  return [iterator, Promise.allSettled([iterator.next()])];
}

const HOLDERS: Record<string, (store: Values, name: string, locks: AsyncDisposableStack) => unknown> = {
  'a watch': (store, key) => waiting(store.watch({ key })),
  'a watch after an event': (store, name) =>
    waiting(store.watch({ prefix: [name] }), () => store.put([name, 1], 1)),
  async 'a watch after its state'(store, key) {
    await store.put(key, 1);
    return waiting(store.watchRevisions({ key, withState: true }), async () => undefined);
  },
  'a view': (store, name) => store.withPrefix([name]),
  'a reader of a log'(store, name) {
    const events = log(store, name, { keepMs: 600_000 });
    return waiting(events.follow(), () => events.append(1));
  },
  async 'a collection'(store, name) {
    const records = collection<{ n: number }>(store, name, { indexes: { n: {} } });
    await records.put('a', { n: 1 });
    return [records, await waiting(records.watch())];
  },
  async 'a mirror'(store, name) {
    await store.put(`${name}/a`, 1);
    const copy = await mirror(store, `${name}/`);
    await store.put(`${name}/b`, 1);
    return copy;
  },
  'a lock': async (store, name, locks) => locks.use(await store.lock(name)),
  async 'an observed leader'(store, name, locks) {
    const election = store.election(name);
    return [locks.use(await election.campaign(1)), await waiting(election.observe(), async () => undefined)];
  },
  'a waiting claim': (store, name) => [Promise.allSettled([queue(store, name).claim({ waitMs: 600_000 })])],
  async 'a claimed job'(store, name) {
    await queue(store, name).enqueue(1);
    return queue(store, name).claim();
  },
  async 'a session'(store, name) {
    const sessions = new KvorumSessionStore(store);
    await promisify(sessions.set).call(sessions, name, { cookie: {} } as never);
    return [sessions, await promisify(sessions.get).call(sessions, name)];
  },
};

test('keeps no pool of buffers in anything that a program holds', async () => {
  await using server = await startServer({ path: temporaryDirectory(), config: LISTEN });
  await server.whenLed();
  await using embedded = await open({ memory: true, codec: jsonCodec() });
  await using client = await connect({ endpoints: [server.clientAddress], codec: jsonCodec() });
  await using locks = new AsyncDisposableStack();
  const heavy: string[] = [];
  for (const [kind, store] of Object.entries({ embedded, client }))
    for (const [holder, make] of Object.entries(HOLDERS)) {
      // The read lets the holder reach the node.
      const hold = async (name: string) => [await make(store, name, locks), await store.get('other')];
      if (await holdsMore(Buffer.poolSize / 2, hold)) heavy.push(`${holder} (${kind})`);
    }
  assert.equal(heavy, []);
});

test('keeps no pool of buffers in an idle connection', async () => {
  await using server = await startServer({ path: temporaryDirectory(), config: LISTEN });
  await server.whenLed();
  await using clients = new AsyncDisposableStack();
  const openOne = async () => clients.use(await connect({ endpoints: [server.clientAddress] })).get('key');
  assert.not(await holdsMore(Buffer.poolSize, openOne), 'both ends together hold more than one pool');
});

test.run();
