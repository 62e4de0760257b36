/** Tests that scans which arrive together leave the event loop its turns. */
import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { TurnShare } from '../../src/foundation/pacing/turns.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { CallOptions } from '../../src/service/service.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

const KEYS = 500;
const READERS = 2_000;

async function filled() {
  const { store } = await startSingleNode(new MemoryDisk());
  await store.batch(Array.from({ length: KEYS }, (_, n) => ({ type: 'put', key: `k${n}`, value: '' })));
  return store;
}

test('spreads many range reads over several event loop turns', async () => {
  const store = await filled();
  const answered: number[] = [];
  const reads = Array.from({ length: READERS }, async (_, n) => {
    const { count } = await store.range({ prefix: 'k', countOnly: true });
    assert.is(count, KEYS);
    answered.push(n);
  });
  const perTurn: number[] = [];
  for (let seen = 0; seen < READERS; seen = answered.length) {
    await new Promise(setImmediate);
    perTurn.push(answered.length - seen);
  }
  await Promise.all(reads);
  assert.ok(Math.max(...perTurn) < READERS, `answers in each turn: ${perTurn}`);
  await store.close();
});

test("serves another connection's scan ahead of thousands, and drops those when their client leaves", async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  await store.batch(Array.from({ length: KEYS }, (_, n) => ({ type: 'put', key: `k${n}`, value: '' })));
  const budget = new ResponseBudget({ limitBytes: 1e9, ports: realPorts() });
  const [busy, other] = [1, 2].map(() => budget.connect(undefined, () => undefined));
  const page = { start: Uint8Array.of(1), end: Uint8Array.of(2), limit: KEYS, maxBytes: 1e5 };
  const read = { level: 'eventual', revision: 0, minRevision: 0, reverse: false, keysOnly: false } as const;
  const scan = (options: CallOptions) =>
    codeOf(Promise.resolve(node.service.scan({ ...page, ...read }, options)));
  const many = Array.from({ length: 5 * READERS }, () => scan({ responseMemory: busy }));
  const late = scan({ responseMemory: busy, timeoutMs: 1 });
  const step = scan({ responseMemory: busy, outlivesClient: true });
  assert.is(await scan({ responseMemory: other }), 'fine');
  busy!.close();
  assert.equal([await many.at(-1), await late, await step], ['CANCELLED', 'OVERLOADED', 'fine']);
  await store.close();
});

test('settles every queued range read when the store closes', async () => {
  const store = await filled();
  const reads = Array.from({ length: READERS }, () => codeOf(store.range({ prefix: 'k', countOnly: true })));
  await store.close();
  assert.equal([...new Set(await Promise.all(reads))].sort(), ['UNAVAILABLE', 'fine']);
});

test("runs scans at once until the turn's time budget is spent, then in order in later turns", async () => {
  let nowMs = 0;
  const turns: (() => void)[] = [];
  const real = realPorts();
  const share = new TurnShare({
    ...real,
    clock: { ...real.clock, monotonicMs: () => nowMs },
    timers: { ...real.timers, afterIo: (run) => turns.push(run) },
  });
  const ran: number[] = [];
  const results = [0, 1, 2, 3, 4].map((n) =>
    share.run(() => {
      nowMs += 6;
      ran.push(n);
      if (n === 2) throw new KvError('TIMEOUT', 'late');
      return n;
    }),
  );
  assert.equal(results.slice(0, 2), [0, 1]);
  assert.equal(ran, [0, 1]);
  turns.shift()!();
  assert.equal(ran, [0, 1, 2, 3]);
  assert.is(await codeOf(Promise.resolve(results[2])), 'TIMEOUT');
  turns.shift()!();
  assert.equal(await Promise.all(results.slice(3)), [3, 4]);
  assert.equal(turns, []);
});

test.run();
