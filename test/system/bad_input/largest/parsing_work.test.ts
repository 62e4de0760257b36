/** Counts how often a node parses and prints what a user has stored, which is most of a request's time. */
import { mock } from 'node:test';
import * as assert from 'uvu/assert';
import { internalsOf } from '../../../../src/client/internals.ts';
import { edited } from '../../../../src/client/plain_view.ts';
import { encodeTuple } from '../../../../src/client/requests/tuples.ts';
import { open, richCodec } from '../../../../src/index.ts';
import { storedKey } from '../../../../src/kv/model/keyspace.ts';
import { collectionKeyOf } from '../../../../src/layers/collections/keys.ts';
import { writeOne } from '../../../../src/layers/collections/loader.ts';
import { recordIn } from '../../../../src/node/queues/queue_store.ts';
import { test } from '../../../support/suite.ts';

const DATES = richCodec().encode({ a: 1, dates: [new Date(0), new Date(1)] });

test.after.each(() => mock.restoreAll());

test('prints no date to check a written wrapper', () => {
  const printing = mock.method(Date.prototype, 'toISOString');
  assert.is(edited(undefined, DATES).bytes, DATES);
  assert.is(printing.mock.callCount(), 0);
});

/** Saves a record through `count` indexes, over an equal one if `overwrites`. `watch` starts the counting. */
async function save(count: number, index: object, value: Uint8Array, watch: () => void, overwrites = true) {
  const store = await open({ memory: true });
  const indexes = Array.from({ length: count }, (_, at) => ({ name: `i${at}`, unique: false, ...index }));
  await store.put(['collection', 'c', 'indexes'], JSON.stringify(indexes), { raw: true });
  if (overwrites) await store.put(['collection', 'c', 'record', 1], value, { raw: true });
  const key = storedKey(encodeTuple(['collection', 'c', 'record', 1]));
  watch();
  const saving = writeOne(internalsOf(store).core, { place: collectionKeyOf(key)!, key, value });
  assert.ok((await saving.finally(() => mock.restoreAll()).finally(() => store.close())).isAccepted);
}

/** Returns a function that adds `weigh` of each call of a method to `work.sum`. */
function counting<T extends object>(owner: T, name: keyof T, weigh: (...args: never[]) => number) {
  const work = { sum: 0 };
  const original = owner[name] as (...args: unknown[]) => unknown;
  function counted(this: unknown, ...args: unknown[]): unknown {
    work.sum += weigh(...(args as never[]));
    return original.apply(this, args);
  }
  return { work, watch: () => void mock.method(owner, name as never, counted) };
}

const FILLING = { state: 'filling', fields: ['a'] };
const json = (value: unknown): Buffer => Buffer.from(JSON.stringify(value));

test('parses a rich record once to save it through the indexes', async () => {
  const { work, watch } = counting(JSON, 'parse', (text: string) => Number(text.includes('dates')));
  await save(1, { state: 'ready', fields: ['a'] }, DATES, watch, false);
  assert.is(work.sum, 1);
});

test('copies an old record only into the marks that have room for it', async () => {
  const value = json({ a: 'x'.repeat(1_000_000) });
  const { work, watch } = counting(Buffer, 'concat', (parts: Buffer[]) =>
    Number(parts[1]?.length === value.length),
  );
  await save(100, { state: 'ready', computed: true, marks: true }, value, watch);
  assert.ok(work.sum > 0 && work.sum < 20, `${work.sum} copies`);
});

test('measures no huge text for each index that refuses it', async () => {
  const { work, watch } = counting(Buffer, 'byteLength', ({ length }: string) => length);
  await save(100, FILLING, json({ a: 'x'.repeat(100_000) }), watch);
  assert.ok(work.sum < 1_000_000, `${work.sum} characters`);
});

test('builds no entries for each index that refuses too many values', async () => {
  const { work, watch } = counting(Map.prototype, 'set', () => 1);
  await save(100, FILLING, json({ a: Array.from({ length: 2_000 }, (_, at) => at) }), watch);
  assert.ok(work.sum < 20_000, `${work.sum} entries`);
});

test('parses no record of a job that has more parts than a queue writes', () => {
  const deep = Buffer.from('['.repeat(1_000) + ']'.repeat(1_000));
  for (const section of ['active', 'again', 'dead', 'lapsed', 'notes', 'ran'])
    assert.is(recordIn([section, 'j'], deep), undefined, section);
  const claims = Array.from({ length: 8 }, (_, at) => [at + 1, 'w'.repeat(32), at]);
  assert.equal(recordIn(['lapsed', 'j'], Buffer.from(JSON.stringify(claims))), claims);
});

test.run();
