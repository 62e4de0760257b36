/**
 * Tests cleanup after a failed lock acquisition. The attempt removes the queue entry that it created and
 * keeps any that already existed.
 */
import * as assert from 'uvu/assert';
import { recipeStoreOf } from '../../../src/api/contender.ts';
import type { RecipeStore } from '../../../src/client/recipes/lock_queue.ts';
import { AcquireAttempt, queueOf } from '../../../src/client/recipes/lock_queue.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { TxnBody, TxnResult } from '../../../src/kv/model/command.ts';
import { encodeCommand } from '../../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../../src/wire/commands/operation_codec.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const VALUE = new Uint8Array(0);
let testServer: TestServer;
let realStore: RecipeStore;

test.before(async () => {
  testServer = await startTestServer();
  realStore = recipeStoreOf(testServer.server.service, realPorts(), {});
  for (const lease of [1n, 2n]) {
    const grant = encodeCommand({ type: 'leaseGrant', id: NO_WRITE_ID, lease, ttlMs: 60_000 });
    await testServer.server.service.write(grant);
  }
});
test.after(() => testServer.stop());

const countKeys = (name: string): Promise<number> => testServer.embedded().count({ prefix: `${name}/` });

/** Returns a store that runs `txn` in place of its first transaction. */
function withFirstTxn(txn: (body: TxnBody) => Promise<TxnResult>): RecipeStore {
  let first = true;
  const begun = (body: TxnBody): Promise<TxnResult> => {
    if (!first) return realStore.txn(body);
    first = false;
    return txn(body);
  };
  return { ...realStore, txn: begun };
}

const neverAborted = new AbortController().signal;

test('removes a lock queue entry whose write timed out', async () => {
  const contention = new AcquireAttempt(queueOf(Buffer.from('unanswered')), 1n);
  const store = withFirstTxn(async (body) => {
    await realStore.txn(body);
    throw new KvError('TIMEOUT', 'no answer', { maybeApplied: true });
  });
  await rejects(contention.acquire(store, VALUE, neverAborted), 'TIMEOUT');
  assert.is(await countKeys('unanswered'), 1);
  await contention.leave(realStore);
  assert.is(await countKeys('unanswered'), 0);
});

test("keeps a lease's lock queue entry when a second attempt is rejected or never sent", async () => {
  const line = queueOf(Buffer.from('kept'));
  const { place } = await new AcquireAttempt(line, 1n).acquire(realStore, VALUE, neverAborted);
  const refused = new AcquireAttempt(line, 1n);
  const store = withFirstTxn(() => Promise.reject(new KvError('OVERLOADED', 'not now')));
  await rejects(refused.acquire(store, VALUE, neverAborted), 'OVERLOADED');
  await refused.leave(realStore);
  const unmade = new AcquireAttempt(line, 1n);
  await rejects(unmade.acquire(realStore, VALUE, AbortSignal.abort()), 'CANCELLED');
  await unmade.leave(realStore);
  assert.is(await countKeys('kept'), 1);
  const again = await new AcquireAttempt(line, 1n).acquire(realStore, VALUE, neverAborted);
  assert.is(again.place.createRevision, place.createRevision);
});

test('removes a lock waiter that gives up, and keeps the one ahead of it', async () => {
  const line = queueOf(Buffer.from('waited'));
  await new AcquireAttempt(line, 1n).acquire(realStore, VALUE, neverAborted);
  const stop = new AbortController();
  const contention = new AcquireAttempt(line, 2n);
  const waiting = contention.acquire(realStore, VALUE, stop.signal);
  await until(async () => (await countKeys('waited')) >= 2);
  stop.abort();
  await rejects(waiting, 'CANCELLED');
  await contention.leave(realStore);
  assert.is(await countKeys('waited'), 1);
});

test('takes a free lock without waiting when its history exceeds the read budget of a write', async () => {
  const refusing = withFirstTxn(() => Promise.reject(new KvError('REQUEST_TOO_LARGE', 'too many keys')));
  const store = { ...refusing, deadline: AbortSignal.abort() };
  await new AcquireAttempt(queueOf(Buffer.from('old')), 1n).acquire(store, VALUE, neverAborted);
  assert.is(await countKeys('old'), 1);
});

test.run();
