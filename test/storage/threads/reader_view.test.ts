/**
 * Tests, in a single thread, how an engine publishes to readers: which data is visible, and when memtables
 * return to the pool.
 */

import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../../src/storage/engine/engine.ts';
import { MemtablePool } from '../../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../../src/storage/tables/tables_tree.ts';
import { ControlReader, ControlWriter, MAX_LISTED } from '../../../src/storage/threads/control_block.ts';
import { type MemoryMessage, MemtablePublisher } from '../../../src/storage/threads/memtable_publisher.ts';
import { ReaderView } from '../../../src/storage/threads/reader_view.ts';
import { codeOfSync } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { AsyncTree } from '../async_tree.ts';
import { SteppedPorts } from '../stepped_ports.ts';

test('publishes 64-bit revisions to reader threads atomically and monotonically', () => {
  const writer = new ControlWriter(1);
  const reader = new ControlReader(writer.buffer);
  assert.is(reader.visibleRevision, 0);
  for (const revision of [1, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 32 + 5, 2 ** 53 - 1]) {
    writer.publishRevision(revision);
    writer.publishCompacted(revision - 1);
    assert.is(reader.visibleRevision, revision);
    assert.is(writer.visibleRevision, revision);
    assert.is(reader.compactRevision, revision - 1);
  }
  writer.publishRevision(3);
  writer.publishCompacted(3);
  assert.is(reader.visibleRevision, 2 ** 53 - 1);
  assert.is(reader.compactRevision, 2 ** 53 - 2);
});

test('gives reader threads the published memtable list, or an empty one when it is too long', () => {
  const writer = new ControlWriter(2);
  const reader = new ControlReader(writer.buffer);
  const ids: number[] = [];
  for (let version = 1; version <= 50; version++) {
    const list = Array.from({ length: (version * 7) % MAX_LISTED }, (_, i) => version * 100 + i);
    writer.publishList(list);
    assert.is(reader.readList(ids), version);
    assert.equal(ids, list);
  }
  writer.publishList(Array.from({ length: MAX_LISTED }, (_, i) => i));
  reader.readList(ids);
  assert.is(ids.length, MAX_LISTED);
  writer.publishList(Array.from({ length: MAX_LISTED + 1 }, (_, i) => i));
  reader.readList(ids);
  assert.is(ids.length, 0);
  assert.not(reader.closed);
  writer.close();
  assert.ok(reader.closed);
  assert.is(
    codeOfSync(() => new ControlReader(new SharedArrayBuffer(64))),
    'INVALID_ARGUMENT',
  );
});

test('rejects an invalid reader count and a second thread on one reader slot', () => {
  for (const readers of [0, -1, 1.5, 61])
    assert.is(
      codeOfSync(() => new MemtablePublisher(readers)),
      'CONFIG_INVALID',
    );
  const publisher = new MemtablePublisher(2);
  publisher.attach(1, () => {});
  assert.is(
    codeOfSync(() => publisher.attach(1, () => {})),
    'INTERNAL',
  );
  assert.is(
    codeOfSync(() => publisher.attach(2, () => {})),
    'INTERNAL',
  );
  publisher.detach(1);
  publisher.attach(1, () => {});
});

interface Fixture {
  readonly publisher: MemtablePublisher;
  readonly engine: StorageEngine;
  readonly pool: MemtablePool;
  readonly ports: SteppedPorts;
  readonly tree: AsyncTree;
  attach(reader: number): ReaderView;
  put(key: string, bytes: number): number;
  /** Writes keys until the engine freezes another memtable. */
  rotate(): void;
}

