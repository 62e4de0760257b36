/** Tests that a node neither keeps nor loads large values that no budget counts. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { type WatcherSink, WatchHub } from '../../src/kv/watch/watch_hub.ts';
import { Applier } from '../../src/node/replication/applier.ts';
import { ENTRY_COMMAND } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { InlineRunner } from '../../src/storage/tables/jobs/job_runner.ts';
import { SocketWriter } from '../../src/wire/bytes/socket_writer.ts';
import { writeRange, writeScan } from '../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { encodePut } from '../../src/wire/commands/command_codec.ts';
import { ReusedEntry } from '../../src/wire/commands/entry_codec.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { getFields, putFields, toStoredKey, withListener } from '../api/raw_client.ts';
import { plainRecord } from '../storage/record_model.ts';
import { flushMemtable, keyOf, openTestTree, stateAt } from '../storage/tables/tree_lab.ts';
import { test } from '../support/suite.ts';
import { turns, until } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';

const MIB = 1024 * 1024;
const ports = realPorts();

async function countAlive(references: readonly WeakRef<object>[]): Promise<number> {
  await turns(2);
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
  return references.filter((reference) => reference.deref() !== undefined).length;
}

test('frees applied entries when later ones still wait', async () => {
  const tree = await openTestTree({ disk: new MemoryDisk() });
  const { storage: config, limits } = parseConfig({});
  const engine = new StorageEngine({ config, tree, ports });
  const applier: Applier = new Applier(
    {
      ...ports,
      engine,
      stateMachine: new StateMachine({ results: KEPT_RESULTS, engine, limits }),
      proposals: {
        commandsOf: () => [],
        hasWaiters: () => true,
        resolveApplied: (index) => void (index === 9 && applier.pause()),
      },
      storage: {
        appliedIndex: 0,
        appliedTerm: 1,
        appliedConfiguration: { voters: [1], votersOutgoing: [], learners: [], members: [], lastId: 1 },
        lineage: { beginTerm: () => undefined },
      },
      listener: { configurationApplied: () => undefined, damaged: () => assert.unreachable() },
    },
    { onApplied: () => undefined, fail: () => assert.unreachable() },
  );
  const data = new ReusedEntry(100).encode(encodePut('k', 'v', 0, 0, 0, 0), 5)!;
  const entries = Array.from(
    { length: 10 },
    (_, i) => ({ index: i + 1, term: 1, kind: ENTRY_COMMAND, data }) as const,
  );
  const references = entries.map((entry) => new WeakRef(entry));
  applier.enqueue(entries);
  entries.length = 0;
  assert.is(await countAlive(references), 1);
  assert.is(applier.appliedIndex, 9);
  await engine.close();
});

/** Returns a paused watcher that has five large events in its queue. */
function slowWatcher(sink: Omit<WatcherSink, 'end'>) {
  const store = { revision: 0, oldestWatchable: 0 };
  const hub = new WatchHub({ store, maxTotalQueueBytes: 8 * MIB });
  const start = toStoredKey('k');
  const range = { start, end: undefined, fromRevision: 0, prevKv: false };
  const id = hub.register({
    ...range,
    maxQueueBytes: 8 * MIB,
    sink: { ...sink, end: () => assert.unreachable() },
  });
  hub.pause(id);
  const references = Array.from({ length: 5 }, () => {
    const record = plainRecord(start, ++store.revision, Buffer.alloc(MIB));
    hub.publish(store.revision, [{ type: 'put', record, previous: undefined }]);
    return new WeakRef(record);
  });
  return { references, resume: () => hub.resume(id) };
}

test('frees delivered events when later ones still wait', async () => {
  const { references, resume } = slowWatcher({ deliver: () => false });
  for (const left of [4, 3, 2, 1, 0]) {
    resume();
    assert.is(await countAlive(references), left);
  }
});

test('keeps queued events when their sink has no memory', () => {
  const revisions: number[] = [];
  let allowed = 2;
  const { resume } = slowWatcher({
    deliver: (revision) => revisions.push(revision) > 0,
    admit: () => revisions.length < allowed,
  });
  resume();
  assert.equal(revisions, [1, 2]);
  allowed = 5;
  resume();
  assert.equal(revisions, [1, 2, 3, 4, 5]);
});

test('frees a request when its connection stays open', () =>
  withListener(async (_, service, dial) => {
    const references: WeakRef<object>[] = [];
    service.write = async (command) => ({
      type: 'done',
      revision: references.push(new WeakRef(command.buffer)),
    });
    const client = dial();
    await client.hello();
    client.send(OPCODE.WRITE, 1, putFields('k', Buffer.alloc(MIB)));
    await client.next(1);
    assert.equal([references.length, await countAlive(references)], [1, 0]);
  }));

test('shares one large buffer when many connections send in turn', () => {
  const buffers = new Set<ArrayBufferLike>();
  const socket = { writableLength: 0, write: (bytes: Uint8Array) => buffers.add(bytes.buffer) };
  for (let i = 0; i < 10; i++) new SocketWriter().raw(Buffer.alloc(200_000)).sendTo(socket);
  assert.is(buffers.size, 1);
});

/** Counts the reads of a megabyte or more. */
class CountingDisk extends MemoryDisk {
  largeReads = 0;

  override async open(...args: Parameters<MemoryDisk['open']>): ReturnType<MemoryDisk['open']> {
    const file = await super.open(...args);
    const [read, readSync] = [file.read.bind(file), file.readSync.bind(file)];
    const seen = new WeakSet<Uint8Array>();
    const counted = (bytes: Uint8Array): Uint8Array => {
      if (bytes.length >= MIB && !seen.has(bytes)) this.largeReads++;
      seen.add(bytes);
      return bytes;
    };
    file.read = (bytes, offset) => read(counted(bytes), offset);
    file.readSync = (bytes, offset) => readSync(counted(bytes), offset);
    return file;
  }
}

