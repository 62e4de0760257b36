/**
 * Tests nodes that restart with different settings, an empty disk, an old copy of the disk, or a truncated
 * log.
 */

import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import type { World } from '../../src/sim/world.ts';
import { parseSegmentName } from '../../src/storage/log/segments/format.ts';
import { test } from '../support/suite.ts';
import { scene } from './fault_scene.ts';

async function write(store: Store, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await store.put(`k${i}`, 'x'.repeat(8_000));
}

async function logFiles(world: World, id: number): Promise<{ name: string; bytes: number }[]> {
  const { memory } = world.disk(id);
  const names = (await memory.list(`node-${id}/log`)).filter(parseSegmentName);
  return Promise.all(
    names.map(async (name) => {
      const bytes = await memory.readFile(`node-${id}/log/${name}`);
      return { name, bytes: bytes.findLastIndex((byte) => byte !== 0) + 1 };
    }),
  );
}

test('the simulator restarts a node with changed settings, which then persist', () =>
  scene(3, async ({ world, begin }) => {
    const settings = {
      limits: { maxLeases: 7 },
      storage: { logRetainBytes: 1 },
      raft: { electionTicks: 20 },
    };
    await begin({ kind: 'newSettings', durationMs: 1_000, node: 2, settings });
    await world.until(() => world.node(2).isUp && world.node(2).lives === 2, 'node 2 is back');
    const { limits, storage, raft } = world.node(2).config;
    assert.equal([limits.maxLeases, storage.logRetainBytes, raft.electionTicks], [7, 1, 20]);
    assert.is(limits.maxKeyBytes, world.config.limits.maxKeyBytes, 'the others stay');
    await begin({ kind: 'crash', durationMs: 10, node: 2, loss: 'none' });
    await world.until(() => world.node(2).isUp && world.node(2).lives === 3, 'node 2 is back');
    assert.is(world.node(2).config.limits.maxLeases, 7);
    assert.is(world.node(1).config.limits.maxLeases, world.config.limits.maxLeases);
    assert.is(world.configs.length, 2);
  }));

test('the simulator wipes no second disk until the first wiped node is replaced', () =>
  scene(3, async ({ world, hazards, begin, told }) => {
    await write(world.client('client').store, 3);
    await begin({ kind: 'emptyDisk', durationMs: 60_000, node: 2 });
    assert.equal(await world.disk(2).memory.list(''), []);
    assert.equal(hazards.budget.forgotten, [2]);
    await begin(
      { kind: 'emptyDisk', durationMs: 10, node: 3 },
      { kind: 'oldCopy', durationMs: 10, node: 3, ageMs: 10 },
      { kind: 'lostLogEnd', durationMs: 10, node: 3, whole: true, place: 0 },
    );
    await world.sleep(50);
    assert.is(world.node(3).lives, 1);
    assert.match(told(), /1 of 3 voters may be damaged at once, and node 2 is already/);
  }));

test('the simulator rolls a disk back to its state before the last start', () =>
  scene(3, async ({ world, hazards, begin }) => {
    const { store } = world.client('client');
    await write(store, 2);
    await begin({ kind: 'oldCopy', durationMs: 60_000, node: 3, ageMs: 2_000 });
    const before = await logFiles(world, 3);
    await world.until(() => world.node(3).isUp && world.node(3).lives === 2, 'node 3 is back');
    await write(store, 5);
    await world.sleep(500);
    assert.not.equal(await logFiles(world, 3), before);
    await world.until(() => hazards.budget.isForgotten(3), 'node 3 goes back');
    await world.sleep(10);
    assert.equal(await logFiles(world, 3), before);
    assert.ok(await world.disk(3).memory.exists('node-3/node.json'));
  }));

for (const whole of [true, false]) {
  test(`the simulator makes the log lose ${whole ? 'its newest file' : 'a part of it'} after a graceful stop`, () =>
    scene(3, async ({ world, hazards, begin }) => {
      await write(world.client('client').store, 30);
      const before = (await logFiles(world, 2)).filter(({ bytes }) => bytes > 0);
      await begin({ kind: 'lostLogEnd', durationMs: 60_000, node: 2, whole, place: 0.5 });
      assert.ok(hazards.budget.isForgotten(2));
      await world.until(() => !world.node(2).isUp, 'the node to stop');
      await world.sleep(100);
      const after = (await logFiles(world, 2)).filter(({ bytes }) => bytes > 0);
      assert.is(after.length, before.length - (whole ? 1 : 0));
      if (!whole) assert.ok(after.at(-1)!.bytes < before.at(-1)!.bytes);
    }));
}

test('simulates another program that fills the disk and frees the space in steps', () =>
  scene(1, async ({ world, begin }) => {
    const { store } = world.client('client');
    const { memory } = world.disk(1);
    const put = (): Promise<string> =>
      store.put('a', 'x'.repeat(50_000), { timeoutMs: 300 }).then(
        () => 'ok',
        (error: unknown) => (error as KvError).code,
      );
    const room = { kind: 'spaceTaken', durationMs: 2_000, node: 1, copyOnWrite: false } as const;
    // Wait for the background disk activity of the start, which would take the bytes that are left.
    await world.sleep(2_000);
    await begin({ ...room, operations: 0, leftBytes: 10, backBytes: 20 });
    assert.is(memory.freeBytes(), 10);
    assert.is(await put(), 'NO_SPACE');
    await world.sleep(2_000);
    assert.is(memory.freeBytes(), Number.POSITIVE_INFINITY);
    await world.sleep(2_000);
    assert.is(await put(), 'ok');
    // Wait for the background disk activity that follows the return of free space.
    await world.sleep(10_000);
    await begin({ ...room, operations: 1, leftBytes: 0, backBytes: 0 });
    assert.is(memory.freeBytes(), Number.POSITIVE_INFINITY, 'nobody has written yet');
    await put();
    assert.is(memory.freeBytes(), 0);
    await world.sleep(3_500);
    assert.is(await put(), 'ok');
    assert.is(world.node(1).lives, 1);
  }));

test.run();
