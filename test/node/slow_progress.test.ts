/** Tests that a node's replay and shutdown time out only when they make no progress. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const STALL_MS = 1_000;

test('finishes a replay that takes much longer than the stall limit', async () => {
  await using lab = await ClusterLab.start(1);
  for (let count = 0; count < 400; count++) await lab.node(1).store.put('key', String(count));
  lab.crash(1);
  const { node, store } = await lab.startNode(1);
  const { stateMachine } = node.parts.replication;
  const apply = stateMachine.apply.bind(stateMachine);
  stateMachine.apply = (...call) => {
    blockFor(STALL_MS / 10);
    return apply(...call);
  };
  const startMs = testPorts.clock.monotonicMs();
  await node.whenApplied(STALL_MS);
  assert.ok(testPorts.clock.monotonicMs() - startMs > 10 * STALL_MS, 'the replay was not slowed down');
  assert.is(text(await store.get('key')), '399');
});

test('ends the wait for a replay when no leader is elected', async () => {
  const lab = ClusterLab.create(3, {}, 1);
  const { node } = await lab.startNode(1);
  assert.is(await codeOf(node.whenApplied(STALL_MS)).finally(() => lab.stop()), 'NO_LEADER');
});

test('finishes a pending write when a single node stops on a slow disk', async () => {
  let isSlow = false;
  const disk = new MemoryDisk({
    delay: (operation) => (isSlow && operation === 'sync' ? sleep(2_500) : undefined),
  });
  const lab = await ClusterLab.start(1, {}, new Map([[1, disk]]));
  const { store } = lab.node(1);
  await store.put('first', 'x');
  isSlow = true;
  const written = codeOf(store.put('key', 'x')).finally(() => {
    isSlow = false;
  });
  await lab.stopNode(1);
  assert.is(await written, 'fine');
});

test.run();
