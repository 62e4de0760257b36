/**
 * Counts the round trips of the layers' calls through a cluster client. Requests that overlap count as one.
 */
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { internalsOf } from '../../src/client/internals.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { collection } from '../../src/layers/collections.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { useStores } from './collections/collection_lab.ts';

const { lab } = useStores();

/** Returns the length of the longest chain of requests, each sent after the answer to the one before. */
async function tripsOf(work: () => Promise<unknown>): Promise<number> {
  const { channel } = internalsOf(lab.client).core;
  let answered = 0;
  const methods = (['get', 'getMany', 'scan', 'range', 'write'] as const).map(
    (name) => [name, channel[name]] as const,
  );
  for (const [name, method] of methods)
    Reflect.set(channel, name, async (...args: unknown[]) => {
      const trip = answered + 1;
      const answer = await Reflect.apply(method!, channel, args);
      // The answers of one trip arrive together.
      await new Promise((resolve) => setTimeout(resolve, 20));
      answered = Math.max(answered, trip);
      return answer;
    });
  await work().finally(() => Object.assign(channel, Object.fromEntries(methods)));
  return answered;
}

test('takes one round trip for an insert, and two for a find', async () => {
  const users = collection<{ email: string; city: string }>(lab.client, 'users', {
    indexes: { email: { unique: true }, city: {}, upper: { by: ({ city }) => city.toUpperCase() } },
  });
  await users.ready();
  for (const id of [1, 2])
    assert.is(await tripsOf(() => users.put(id, { email: `e${id}`, city: 'Oslo' })), 1);
  assert.is(await tripsOf(async () => assert.is((await users.findOne('email', 'e2'))?.id, 2)), 2);
  assert.is(await tripsOf(async () => assert.is((await users.findOne('city', 'Oslo'))?.id, 1)), 2);
  assert.is(await tripsOf(async () => assert.is((await users.find('upper', 'OSLO')).entries.length, 2)), 2);
  assert.is(await tripsOf(() => users.update(1, (user) => ({ ...user!, city: 'Rome' }))), 3);
});

test('takes two round trips for a transaction over getMany', async () => {
  const work = () =>
    lab.client.transaction(async (tx) => {
      await tx.getMany(['a', 'b', 'c']);
      tx.put('a', '1');
    });
  assert.is(await tripsOf(work), 2);
});

test('takes two round trips to get and touch a session', async () => {
  const sessions = new KvorumSessionStore(lab.client);
  const cookie = { originalMaxAge: 60_000, expires: new Date(Date.now() + 60_000) };
  await promisify(sessions.set.bind(sessions))('id', { cookie });
  const trips = await tripsOf(async () => {
    const session = await promisify<string, { cookie: typeof cookie } | undefined>((id, done) =>
      sessions.get(id, done),
    )('id');
    session!.cookie.expires = new Date(Date.now() + 3_600_000);
    await promisify(sessions.touch.bind(sessions))('id', session!);
  });
  assert.is(trips, 2);
  assert.ok((await lab.client.getEntry(['session', 'id']))!.expiresAtMs! > Date.now() + 1_800_000);
});

test('takes no round trip for a known refusal, and still heeds a reset or a higher limit', async () => {
  const allowed = async (limit = 1) =>
    (await rateLimit(lab.client, 'ann', { limit, windowMs: 60_000 })).allowed;
  const counter = ['limiter', 'ann', 60_000];
  let refusal = true;
  // The memory of a refusal is short, and the machine may stall.
  await until(async () => {
    await allowed();
    return (await tripsOf(async () => (refusal = await allowed()))) === 0;
  });
  assert.equal([refusal, await allowed(2), await allowed(2)], [false, true, false]);
  await lab.client.delete(counter);
  assert.equal([await allowed(), await allowed()], [true, false]);
  await lab.client.deleteRange({ prefix: ['limiter'] });
  assert.equal([await allowed(), await allowed()], [true, false]);
  await using other = await connect({ endpoints: [lab.server.tcp] });
  await other.delete(counter);
  await until(allowed);
});

test.run();
