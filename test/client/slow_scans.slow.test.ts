/** Runs every kind of scan with a slow consumer, in a simulated cluster that keeps very little history. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvorumLevel } from '../../src/layers/adapters/level.ts';
import { collection } from '../../src/layers/collections.ts';
import { World } from '../../src/sim/world.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

/** More than three pages, because a scan reads one ahead. */
const KEYS = Array.from({ length: 3_100 }, (_, at) => String(1e4 + at));
const MINUTE_MS = 60_000;

interface Lab {
  readonly world: World;
  readonly store: Store;
  /** Lets time pass, with enough writes to compact every revision before. */
  pass(forMs: number): Promise<void>;
  compactRevision(): number;
}

async function inCluster(nodes: number, body: (lab: Lab) => Promise<void>): Promise<void> {
  const config = {
    node: { historyRevisions: 2 },
    raft: { tickMs: 200 },
    storage: { memtableSizeBytes: 8 << 20 },
  };
  const world = new World({ seed: 1, nodes, config });
  await world.run(
    async () => {
      await world.start();
      const { store } = world.client('application', { timeoutMs: MINUTE_MS });
      const pass = async (forMs: number): Promise<void> => {
        for (const endMs = world.nowMs + forMs; world.nowMs < endMs; await world.sleep(2_500))
          await store.put('other', 'value');
      };
      const compactRevision = () => world.leader()!.node!.parts.storage.stateMachine.compactRevision;
      await body({ world, store, pass, compactRevision });
    },
    { maxEvents: 10_000_000 },
  );
}

async function fill(store: Store): Promise<number> {
  return (await store.batch(KEYS.map((key) => ({ type: 'put', key: `k/${key}`, value: '' })))).revision;
}

async function countSlowly(items: AsyncIterable<unknown>, { pass }: Lab, pauseMs: number): Promise<number> {
  let count = 0;
  for await (const _ of items) if (++count <= 2) await pass(pauseMs);
  return count;
}

/** Each fills the store, and returns how many entries its slow consumer got. */
const SCANS: Record<string, (lab: Lab) => Promise<number>> = {
  async 'a scan'(lab) {
    await fill(lab.store);
    return countSlowly(lab.store.scan({ prefix: 'k/', reverse: true }), lab, 9 * MINUTE_MS);
  },
  async 'a scan in a transaction'(lab) {
    await fill(lab.store);
    const options = { maxAttempts: 1, timeoutMs: 10 * MINUTE_MS };
    return lab.store.transaction((tx) => countSlowly(tx.scan({ prefix: 'k/' }), lab, MINUTE_MS), options);
  },
  async "a collection's scan"(lab) {
    const records = collection<number>(lab.store, 'records');
    await records.putMany(KEYS.map((id) => ({ id, value: 1 })));
    return countSlowly(records.scan(), lab, MINUTE_MS);
  },
  async "Level's iterator"(lab) {
    const db = new KvorumLevel(lab.store);
    await db.batch(KEYS.map((key) => ({ type: 'put', key, value: '' })));
    return countSlowly(db.iterator(), lab, MINUTE_MS);
  },
  async 'the state of a watch'(lab) {
    await fill(lab.store);
    let count = 0;
    for await (const update of lab.store.watchRevisions({ prefix: 'k/', withState: true })) {
      if (update.type !== 'state') continue;
      if (count === 0) await lab.pass(MINUTE_MS);
      count += update.entries.length;
      if (!update.more) break;
    }
    return count;
  },
};

for (const [name, scan] of Object.entries(SCANS))
  test(`keeps the revision of ${name} for a slow consumer, and not after it`, () =>
    inCluster(1, async (lab) => {
      assert.is(await scan(lab), KEYS.length);
      const { revision } = await lab.store.put('other', 'value');
      await lab.pass(MINUTE_MS);
      assert.ok(lab.compactRevision() > revision);
    }));

test('gives up the revision of an iterator that nobody has advanced for ten minutes', () =>
  inCluster(1, async (lab) => {
    const revision = await fill(lab.store);
    const abandoned = lab.store.scan({ prefix: 'k/' })[Symbol.asyncIterator]();
    await abandoned.next();
    await lab.pass(11 * MINUTE_MS);
    assert.ok(lab.compactRevision() > revision);
    assert.is(await codeOf(countSlowly({ [Symbol.asyncIterator]: () => abandoned }, lab, 0)), 'COMPACTED');
  }));

test('keeps the revision of a later scan when a manual compaction ends an earlier one', () =>
  inCluster(1, async (lab) => {
    await fill(lab.store);
    await lab.store.scan({ prefix: 'k/' })[Symbol.asyncIterator]().next();
    await lab.store.maintenance.compact((await lab.store.put('other', 'value')).revision);
    assert.is(await countSlowly(lab.store.scan({ prefix: 'k/' }), lab, MINUTE_MS), KEYS.length);
  }));

test('keeps the revision of a scan that a follower serves, and not after it', () =>
  inCluster(3, async (lab) => {
    const { world } = lab;
    const revision = await fill(lab.store);
    await world.sleep(1_000);
    const { service } = world.running().find((node) => node !== world.leader())!.node!;
    const range = { start: Buffer.from('\u0001k/'), end: Buffer.from('\u0001k0'), reverse: false };
    const page = {
      ...range,
      level: 'eventual',
      minRevision: 0,
      limit: 1,
      maxBytes: 1,
      keysOnly: true,
    } as const;
    await service.scan({ ...page, revision: 0 });
    for (let pages = 0; pages < 4; pages++) {
      await lab.pass(20_000);
      await service.scan({ ...page, revision });
    }
    await lab.pass(MINUTE_MS);
    assert.ok(lab.compactRevision() > revision);
  }));

test.run();
