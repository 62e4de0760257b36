/** Tests that the snapshots which clients download are bounded, and end when their clients leave. */
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { leavingOn } from '../../src/api/lazy_signal.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

const BUDGET_MIB = 64;
const DOWNLOADS = BUDGET_MIB / 2;

test('lets further downloads wait until one ends, its client leaves, or they time out', async () => {
  const config = { storage: { memoryBytes: BUDGET_MIB * 2 ** 20 } };
  const { node, store } = await startSingleNode(new MemoryDisk(), config);
  await store.put('key', 'value');
  const start = (timeoutMs = 60_000) => {
    const client = new AbortController();
    const stream = node.service.snapshot({ timeoutMs, onLeaving: leavingOn(client.signal) });
    return { stream, leave: () => client.abort() };
  };
  const running = Array.from({ length: DOWNLOADS }, () => start());
  const [first, second] = await Promise.all(running.map(({ stream }) => stream));
  const [impatient, leaving, afterEnd, afterLeaving] = [start(20), start(), start(), start()];
  assert.is(await codeOf(impatient.stream), 'OVERLOADED');
  leaving.leave();
  assert.is(await codeOf(leaving.stream), 'CANCELLED');
  const whole = await buffer((await node.service.snapshot()).chunks);

  assert.equal(await buffer(first!.chunks), whole);
  await afterEnd.stream;
  running[1]!.leave();
  assert.equal(await buffer((await afterLeaving.stream).chunks), whole);
  assert.is(await codeOf(buffer(second!.chunks)), 'UNAVAILABLE');

  for (const { leave } of [...running, afterEnd]) leave();
  assert.is(node.parts.replication.snapshots.chunkMemory.heldBytes, 0);
  await store.close();
});

test.run();
