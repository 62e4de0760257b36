/** Tests the engine's point reads and scans while a tree that reads asynchronously changes below them. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { MaybePromise, StoredRecord } from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { pending } from '../support/waiting.ts';

const KEY = Buffer.from('\u0001key');
const NO_STATE = new Uint8Array(0);
const RANGE = { start: KEY, end: undefined, limit: 10, maxBytes: 1 << 20 };

type Read = (engine: StorageEngine, revision: number) => Promise<number | undefined>;

/** Each returns the revision of the version that it finds. */
const READS: Record<string, Read> = {
  get: async (engine, revision) => (await engine.get(KEY, revision))?.modRevision,
  getHeader: async (engine, revision) => (await engine.getHeader(KEY, revision))?.modRevision,
  scan: async (engine, revision) =>
    (await engine.scan({ ...RANGE, revision, reverse: false, keysOnly: false })).records[0]?.modRevision,
  versions: async (engine, revision) =>
    (await engine.versions({ ...RANGE, after: undefined, minRevision: 0, maxRevision: revision }, revision))
      .records[0]?.modRevision,
};

/** Starts with the key in a table, at revision 2. The tree holds its reads until `release`. */
async function fixture() {
  const ports = realPorts();
  const tree = await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports });
  const engine = new StorageEngine({
    config: { memtableSizeBytes: 1 << 20, maxFrozenMemtables: 2 },
    tree,
    ports,
  });
  const put = async (revision: number, compacts = false): Promise<void> => {
    engine.put(KEY, Buffer.from('value'), revision, 2, revision - 1, 0, 0, 0n, 0);
    if (compacts) engine.compact(revision);
    engine.afterEntry(revision, 1, () => NO_STATE);
    await engine.checkpoint(revision, 1, () => NO_STATE);
  };
  await put(2);
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => {
    release = resolve;
  });
  for (const name of ['get', 'header', 'scan', 'versions'] as const) {
    const read = tree[name].bind(tree) as (...all: unknown[]) => MaybePromise<unknown>;
    Object.assign(tree, { [name]: (...all: unknown[]) => released.then(() => read(...all)) });
  }
  return { engine, put, release, [Symbol.asyncDispose]: () => engine.close() };
}

function install(engine: StorageEngine, modRevision: number, compactRevision: number): Promise<void> {
  const unused = { createRevision: 2, version: 1, subRevision: 0, flags: 0, lease: 0n, expiresAtMs: 0 };
  const record: StoredRecord = { key: KEY, value: KEY, modRevision, ...unused };
  const records = (async function* () {
    yield [record];
  })();
  return engine.install({ index: 9, term: 1, state: NO_STATE }, records, compactRevision);
}

for (const [name, read] of Object.entries(READS)) {
  test(`fails a ${name} whose version a merge drops meanwhile`, async () => {
    await using lab = await fixture();
    const outcome = codeOf(read(lab.engine, 2));
    await lab.put(3, true);
    await lab.engine.reclaim(3);
    lab.release();
    assert.is(await outcome, 'COMPACTED');
    assert.is(await read(lab.engine, 3), 3);
  });

  test(`fails a ${name} whose revision a snapshot lacks`, async () => {
    await using lab = await fixture();
    const outcome = codeOf(read(lab.engine, 2));
    await install(lab.engine, 5, 5);
    lab.release();
    assert.equal([await outcome, await codeOf(read(lab.engine, 4))], ['COMPACTED', 'COMPACTED']);
  });

  test(`repeats a ${name} after the snapshot when the tree is emptied meanwhile`, async () => {
    await using lab = await fixture();
    const reading = read(lab.engine, 2);
    await lab.engine.discard(NO_STATE);
    lab.release();
    assert.ok(await pending(reading));
    await install(lab.engine, 2, 0);
    lab.engine.resumeReads();
    assert.is(await reading, 2);
  });

  test(`fails a ${name} that waits for a snapshot when the engine closes`, async () => {
    await using lab = await fixture();
    await lab.engine.discard(NO_STATE);
    const outcome = codeOf(read(lab.engine, 2));
    await lab.engine.close();
    assert.is(await outcome, 'CLOSED');
  });

  test(`refuses a ${name} below the history that the state machine has restored`, async () => {
    await using lab = await fixture();
    lab.release();
    lab.engine.restoredAt(5, 4);
    assert.equal([await codeOf(read(lab.engine, 3)), await read(lab.engine, 4)], ['COMPACTED', 2]);
  });
}

test.run();
