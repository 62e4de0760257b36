/**
 * Runs repairs that must delete a tree under the simulator's invariants, which must accept them when the
 * other voters have the data.
 */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { scene } from './fault_scene.ts';

const KIB = 1024;
const PLACE = { area: 'tree', file: 0.5, place: 0.3, durationMs: 50 } as const;

for (const kind of ['bitRot', 'truncation'] as const) {
  test(`a node on a tight disk repairs a ${kind} once the absent voter has caught up`, () =>
    scene(3, async ({ world, begin, told }) => {
      const [node = 0, away = 0] = [1, 2, 3].filter((id) => id !== world.leader()!.id);
      const { store } = world.client('client');
      const random = world.random.fork('values');
      await begin({ kind: 'crash', node: away, loss: 'all', durationMs: 5_500 });
      for (let i = 0; i < 24; i++) await store.put(`k/${i}`, random.bytes(32 * KIB));
      // Otherwise the node could rebuild its tree from its log.
      const { engine, log, applier, storage } = world.node(node).node!.parts.replication;
      await world.sleep(100);
      await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
      await storage.backUpState();
      await log.roll();
      await log.cut(engine.durable!.index);
      await begin({ kind: 'noSpace', node, durationMs: 60_000, freeBytes: 272 * KIB, treeShare: 0.4 });
      await world.sleep(2_500);
      await begin(
        kind === 'bitRot' ? { kind, node, ...PLACE, mask: 1, hashAfterMs: 500 } : { kind, node, ...PLACE },
      );
      const installer = () => world.node(node).node?.parts.replication.snapshots.installer;
      await world.until(() => installer()?.space.lacksCopies === true, 'the refusal', 3_000);
      await world.until(() => installer()?.installedCount === 1, 'the repair');
      assert.match(told(), kind === 'bitRot' ? 'deleting the old tables' : 'deleted a damaged tree');
    }));
}

test.run();
