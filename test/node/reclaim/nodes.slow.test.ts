/** Tests what a reclaim leaves in the files of one node and of three, also after faults. */
import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import type { WriteCommand } from '../../../src/kv/model/command.ts';
import { storedKey } from '../../../src/kv/model/keyspace.ts';
import type { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { encodeCommand } from '../../../src/wire/commands/command_codec.ts';
import { codeOf, failureIfAny, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { blockFor, useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry } from '../cluster_lab.ts';
import { assertLiveKeys, holders, PLAIN, SECRET, secretKey, secretValue, writeAndRemove } from './secrets.ts';

useVirtualTime();

const MIB = 1024 * 1024;
/** After this text, LZ4 stores the start of the mark as a reference. */
const HALVES = `${SECRET.slice(0, -1)}-${SECRET.slice(1)}-`;

function labTest(
  title: string,
  count: number,
  work: (lab: ClusterLab, leader: LabNode) => Promise<void>,
  config: ConfigInput = {},
): void {
  test(title, async () => {
    await using lab = await ClusterLab.start(count, { ...config, storage: { ...PLAIN, ...config.storage } });
    await work(lab, await lab.leader());
  });
}

async function allHolders({ disks }: ClusterLab): Promise<string[]> {
  return (await Promise.all([...disks].map(([id, disk]) => holders(disk, `node-${id}`)))).flat();
}

async function flush({ nodes }: ClusterLab): Promise<void> {
  for (const { node, store } of nodes.values()) {
    await store.get('barrier');
    const { engine, applier } = node.parts.replication;
    await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
  }
}

async function assertErases(lab: ClusterLab, store: Store): Promise<number> {
  const { complete, members, compactRevision } = await store.maintenance.reclaim();
  assert.ok(complete, JSON.stringify(members));
  assert.equal(await allHolders(lab), []);
  return compactRevision;
}

async function loseUnsynced(lab: ClusterLab): Promise<LabNode> {
  for (const id of lab.disks.keys()) lab.crash(id);
  await Promise.all([...lab.disks.keys()].map((id) => lab.startNode(id)));
  return lab.leader();
}

async function firstEvent(store: Store, fromRevision: number): Promise<void> {
  for await (const _ of store.watch({ prefix: '', fromRevision })) return;
}

async function plant(disk: MemoryDisk, path: string): Promise<void> {
  await disk.makeDirectory(path.slice(0, path.lastIndexOf('/')));
  const file = await disk.open(path, 'create');
  await file.write([Buffer.from(secretValue())], 0);
  await file.close();
}

for (const [count, durability] of [
  [1, 'fsync'],
  [1, 'os'],
  [1, 'relaxed'],
  [3, 'fsync'],
] as const)
  labTest(
    `erases for good on ${count} nodes with durability ${durability}`,
    count,
    async (lab, { store }) => {
      await writeAndRemove(store, () => flush(lab));
      await writeAndRemove(store);
      assert.ok((await allHolders(lab)).length >= 3 * count);
      const revision = await assertErases(lab, store);
      await rejects(firstEvent(store, revision), 'COMPACTED');
      await loseUnsynced(lab);
      assert.equal(await allHolders(lab), []);
      for (const again of lab.nodes.values()) {
        await assertLiveKeys(again.store);
        await rejects(firstEvent(again.store, revision), 'COMPACTED');
      }
    },
    { storage: { durability } },
  );

for (const [count, through] of [
  [1, 'leader'],
  [3, 'leader'],
  [3, 'follower'],
] as const)
  for (const life of ['TTL', 'lease'])
    labTest(
      `erases what a ${life} has just ended, through the ${through} of ${count}`,
      count,
      async (lab, leader) => {
        const { store } = through === 'leader' ? leader : lab.follower(leader);
        const lease = life === 'lease' ? (await store.leases.grant({ ttlMs: 2_000 })).id : undefined;
        const put = { type: 'put', value: secretValue(), ...(lease ? { lease } : { ttlMs: 2_000 }) } as const;
        // More than one command deletes.
        await store.batch(Array.from({ length: 2_500 }, () => ({ ...put, key: secretKey() })));
        await store.put('k/later', 'kept', { ttlMs: 600_000 });
        // The leader cannot delete the keys in time, and a new leader first lets the clients renew.
        for (const id of lab.disks.keys()) await lab.stopNode(id);
        await sleep(5_000);
        await Promise.all([...lab.disks.keys()].map((id) => lab.startNode(id)));
        const next = await lab.leader();
        const again = (through === 'leader' ? next : lab.follower(next)).store;
        const revision = await assertErases(lab, again);
        assert.is(await again.count({ prefix: 'k/', revision }), 1);
      },
    );

for (const [where, key, value] of [
  ['key', `k/${SECRET}`, 'v'],
  ['value', 'k/z', `${HALVES}${SECRET}`.padEnd(100, '-')],
  ['separated value', 'k/z', `${HALVES}${SECRET}`.padEnd(3_000, '-')],
] as const)
  labTest(
    `finds and erases a ${where} whose text a compressed table does not show`,
    1,
    async (lab, { store }) => {
      // The manifest shows a table's first and last key.
      for (const other of [`k/${SECRET.slice(0, -1)}`, 'last']) await store.put(other, 'v');
      await store.put(key, value);
      await store.maintenance.reclaim();
      const [table, ...others] = await allHolders(lab);
      assert.match(table ?? 'no file', '.kvt');
      assert.equal(others, []);
      assert.not.ok(Buffer.from(await lab.disks.get(1)!.readFile(table!)).includes(SECRET));
      await store.delete(key);
      await assertErases(lab, store);
    },
    { storage: { compression: 'lz4' } },
  );

labTest('erases recycled segments while large writes go on', 1, async (lab, { store }) => {
  const disk = lab.disks.get(1)!;
  const hasKeptFile = async (): Promise<boolean> =>
    (await disk.list('node-1/log')).some((name) => name.endsWith('.recycled'));
  // The reclaim meets the log with and without a recycled spare.
  for (const extra of [0, 3, 6, 9]) {
    await until(() => store.put('big', secretValue(100_000)).then(hasKeptFile));
    for (let i = 0; i < extra; i++) await store.put('big', secretValue(100_000));
    await store.delete('big');
    const write = async (): Promise<void> => {
      for (let i = 0; i < 3; i++) await store.put('other', randomBytes(50_000));
    };
    await Promise.all([assertErases(lab, store), write()]);
  }
});

labTest('drops kept results on all members, and never applies their retries', 3, async (lab, leader) => {
  const { node, store } = lab.follower(leader);
  const inNewSession = async (operation: WriteCommand['operation']) => {
    const opened = await node.service.write(encodeCommand({ type: 'openSession' }));
    assert.ok(opened.type === 'session');
    const id = { session: opened.session, sequence: 1, acknowledgedBelow: 1 };
    const retry = async () => node.service.write(encodeCommand({ type: 'write', id, operation }));
    return { first: await retry(), retry };
  };
  await store.put('a', secretValue());
  const key = storedKey(Buffer.from('a'));
  const quoting = await inNewSession({ type: 'increment', key, by: 1, ttlMs: 0, keepTtl: false });
  const returning = await inNewSession({ type: 'delete', key, end: undefined, prevKv: true });
  const plain = await inNewSession({ type: 'delete', key, end: undefined, prevKv: false });
  for (const member of lab.nodes.keys()) {
    await lab.node(member).store.get('barrier');
    await node.service.reclaimMember({ member, scope: 'space', run: 1, index: 0 });
  }
  assert.match(String(await allHolders(lab)), /applied\.state.*MANIFEST/);
  await store.put('a', '5');
  await assertErases(lab, store);
  for (const { retry } of [quoting, returning])
    assert.match(JSON.stringify(await retry()), 'SESSION_EXPIRED');
  assert.equal(await plain.retry(), plain.first);
  await flush(lab);
  assert.is(String(Buffer.from((await store.get('a'))!)), '5');
  const [first, ...others] = [...lab.nodes.values()].map((one) =>
    one.node.parts.replication.applier.capture(),
  );
  assert.equal(others, [first, first]);
});

labTest(
  'names an absent member, which returns with all data and is erased next time',
  3,
  async (lab, leader) => {
    const { store } = leader;
    const { id } = lab.follower(leader);
    await writeAndRemove(store, () => flush(lab).then(() => lab.crash(id)));
    const { complete, notReached } = await store.maintenance.reclaim();
    assert.is(complete, false);
    assert.equal(
      notReached.map(({ type, members }) => `${type}${members}`),
      [`member${id}`, 'replicas', 'backups', 'audit'],
    );
    assert.equal(
      (await allHolders(lab)).filter((path) => !path.startsWith(`node-${id}`)),
      [],
    );
    await lab.startNode(id);
    await assertErases(lab, store);
    await assertLiveKeys(lab.node(id).store);
    assert.equal((await store.maintenance.hash()).differing, []);
  },
);

labTest(
  'runs twice at once under writes, a member at a time and without a snapshot',
  3,
  async (lab, leader) => {
    await writeAndRemove(leader.store, () => flush(lab));
    let isDone = false;
    let written = 0;
    const writing = (async () => {
      while (!isDone) await leader.store.put(`w/${written++}`, 'v');
    })();
    const turns: number[] = [];
    const [{ complete }] = await Promise.all([
      leader.store.maintenance.reclaim({ onProgress: ({ member }) => turns.push(member) }),
      assertErases(lab, lab.follower(leader).store),
    ]).finally(() => (isDone = true));
    await writing;
    assert.ok(complete);
    assert.is(turns[0], leader.id);
    assert.is(turns.filter((member, at) => member !== turns[at - 1]).length, 3);
    for (const { node, store } of lab.nodes.values()) {
      assert.is(await store.count({ prefix: 'w/' }), written);
      assert.is(node.parts.replication.snapshots.installedCount, 0);
    }
  },
);

labTest(
  'keeps history and files that are set aside on request, and never a foreign file',
  1,
  async (lab, { store }) => {
    const disk = lab.disks.get(1)!;
    await writeAndRemove(store);
    const { revision } = await store.put('h', 'old');
    await store.put('h', 'newer');
    await store.maintenance.compact(revision);
    await rejects(store.maintenance.reclaim({ keepHistroy: true } as never), 'INVALID_ARGUMENT');
    assert.ok((await store.maintenance.reclaim({ keepHistory: true })).complete);
    assert.equal(await allHolders(lab), []);
    assert.is((await store.get('h', { revision }))?.length, 3);
    for (const name of [
      'tree.damaged-1/tables/1',
      'log.before-recovery-2/1',
      'applied.state.before-recovery-2',
      'applied.state',
      'applied.state.tmp',
      'snapshots/incoming-1-1-20',
      'notes.recovered',
    ])
      await plant(disk, `node-1/${name}`);
    assert.match(
      (await store.maintenance.reclaim({ keepHistory: true })).members[0]!.problem,
      'tree.damaged-1',
    );
    assert.ok((await store.maintenance.reclaim()).complete);
    assert.equal(await allHolders(lab), ['node-1/notes.recovered']);
  },
);

labTest(
  'waits for the download of a snapshot, longer than a call may take',
  1,
  async (lab, { store }) => {
    await writeAndRemove(store);
    const { chunks, sizeBytes } = await store.snapshot();
    await rejects(store.maintenance.reclaim({ timeoutMs: 500 }), 'TIMEOUT');
    let bytes = 0;
    const download = async (): Promise<void> => {
      for await (const chunk of chunks) bytes += chunk.length;
    };
    await Promise.all([assertErases(lab, store), sleep(1_500).then(download)]);
    assert.is(bytes, sizeBytes);
  },
  { node: { requestTimeoutMs: 500 } },
);

labTest('keeps the log for a backup that has stopped, and says so', 1, async (_, { store, node }) => {
  const page = () => node.service.archiveLog({ from: 1, archived: 0, maxBytes: 1, waitMs: 0, reader: 'b' });
  await writeAndRemove(store, page);
  const { complete, notReached } = await store.maintenance.reclaim();
  assert.is(complete, false);
  assert.match(notReached[0]!.problem, 'continuous backup');
  assert.equal(notReached.find(({ type }) => type === 'backups')?.members, [1]);
  assert.is((await page()).firstIndex, 1);
});

for (const [valueBytes, spareBytes] of [
  [20_000, Number.POSITIVE_INFINITY],
  [20_000, 0],
  [400, 0],
] as const)
  labTest(
    `shrinks to the live data with values of ${valueBytes} and ${spareBytes} spare bytes`,
    1,
    async (lab, { store }) => {
      const disk = lab.disks.get(1)!;
      const keys = Array.from({ length: (20 * MIB) / valueBytes }, (_, i) => `v/${i}`);
      const value = randomBytes(valueBytes);
      const perBatch = Math.min(100, 200_000 / valueBytes);
      for (let at = 0; at < keys.length; at += perBatch)
        await store.batch(keys.slice(at, at + perBatch).map((key) => ({ type: 'put', key, value })));
      const deleted = keys.filter((_, i) => i % 3 === 0);
      const liveBytes = (keys.length - deleted.length) * (valueBytes + 7);
      while (deleted.length > 0)
        await store.batch(deleted.splice(0, 100).map((key) => ({ type: 'delete', key })));
      await sleep(2_100);
      const alarm = { type: 'nospace', member: 1 } as const;
      await store.maintenance.changeAlarm('raise', alarm);
      disk.takeSpace(spareBytes);
      const { complete, members } = await store.maintenance.reclaim();
      assert.ok(complete, members[0]!.problem);
      assert.ok(Math.abs(members[0]!.afterBytes - disk.usedBytes()) < MIB / 8);
      await sleep(1_100);
      if (spareBytes > 0) assert.ok((await disk.readFile('node-1/reserve')).length < liveBytes / 7);
      assert.ok(disk.usedBytes() < 1.2 * liveBytes + MIB / 4, `${disk.usedBytes()} for ${liveBytes}`);
      await store.maintenance.changeAlarm('clear', alarm);
      await putWithRetry(lab, 'again', 'v');
    },
    { storage: { tableSizeBytes: MIB }, node: { historyRevisions: 0 } },
  );

labTest('fails and drops nothing when an expired lease is not revoked', 1, async (lab, first) => {
  const lease = (await first.store.leases.grant({ ttlMs: 2_000 })).id;
  await first.store.put('a', secretValue(), { lease });
  await lab.stopNode(1);
  const { store, node } = await lab.startNode(1, 60_000);
  await store.get('barrier');
  const outcome = codeOf(store.maintenance.reclaim());
  // The alarm stops all expiry before the new leader's grace has ended.
  await sleep(100);
  await store.maintenance.changeAlarm('raise', { type: 'corrupt', member: 1 });
  blockFor(31_000);
  assert.is(await outcome, 'TIMEOUT');
  assert.is(node.parts.storage.stateMachine.compactRevision, 0);
});

labTest('drops nothing under the alarm CORRUPT', 1, async (_, { store }) => {
  const { revision } = await store.put('a', '1');
  await store.delete('a');
  await store.maintenance.changeAlarm('raise', { type: 'corrupt', member: 1 });
  await rejects(store.maintenance.reclaim(), 'ALARM_CORRUPT');
  assert.is(await codeOf(store.get('a', { revision })), 'fine');
});

labTest('loses nothing and claims nothing when a node fails at any operation', 1, async (first, leader) => {
  await writeAndRemove(leader.store, () => flush(first));
  await first.stopNode(1);
  let at = 1;
  for (let hasFailed = true; hasFailed; at++) {
    const disk = first.disks.get(1)!.fork();
    await using lab = await ClusterLab.start(1, { storage: PLAIN }, new Map([[1, disk]]));
    await assertLiveKeys(lab.node(1).store);
    disk.crashAt(at);
    let isComplete = false;
    await failureIfAny(async () => (isComplete = (await lab.node(1).store.maintenance.reclaim()).complete));
    hasFailed = disk.down;
    lab.crash(1, at % 2 === 0 ? 'all' : 'none');
    if (isComplete) assert.equal(await allHolders(lab), [], `at ${at}`);
    const { store } = await lab.startNode(1);
    await assertLiveKeys(store);
    await assertErases(lab, store);
  }
  assert.ok(at > 30);
});

labTest('goes on when a follower is killed at any operation', 3, async (lab, leader) => {
  const { store } = leader;
  const { id } = lab.follower(leader);
  const disk = lab.disks.get(id)!;
  await writeAndRemove(store);
  for (let at = 1, hasFailed = true; hasFailed; at += 3) {
    const key = secretKey();
    await store.put(key, secretValue(3_000));
    await flush(lab);
    await store.delete(key);
    disk.crashAt(at);
    let isDone = false;
    const restart = async (): Promise<void> => {
      await until(() => isDone || disk.down);
      hasFailed = disk.down;
      lab.crash(id);
      await lab.startNode(id);
    };
    const [{ complete }] = await Promise.all([
      store.maintenance.reclaim().finally(() => (isDone = true)),
      restart(),
    ]);
    if (complete) assert.equal(await allHolders(lab), []);
    else await assertErases(lab, store);
    await assertLiveKeys(lab.node(id).store);
  }
});

test.run();
