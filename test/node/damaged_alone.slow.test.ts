/**
 * Tests a single-node cluster with damaged data. It has no peer to repair from, so it must not log commands
 * that it cannot apply.
 */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { NodeLifecycle } from '../../src/api/probes/node_lifecycle.ts';
import { probePage } from '../../src/api/probes/probe_pages.ts';
import { open } from '../../src/embedded/open.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, health } from './cluster_lab.ts';

const MIB = 1024 * 1024;
const textOf = (i: number): string => `<value ${i}>`.padEnd(2_000, '.');

for (const durability of ['os', 'fsync'] as const) {
  test(`rejects a write that hits corruption and keeps running, also after a reopen (${durability})`, async () => {
    const path = temporaryDirectory();
    // A plain write meets a damaged value only if that lies beside its key.
    const config = {
      storage: { minSeparatedBytes: 1_000_000, durability, memtableSizeBytes: MIB, blockCacheBytes: 0 },
    } as const;
    const first = await open({ path, config });
    for (let i = 0; i < 1_500; i += 50)
      await first.batch(
        Array.from({ length: 50 }, (_, at) => ({ type: 'put', key: `k${i + at}`, value: textOf(i + at) })),
      );
    await first.close();
    const tables = join(path, 'tree/tables');
    let damaged = 0;
    for (const name of readdirSync(tables)) {
      const bytes = readFileSync(join(tables, name));
      const at = bytes.indexOf('<value 7>');
      if (at < 0) continue;
      bytes[at] = bytes[at]! ^ 1;
      writeFileSync(join(tables, name), bytes);
      damaged++;
    }
    assert.is(damaged, 1);
    for (let life = 0; life < 2; life++) {
      const store = await open({ path, config });
      assert.is(await codeOf(store.get('k7')), 'CORRUPT');
      assert.is(await codeOf(store.put('k7', 'new')), 'CORRUPT');
      assert.is(
        await codeOf(
          store.batch([
            { type: 'put', key: 'x', value: 'y' },
            { type: 'delete', key: 'k7' },
          ]),
        ),
        'CORRUPT',
      );
      assert.is(await store.get('x'), undefined, 'nothing of the refused batch is there');
      assert.is(await codeOf(store.put('k1400', `life ${life}`)), 'fine');
      assert.is(String(Buffer.from((await store.get('k1400'))!)), `life ${life}`);
      await store.close();
    }
  });
}

test('names no peer for its repair, and is healthy again once a reclaim has removed the damaged file', async () => {
  await using lab = await ClusterLab.start(1);
  for (let i = 0; i < 60; i++) await lab.node(1).store.put(`k${i}`, textOf(i).repeat(20));
  await lab.stopNode(1);
  const disk = lab.disks.get(1)!;
  for (const name of await disk.list('node-1/tree/tables')) {
    const path = `node-1/tree/tables/${name}`;
    const at = Buffer.from(await disk.readFile(path)).indexOf('<value 20>');
    if (at < 0) continue;
    const file = await disk.open(path, 'open');
    await file.write([Buffer.from('?')], at);
    await file.close();
  }
  const node = await lab.startNode(1);
  await lab.leader();
  const { store } = node;
  assert.is(await codeOf(store.get('k20')), 'CORRUPT');
  const page = await probePage(NodeLifecycle.of(node.node.service), '/readyz', new URLSearchParams());
  assert.match(page!.body, 'this node has no peer to repair it from');
  await store.put('k19', 'anew');
  assert.is((await store.maintenance.reclaim()).complete, false, 'a live value is still damaged');
  assert.is(health(node), 'CORRUPT');
  for (let i = 0; i < 59; i++) await store.put(`k${i}`, 'anew');
  assert.is((await store.maintenance.reclaim()).complete, true);
  await until(() => health(node) === 'ok', 'the node to be healthy');
  assert.is((await store.get('k59'))?.length, 40_000);
});

test('starts again when a write has found its old version in a cache, and its block is damaged', async () => {
  const path = temporaryDirectory();
  const config = { storage: { minSeparatedBytes: 1_000_000, memtableSizeBytes: MIB } };
  const first = await open({ path, config });
  await first.batch(Array.from({ length: 700 }, (_, i) => ({ type: 'put', key: `k${i}`, value: textOf(i) })));
  await first.close();
  const second = await open({ path, config });
  await second.get('k7');
  const tables = join(path, 'tree/tables');
  for (const name of readdirSync(tables)) {
    const bytes = readFileSync(join(tables, name));
    for (const at of [7, 500].map((i) => bytes.indexOf(`<value ${i}>`))) if (at >= 0) bytes[at] = 0;
    writeFileSync(join(tables, name), bytes);
  }
  await second.put('k7', 'new');
  assert.is(await codeOf(second.get('k500')), 'CORRUPT');
  await second.close();
  await using third = await open({ path, config });
  assert.is(String(Buffer.from((await third.get('k7'))!)), 'new');
});

test.run();
