/**
 * Regression tests for a follower that answers clients but applies no writes. Its watches stayed silent for
 * ever, as did a snapshot, and a comparison of hashes waited for it until the caller had given up.
 */
import * as assert from 'uvu/assert';
import { type SimNode, World } from '../../../src/sim.ts';
import { test } from '../../support/suite.ts';

async function withFollower(work: (world: World, follower: SimNode) => Promise<void>): Promise<void> {
  const world = new World({ seed: 8, nodes: 3 });
  try {
    await world.run(async () => {
      await world.start();
      await work(world, world.running().find((node) => node !== world.leader())!);
    });
  } finally {
    world.close();
  }
}

const FAULTS: Record<string, (world: World, node: SimNode) => void> = {
  'is cut off': (world, { id }) => world.partition([id], [1, 2, 3]),
  'has a hung disk': (_world, { disk }) => disk.setStuck(true),
  'has a full disk': (_world, { disk }) => disk.memory.takeSpace(),
};

for (const [name, inject] of Object.entries(FAULTS))
  test(`a watch continues on another node when its own ${name}`, () =>
    withFollower(async (world, follower) => {
      const { store } = world.client('watcher');
      const first = await store.put('key', 'first');
      await world.sleep(500);
      const seen = [1, 2, 3].map(async () => {
        const revisions: number[] = [];
        for await (const { revision } of store.watch({ key: 'key', fromRevision: first.revision }))
          if (revisions.push(revision) === 2) break;
        return revisions;
      });
      await world.until(() => follower.node!.parts.watches.count > 0, 'a watch on the follower');
      inject(world, follower);
      const second = await store.put('key', new Uint8Array(100_000));
      const outcome = await Promise.race([Promise.all(seen), world.sleep(10_000)]);
      assert.equal(outcome, new Array(3).fill([first.revision, second.revision]));
    }));

test('a comparison of hashes names a member that does not answer', () =>
  withFollower(async (world, follower) => {
    await world.sleep(500);
    world.pause(follower.id);
    const { store } = world.client('operator');
    await store.put('key', 'value');
    const { members } = await store.maintenance.hash({ timeoutMs: 2_000 });
    assert.equal(
      members.flatMap(({ id, hash }) => (hash === undefined ? id : [])),
      [follower.id],
    );
  }));

for (const name of ['has a hung disk', 'has a full disk'])
  test(`a snapshot comes from another node when the leader ${name}`, () =>
    withFollower(async (world) => {
      const { store } = world.client('operator');
      const { revision } = await store.put('key', 'value');
      await world.sleep(500);
      FAULTS[name]!(world, world.leader()!);
      assert.is((await store.snapshot({ timeoutMs: 60_000 })).revision, revision);
    }));

test.run();
