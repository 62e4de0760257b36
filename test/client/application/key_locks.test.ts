/** Tests that the transactions of one store take turns after a conflict. */

import { AsyncResource } from 'node:async_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import { jsonCodec, open, type Store } from '../../../src/index.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

type Numbers = Store<number, number, string>;
const numbers = () => open({ memory: true, keys: 'utf8', codec: jsonCodec<number>() });
const add = (store: Numbers, key: string) => store.update(key, (n = 0) => n + 1);
async function dawdle(): Promise<void> {
  for (let i = 0; i < 20; i++) await nextTurn();
}

/** Runs `slow` while `quick` is repeated, and returns how often. */
async function beside(quick: (n: number) => Promise<unknown>, slow: () => Promise<unknown>): Promise<number> {
  let [count, isRunning] = [0, true];
  const others = (async () => {
    for (; isRunning; await nextTurn()) await quick(count++);
  })();
  await slow().finally(() => {
    isRunning = false;
    return others;
  });
  return count;
}

test('commits a slow update when a quick one keeps changing its key', async () => {
  await using store = await numbers();
  const slow = () =>
    store.transaction((tx) => tx.update('n', (n = 0) => dawdle().then(() => n + 1_000)), { maxAttempts: 5 });
  const count = await beside(() => add(store, 'n'), slow);
  assert.is(await store.get('n'), 1_000 + count);
  await until(() => internalsOf(store).core.keyLocks!.isEmpty);
});

test('commits a slow transaction over a range when quick ones keep adding to it', async () => {
  await using store = await numbers();
  const slow = () =>
    store.transaction(
      async (tx) => {
        const count = await tx.count('seat/');
        await dawdle();
        tx.put('total', count);
      },
      { maxAttempts: 5 },
    );
  await beside((n) => store.transaction((tx) => tx.put(`seat/${n}`, 1)), slow);
  assert.ok((await store.get('total'))! > 0);
});

test('needs two attempts each and no timer when a thousand updates meet on one key', async () => {
  await using store = await numbers();
  const { timers } = internalsOf(store).core.ports;
  Object.assign(timers, { after: () => ({ cancel: () => undefined }) });
  let attempts = 0;
  await Promise.all(
    Array.from({ length: 1_000 }, () =>
      store.transaction((tx) => tx.update('n', (n = 0) => ++attempts && n + 1)),
    ),
  );
  assert.is(await store.get('n'), 1_000);
  assert.ok(attempts <= 2_000, `${attempts} attempts`);
});

test('names the contested key or range when writes outside transactions win every time', async () => {
  await using store = await numbers();
  const incrementOutside = AsyncResource.bind(() => store.increment(['hot', 7]));
  const lose = (read: (tx: Pick<Numbers, 'getMany' | 'count'>) => Promise<unknown>) =>
    store.transaction(
      async (tx) => {
        await read(tx);
        await incrementOutside();
        tx.put('out', 1);
      },
      { maxAttempts: 3 },
    );
  assert.match(
    (
      await rejects(
        lose((tx) => tx.getMany(['cold', ['hot', 7]])),
        'CONFLICT',
      )
    ).message,
    'writes to ["hot", 7] in',
  );
  assert.match(
    (
      await rejects(
        lose((tx) => tx.count(['hot'])),
        'CONFLICT',
      )
    ).message,
    'the range from ["hot"]',
  );
});

test('ends a lock whose function waits for another transaction on its key', async () => {
  await using store = await numbers();
  const addOutside = AsyncResource.bind(() => add(store, 'n'));
  const nested = store.transaction((tx) => tx.update('n', () => addOutside().then(() => -1)), {
    maxAttempts: 2,
  });
  await rejects(nested, 'CONFLICT');
  assert.is(await store.get('n'), 2);
});

test('stops waiting for a lock at its signal or its timeout', async () => {
  await using store = await numbers();
  // However long the machine stalls, the holder's lock does not end, and no call is late before it waits.
  const { core } = internalsOf(store);
  const ports = { ...core.ports, clock: { ...core.ports.clock, monotonicMs: () => 0 } };
  const never = () => ({ cancel: () => undefined });
  Object.assign(core, { ports: { ...ports, timers: { ...ports.timers, after: never } } });
  let release: (() => void) | undefined;
  let attempts = 0;
  const holder = store.transaction((tx) =>
    tx.update('n', async (n = 0) => {
      if (++attempts === 1) await store.put('n', 5);
      else if (attempts === 2) await new Promise<void>((resolve) => (release = resolve));
      return n + 1;
    }),
  );
  await until(() => release !== undefined);
  Object.assign(core, { ports });
  const caller = new AbortController();
  const abort = () => setImmediate(() => caller.abort()) && 0;
  await rejects(store.update('n', abort, { signal: caller.signal }), 'CANCELLED');
  const late = await rejects(
    store.update('n', () => 10, { timeoutMs: 20 }),
    'TIMEOUT',
  );
  assert.match(late.message, 'waiting for a transaction that retries');
  release!();
  assert.is(await holder, 6);
});

test.run();
