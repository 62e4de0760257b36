/** Tests that what a command keeps, for retries and for watchers, takes no more memory than it counts. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { LeaseTable } from '../../src/kv/lease_table.ts';
import { MAX_SESSION_RESULTS } from '../../src/kv/model/limits.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { test } from '../support/suite.ts';
import { code, key, put, range, remove, Store, txn, write } from './commands.ts';

const MIB = 1024 * 1024;
setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

function heapMib(): number {
  collect();
  return process.memoryUsage().heapUsed / MIB;
}

function openSession(store: Store): number {
  const result = store.run({ type: 'openSession' });
  return result.type === 'session' ? result.session : 0;
}

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

test('keeps results off the heap, also in a captured and a decoded state', () => {
  const store = new Store({ maxCommandBytes: 16 * MIB, maxDeleteRangeKeys: 100_000 });
  store.run(txn(times(7_000, (n) => put(`k${n}`, '1'))));
  const session = openSession(store);
  const deletes = times(10_000, (n) => remove(`none${n}`));
  const command = (sequence: number) =>
    txn(sequence % 2 === 0 ? deletes : [range('k', 'l')], [], [], {
      session,
      sequence,
      acknowledgedBelow: 1,
    });
  const before = heapMib();
  for (let sequence = 1; sequence <= 40; sequence++) store.run(command(sequence));
  const captured = store.machine.captureState();
  const decoded = decodeState(encodeState(captured));
  const grown = heapMib() - before;
  assert.ok(grown < 5, `the heap grew by ${grown} MiB`);
  assert.is(captured.sessions[0]!.results.length, 40);
  store.machine.restore(decoded);
  const repeated = store.run(command(1));
  assert.is(
    repeated.type === 'txn' && repeated.results[0]!.type === 'range' && repeated.results[0]!.count,
    7_000,
  );
});

test('takes no memory for the sequences that a session skips', () => {
  const store = new Store({ maxSessions: 100 });
  const before = heapMib();
  for (let n = 0; n < 100; n++) {
    const id = { session: openSession(store), sequence: MAX_SESSION_RESULTS, acknowledgedBelow: 1 };
    assert.is(store.run(write(put('a', ''), id)).type, 'put');
  }
  const grown = heapMib() - before;
  assert.ok(grown < 5, `the heap grew by ${grown} MiB`);
  assert.is(store.machine.sessionCount, 100);
});

test('keeps exactly the results that earlier releases keep, so that members agree', () => {
  const store = new Store({ maxCommandBytes: 16 * MIB, maxDeleteRangeKeys: 100_000 });
  const session = openSession(store);
  let sequence = 0;
  const isKept = (operations: Parameters<typeof txn>[0]): boolean => {
    const command = txn(operations, [], [], { session, sequence: ++sequence, acknowledgedBelow: sequence });
    assert.is(store.run(command).type, 'txn');
    return code(store.run(command)) !== 'SESSION_EXPIRED';
  };
  const withRange = (count: number) => [range('none'), ...times(count, (n) => remove(`none${n}`))];
  assert.equal([isKept(withRange(8_190)), isKept(withRange(8_191))], [true, false]);
  const sized = (bytes: number): boolean => {
    store.run(write(put('v', 'x'.repeat(bytes))));
    return isKept([range('v')]);
  };
  const fits = 512 * 1024 - 3 * 64 - key('v').length;
  assert.equal([sized(fits), sized(fits + 1)], [true, false]);
});

test('copies no value for a watcher of other keys, and a bounded amount for a watcher of the deleted ones', () => {
  const store = new Store({ maxCommandBytes: 16 * MIB });
  const value = new Uint8Array(4 * MIB);
  for (let n = 0; n < 10; n++) store.run(write(put(`watched/${n}`, '', { value })));
  store.run(write(put('other', '', { value })));
  const { writer } = store.machine;
  const published: [number, boolean][] = [];
  writer.eventsWithPrevious = true;
  writer.watches = (stored) => stored.length > key('other').length;
  writer.onEvents = (_, events, lacksPrevious) =>
    published.push([events.filter(({ previous }) => previous !== undefined).length, lacksPrevious]);
  collect();
  const before = process.memoryUsage().arrayBuffers;
  store.run(txn(times(60, () => remove('other'))));
  assert.ok(process.memoryUsage().arrayBuffers - before < value.length);
  store.run(write(remove('watched/0')));
  store.run(write(remove('watched/', 'watched0')));
  assert.equal(published, [
    [1, false],
    [3, true],
  ]);
});

test('gives a watcher every previous value of a revision that replaces more than a command copies', async () => {
  await using store = await open({ memory: true });
  for (let n = 0; n < 20; n++) await store.put(`k/${n}`, new Uint8Array(MIB).fill(n));
  const { revision } = await store.put('k/start', '');
  const watch = (prevKv: boolean) => store.watch({ prefix: 'k/', prevKv, fromRevision: revision });
  const watchers = [watch(true), watch(false)].map((events) => events[Symbol.asyncIterator]());
  for (const events of watchers) await events.next();
  await store.batch(
    times(20, (n) => (n % 2 ? { type: 'put', key: `k/${n}`, value: '' } : { type: 'delete', key: `k/${n}` })),
  );
  await store.put('k/start', 'again');
  const seen = [];
  for (const events of watchers) {
    for (let n = 0; n <= 20; n++) seen.push((await events.next()).value.previous?.value.at(-1));
    await events.return?.();
  }
  assert.equal(seen, [...times(20, (n) => n), ...new Array(22).fill(undefined)]);
});

test('keeps leases off the heap, in less than 100 bytes each', () => {
  const count = 200_000;
  const before = heapMib();
  const table = new LeaseTable();
  for (let n = 0; n < count; n++) table.grant(table.chooseId(), 1_000, n);
  const grownMib = heapMib() - before;
  assert.ok(grownMib < 2, `${grownMib} MiB of heap`);
  assert.ok(table.heldBytes < 100 * count, `${table.heldBytes} bytes`);
});

test.run();
