/** Tests that a store without a codec returns its values and keys as buffers, however it was opened. */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect, open, startServer } from '../../src/index.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { readsWithoutBuffers } from './buffer_reads.ts';

const ON_READER = new URL('./buffer_reads.js', import.meta.url);

test('returns buffers from an embedded store and its reader threads, also after a restart', async () => {
  const path = join(temporaryDirectory(), 'data');
  {
    await using store = await open({ path, readers: 1 });
    assert.equal(await readsWithoutBuffers(store), []);
    assert.equal(await store.readers[0]!.run(ON_READER), []);
    await store.increment('visits');
  }
  await using store = await open({ path, readOnly: true });
  assert.is(Number(await store.get('visits')), 1);
});

test('returns buffers from a shared directory, to its owner and its guest', async () => {
  const path = join(temporaryDirectory(), 'data');
  await using owner = await open({ path, shared: true });
  await using guest = await open({ path, shared: true });
  for (const store of [owner, guest]) assert.equal(await readsWithoutBuffers(store), []);
});

test("returns buffers from a member's store, a client and a replica", async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  await using server = await startServer({ path: join(temporaryDirectory(), 'data'), config });
  await using client = await connect({ endpoints: [server.clientAddress] });
  await using replica = await open({ memory: true, join: server.clientAddress });
  for (const store of [server.store, client, replica]) assert.equal(await readsWithoutBuffers(store), []);
});

test("gives the application's own decoder bytes whose slice is a copy", async () => {
  const codec = {
    encode: (vector: Float64Array) => new Uint8Array(vector.buffer),
    decode: (bytes: Uint8Array) => new Float64Array(bytes.slice().buffer),
  };
  await using store = await open({ memory: true, codec });
  await store.put('k', Float64Array.of(1.5));
  const vectors = [await store.get('k')];
  for await (const { value } of store.scan()) vectors.push(value);
  assert.equal(vectors, [Float64Array.of(1.5), Float64Array.of(1.5)]);
});

test.run();
