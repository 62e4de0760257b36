/**
 * Tests snapshots through the public store: restore, slow readers, interrupted streams and the files they
 * leave on disk.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { open } from '../../src/embedded/open.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { restoreDirectory } from '../../src/node/offline/restore.ts';
import type { SnapshotStream } from '../../src/service/service.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { saveSnapshot } from '../../src/storage/snapshot/portable_file.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { withCluster } from './fake_cluster.ts';

const CHUNK = 256 * 1024;

async function inDirectory(run: (directory: string) => Promise<void>): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-snapshot-'));
  try {
    await run(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Returns a snapshot stream that produces `count` chunks on demand. */
function chunksOf(count: number, onChunk: (at: number) => void | Promise<void>): SnapshotStream {
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < count; at++) {
      await onChunk(at);
      yield new Uint8Array(CHUNK).fill(at);
    }
  }
  const all = { sizeBytes: count * CHUNK, chunks: chunks() };
  return { revision: 9, ...all, withTrailer: () => all };
}

test('a snapshot of a running store, embedded or over TCP, restores to the same data', () =>
  inDirectory(async (directory) => {
    const one = await startTestServer();
    try {
      const stores = [one.embedded(), await connect({ endpoints: [one.tcp] })];
      for (let i = 0; i < 300; i++) await stores[0]!.put(`k${i}`, 'v'.repeat(i * 10));
      for (const [at, store] of stores.entries()) {
        const path = join(directory, `${at}.snapshot`);
        writeFileSync(path, 'what was there before');
        const { revision, sizeBytes, chunks } = await store.snapshot();
        assert.is(revision, 301);
        await saveSnapshot(new NodeDisk(), { path, directory, sizeBytes, chunks });
        assert.is(readFileSync(path).length, sizeBytes);
        const data = join(directory, `data${at}`);
        const address = '127.0.0.1:1';
        await restoreDirectory({
          disk: new NodeDisk(),
          ports: realPorts(),
          config: parseConfig({}),
          file: path,
          path: data,
          nodeId: 1,
          members: [{ id: 1, peerAddress: address, clientAddress: address }],
          bumpRevision: 10,
        });
        await using restored = await open({ path: data });
        assert.is(await restored.count(), 300);
        assert.is((await restored.get('k299'))?.length, 2_990);
      }
      await stores[1]!.close();
      assert.equal(readdirSync(directory).sort(), ['0.snapshot', '1.snapshot', 'data0', 'data1']);
    } finally {
      await one.stop();
    }
  }));

test('pauses a snapshot stream while the client does not read, and loses no bytes', async () => {
  await withCluster(1, async ([node], _store, openClient) => {
    let pulled = 0;
    const count = 200;
    node!.service.snapshot = async () => chunksOf(count, () => void pulled++);
    const client = await openClient();
    const { revision, sizeBytes, chunks } = await client.snapshot();
    assert.equal([revision, sizeBytes], [9, count * CHUNK]);
    await until(() => pulled >= 16);
    // Other calls still succeed. Each one is a chance for the node to read further ahead.
    for (let i = 0; i < 50; i++) await client.put('a', String(i));
    assert.ok(pulled <= 20, `${pulled} chunks for a window of 16`);
    let taken = 0;
    for await (const chunk of chunks) {
      for (const byte of [chunk[0]!, chunk.at(-1)!]) assert.is(byte, Math.floor(taken / CHUNK));
      taken += chunk.length;
    }
    assert.is(taken, count * CHUNK);
  });
});

test('reports an interrupted snapshot download and keeps the existing file', () =>
  inDirectory(async (directory) => {
    await withCluster(1, async ([node], _store, openClient) => {
      const client = await openClient();
      const save = async (name: string): Promise<void> => {
        const { sizeBytes, chunks } = await client.snapshot();
        const path = join(directory, name);
        await saveSnapshot(new NodeDisk(), { path, directory, sizeBytes, chunks });
      };
      writeFileSync(join(directory, 'old'), 'old');
      // The node aborts the stream.
      node!.service.snapshot = async () =>
        chunksOf(50, (at) => {
          if (at === 30) throw new KvError('UNAVAILABLE', 'newer snapshots have replaced this one');
        });
      const error = await rejects(save('old'), 'UNAVAILABLE');
      assert.match(error.message, /interrupted after 7864320 of 13107200 bytes.*replaced/);
      // The connection is lost.
      node!.service.snapshot = async () =>
        chunksOf(50, (at) => {
          if (at === 20) node!.proxy.cut();
        });
      await rejects(save('old'), 'UNAVAILABLE');
      // The data is not a valid snapshot.
      node!.service.snapshot = async () => chunksOf(2, () => undefined);
      await rejects(save('new'), 'CORRUPT');
      assert.equal(readdirSync(directory), ['old']);
      assert.is(readFileSync(join(directory, 'old'), 'utf8'), 'old');
    });
  }));

test('retries a snapshot request on UNAVAILABLE, but not on PERMISSION_DENIED', async () => {
  await withCluster(1, async ([node], _store, openClient) => {
    const client = await openClient();
    let asked = 0;
    node!.service.snapshot = async () => {
      if (++asked < 3) throw new KvError('UNAVAILABLE', 'a snapshot is being put in place');
      return chunksOf(1, () => undefined);
    };
    assert.is((await client.snapshot()).revision, 9);
    assert.is(asked, 3);
    node!.service.snapshot = async () => {
      asked++;
      throw new KvError('PERMISSION_DENIED', 'not for you');
    };
    await rejects(client.snapshot(), 'PERMISSION_DENIED');
    assert.is(asked, 4);
    node!.service.snapshot = () => new Promise(() => undefined);
    await rejects(client.snapshot({ timeoutMs: 100 }), 'TIMEOUT');
    const stop = new AbortController();
    const cancelled = rejects(client.snapshot({ signal: stop.signal }), 'CANCELLED');
    stop.abort();
    await cancelled;
  });
});

test('asks again when a node hands out a snapshot from before the call', async () => {
  await withCluster(1, async ([node], _store, openClient) => {
    const client = await openClient();
    const revision = 20;
    node!.service.readBarrier = async () => revision;
    const revisions = [revision - 1, revision];
    node!.service.snapshot = async () => ({ ...chunksOf(1, () => undefined), revision: revisions.shift()! });
    assert.is((await client.snapshot()).revision, revision);
  });
});

test('releases a snapshot when the client stops reading it', async () => {
  await withCluster(1, async ([node], _store, openClient) => {
    const client = await openClient();
    let released = false;
    async function* chunks(): AsyncGenerator<Uint8Array> {
      try {
        for (let i = 0; i < 1_000; i++) yield new Uint8Array(CHUNK);
      } finally {
        released = true;
      }
    }
    const all = { sizeBytes: 1_000 * CHUNK, chunks: chunks() };
    node!.service.snapshot = async () => ({ revision: 9, ...all, withTrailer: () => all });
    const { chunks: coming } = await client.snapshot();
    for await (const chunk of coming) {
      assert.ok(chunk.length > 0);
      break;
    }
    await until(() => released);
    assert.is(await client.get('a'), undefined, 'the connection goes on');
  });
});

test.run();
