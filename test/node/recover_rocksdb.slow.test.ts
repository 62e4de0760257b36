/** Tests the recovery of a lost majority from a member that keeps its data in RocksDB. */
// needs: level-rocksdb
import { cpSync, readdirSync, rmSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect, open } from '../../src/index.ts';
import { filesOf } from '../releases/kept_files.ts';
import { loadOrSkip } from '../storage/rocksdb/rocksdb_lab.ts';
import { killAll, kvorum, servedCluster } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const KEYS = 200;
const MIB = 2 ** 20;
const valueAt = (at: number): Buffer => Buffer.alloc(40_000, at);

test.after(killAll);

if (await loadOrSkip())
  test('keeps every acknowledged write of a killed member, and refuses one that lost its tree', async () => {
    const cluster = await servedCluster(2);
    const sizes = { memtableSizeBytes: MIB, segmentSizeBytes: MIB, logRetainBytes: 0 };
    const config = { storage: { tree: 'rocksdb', ...sizes } };
    await cluster.startAll(() => ({ config, args: ['--etcd-listen', 'none'] }));
    const client = await connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
    for (let at = 0; at < KEYS; at++) await client.put(`k${at}`, valueAt(at));
    await Promise.all([1, 2].map((id) => cluster.stop(id, 'SIGKILL')));
    await client.close();

    const { data } = cluster.member(1);
    assert.ok(readdirSync(`${data}/tree`).includes('rocksdb-1'));
    const damaged = `${data}-damaged`;
    cpSync(data, damaged, { recursive: true, filter: (path) => !path.endsWith('.sock') });
    rmSync(`${damaged}/tree/rocksdb-1`, { recursive: true });
    const oldTree = JSON.stringify(filesOf(`${data}/tree`));

    const { status, stderr } = await kvorum(['recover', data, '--yes']);
    assert.is(status, 0, stderr);
    assert.ok(JSON.stringify(filesOf(`${data}/tree.before-recovery-1`)) === oldTree);
    await using store = await open({ path: data });
    for (let at = 0; at < KEYS; at++) assert.ok(valueAt(at).equals((await store.get(`k${at}`))!), `k${at}`);

    assert.match((await kvorum(['recover', damaged, '--yes'])).stderr, 'CORRUPT');
    assert.not.match(readdirSync(damaged).join(), 'before-recovery');
  });

test.run();
