/** Tests that the leader refuses a costly write before it logs it, and accepts a cheap one. */
import * as assert from 'uvu/assert';
import { restorePrefix } from '../../src/backup/restore_prefix.ts';
import type { Store, TxnOperation } from '../../src/client/types/store_types.ts';
import type { Command } from '../../src/kv/model/command.ts';
import { collection } from '../../src/layers/collections.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { put, range, txn } from '../kv/commands.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';
import { startSingleNode } from './single_node.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const BUDGET = { maxVisitedKeys: 4_000, maxReadBytes: 4 * MIB };
const SEPARATING = {
  limits: { maxValueBytes: 256 * KIB, maxCommandBytes: MIB, maxDeleteRangeKeys: 1_000, ...BUDGET },
  storage: { memtableSizeBytes: 16 * MIB },
};
const CONFIG = { ...SEPARATING, storage: { ...SEPARATING.storage, minSeparatedBytes: 16 * MIB } };
const LARGE = new Uint8Array(256 * KIB).map((_, at) => (at * at) >>> 7);
const MARK = { type: 'put', key: 'mark', value: 'x' } as const;

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const keyOf = (prefix: string, n: number): string => `${prefix}${String(n).padStart(5, '0')}`;
const puts = (prefix: string, count: number) =>
  times(count, (n) => ({ type: 'put' as const, key: keyOf(prefix, n), value: 'v' }));

interface Subject {
  /** In a cluster, the store of a follower. */
  readonly store: Store;
  readonly leader: KvorumNode;
  readonly separates: boolean;
  /** Moves the leader's data into its tables, if the test is about tables. */
  settle(): Promise<void>;
}

function flush({ parts }: KvorumNode): Promise<void> {
  const { engine, applier } = parts.replication;
  return engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
}

/** The election timeout is long, so that costly work causes no election. Node 1 campaigns at once. */
async function startCluster(config: typeof SEPARATING = CONFIG): Promise<ClusterLab> {
  const lab = ClusterLab.create(3, { ...config, raft: { electionTicks: 1_000 } }, 1);
  const nodes = await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
  await until(() => nodes.every(({ node }) => node.parts.checks.start.passed), 'the start checks');
  lab.node(1).node.parts.replication.raft.campaign();
  return lab;
}

/** Runs a test on a single node and in a cluster, with the data in memtables and in both kinds of tables. */
function everywhere(title: string, work: (subject: Subject) => Promise<void>): void {
  for (const place of ['memtables', 'tables', 'value tables']) {
    const separates = place === 'value tables';
    const config = separates ? SEPARATING : CONFIG;
    const run = (store: Store, leader: KvorumNode) =>
      work({
        store,
        leader,
        separates,
        settle: async () => (place === 'memtables' ? undefined : flush(leader)),
      });
    test(`${title} (single node, ${place})`, async () => {
      const { store, node } = await startSingleNode(new MemoryDisk(), config, 'io');
      await run(store, node).finally(() => store.close());
    });
    test(`${title} (cluster, ${place})`, async () => {
      const lab = await startCluster(config);
      const leader = await lab.leader();
      await run(lab.follower(leader).store, leader.node).finally(() => lab.stop());
    });
  }
}

async function bury(store: Store, prefix: string, thousands: number): Promise<number> {
  let revision = 0;
  for (let group = 0; group < thousands; group++) {
    await store.batch(puts(`${prefix}${group}/`, 1_000));
    ({ revision } = await store.deleteRange({ prefix: `${prefix}${group}/` }));
  }
  return revision;
}

