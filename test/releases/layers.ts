/**
 * Defines the fixture `layers` of releases from 0.3.0 on: a collection with indexes, and a queue. From
 * level 3 it also has rich values, a compound index, a marked record, priorities and a schedule.
 * From level 6 it has a group, a rate, a result and a log, and from level 7 an indexed instant.
 * `fillLayers` runs with the release's build, and `checkLayers` with another.
 */
import * as assert from 'uvu/assert';
import type { richCodec, Store } from '../../src/index.ts';
import type { collection } from '../../src/layers/collections.ts';
import type { log } from '../../src/layers/log.ts';
import type { queue } from '../../src/layers/queue.ts';
import { codeOf } from '../support/outcomes.ts';
import { until } from '../support/waiting.ts';

export interface Layers {
  readonly richCodec: typeof richCodec;
  readonly collection: typeof collection;
  readonly queue: typeof queue;
  readonly log: typeof log;
}

interface User {
  readonly email: string;
  readonly tags: string[];
}

const FIRST_RICH_LEVEL = 3;
const FIRST_GROUP_LEVEL = 6;
const FIRST_TEMPORAL_LEVEL = 7;
const AT = Temporal.Instant.from('2030-01-01T00:00:00.000000001Z');
const WAIT = { waitMs: 30_000 };
const CENTURY_MS = 100 * 365 * 24 * 3_600_000;
const ANN = { name: 'ANN', born: new Date(5), sums: new Map([['a', 2n ** 70n]]) };
const RULE = { cron: '0 7 29 2 *', timeZone: 'Europe/Berlin' };

function plainLayers(layers: Layers, store: Store) {
  const indexes = { email: { unique: true }, tag: { by: (user: User) => user.tags } };
  return {
    users: layers.collection<User>(store, 'users', { indexes }),
    mails: layers.queue<string>(store, 'mails'),
  };
}

function richLayers(layers: Layers, store: Store) {
  const codec = layers.richCodec<typeof ANN>();
  return {
    people: layers.collection<typeof ANN>(store, 'people', {
      codec,
      indexes: { pair: { fields: ['name', 'born'] }, lower: { by: ({ name }) => name.toLowerCase() } },
    }),
    undeclared: layers.collection<typeof ANN>(store, 'people', { codec }),
    jobs: layers.queue<typeof ANN>(store, 'jobs', { codec }),
  };
}

function groupLayers(layers: Layers, store: Store) {
  const events = layers.log<string>(store, 'events', { keepMs: Number.POSITIVE_INFINITY });
  const consumed = async (): Promise<string[]> => {
    const values: string[] = [];
    await using _ = events.consume('c', (entries) => values.push(...entries.map(({ value }) => value)));
    await until(async () => (await events.lag('c')) === 0, 'the consumer');
    return values;
  };
  return { hooks: layers.queue<string>(store, 'hooks'), events, consumed };
}

const visitsOf = (layers: Layers, store: Store) =>
  layers.collection<{ at: Temporal.Instant }>(store.withCodec(layers.richCodec()), 'visits', {
    indexes: { at: {} },
  });

/** @param level the highest feature level of the release that writes */
export async function fillLayers(layers: Layers, store: Store, level: number): Promise<void> {
  const { users, mails } = plainLayers(layers, store);
  for (const id of [1, 2]) await users.put(id, { email: `e${id}`, tags: ['t'] });
  await mails.enqueue('later', { delayMs: CENTURY_MS });
  await mails.enqueue('now');
  if (level < FIRST_RICH_LEVEL) return;

  const { people, undeclared, jobs } = richLayers(layers, store);
  await people.ready();
  await undeclared.put(['shop', 1], ANN);
  await jobs.enqueueMany([{ payload: ANN }, { payload: ANN, id: 'urgent', priority: 5 }]);
  await jobs.schedule('leap', ANN, RULE);
  if (level < FIRST_GROUP_LEVEL) return;

  const { hooks, events, consumed } = groupLayers(layers, store);
  await hooks.setRules({ groupRate: { limit: 3, windowMs: CENTURY_MS }, keepDoneMs: CENTURY_MS });
  for (const id of ['d', 'c', 'b', 'a']) await hooks.enqueue(id, { id, group: 'acme' });
  await (await hooks.claim(WAIT))!.ack('sent');
  await events.append('read');
  await consumed();
  await events.append('unread');
  if (level >= FIRST_TEMPORAL_LEVEL) await visitsOf(layers, store).put(1, { at: AT });
}

/** Checks that the records mean what they meant. Changes them. */
export async function checkLayers(layers: Layers, store: Store, level: number): Promise<void> {
  const { users, mails } = plainLayers(layers, store);
  await users.put(3, { email: 'e3', tags: ['t'] });
  assert.is(await codeOf(users.put(4, { email: 'e1', tags: [] })), 'UNIQUE_VIOLATION');
  await users.delete(1);
  const { entries } = await users.find('tag', 't');
  assert.equal([entries.map(({ id }) => id), (await users.check()).found], [[2, 3], 0]);
  const mail = (await mails.claim(WAIT))!;
  assert.is(mail.payload, 'now');
  await mail.ack();
  assert.equal(await mails.length(), { ready: 0, delayed: 1, active: 0, dead: 0 });
  if (level < FIRST_RICH_LEVEL) return;

  const { people, jobs } = richLayers(layers, store);
  for (const found of [await people.findOne('pair', ['ANN', ANN.born]), await people.findOne('lower', 'ann')])
    assert.equal([found?.id, found?.value], [['shop', 1], ANN]);
  const { name, payload, cron, timeZone } = (await jobs.schedules())[0]!;
  assert.equal({ name, payload, cron, timeZone }, { name: 'leap', payload: ANN, ...RULE });
  const job = await jobs.claim(WAIT);
  assert.equal([job?.id, job?.payload], ['urgent', ANN]);
  if (level < FIRST_GROUP_LEVEL) return;

  const { hooks, consumed } = groupLayers(layers, store);
  assert.equal([(await hooks.getDone('d'))?.result, await consumed()], ['sent', ['unread']]);
  for (const id of ['c', 'b']) {
    const hook = (await hooks.claim(WAIT))!;
    assert.equal([hook.id, await hooks.claim()], [id, undefined]);
    await hook.ack();
  }
  assert.is(await hooks.claim(), undefined);
  if (level >= FIRST_TEMPORAL_LEVEL)
    assert.ok((await visitsOf(layers, store).findOne('at', AT))?.value.at.equals(AT));
}
