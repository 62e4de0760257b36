/** Counts how often a node parses and prints what a user has stored, which is most of a request's time. */
import { mock } from 'node:test';
import * as assert from 'uvu/assert';
import { internalsOf } from '../../src/client/internals.ts';
import { edited } from '../../src/client/plain_view.ts';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { open, richCodec } from '../../src/index.ts';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { collectionKeyOf } from '../../src/layers/collections/keys.ts';
import { writeOne } from '../../src/layers/collections/loader.ts';
import { recordIn } from '../../src/node/queues/queue_store.ts';
import { test } from '../suite.ts';

const DATES = richCodec().encode({ a: 1, dates: [new Date(0), new Date(1)] });

test.after.each(() => mock.restoreAll());

test('prints no date to check a written wrapper', () => {
  const printing = mock.method(Date.prototype, 'toISOString');
  assert.is(edited(undefined, DATES).bytes, DATES);
  assert.is(printing.mock.callCount(), 0);
});

test('parses a rich record once to save it through the indexes', async () => {
  const store = await open({ memory: true });
  await store.put(
    ['collection', 'c', 'indexes'],
    '[{"name":"a","unique":true,"state":"ready","fields":["a"]}]',
  );
  const key = storedKey(encodeTuple(['collection', 'c', 'record', 1]));
  const parsing = mock.method(JSON, 'parse');
  await writeOne(internalsOf(store).core, { place: collectionKeyOf(key)!, key, value: DATES });
  const texts = parsing.mock.calls.map(({ arguments: [text] }) => text);
  assert.is(await store.count({ prefix: ['collection', 'c', 'index'] }), 1);
  await store.close();
  assert.is(texts.filter((text) => text.includes('dates')).length, 1);
});

test('parses no record of a job that has more parts than a queue writes', () => {
  const deep = Buffer.from('['.repeat(1_000) + ']'.repeat(1_000));
  for (const section of ['active', 'again', 'dead', 'lapsed', 'notes', 'ran'])
    assert.is(recordIn([section, 'j'], deep), undefined, section);
  const claims = Array.from({ length: 8 }, (_, at) => [at + 1, 'w'.repeat(32), at]);
  assert.equal(recordIn(['lapsed', 'j'], Buffer.from(JSON.stringify(claims))), claims);
});

test.run();