everywhere(
  'refuses costly transactions without logging them',
  async ({ store, leader, separates, settle }) => {
    const { revision: empty } = await store.put('a', '');
    await store.batch(puts('k/', 900));
    const buried = await bury(store, 'd/', 1);
    const { revision: first } = await store.put('history', '');
    for (let n = 0; n < 8; n++) await store.put('history', LARGE);
    await store.put('large', LARGE);
    await settle();
    const costly: Record<string, TxnOperation[]> = {
      'keys that did not exist yet': times(500, () => ({ type: 'range', prefix: 'k/', revision: empty })),
      'deleted keys': times(9, (n) => ({ type: 'range', prefix: 'd/', limit: 1 + n, revision: buried })),
      'newer versions': times(9, () => ({ type: 'range', prefix: 'history', revision: first })),
      'values that are not returned': times(50, () => ({ type: 'range', prefix: 'large', keysOnly: true })),
      'old revisions of one key': times(50, (n) => ({
        type: 'get',
        key: 'history',
        revision: first + 1 + (n % 8),
      })),
      'overlapping deletes': times(500, () => ({ type: 'deleteRange', prefix: 'k/' })),
      'its own puts': [
        ...puts('own/', 200),
        ...times(200, () => ({ type: 'range' as const, prefix: 'own/', limit: 1, revision: empty })),
      ],
    };
    // Passing a separated value costs nothing, but reading it does.
    if (separates) {
      delete costly['newer versions'];
      delete costly['values that are not returned'];
      costly['values of ranges'] = times(50, () => ({ type: 'range', prefix: 'large', limit: 1 }));
    }
    const { raft } = leader.parts.replication;
    const { lastIndex } = raft;
    for (const [kind, operations] of Object.entries(costly)) {
      for (const body of [
        { then: [...operations, MARK] },
        { then: [MARK], else: [{ type: 'txn' as const, then: operations }] },
      ]) {
        assert.is(await codeOf(store.txn(body)), 'REQUEST_TOO_LARGE', kind);
        assert.is(raft.lastIndex, lastIndex, kind);
      }
    }
    const error = await rejects(store.txn({ then: costly['deleted keys']! }), 'REQUEST_TOO_LARGE');
    assert.match(error.message, 'limits.maxVisitedKeys');
  },
);

everywhere('charges a transaction for the writes that are still in flight', async ({ store }) => {
  const { revision } = await store.put('a', '');
  const then = times(500, () => ({ type: 'range' as const, prefix: 'k/', revision }));
  const codes = await Promise.all([store.batch(puts('k/', 900)), store.txn({ then })].map(codeOf));
  assert.equal(codes, ['fine', 'REQUEST_TOO_LARGE']);
});

everywhere('accepts transactions that read little of much data', async ({ store, settle }) => {
  await store.batch(puts('k/', 9_000));
  await bury(store, 'd/', 9);
  await store.put('d/z', 'head');
  await store.batch(puts('near/', 3));
  await store.put('near0large', LARGE);
  await settle();
  const entriesOf = async (operation: TxnOperation, count = 1): Promise<number[]> =>
    (await store.txn({ then: times(count, () => operation) })).results.map((result) =>
      result.type === 'range' ? result.entries.length : -1,
    );
  assert.equal(await entriesOf({ type: 'range', prefix: 'k/', limit: 2 }), [2]);
  assert.equal(await entriesOf({ type: 'range', prefix: 'd/', limit: 1 }), [1], 'behind deleted keys');
  assert.equal(await entriesOf({ type: 'range', prefix: 'near/' }, 50), new Array(50).fill(3));
  const compare = times(6, () => ({ prefix: 'k/', createRevision: 0 }));
  assert.is((await store.txn({ compare, then: [] })).succeeded, false);
});

everywhere('accepts a comparison that fails at the first of many large values', async ({ store, settle }) => {
  for (let n = 0; n < 20; n++) await store.put(keyOf('large/', n), LARGE);
  await settle();
  const { succeeded } = await store.txn({ compare: [{ prefix: 'large/', exists: false }], then: [MARK] });
  assert.is(succeeded, false);
});

everywhere('accepts ranges between a large value and a smaller one', async ({ store, settle }) => {
  await store.put('a', LARGE);
  await store.put('c', LARGE.subarray(0, 40 * KIB));
  await store.put('e', LARGE);
  await settle();
  for (const prefix of ['b/', 'd/']) {
    const { results } = await store.txn({ then: times(40, () => ({ type: 'range' as const, prefix })) });
    assert.is(results.length, 40);
  }
});

everywhere('accepts writes that only replace, however much they replace', async ({ store, settle }) => {
  for (const prefix of ['batch/', 'range/'])
    for (let n = 0; n < 20; n++) await store.put(keyOf(prefix, n), LARGE);
  // Runs of nine deleted keys are too short to be remembered.
  const sparse = puts('sparse/', 9_000);
  await store.batch(sparse);
  await store.batch(sparse.filter((_, n) => n % 10 > 0).map(({ key }) => ({ type: 'delete', key })));
  await settle();
  await rejects(store.txn({ then: [{ type: 'range', prefix: 'sparse/' }] }), 'REQUEST_TOO_LARGE');
  await store.batch(puts('batch/', 20));
  const { results } = await store.txn({ then: [{ type: 'deleteRange', prefix: 'range/' }, MARK] });
  assert.equal(results[0], { type: 'delete', deleted: 20 });
  assert.is((await store.deleteRange({ prefix: 'sparse/' })).deleted, 900);
});

