/**
 * Tests the guarantees of the three read levels on a healthy cluster, a lagging follower and a partitioned
 * node.
 */

import * as assert from 'uvu/assert';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

test('a linearizable read through any node sees every write that was acknowledged before it', async () => {
  await using lab = await ClusterLab.start(3);
  const nodes = [...lab.nodes.values()];
  for (let i = 0; i < 60; i++) {
    const writer = nodes[i % 3]!;
    const reader = nodes[(i + 1) % 3]!;
    await writer.store.put('counter', String(i));
    assert.is(text(await reader.store.get('counter')), String(i));
  }
});

test('serves only eventual reads, not linearizable or sequential ones, on a partitioned node', async () => {
  await using lab = await ClusterLab.start(3);
  const cut = lab.follower(await lab.leader());
  await putWithRetry(lab, 'x', 'old');
  await until(
    async () => text(await cut.store.get('x', { level: 'eventual' })) === 'old',
    'the follower to apply',
  );
  const others = [1, 2, 3].filter((id) => id !== cut.id);
  lab.network.partition([cut.id], others);
  await lab.node(others[0]!).store.put('x', 'new');
  await until(() => cut.node.service.status().leader === 0, 'the follower to notice');
  assert.is(await codeOf(cut.store.get('x', { level: 'sequential' })), 'NO_LEADER');
  assert.is(text(await cut.store.get('x', { level: 'eventual' })), 'old');
  const linearizable = codeOf(cut.store.get('x'));
  lab.network.heal();
  assert.is(await linearizable, 'fine');
  assert.is(text(await cut.store.get('x')), 'new');
});

test('fails a linearizable read with NO_LEADER at its deadline on a partitioned node', async () => {
  await using lab = await ClusterLab.start(3, { node: { requestTimeoutMs: 500 } });
  const cut = lab.follower(await lab.leader());
  lab.network.partition(
    [cut.id],
    [1, 2, 3].filter((id) => id !== cut.id),
  );
  await until(() => cut.node.service.status().leader === 0, 'the follower to notice');
  assert.is(await codeOf(cut.store.get('x')), 'NO_LEADER');
  assert.is(await codeOf(cut.store.put('x', '1')), 'NO_LEADER');
});

test('serves no linearizable read on a leader that has not yet noticed its partition', async () => {
  await using lab = await ClusterLab.start(3, { node: { requestTimeoutMs: 400 } });
  const old = await lab.leader();
  await old.store.put('x', 'old');
  lab.network.partition(
    [old.id],
    [1, 2, 3].filter((id) => id !== old.id),
  );
  assert.is(old.node.service.status().role, 'leader', 'it still believes in its leadership');
  const code = await codeOf(old.store.get('x'));
  assert.ok(code === 'TIMEOUT' || code === 'NO_LEADER', code);
});

test('a sequential read waits until the node has reached the revision that the reader has seen', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const follower = lab.follower(leader);
  lab.network.setLink(leader.id, follower.id, { delayMs: 60 });
  const { revision } = await leader.store.put('x', 'new');
  const request = {
    key: storedKey(Buffer.from('x')),
    level: 'sequential' as const,
    minRevision: revision,
    revision: 0,
  };
  const response = await follower.node.service.get(request);
  assert.is(text(response.record?.value), 'new');
  const far = { ...request, minRevision: revision + 1_000 };
  assert.is(await codeOf(Promise.resolve(follower.node.service.get(far, { timeoutMs: 100 }))), 'TIMEOUT');
});

test('serves reads at retained revisions and rejects compacted and future ones', async () => {
  await using lab = await ClusterLab.start(1, { node: { historyRevisions: 50 } });
  const { store, node } = await lab.leader();
  const revisions: number[] = [];
  for (let i = 0; i < 120; i++) revisions.push((await store.put('x', String(i))).revision);
  await until(() => node.service.status().compactRevision > 0, 'history to be compacted');
  const { compactRevision, revision } = node.service.status();
  assert.ok(revision - compactRevision >= 50, 'as many revisions as were asked for are kept');
  const at = revisions.findIndex((candidate) => candidate >= compactRevision);
  assert.is(text(await store.get('x', { revision: revisions[at]! })), String(at));
  assert.is(await codeOf(store.get('x', { revision: compactRevision - 1 })), 'COMPACTED');
  assert.is(await codeOf(store.get('x', { revision: revision + 1 })), 'FUTURE_REVISION');
});

test('scans at one revision while keys change between pages, and holds back compaction', async () => {
  await using lab = await ClusterLab.start(3, { node: { historyRevisions: 100 } });
  const { store } = await lab.leader();
  const keys = Array.from({ length: 2_500 }, (_, i) => `k${String(i).padStart(5, '0')}`);
  for (let i = 0; i < keys.length; i += 500) {
    await store.batch(keys.slice(i, i + 500).map((key) => ({ type: 'put', key, value: 'first' })));
  }
  let seen = 0;
  for await (const { key, value } of store.scan({ prefix: 'k' })) {
    assert.is(text(key), keys[seen]);
    assert.is(text(value), 'first');
    if (seen % 500 === 0) {
      for (let i = 0; i < 60; i++) await store.put(keys[(seen + 700 + i) % keys.length]!, 'second');
    }
    seen++;
  }
  assert.is(seen, keys.length);
});

test.run();