const FIRST_ENTRY = {
  key: toStoredKey('a'),
  end: toStoredKey('z'),
  limit: 1,
  maxBytes: 0,
  level: 'eventual',
  minRevision: 0,
  revision: 0,
  keysOnly: false,
  countOnly: false,
  counted: false,
  sortTarget: 'key',
  sortOrder: 'none',
  minModRevision: 0,
  maxModRevision: 0,
  minCreateRevision: 0,
  maxCreateRevision: 0,
} as const;

for (const [kind, valueBytes] of [
  ['get', 2 * MIB],
  ['scan', 2 * MIB],
  ['range', 2 * MIB],
  // The page of a scan would not wait for this one, but the range that collects it does.
  ['range', MIB],
  ['scan that overdraws', 2 * MIB],
] as const) {
  test(`loads only the value of ${valueBytes} bytes of a ${kind}, and only when it has memory`, async () => {
    const disk = new CountingDisk();
    const first = await startSingleNode(disk);
    for (const key of 'abcde') await first.store.put(key, Buffer.alloc(valueBytes));
    await first.store.close();
    const { node, store } = await startSingleNode(disk);
    const answers = new ResponseBudget({ limitBytes: 8 * MIB, ports });
    const other = answers.connect(undefined, () => undefined);
    // A scan waits only while another one has the overdraft.
    if (kind === 'scan') assert.ok(answers.tryOverdraw(other));
    other.begin().charge(8 * MIB);
    const page = {
      start: toStoredKey('a'),
      end: undefined,
      reverse: false,
      keysOnly: false,
      limit: 9,
      maxBytes: MIB,
    };
    await withListener(
      async (_listener, _fake, dial) => {
        const client = dial();
        await client.hello();
        disk.largeReads = 0;
        if (kind === 'get') client.send(OPCODE.GET, 1, getFields('a'));
        else if (kind === 'range')
          client.send(OPCODE.RANGE, 1, (out) => writeRange(out.varint(0), FIRST_ENTRY));
        else
          client.send(OPCODE.SCAN, 1, (out) =>
            writeScan(out.varint(0).varint(0), { ...page, level: 'eventual', minRevision: 0, revision: 0 }),
          );
        if (kind === 'scan that overdraws') await until(() => client.frames.length === 1, 'the page');
        else {
          await until(() => answers.waitingReads + client.frames.length === 1, 'the read has begun');
          assert.is(disk.largeReads, 0);
        }
        other.close();
        assert.ok((await client.next(1)).reader.remaining > valueBytes);
        assert.is(disk.largeReads, 1);
        await until(() => answers.heldBytes === 0, 'its memory is free');
      },
      {},
      { service: node.service, answers },
    ).finally(() => store.close());
  });
}

for (const valueBytes of [100_000, MIB]) {
  test(`returns a shorter page of ${valueBytes}-byte values when there is no memory`, async () => {
    const disk = new MemoryDisk();
    const answers = new ResponseBudget({ limitBytes: 8 * MIB, ports });
    answers
      .connect(undefined, () => undefined)
      .begin()
      .charge(8 * MIB);
    const call = { responseMemory: answers.connect(undefined, () => undefined), timeoutMs: 10_000 };
    const request = { ...FIRST_ENTRY, start: FIRST_ENTRY.key, reverse: false, limit: 99, maxBytes: MIB };
    for (const source of ['memtable', 'tables']) {
      const { node, store } = await startSingleNode(disk);
      await using _ = store;
      if (source === 'memtable')
        for (const key of 'abcdefghijkl') await store.put(key, Buffer.alloc(valueBytes));
      const { records, more } = await node.service.scan(request, call);
      assert.equal([records.length, more, answers.waitingReads], [Math.ceil(MIB / 4 / valueBytes), true, 0]);
    }
  });
}

test('collects few value tables in one merge when their blocks are large', async () => {
  const disk = new MemoryDisk();
  const runner = new InlineRunner({ disk });
  const merge = runner.merge.bind(runner);
  let mostCollected = 0;
  runner.merge = (job, control) => {
    mostCollected = Math.max(mostCollected, job.collected?.length ?? 0);
    return merge(job, control);
  };
  const tree = await openTestTree({
    disk,
    runner,
    settings: { tableSizeBytes: 64 * MIB, levelBaseBytes: 256 * MIB, minSeparatedBytes: 64 },
  });
  for (let i = 1; i <= 9; i++) {
    const records = [
      plainRecord(keyOf(0), i, Buffer.alloc(1)),
      plainRecord(keyOf(i), i, Buffer.alloc(3 * MIB)),
    ];
    await flushMemtable(tree, records, stateAt(i), i);
    await tree.settled();
  }
  await tree.close();
  assert.is(mostCollected, 5);
});

test('alternates between reads and watches when both wait for memory', async () => {
  const answers = new ResponseBudget({ limitBytes: MIB, ports });
  const begin = () => answers.connect('127.0.0.1', () => undefined).begin();
  const blocker = begin();
  blocker.charge(MIB);
  let order = '';
  const waits = [...'wwwrr'].map(async (kind) => {
    const hold = begin();
    await hold.grow(MIB, kind === 'w' ? Number.POSITIVE_INFINITY : ports.clock.monotonicMs() + 60_000);
    order += kind;
    hold.release();
  });
  blocker.release();
  await Promise.all(waits);
  assert.is(order, 'rwrww');
});

test.run();
