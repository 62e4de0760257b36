/**
 * Holds every kind of read between two of its rounds, while a reclaim or a snapshot takes away the versions
 * that it needs. A read of the latest state must start again, and any other must be whole or fail.
 */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { USER_SPACE_START } from '../../src/kv/model/keyspace.ts';
import { collection } from '../../src/layers/collections.ts';
import type { StorageEngine } from '../../src/storage/engine/engine.ts';
import { failureIfAny } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';

useVirtualTime({ turnMs: 1 / 2 });

const KEYS = Array.from({ length: 12 }, (_, at) => `k/${String(at).padStart(2, '0')}`);
const CALL = { timeoutMs: 60_000, level: 'eventual' } as const;

interface Fixture {
  readonly store: Store;
  readonly revision: number;
  readonly lease: bigint;
}

async function lengthOf(items: AsyncIterable<unknown>): Promise<number> {
  let length = 0;
  for await (const _ of items) length++;
  return length;
}

/** Each returns how many of the keys it has seen. */
const LATEST_READS: Record<string, (fixture: Fixture) => Promise<number>> = {
  range: async ({ store }) => (await store.range({ prefix: 'k/', ...CALL })).entries.length,
  'short range': async ({ store }) =>
    (await store.range({ prefix: 'k/', limit: 100, reverse: true, ...CALL })).entries.length,
  count: ({ store }) => store.count({ prefix: 'k/', ...CALL }),
  'count with a filter': ({ store }) => store.count({ prefix: 'k/', minModRevision: 1, ...CALL }),
  'count of a collection': ({ store }) => collection(store, 'users').count({ timeoutMs: CALL.timeoutMs }),
  transaction: ({ store }) => store.transaction((tx) => tx.count({ prefix: 'k/' }), { timeoutMs: 60_000 }),
  'keys of a lease': async ({ store, lease }) =>
    (await store.leases.timeToLive(lease, { keys: true, timeoutMs: CALL.timeoutMs }))!.keys.length,
};
const FIXED_READS: typeof LATEST_READS = {
  scan: ({ store }) => lengthOf(store.scan({ prefix: 'k/', ...CALL })),
  'range at a revision': async ({ store, revision }) =>
    (await store.range({ prefix: 'k/', revision, ...CALL })).entries.length,
  async 'watch from the past'({ store, revision }) {
    let events = 0;
    for await (const event of store.watch({ prefix: 'k/', fromRevision: revision })) {
      if (event.revision > revision || ++events === KEYS.length) break;
    }
    return events;
  },
};

/** Rewrites every key in place, so that any one revision has them all. Returns the revision of the keys. */
async function writeAll(store: Store, lease: bigint, value: string): Promise<number> {
  const users = collection<string>(store, 'users');
  for (const key of KEYS) await users.put(key, value);
  // Moving the keys to another lease and back replaces the lease's index rows too.
  await store.batch(KEYS.map((key) => ({ type: 'put', key, value })));
  return (await store.batch(KEYS.map((key) => ({ type: 'put', key, value, lease })))).revision;
}

/** Holds all reads that reach the given round, until `release`. */
function holdReads({ node }: LabNode, round: number, pageRecords: number) {
  const engine: StorageEngine = node.parts.storage.engine;
  const held: (() => void)[] = [];
  let isHolding = true;
  return {
    /** Starts a read, and waits until it is held. */
    async start<T>(read: () => Promise<T>): Promise<{ result: Promise<T> }> {
      const before = held.length;
      let rounds = 0;
      const pause = async (): Promise<void> => {
        if (isHolding && ++rounds === round) await new Promise<void>((resolve) => held.push(resolve));
      };
      engine.readPace = () => ({ roundRecords: 2, pageRecords, pause });
      const result = read();
      result.catch(() => undefined);
      await until(() => held.length > before);
      return { result };
    },
    release(): void {
      isHolding = false;
      for (const resume of held) resume();
    },
  };
}

type Event = (lab: ClusterLab, reader: LabNode, overwrite: () => Promise<unknown>) => Promise<void>;

const EVENTS: Record<string, Event> = {
  async 'a reclaim'(lab, _reader, overwrite) {
    await overwrite();
    assert.ok((await (await lab.leader()).store.maintenance.reclaim()).complete);
  },
  async 'a snapshot'(lab, reader, overwrite) {
    lab.network.partition(
      [reader.id],
      [1, 2, 3].filter((id) => id !== reader.id),
    );
    await overwrite();
    await (await lab.leader()).store.maintenance.reclaim();
    lab.network.heal();
    await until(() => reader.node.parts.replication.snapshots.installedCount > 0);
  },
};

for (const [eventName, event] of Object.entries(EVENTS))
  for (const [round, pageRecords] of [
    [1, 1_000],
    [3, 1_000],
    [4, 3],
  ] as const)
    test(`reads all keys or fails when ${eventName} comes before round ${round}, with pages of ${pageRecords}`, async () => {
      await using lab = await ClusterLab.start(3);
      const leader = await lab.leader();
      const reader = lab.follower(leader);
      const { id: lease } = await leader.store.leases.grant({ ttlMs: 3_600_000 });
      await writeAll(leader.store, lease, 'first');
      const revision = await writeAll(leader.store, lease, 'second');
      // The reads must find the keys in tables, because they pin the memtables.
      await leader.store.maintenance.reclaim({ keepHistory: true });
      const reads = holdReads(reader, round, pageRecords);
      const running = [];
      for (const [name, read] of Object.entries({ ...LATEST_READS, ...FIXED_READS }))
        running.push({
          name,
          ...(await reads.start(() => read({ store: reader.store, revision, lease }))),
        });
      await event(lab, reader, () => writeAll(leader.store, lease, 'third'));
      reads.release();
      const wrong = [];
      for (const { name, result } of running) {
        const outcome = (await failureIfAny(result))?.code ?? (await result);
        const mayFail = name in FIXED_READS && outcome === 'COMPACTED';
        if (outcome !== KEYS.length && !mayFail) wrong.push(`${name}: ${outcome}`);
      }
      assert.equal(wrong, [], wrong.join(', '));
    });

test('finishes a range of the latest state although a compaction comes between all its pages', async () => {
  await using lab = await ClusterLab.start(1);
  const { store, node } = await lab.leader();
  const { revision } = await store.batch(KEYS.map((key) => ({ type: 'put', key, value: 'first' })));
  const pause = async (): Promise<void> => {
    await store.maintenance.compact((await store.put(KEYS[11]!, 'later')).revision);
  };
  node.parts.storage.engine.readPace = ({ start }) => ({
    roundRecords: 8,
    pageRecords: 2,
    pause: start[0] === USER_SPACE_START[0] ? pause : undefined,
  });
  const range = await store.range({ prefix: 'k/' });
  assert.equal([range.revision, range.entries.length], [revision, KEYS.length]);
});

test.run();
