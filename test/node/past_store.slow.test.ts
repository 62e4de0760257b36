/**
 * Tests rebuilding a past state from a snapshot and later log entries. The result must exactly match a read
 * at that revision.
 */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { ReplayTarget } from '../../src/node/offline/past_store.ts';
import { openAtPointInTime, scanPrefix } from '../../src/node/offline/past_store.ts';
import { restoreToPointInTime } from '../../src/node/offline/restore.ts';
import { ENTRY_COMMAND, type Entry } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { salvageEntries } from '../../src/storage/log/salvage.ts';
import { encodePut } from '../../src/wire/commands/command_codec.ts';
import { EntryBuilder, EntryReader } from '../../src/wire/commands/entry_codec.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { ClusterLab, LAB_CONFIG } from './cluster_lab.ts';

useVirtualTime();

const config = parseConfig(LAB_CONFIG);
const ports = testPorts;
/** Large relative to the 1 MiB memtable. */
const LARGE_BYTES = 100 * 1024;
const LARGE_KEYS = 120;
type Content = Record<string, string>;

interface History {
  readonly snapshot: Uint8Array;
  readonly snapshotRevision: number;
  readonly entries: readonly Entry[];
  /** The content that a scan returned at each revision. */
  readonly contents: ReadonlyMap<number, Content>;
  readonly lastRevision: number;
}

/** Builds a snapshot followed by dozens of revisions, many of which share a log entry. */
async function buildHistory(): Promise<History> {
  const lab = await ClusterLab.start(1);
  const { store, node } = lab.node(1);
  await store.put('a/before', '0');
  const { revision: snapshotRevision, chunks } = await node.service.snapshot();
  const parts: Uint8Array[] = [];
  for await (const chunk of chunks) parts.push(chunk);
  const writes = Array.from({ length: 50 }, (_, i) =>
    i % 7 === 6 ? store.delete(`a/${i - 3}`) : store.put(`a/${i % 20}`, `${i}`),
  );
  await Promise.all(writes);
  await store.txn({
    then: [
      { type: 'put', key: 'a/x', value: 'both' },
      { type: 'put', key: 'b/y', value: 'both' },
    ],
  });
  // The last write needs a timestamp of its own.
  await sleep(2);
  const { revision: lastRevision } = await store.deleteRange({ prefix: 'a/1' });
  const contents = new Map<number, Content>();
  for (let revision = snapshotRevision; revision <= lastRevision; revision++) {
    const content: Content = {};
    for await (const { key, value } of store.scan({ revision })) content[text(key)!] = text(value)!;
    contents.set(revision, content);
  }
  await lab.stopNode(1);
  const entries = await entriesOf(lab.disks.get(1)!);
  return { snapshot: Buffer.concat(parts), snapshotRevision, entries, contents, lastRevision };
}

async function entriesOf(disk: MemoryDisk): Promise<Entry[]> {
  const entries: Entry[] = [];
  await salvageEntries(disk, 'node-1/log', 0, async (page) => {
    for (const entry of page) entries.push({ ...entry, data: new Uint8Array(entry.data) });
  });
  return entries;
}

const history = buildHistory();

async function* paged(entries: readonly Entry[]): AsyncGenerator<readonly Entry[]> {
  for (let at = 0; at < entries.length; at += 7) yield entries.slice(at, at + 7);
}

async function* singleChunk(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes;
}

const replayInput = ({ snapshot, entries }: Pick<History, 'snapshot' | 'entries'>, moment: ReplayTarget) => ({
  snapshot: { sizeBytes: snapshot.length, chunks: singleChunk(snapshot) },
  entries: paged(entries),
  moment,
});

async function contentAt(moment: ReplayTarget): Promise<{ content: Content; revision: number }> {
  const disk = new MemoryDisk();
  const past = await openAtPointInTime(
    { disk, path: '/past/tree', ports, config },
    replayInput(await history, moment),
  );
  const content: Content = {};
  for await (const { key, value } of scanPrefix(past, new Uint8Array())) content[text(key)!] = text(value)!;
  await past.close();
  assert.equal(await disk.list('/past'), ['tree']);
  return { content, revision: past.revision };
}

test('rebuilds the store at every past revision, even one in the middle of a log entry', async () => {
  const { contents, entries, snapshotRevision, lastRevision } = await history;
  assert.ok(entries.length < lastRevision - snapshotRevision, 'some entries have several revisions');
  for (const [revision, content] of contents)
    assert.equal(await contentAt({ revision }), { content, revision }, `revision ${revision}`);
  assert.equal(await contentAt({}), { content: contents.get(lastRevision), revision: lastRevision });
});