async function createFixture(): Promise<Fixture> {
  const ports = new SteppedPorts();
  const publisher = new MemtablePublisher(2);
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const pool = new MemtablePool({ sizeBytes: 256 * 1024, readers: 2 }, 1, (memtable) =>
    publisher.forget(memtable),
  );
  const config = { memtableSizeBytes: 1024 * 1024, maxFrozenMemtables: 4 };
  const engine = new StorageEngine({ config, tree, ports, pool, publisher });
  let index = 0;
  const put = (key: string, bytes: number): number => {
    index++;
    engine.put(Buffer.from(key), new Uint8Array(bytes).fill(index), index, index, 1, 0, 0, 0n, 0);
    engine.afterEntry(index, 1, () => Uint8Array.of(0));
    return index;
  };
  const rotate = (): void => {
    const { frozenMemtables } = engine.stats();
    while (engine.stats().frozenMemtables === frozenMemtables) put(`fill ${index}`, 20_000);
  };
  const attach = (reader: number): ReaderView => {
    const messages: MemoryMessage[] = [];
    return new ReaderView(
      publisher.attach(reader, (message) => messages.push(message)),
      () => messages.shift(),
    );
  };
  return { publisher, engine, pool, ports, tree, attach, put, rotate };
}

function hold(tree: AsyncTree): () => void {
  let open = (): void => {};
  tree.gate = new Promise((resolve) => {
    open = resolve;
  });
  return () => open();
}

/** Returns the fill byte of a key's value at the newest revision, or undefined if no memtable has the key. */
function read(view: ReaderView, key: string): number | undefined {
  view.enter();
  try {
    const revision = view.visibleRevision;
    for (const memtable of view.memtables()) {
      const record = memtable.at(Buffer.from(key), revision);
      if (record !== undefined) return record.value[0];
    }
    return undefined;
  } finally {
    view.leave();
  }
}

async function flushed(trial: Fixture): Promise<void> {
  while (trial.engine.stats().frozenMemtables > 0) await new Promise((resolve) => setImmediate(resolve));
}

test('shows each applied entry to early and late reader threads across memtable rotations', async () => {
  const trial = await createFixture();
  const open = hold(trial.tree);
  const early = trial.attach(0);
  assert.is(read(early, 'a'), undefined);
  for (let i = 0; i < 3; i++) {
    const value = trial.put('a', 10);
    assert.is(early.visibleRevision, value);
    assert.is(read(early, 'a'), value & 255);
    trial.rotate();
    assert.is(read(early, 'a'), value & 255);
  }
  const late = trial.attach(1);
  assert.is(read(late, 'a'), read(early, 'a'));
  open();
  await flushed(trial);
  assert.is(read(early, 'a'), undefined, 'it is in the tree');
  assert.is(read(late, 'a'), undefined);
  trial.engine.compact(7);
  assert.is(early.compactRevision, 7);
});

test('recycles a memtable only after its reader thread has left or exited', async () => {
  const trial = await createFixture();
  const [stuck, other] = [trial.attach(0), trial.attach(1)];
  const value = trial.put('a', 10);
  stuck.enter();
  const revision = stuck.visibleRevision;
  const list = [...stuck.memtables()];
  for (let i = 0; i < 4; i++) {
    trial.rotate();
    await flushed(trial);
  }
  await new Promise((resolve) => setImmediate(resolve));
  assert.is(trial.pool.pooled, 0);
  assert.is(trial.publisher.retired.retiredCount, 4);
  assert.is(list[0]!.at(Buffer.from('a'), revision)?.value[0], value, 'what it looks at is still there');
  assert.is(read(other, 'a'), undefined);
  trial.publisher.detach(0);
  assert.is(trial.publisher.retired.retiredCount, 0);
  assert.is(trial.pool.pooled, 1);
  assert.is(trial.publisher.memories, 2, 'the active one and the pooled one; the others were dropped');
});

test("notifies reader threads when a memtable's memory is no longer used", async () => {
  const trial = await createFixture();
  const messages: MemoryMessage[] = [];
  const attachment = trial.publisher.attach(0, (message) => messages.push(message));
  assert.is(attachment.memories.length, 1);
  const open = hold(trial.tree);
  for (let i = 0; i < 3; i++) trial.rotate();
  open();
  await flushed(trial);
  await new Promise((resolve) => setImmediate(resolve));
  const known = new Set(attachment.memories.map(({ id }) => id));
  for (const message of messages) {
    if (message.type === 'memory') known.add(message.id);
    else known.delete(message.id);
  }
  assert.is(known.size, trial.publisher.memories);
  assert.ok(messages.some((message) => message.type === 'forget'));
});

test.run();
