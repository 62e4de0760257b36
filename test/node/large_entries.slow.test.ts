/**
 * Tests maximum sizes: the largest commands through replication and restart, the largest values through a
 * snapshot, and the largest delete.
 */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, WAIT_MS } from './cluster_lab.ts';
import { assertSameState } from './state_dump.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;

test('replicates a maximum-size command, keeps it in a crash and snapshots the largest values', async () => {
  await using lab = await ClusterLab.start(
    3,
    { storage: { checkpointLogBytes: 8 * MIB, logRetainBytes: 0 } },
    new Map(),
    10,
  );
  const leader = await lab.leader();
  const behind = lab.follower(leader);
  const large = new Uint8Array(8 * MIB - 64 * KIB).fill(1);
  const batch = ['a', 'b'].map((key) => ({ type: 'put', key, value: large }) as const);
  await leader.store.batch(batch, { timeoutMs: 20_000 });
  await assertSameState(lab, [...lab.nodes.keys()]);
  lab.crash(behind.id);
  await leader.store.put('largest', new Uint8Array(8 * MIB).fill(2), { timeoutMs: 20_000 });
  const disk = lab.disks.get(leader.id)!;
  const first = async (): Promise<string | undefined> => (await disk.list(`node-${leader.id}/log`))[0];
  const start = await first();
  await until(
    async () => {
      await leader.store.batch(batch, { timeoutMs: 20_000 });
      // Housekeeping truncates the log on a timer. Let one round run before the next 16 MiB.
      await sleep(100);
      return (await first()) !== start;
    },
    'the log to be cut',
    WAIT_MS,
  );
  await lab.startNode(behind.id);
  await assertSameState(lab, [...lab.nodes.keys()]);
  assert.is((await lab.node(behind.id).store.get('largest'))?.length, 8 * MIB);
});

test('applies a maximum-size range delete on every node when it exceeds the memtable size', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const count = 100_000;
  for (let i = 0; i < count; i += 10_000) {
    await leader.store.batch(
      Array.from({ length: 10_000 }, (_, n) => ({
        type: 'put',
        key: `key/${String(i + n).padStart(8, '0')}`,
        value: 'x',
      })),
      { timeoutMs: 20_000 },
    );
  }
  const { results } = await leader.store.txn(
    { then: [{ type: 'deleteRange', start: 'key/', end: 'key0' }] },
    { timeoutMs: 20_000 },
  );
  assert.equal(results, [{ type: 'delete', deleted: count }]);
  await until(
    () => new Set([...lab.nodes.values()].map(({ node }) => node.service.status().appliedIndex)).size === 1,
    'all to apply it',
    WAIT_MS,
  );
  for (const { store } of lab.nodes.values())
    for await (const { key } of store.scan({ level: 'eventual', limit: 1 })) assert.unreachable(String(key));
  lab.crash(leader.id);
  await lab.startNode(leader.id);
  await until(
    async () =>
      (await lab
        .node(leader.id)
        .store.get('key/00000001')
        .catch(() => 'not yet')) === undefined,
    'the node to replay it',
    WAIT_MS,
  );
});

test.run();