everywhere(
  'gives a get in a transaction its entry, or refuses the transaction',
  async ({ store, settle }) => {
    for (let n = 0; n < 5; n++) await store.put(`job/${n}`, LARGE);
    await settle();
    const gets = (count: number) => times(count, (n) => ({ type: 'get' as const, key: `job/${n}` }));
    await rejects(store.txn({ then: [...gets(5), MARK] }), 'REQUEST_TOO_LARGE');
    await rejects(store.txn({ then: [MARK, { type: 'txn', then: gets(5) }] }), 'REQUEST_TOO_LARGE');
    const afterDeletes = [
      ...times(3, (n) => ({ type: 'delete' as const, key: `job/${n + 2}`, prevKv: true })),
    ];
    await rejects(store.txn({ then: [...afterDeletes, ...gets(1)] }), 'REQUEST_TOO_LARGE');
    assert.is(await store.get('mark'), undefined);
    const { results } = await store.txn({ then: gets(3) });
    assert.equal(
      results.map((result) => result.type === 'get' && result.entry?.value.length),
      new Array(3).fill(LARGE.length),
    );
  },
);

everywhere('repeats the result of a write that has become too costly', async ({ store, leader, settle }) => {
  const send = (command: Command) => Promise.resolve(leader.service.write(encodeCommand(command)));
  const opened = await send({ type: 'openSession' });
  assert.is(opened.type, 'session');
  const session = opened.type === 'session' ? opened.session : 0;
  const reads = times(100, () => range('k/', 'k0', { countOnly: true }));
  const attempt = (sequence: number) =>
    send(txn([...reads, put('mark', '')], [], [], { session, sequence, acknowledgedBelow: 1 }));
  const first = await attempt(1);
  assert.is(first.type, 'txn');
  await store.batch(puts('k/', 900));
  await settle();
  assert.equal(await attempt(1), first);
  await rejects(attempt(2), 'REQUEST_TOO_LARGE');
});

test('applies a logged entry as its release did, although a new request would be refused', async () => {
  const disk = new MemoryDisk();
  const { store, node } = await startSingleNode(disk, CONFIG, 'io');
  const { revision } = await store.put('large', LARGE);
  await store.batch(puts('k/', 900));
  const gets = times(5, () => range('large', undefined, { limit: 1 }));
  const past = times(500, () => range('k/', 'k0', { revision }));
  const { readyLoop, deadline } = node.parts.replication;
  const result = await readyLoop.propose(encodeCommand(txn([...gets, ...past, put('mark', '')])), deadline());
  assert.equal(
    result.type === 'txn' && result.results.slice(0, 5).map((one) => one.type === 'range' && one.more),
    [false, false, false, true, true],
  );
  await store.close();
  const { store: reopened } = await startSingleNode(disk, CONFIG, 'io');
  assert.is((await reopened.getEntry('mark'))?.modRevision, result.revision);
  await reopened.close();
});

test('reads a large value from its table once, however often a transaction names it', async () => {
  const disk = new MemoryDisk();
  const first = await startSingleNode(disk, CONFIG, 'io');
  await first.store.put('large', LARGE);
  await flush(first.node);
  await first.store.close();
  const { store, node } = await startSingleNode(disk, CONFIG, 'io');
  const { engine, readyLoop, deadline } = node.parts.replication;
  const blockReads = (): number => engine.stats().tree.metrics!['block_cache_misses']!;
  const before = blockReads();
  const gets = times(200, () => range('large', undefined, { keysOnly: true }));
  assert.is((await readyLoop.propose(encodeCommand(txn(gets)), deadline())).type, 'txn');
  assert.is(blockReads() - before, 1);
  await store.close();
});

everywhere('backfills an index of large records within the budget', async ({ store, settle }) => {
  const padding = Buffer.from(LARGE.subarray(0, 150 * KIB)).toString('base64');
  const plain = collection(store, 'files');
  for (let id = 0; id < 40; id++) await plain.put(id, { owner: `o${id}`, padding });
  await settle();
  await store.put('a', 'the newest flushed memtable still serves reads');
  await settle();
  const indexed = collection(store, 'files', { indexes: { owner: {} } });
  await indexed.ready();
  assert.is((await indexed.findOne('owner', 'o39'))?.id, 39);
});

everywhere('restores a prefix over large values within the budget', async ({ store, settle }) => {
  const { revision } = await store.batch(puts('app/', 40));
  for (let n = 0; n < 40; n++) await store.put(keyOf('app/', n), LARGE);
  await settle();
  await store.put('a', 'the newest flushed memtable still serves reads');
  await settle();
  const past = () => store.scan({ prefix: 'app/', revision });
  const result = await restorePrefix({
    store,
    clock: testPorts.clock,
    prefix: 'app/',
    mode: 'replace',
    past,
  });
  assert.is(result.restored, 40);
});

test.run();
