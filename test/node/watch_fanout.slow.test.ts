/** Tests that events reach many remote watchers within the response budget and a part of each turn. */
import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { WatchHandle } from '../../src/service/service.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import type { WatchBatch } from '../../src/wire/messages/messages.ts';
import { key } from '../kv/commands.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { turns, until } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';

const MIB = 1024 * 1024;
const BUDGET_BYTES = 24 * MIB;
const ports = realPorts();

interface Load {
  readonly connections: number;
  readonly watchesEach: number;
  /** The turns that a client takes to read its output. */
  readonly readTurns: number;
  readonly events: number;
  write(store: Store): Promise<unknown>;
}

const bytesOf = ({ events }: WatchBatch): number =>
  events.reduce(
    (sum, { record, previous }) => sum + 64 + record.value.length + (previous?.value.length ?? 0),
    0,
  );

/** Every other watcher wants previous values. A connection holds its output until the client reads it. */
async function run(load: Load) {
  const config = { server: { maxQueuedBytes: BUDGET_BYTES }, storage: { memtableSizeBytes: 64 * MIB } };
  const { node, store } = await startSingleNode(new MemoryDisk(), config, 'io');
  const { watches, replication } = node.parts;
  const budget = new ResponseBudget({ limitBytes: BUDGET_BYTES, ports });
  const seen = { heldBytes: 0, queuedBytes: 0, turnBytes: 0, batchBytes: 0, reads: 0 };
  const versions = replication.engine.versions.bind(replication.engine);
  replication.engine.versions = (...request) => {
    seen.reads++;
    return versions(...request);
  };
  const faults: unknown[] = [];
  let [turnBytes, served] = [0, 0];
  for (let connection = 0; connection < load.connections; connection++) {
    const responseMemory = budget.connect('127.0.0.1', (reason) => faults.push(reason));
    const handles: WatchHandle[] = [];
    let outputBytes = 0;
    const read = (): void => {
      outputBytes = 0;
      responseMemory.setOutput(0);
      for (const handle of handles) handle.resume();
    };
    const pauseIfFull = (): boolean => !responseMemory.mayAddTo(outputBytes);
    for (let n = 0; n < load.watchesEach; n++) {
      const prevKv = (connection + n) % 2 === 1;
      let [count, last] = [0, 0];
      const deliver = (batch: WatchBatch): boolean => {
        if (batch.events.length === 0) return true;
        for (const { record, previous } of batch.events) {
          const position = record.modRevision * 1e6 + record.subRevision;
          if (position <= last) faults.push(`event ${position} follows ${last}`);
          if ((previous !== undefined) !== (prevKv && record.version > 1))
            faults.push('wrong previous value');
          last = position;
          if (++count === load.events) served++;
        }
        const bytes = bytesOf(batch);
        if (outputBytes === 0) void turns(load.readTurns).then(read);
        if (turnBytes === 0) setImmediate(() => (turnBytes = 0));
        outputBytes += bytes;
        turnBytes += bytes;
        responseMemory.setOutput(outputBytes);
        seen.batchBytes = Math.max(seen.batchBytes, bytes);
        seen.turnBytes = Math.max(seen.turnBytes, turnBytes);
        seen.heldBytes = Math.max(seen.heldBytes, budget.heldBytes);
        seen.queuedBytes = Math.max(seen.queuedBytes, watches.queuedBytes);
        return !pauseIfFull();
      };
      const request = { start: key('k'), end: key('l'), fromRevision: 0, prevKv };
      const sink = { deliver, pauseIfFull, end: (error: Error) => faults.push(error) };
      handles.push(await node.service.watch(request, sink, { responseMemory }));
    }
  }
  try {
    await load.write(store);
    await until(
      () => served === load.connections * load.watchesEach || faults.length > 0,
      'all are served',
      60_000,
    );
    assert.equal(faults.slice(0, 1), []);
    assert.ok(seen.heldBytes <= BUDGET_BYTES + seen.batchBytes, `responses held ${seen.heldBytes} bytes`);
    assert.ok(seen.turnBytes <= 16 * MIB + 2 * seen.batchBytes, `one turn delivered ${seen.turnBytes} bytes`);
    assert.ok(seen.queuedBytes <= BUDGET_BYTES, `queues held ${seen.queuedBytes} bytes`);
    await until(() => budget.heldBytes + budget.waitingReads + watches.queuedBytes === 0);
    return seen;
  } finally {
    await store.close();
  }
}

const puts = (events: number, bytes: number): Pick<Load, 'events' | 'write'> => ({
  events,
  write: (store) => Promise.all(Array.from({ length: events }, () => store.put('k', new Uint8Array(bytes)))),
});

/** The last two exceed the queues, so that the watchers read history. */
const SHAPES = [
  { events: 2, bytes: 1e6, watchers: 200 },
  { events: 10, bytes: 2e5, watchers: 200 },
  { events: 2, bytes: 3e4, watchers: 2_000 },
  { events: 60, bytes: 100, watchers: 2_000 },
  { events: 2, bytes: 8e6, watchers: 20 },
  { events: 8, bytes: 15e5, watchers: 20 },
];
const random = new SeededRandom(Number(process.env['KVORUM_SEED'] ?? 1));
for (const { events, bytes, watchers } of SHAPES)
  for (const connections of [watchers, random.pick([1, 10])]) {
    const readTurns = bytes < 1e5 ? 1 : 1 + random.below(12);
    test(`serves ${events} puts of ${bytes} bytes to ${watchers} watchers on ${connections} connections`, async () => {
      await run({ connections, watchesEach: watchers / connections, readTurns, ...puts(events, bytes) });
    });
  }

test('holds a large revision once, and reads no history, when many watchers wait for it', async () => {
  const seen = await run({ connections: 300, watchesEach: 1, readTurns: 3, ...puts(1, 4e6) });
  assert.ok(seen.queuedBytes < 9e6, `${seen.queuedBytes} bytes`);
  assert.is(seen.reads, 0);
});

test('shares a few reads of history when a revision has too many events for its watchers', async () => {
  const events = 1_000;
  const operations = Array.from({ length: events }, (_, n) => ({
    type: 'put' as const,
    key: `k${n}`,
    value: '',
  }));
  const write = (store: Store) => store.batch(operations);
  const { reads } = await run({ connections: 100, watchesEach: 10, readTurns: 1, events, write });
  assert.ok(reads > 0 && reads < 10, `${reads} reads`);
});

test('spreads progress notifications over turns when there are many watches', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const notified = new Set<number>();
  let [inTurn, most] = [0, 0];
  for (let n = 0; n < 10_000; n++) {
    const deliver = (): boolean => {
      if (inTurn++ === 0) setImmediate(() => (inTurn = 0));
      most = Math.max(most, inTurn);
      return notified.add(n).size > 0;
    };
    const request = { start: key(`idle/${n}`), end: undefined, fromRevision: 0, prevKv: false };
    await node.service.watch(request, { deliver, end: () => undefined });
  }
  await store.maintenance.compact((await store.put('other', '')).revision);
  await until(() => notified.size === 10_000);
  await store.close();
  assert.ok(most <= 4_096, `${most} in one turn`);
});

test.run();