test('rebuilds the store at a point in time with all earlier writes and no later one', async () => {
  const { entries, contents, snapshotRevision } = await history;
  const times = entries.filter(({ kind }) => kind === 0).map(({ data }) => new EntryReader(data).timeMs);
  const last = times.at(-1)!;
  const { revision } = await contentAt({ timeMs: last - 1 });
  assert.ok(revision >= snapshotRevision && revision < [...contents.keys()].at(-1)!);
  assert.equal((await contentAt({ timeMs: last })).content, [...contents.values()].at(-1));
});

test('replays the whole log in a restore when it is much larger than the memory budget', async () => {
  const { snapshot, entries } = await history;
  const { index: last, term } = entries.at(-1)!;
  const value = 'x'.repeat(LARGE_BYTES);
  const more = Array.from({ length: LARGE_KEYS }, (_, i): Entry => {
    const builder = new EntryBuilder();
    builder.add(encodePut(`large/${i}`, value, 0, 0, 0, 0));
    return { index: last + 1 + i, term, kind: ENTRY_COMMAND, data: builder.finish(testPorts.clock.wallMs()) };
  });
  const place = { disk: new MemoryDisk(), path: '/past/tree', ports, config };
  const past = await openAtPointInTime(place, replayInput({ snapshot, entries: [...entries, ...more] }, {}));
  let count = 0;
  for await (const entry of scanPrefix(past, new TextEncoder().encode('large/'))) {
    assert.is(entry.value.length, LARGE_BYTES);
    count++;
  }
  assert.is(count, LARGE_KEYS);
  await past.close();
});

test('rejects a point-in-time restore when the target or some log entries are missing', async () => {
  const { entries, snapshot, snapshotRevision, lastRevision } = await history;
  const future = await failureOf(contentAt({ revision: lastRevision + 1 }));
  assert.is(future.code, 'FUTURE_REVISION');
  assert.match(future.message, `${lastRevision}`);
  assert.is(await codeOf(contentAt({ revision: snapshotRevision - 1 })), 'COMPACTED');
  assert.is(await codeOf(contentAt({ timeMs: 1 })), 'COMPACTED');
  const holed = entries.toSpliced(-3, 1);
  const place = { disk: new MemoryDisk(), path: '/past/tree', ports, config };
  assert.is(await codeOf(openAtPointInTime(place, replayInput({ snapshot, entries: holed }, {}))), 'CORRUPT');
});

test('forms one cluster from members restored to the same point in time', async () => {
  const { contents } = await history;
  const revision = [...contents.keys()].at(-9)!;
  const members = [1, 2].map((id) => ({ id, peerAddress: `memory:${id}`, clientAddress: `client:${id}` }));
  await using lab = ClusterLab.create(2, {}, 1);
  const ids = new Set<string>();
  for (const { id } of members) {
    const disk = new MemoryDisk();
    const options = { disk, path: `node-${id}`, ports, config, nodeId: id, members, bumpRevision: 1_000 };
    const restored = await restoreToPointInTime(options, replayInput(await history, { revision }));
    assert.is(restored.revision, revision + 1_000);
    assert.is(restored.pastRevision, revision);
    ids.add(restored.clusterId);
    lab.disks.set(id, disk);
  }
  assert.is(ids.size, 1);
  await Promise.all(members.map(({ id }) => lab.startNode(id)));
  const { store, node } = await lab.leader();
  const content: Content = {};
  for await (const { key, value } of store.scan()) content[text(key)!] = text(value)!;
  assert.equal(content, contents.get(revision));
  assert.is((await store.put('new', '1')).revision, revision + 1_001);
  assert.equal((await node.service.clusterHash()).differing, []);
  assert.is(await codeOf(store.put('new', '2', { keepTtl: true })), 'fine');
});

test('aborts a point-in-time restore and leaves no file when the disk fills at any step', async () => {
  const members = [{ id: 1, peerAddress: 'memory:1', clientAddress: 'client:1' }];
  const outcomes: string[] = [];
  for (let capacityBytes = 4_000; outcomes.at(-1) !== 'fine'; capacityBytes += 4_000) {
    const disk = new MemoryDisk({ capacityBytes });
    const options = { disk, path: '/new', ports, config, nodeId: 1, members, bumpRevision: 0 };
    outcomes.push(await codeOf(restoreToPointInTime(options, replayInput(await history, {}))));
    const isThere = outcomes.at(-1) === 'fine';
    assert.equal([await disk.exists('/new'), await disk.exists('/new.restoring')], [isThere, false]);
  }
  assert.ok(outcomes.length > 3);
  assert.equal(new Set(outcomes.slice(0, -1)), new Set(['NO_SPACE']));
});

test.run();
