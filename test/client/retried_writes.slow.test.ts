/** Sends a steady stream of puts, none awaited, while the leader changes. They must commit in call order. */
import * as assert from 'uvu/assert';
import { startTestCluster, type TestCluster } from '../../src/index.ts';
import { test } from '../support/suite.ts';
import { sleep, until } from '../support/waiting.ts';

/** Each returns what undoes it. */
const FAULTS: Record<string, (cluster: TestCluster, leader: number) => Promise<() => unknown>> = {
  async 'is killed'(cluster, leader) {
    await cluster.stop(leader);
    return () => cluster.restart(leader);
  },
  async 'is cut off'(cluster, leader) {
    cluster.partition([leader]);
    return () => cluster.heal();
  },
};

for (const [name, fault] of Object.entries(FAULTS))
  test(`keeps the order of puts in flight when the leader ${name}`, async () => {
    await using cluster = await startTestCluster({ nodes: 3 });
    const store = await cluster.connect({ timeoutMs: 60_000 });
    const puts: Promise<{ revision: number }>[] = [];
    let [answered, isRunning] = [0, true];
    const sending = (async () => {
      for (; isRunning; await sleep(1))
        puts.push(store.put(`key ${puts.length % 7}`, '').finally(() => answered++));
    })();
    const progress = (count: number) => until(() => answered >= count, 'the puts are answered', 60_000);
    for (let round = 0; round < 2; round++) {
      await progress(puts.length + 20);
      const undo = await fault(cluster, await cluster.leader({ timeoutMs: 60_000 }));
      await progress(puts.length + 20);
      await undo();
    }
    isRunning = false;
    await sending;
    const revisions = (await Promise.all(puts)).map(({ revision }) => revision);
    assert.is(revisions.filter((revision, at) => at > 0 && revision <= revisions[at - 1]!).length, 0);
  });

test.run();
