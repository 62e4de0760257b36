/**
 * Tests the synchronous fast path for reads and writes on a single-node cluster. Results, ordering and
 * guarantees must match the regular path.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { BoundedWarnings, silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { Applier } from '../../src/node/replication/applier.ts';
import { Proposals, SlowWrites } from '../../src/node/replication/proposals.ts';
import { ENTRY_COMMAND, type Entry } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { ReusedEntry } from '../../src/wire/commands/entry_codec.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { AsyncTree } from '../storage/async_tree.ts';
import { text } from '../support/bytes.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { turns, until } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';

const MIB = 1024 * 1024;

test('applies a single-node write before the call returns, so an immediate read sees it', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const before = node.service.status().revision;
  const puts = [
    store.put('a', '1'),
    store.put('b', Buffer.from('2'), { ttlMs: 60_000 }),
    store.delete('none'),
  ];
  assert.is(node.service.status().revision, before + 2, 'before any of the promises was looked at');
  const batch = store.batch([
    { type: 'put', key: 'c', value: '3' },
    { type: 'delete', key: 'a' },
  ]);
  assert.is(node.service.status().revision, before + 3);
  const read = store.get('c');
  assert.equal(
    (await Promise.all(puts)).map(({ revision }) => revision),
    [before + 1, before + 2, before + 2],
  );
  assert.is((await batch).revision, before + 3);
  assert.is(text(await read), '3');
  assert.is(await store.get('a'), undefined);
  assert.ok((await store.getEntry('b'))!.expiresAtMs! > Date.now());
  assert.is(text(await store.get('b', { level: 'sequential' })), '2');
  await store.close();
});

test('assigns revisions in call order when writes mix the fast path and the queued path', async () => {
  const disk = new MemoryDisk();
  const { node, store } = await startSingleNode(disk);
  const large = Buffer.alloc(300 * 1024, 7);
  // Otherwise the first flush raises the feature level, which takes a revision.
  await node.features.finish();
  const first = node.service.status().revision;
  const calls: Promise<{ revision: number }>[] = [];
  for (let i = 0; i < 500; i++) {
    // Every 50th write is too large for the fast path, and every 64th yields to I/O. Later writes must not
    // overtake them.
    calls.push(store.put(`k${i % 100}`, i % 50 === 49 ? large : `v${i}`));
    if (i % 7 === 0) calls.push(store.delete(`k${i % 100}`));
    if (i % 30 === 0) await calls.at(-1);
  }
  const revisions = (await Promise.all(calls)).map(({ revision }) => revision);
  assert.equal(
    revisions,
    [...revisions.keys()].map((i) => first + 1 + i),
  );
  const entries: string[] = [];
  for await (const { key, modRevision } of store.scan()) entries.push(`${text(key)}@${modRevision}`);
  await store.close();
  const again = await startSingleNode(disk);
  const after: string[] = [];
  for await (const { key, modRevision } of again.store.scan()) after.push(`${text(key)}@${modRevision}`);
  assert.equal(after, entries);
  await again.store.close();
});

test('keeps acknowledged writes across flushes and log segments when the process dies', async () => {
  const disk = new MemoryDisk();
  const { node, store } = await startSingleNode(disk);
  const value = 'x'.repeat(1000);
  for (let i = 0; i < 4000; i++) await store.put(`k${i}`, `${value}${i}`);
  await store.delete('k17');
  const { revision } = node.service.status();
  // The writes are not synced, but they are in the OS page cache.
  node.halt();
  disk.crash('none', Math.random);
  const again = await startSingleNode(disk);
  assert.is(again.node.service.status().revision, revision);
  assert.is(text(await again.store.get('k3999')), `${value}3999`);
  assert.is(await again.store.get('k17'), undefined);
  await again.store.close();
});

test('lets timers and I/O run when a caller awaits writes or reads in a tight loop', async () => {
  const { store } = await startSingleNode(new MemoryDisk());
  for (const work of [() => store.put('k', 'v'), () => store.get('k')]) {
    let turns = 0;
    let going = true;
    const turn = (): void => {
      turns++;
      if (going) setImmediate(turn);
    };
    setImmediate(turn);
    for (let i = 0; i < 4_000; i++) await work();
    going = false;
    assert.ok(turns >= 5, `${turns} turns`);
  }
  await store.close();
});

test('yields to I/O about once per MiB when a caller awaits large batches', async () => {
  const { store } = await startSingleNode(new MemoryDisk());
  let hasIoRun = true;
  let [batches, longest] = [0, 0];
  for (let i = 0; i < 130; i++) {
    if (hasIoRun) {
      [hasIoRun, batches] = [false, 0];
      setImmediate(() => (hasIoRun = true));
    }
    await store.batch([{ type: 'put', key: 'k', value: new Uint8Array(64 * 1024) }]);
    longest = Math.max(longest, ++batches);
  }
  await store.close();
  assert.ok(longest <= 20, `${longest} batches in a row`);
});

test('stops the node, applies nothing and reports an unknown outcome when a log write fails', async () => {
  const disk = new MemoryDisk();
  const { node, store, ended } = await startSingleNode(disk);
  await store.put('a', '1');
  const { revision } = node.service.status();
  disk.failWrite(1);
  const error = await failureOf(store.put('a', '2'));
  assert.is(error.code, 'UNAVAILABLE');
  assert.is(error.maybeApplied, true);
  assert.is(ended()?.code, 'STORAGE_FAILED');
  assert.is(node.service.status().revision, revision);
  assert.is((await failureOf(store.put('a', '3'))).code, 'UNAVAILABLE');
  assert.is((await failureOf(store.get('a'))).code, 'UNAVAILABLE');
  await store.close();
});

test('enforces the same limits and errors on the single-node fast path as on the normal path', async () => {
  const config = { limits: { maxKeyBytes: 10, maxValueBytes: 20 } };
  for (const batching of ['turn', 'io'] as const) {
    const { store } = await startSingleNode(new MemoryDisk(), config, batching);
    assert.is((await failureOf(store.put('', 'v'))).code, 'INVALID_ARGUMENT');
    assert.is((await failureOf(store.put('k'.repeat(11), 'v'))).code, 'KEY_TOO_LARGE');
    assert.is((await failureOf(store.put('k', 'v'.repeat(21)))).code, 'VALUE_TOO_LARGE');
    assert.is((await failureOf(store.get(''))).code, 'INVALID_ARGUMENT');
    await store.put('ä'.repeat(5), 'ß'.repeat(10));
    assert.is(text(await store.get('ä'.repeat(5))), 'ß'.repeat(10));
    await store.close();
    assert.is((await failureOf(store.put('k', 'v'))).code, 'CLOSED');
    assert.is((await failureOf(store.get('k'))).code, 'CLOSED');
  }
});

test('applies a batch of any size at one revision, rejects duplicate keys and copies its bytes', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const before = node.service.status().revision;
  const value = Buffer.alloc(3000);
  for (const [round, count] of [2, 16, 17, 300].entries()) {
    value.fill(round);
    const operations = Array.from({ length: count }, (_, i) => ({
      type: 'put' as const,
      key: Buffer.from(`${count}/${i}`),
      value,
    }));
    const done = store.batch(operations);
    // The last batch is too large for the fast path.
    assert.is(node.service.status().revision, before + round + (count < 300 ? 1 : 0));
    value.fill(99);
    assert.is((await done).revision, before + round + 1);
    const twice = await failureOf(store.batch([...operations, { type: 'delete', key: `${count}/0` }]));
    assert.is(twice.code, 'DUPLICATE_KEY');
    assert.is(twice.details['key'], `${count}/0`);
  }
  for (const [round, count] of [2, 16, 17, 300].entries()) {
    for (let i = 0; i < count; i++) {
      const entry = await store.getEntry(`${count}/${i}`);
      assert.ok(entry!.value.every((byte) => byte === round));
      assert.is(entry!.modRevision, before + round + 1);
    }
  }
  await store.close();
});

test('returns read values as copies that the caller owns', async () => {
  const { store } = await startSingleNode(new MemoryDisk());
  for (let i = 0; i < 50; i++) await store.put(`k${i}`, Buffer.alloc(900 + i, i));
  const kept: Uint8Array[] = [];
  for (let i = 0; i < 50; i++) kept.push((await store.get(`k${i}`))!);
  kept[3]!.fill(255);
  for (let i = 0; i < 50; i++) await store.put(`k${i}`, 'other');
  for (const [i, value] of kept.entries()) {
    assert.is(value.length, 900 + i);
    assert.ok(value.every((byte) => byte === (i === 3 ? 255 : i)));
  }
  assert.is(text(await store.get('k3')), 'other');
  await store.close();
});

test('reads each key from disk only once when gets must wait for the disk', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  for (const key of ['a', 'b', 'c']) await store.put(key, key.repeat(2));
  const { engine } = node.parts.storage;
  const get = engine.get.bind(engine);
  let reads = 0;
  engine.get = async (...call) => {
    reads++;
    // A cold read looks at its key after the call has returned.
    await turns(1);
    return get(...call);
  };
  const values = await Promise.all(['a', 'b', 'x', 'c'].map((key) => store.get(key)));
  assert.equal(values.map(text), ['aa', 'bb', undefined, 'cc']);
  assert.is(reads, 4);
  await store.close();
});

test("keeps each put's bytes intact when later puts are encoded before it is logged", async () => {
  const { store } = await startSingleNode(new MemoryDisk());
  const value = Buffer.alloc(100);
  const sizeOf = (i: number): number => 100 - (i % 3);
  const puts = Array.from({ length: 200 }, (_, i) =>
    store.put(`k${i}`, value.fill(i).subarray(0, sizeOf(i))),
  );
  await Promise.all(puts);
  for (let i = 0; i < 200; i++) assert.equal([...(await store.get(`k${i}`))!], Array(sizeOf(i)).fill(i));
  await store.close();
});

test('keeps puts distinct when they have the same size but another key length or TTL', async () => {
  const { store } = await startSingleNode(new MemoryDisk());
  const puts = [
    ['aa', '11', 60_000],
    ['bb', '22', 60_000],
    ['cc', '33', 60_000],
    ['ddd', '4', 60_000],
    ['eee', '5', 60_000],
    ['fff', '6', 900_000],
  ] as const;
  for (const [key, value, ttlMs] of puts) await store.put(key, value, { ttlMs });
  for (const [key, value] of puts) assert.is(text(await store.get(key)), value);
  const [short, long] = await Promise.all([store.getEntry('eee'), store.getEntry('fff')]);
  assert.ok(long!.expiresAtMs! - short!.expiresAtMs! >= 840_000);
  await store.close();
});

test('delivers single-node fast path writes to watches and to a learner that joins later', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const stop = new AbortController();
  const seen: string[] = [];
  const watching = (async () => {
    for await (const { value } of store.watch({ key: 'w', fromRevision: 1, signal: stop.signal })) {
      seen.push(text(value!)!);
      if (seen.length === 300) break;
    }
  })();
  for (let i = 0; i < 300; i++) await store.put('w', String(i));
  await watching;
  assert.equal(
    seen,
    Array.from({ length: 300 }, (_, i) => String(i)),
  );
  // Adding a member ends single-node mode. The log must now serve entries that the node did not keep in
  // memory.
  await node.service.memberAdd({ peerAddress: 'other:1', clientAddress: 'other:2' });
  await store.put('w', 'after');
  await until(async () => text(await store.get('w')) === 'after', 'the write beside a learner');
  await store.close();
});

test('applies a log entry once the records it needs have been read from disk', async () => {
  const ports = realPorts();
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const config = { memtableSizeBytes: MIB, maxFrozenMemtables: 2 };
  const engine = new StorageEngine({ config, tree, ports });
  const { limits } = parseConfig({});
  const stateMachine = new StateMachine({ results: KEPT_RESULTS, engine, limits });
  const proposals = new Proposals({
    maxEntryBytes: MIB,
    maxPendingBytes: MIB,
    limits,
    raft: { propose: () => ({ ok: false, reason: 'notLeader' }) },
    logRoom: {
      isFull: false,
      timeoutError: () => new KvError('NO_SPACE', 'full'),
      hasSpace: () => true,
      stopsWrites: () => false,
      spaceError: (message) => new KvError('NO_SPACE', message),
    },
    clock: { monotonicMs: () => 0, wallMs: () => 0 },
    slowWrites: new SlowWrites(0, new BoundedWarnings(silentLogger, ports.clock)),
  });
  const indexes: number[] = [];
  const failures: unknown[] = [];
  const applier = new Applier(
    {
      engine,
      stateMachine,
      proposals,
      clock: ports.clock,
      timers: ports.timers,
      storage: {
        appliedIndex: 0,
        appliedTerm: 1,
        appliedConfiguration: { voters: [1], votersOutgoing: [], learners: [], members: [], lastId: 1 },
        lineage: { beginTerm: () => undefined },
      },
      listener: { configurationApplied: () => undefined, damaged: (error) => failures.push(error) },
    },
    { onApplied: (index) => indexes.push(index), fail: (error) => failures.push(error) },
  );
  const single = new ReusedEntry(1000);
  const entryOf = (index: number, command: Uint8Array): Entry => ({
    index,
    term: 1,
    kind: ENTRY_COMMAND,
    data: single.encode(command, 5)!,
  });
  const apply = (index: number): CommandResult | undefined => {
    const command = encodePut('k', `v${index}`, 0, 0, 0, 0);
    return applier.applySync(entryOf(index, command), decodeCommand(command), {
      index,
      term: 1,
      timeMs: 5,
      limits: undefined,
    });
  };
  assert.equal(apply(1), { type: 'put', revision: 2, previous: undefined });
  assert.equal(apply(2), { type: 'put', revision: 3, previous: undefined });
  await engine.checkpoint(2, 1, () => new Uint8Array(0));

  assert.is(apply(3), undefined, 'the tree is asked for the version before');
  // This overwrites the entry's buffer, as the next write would.
  const waiting = proposals.resultOf(entryOf(3, new Uint8Array(100)), Number.POSITIVE_INFINITY);
  assert.equal([applier.idle, stateMachine.revision, proposals.pending], [false, 3, true]);
  assert.equal(await waiting, { type: 'put', revision: 4, previous: undefined });
  await until(async () => applier.idle, 'the applier to come to rest');
  assert.equal([applier.appliedIndex, proposals.pending], [3, false]);
  assert.equal(indexes, [3]);
  const record = await engine.get(storedKey(Buffer.from('k')), 4);
  assert.equal([text(record?.value), record?.version], ['v3', 3]);
  assert.equal(failures, []);
  await engine.close();
});

test.run();
