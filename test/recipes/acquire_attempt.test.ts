/**
 * Tests cleanup after a failed lock acquisition. The attempt removes the queue entry that it created and
 * keeps any that already existed.
 */
import * as assert from 'uvu/assert';
import { recipeStoreOf } from '../../src/api/contender.ts';
import { KvError } from '../../src/errors.ts';
import type { TxnBody, TxnResult } from '../../src/kv/model/command.ts';
import { realPorts } from '../../src/real_ports.ts';
import { AcquireAttempt } from '../../src/recipes/acquire_attempt.ts';
import { queueOf } from '../../src/recipes/lock_queue.ts';
import type { RecipeStore } from '../../src/recipes/recipe_store.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/write_id.ts';
import { type OneServer, startOneServer } from '../api/conformance/one_server.ts';
import { rejects } from '../outcomes.ts';
import { test } from '../suite.ts';
import { until } from '../waiting.ts';

const VALUE = new Uint8Array(0);
let one: OneServer;
let real: RecipeStore;

test.before(async () => {
  one = await startOneServer();
  real = recipeStoreOf(one.server.service, realPorts(), {});
  for (const lease of [1n, 2n]) {
    const grant = encodeCommand({ type: 'leaseGrant', id: NO_WRITE_ID, lease, ttlMs: 60_000 });
    await one.server.service.write(grant);
  }
});
test.after(() => one.stop());

const keys = (name: string): Promise<number> => one.embedded().count({ prefix: `${name}/` });

/** Returns a store that runs `txn` in place of its first transaction. */
function once(txn: (body: TxnBody) => Promise<TxnResult>): RecipeStore {
  let first = true;
  const begun = (body: TxnBody): Promise<TxnResult> => {
    if (!first) return real.txn(body);
    first = false;
    return txn(body);
  };
  return { ...real, txn: begun };
}

const never = new AbortController().signal;

test('a place whose putting had no answer is given up', async () => {
  const contention = new AcquireAttempt(queueOf(Buffer.from('unanswered')), 1n);
  const store = once(async (body) => {
    await real.txn(body);
    throw new KvError('TIMEOUT', 'no answer', { maybeApplied: true });
  });
  await rejects(contention.acquire(store, VALUE, never), 'TIMEOUT');
  assert.is(await keys('unanswered'), 1);
  await contention.leave(real);
  assert.is(await keys('unanswered'), 0);
});

test('a lease that has its place keeps it when another attempt was certainly refused, or was not made', async () => {
  const line = queueOf(Buffer.from('kept'));
  const { place } = await new AcquireAttempt(line, 1n).acquire(real, VALUE, never);
  const refused = new AcquireAttempt(line, 1n);
  const store = once(() => Promise.reject(new KvError('OVERLOADED', 'not now')));
  await rejects(refused.acquire(store, VALUE, never), 'OVERLOADED');
  await refused.leave(real);
  const unmade = new AcquireAttempt(line, 1n);
  await rejects(unmade.acquire(real, VALUE, AbortSignal.abort()), 'CANCELLED');
  await unmade.leave(real);
  assert.is(await keys('kept'), 1);
  const again = await new AcquireAttempt(line, 1n).acquire(real, VALUE, never);
  assert.is(again.place.createRevision, place.createRevision);
});

test('who waits and gives up leaves the line, the one in front of it stays', async () => {
  const line = queueOf(Buffer.from('waited'));
  await new AcquireAttempt(line, 1n).acquire(real, VALUE, never);
  const stop = new AbortController();
  const contention = new AcquireAttempt(line, 2n);
  const waiting = contention.acquire(real, VALUE, stop.signal);
  await until(async () => (await keys('waited')) >= 2);
  stop.abort();
  await rejects(waiting, 'CANCELLED');
  await contention.leave(real);
  assert.is(await keys('waited'), 1);
});

test.run();
