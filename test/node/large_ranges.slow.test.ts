/**
 * Tests transactions that exceed the limits on data scanned, deleted, returned or written. Every node rejects
 * them with the same message, before and after a restart.
 */

import * as assert from 'uvu/assert';
import type { TxnRequest } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';
import { assertSameState } from './state_dump.ts';

useVirtualTime();

const KEYS = 300;
const KIB = 1024;

/** Sends the oversized requests and returns the error for each. */
async function collectRejections({ store }: LabNode): Promise<string[]> {
  const asked: TxnRequest<string>[] = [
    { then: [{ type: 'deleteRange', prefix: 'k' }] },
    { compare: [{ prefix: 'k', version: 1 }], then: [{ type: 'put', key: 'n', value: '' }] },
    { then: [{ type: 'range', prefix: 'k', limit: 1, sortTarget: 'value' }] },
    { then: Array.from({ length: 60 }, () => ({ type: 'range' as const, prefix: 'k00' })) },
    { then: [{ type: 'deleteRange', prefix: 'k00', prevKv: true }] },
    {
      then: [
        {
          type: 'txn',
          then: [
            { type: 'put', key: 'n', value: '' },
            { type: 'deleteRange', prefix: 'k' },
          ],
        },
      ],
    },
  ];
  const words: string[] = [];
  for (const request of asked) {
    words.push(
      await store.txn(request).then(
        () => 'fine',
        (error: unknown) => (error instanceof KvError ? `${error.code} ${error.message}` : String(error)),
      ),
    );
  }
  return words;
}

test('rejects an oversized range request with the same error on every node, also after restarts', async () => {
  await using lab = await ClusterLab.start(3, {
    limits: { maxDeleteRangeKeys: 200, maxCommandBytes: 64 * KIB, maxValueBytes: 16 * KIB, maxKeyBytes: KIB },
    storage: { memtableSizeBytes: 1024 * KIB },
    // Otherwise the first flush takes a revision.
    upgrade: { finish: 'manual' },
  });
  const first = await lab.leader();
  const value = 'v'.repeat(10 * KIB);
  for (let n = 0; n < KEYS; n++) await first.store.put(`k${String(n).padStart(3, '0')}`, value);
  const words = await collectRejections(first);
  assert.equal(
    words.map((one) => one.split(' ')[0]),
    words.map(() => 'REQUEST_TOO_LARGE'),
  );
  for (const node of lab.nodes.values())
    assert.equal(await collectRejections(node), words, `node ${node.id}`);
  const revision = await assertSameState(lab, [1, 2, 3]);
  assert.is(revision, KEYS + 1, 'nothing of them took effect');

  // Restart all nodes, so that they replay their logs with cold caches.
  for (const id of [1, 2, 3]) await lab.stopNode(id);
  await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
  const second = await lab.leader();
  assert.equal(await collectRejections(second), words);
  assert.is(await assertSameState(lab, [1, 2, 3]), revision);
  assert.equal((await second.node.service.clusterHash()).differing, []);

  // A request within the limits has the same effect on all nodes, including after another restart.
  const { results } = await second.store.txn({ then: [{ type: 'deleteRange', prefix: 'k0' }] });
  assert.is(results[0]?.type === 'delete' && results[0].deleted, 100);
  assert.is(await assertSameState(lab, [1, 2, 3]), revision + 1);
  const { id } = lab.follower(second);
  await lab.stopNode(id);
  await lab.startNode(id);
  await assertSameState(lab, [1, 2, 3]);
  assert.equal((await (await lab.leader()).node.service.clusterHash()).differing, []);
});

test.run();
