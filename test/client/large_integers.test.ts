/** Tests that a stored integer beyond a double reaches a program with all its digits, or not at all. */
import { deepStrictEqual } from 'node:assert';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { edited, plainView } from '../../src/client/plain_view.ts';
import { jsonCodec, open, richCodec, stringCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { wrapper } from './rich_values.ts';

const [ID, NEXT_ID] = ['1834567890123456701', '1834567890123456702'];
const CODECS = [jsonCodec<unknown>(), richCodec<unknown>()];
const RUNS = { seed: Number(process.env['KVORUM_SEED'] ?? 3), numRuns: 2_000 };
const { rawJSON } = JSON;
type Post = { author?: unknown; likes?: number };

test('keeps the digits of an integer wherever it stands in the text', async () => {
  const digits = fc
    .tuple(fc.bigInt(-(10n ** 30n), 10n ** 30n), fc.nat(16))
    .map(([integer, dropped]) => String(integer / 10n ** BigInt(dropped)));
  const other = fc.oneof(fc.string({ unit: 'grapheme' }), fc.double({ min: 1e-9, max: 1e30, noNaN: true }));
  const item = fc.oneof(digits.map(rawJSON), digits, other);
  const value = fc.oneof(item, fc.array(item), fc.dictionary(fc.string(), item));
  await fc.assert(
    fc.property(value, fc.constantFrom('', ' ', '\t', '\r\n'), (one, indent) => {
      for (const { encode, decode } of CODECS)
        assert.is(
          String(encode(decode(Buffer.from(JSON.stringify(one, null, indent))))),
          JSON.stringify(one),
        );
    }),
    RUNS,
  );
});

test('reads an integer as raw JSON in every spelling that a double would change', () => {
  const spellings = ['9007199254740993', '-9007199254740993', String(2n ** 60n), String(10n ** 21n)];
  spellings.push(`${ID}.0`, '1.834567890123456701E+18', '9.007199254740993e15', '9'.repeat(400));
  for (const { decode } of CODECS)
    for (const text of [...spellings, `${ID}.${'0'.repeat(18)}`])
      for (let length = 0; length < 40; length++) {
        const before = '1.5,'.repeat(length / 4) + ' '.repeat(length % 4);
        deepStrictEqual((decode(Buffer.from(`[${before}${text}]`)) as unknown[]).at(-1), rawJSON(text));
      }
});

test('reads a double as a number, also beside a large integer', async () => {
  const check = (text: string): void => {
    for (const { decode } of CODECS) {
      assert.is(decode(Buffer.from(text)), Number(text));
      deepStrictEqual(decode(Buffer.from(`[${text},${ID}]`)), [Number(text), rawJSON(ID)]);
    }
  };
  for (const double of [2 ** 53 - 1, 2 ** 53, 2 ** 60, -(2 ** 63), 1e20, 1e21]) check(String(double));
  // As C, Python and PostgreSQL print them.
  for (const text of ['9.9999999999999992e+22', '9007199254740994.0', '3.33333333333333333333']) check(text);
  await fc.assert(
    fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), (one) => check(JSON.stringify(one))),
    RUNS,
  );
});

test('stores raw JSON as its text, also from a toJSON and beside a rich type', () => {
  const value = { a: rawJSON(ID), b: { toJSON: () => rawJSON(ID) }, c: rawJSON('1.10'), d: rawJSON('null') };
  for (const { encode } of CODECS) assert.is(String(encode(value)), JSON.stringify(value));
  const { encode, decode } = richCodec();
  const rich = { at: new Date(0), ids: new Set([rawJSON(ID), rawJSON(NEXT_ID)]) };
  deepStrictEqual(decode(encode(rich)), rich);
  const lookalike = { $kvorum: rawJSON('"rich/1"'), json: 1 };
  assert.equal(decode(encode(lookalike)), { $kvorum: 'rich/1', json: 1 });
});

test('refuses raw JSON that would not read back, and a copy that has become an object', async () => {
  await rejects(() => richCodec().encode(new Set([1, rawJSON('1.0')])), 'INVALID_ARGUMENT');
  for (const { encode } of CODECS) {
    const { message } = await rejects(() => encode({ id: { ...rawJSON(ID) } }), 'INVALID_ARGUMENT');
    assert.match(message, /"id".*JSON\.rawJSON/);
    assert.is(String(encode({ rawJSON: '{}' })), '{"rawJSON":"{}"}');
  }
});

test('shows and edits a set of neighbouring integers with all digits', () => {
  const stored = Buffer.from(wrapper([rawJSON(ID), rawJSON(NEXT_ID)], ['set']));
  assert.is(String(Buffer.from(plainView(stored).bytes)), `[${ID},${NEXT_ID}]`);
  const { bytes, losses } = edited(stored, Buffer.from(`[${NEXT_ID},${ID},1]`));
  deepStrictEqual([richCodec().decode(bytes), losses], [new Set([rawJSON(NEXT_ID), rawJSON(ID), 1]), []]);
});

test('fails when the integer is used as a key or an id', async () => {
  await using store = await open({ memory: true, codec: jsonCodec<number>() });
  await store.withCodec(stringCodec).put('id', ID);
  const id = (await store.get('id'))!;
  await rejects(store.put(['customer', id], 1), 'INVALID_ARGUMENT');
  assert.match((await rejects(collection(store, 'a').get(id), 'INVALID_ARGUMENT')).message, ID);
});

test('refuses the integer in an index, unless a function converts it', async () => {
  await using store = await open({ memory: true });
  const byField = collection<Post>(store, 'a', { indexes: { author: {} } });
  const { message } = await rejects(byField.put(1, { author: rawJSON(ID) }), 'INVALID_ARGUMENT');
  assert.match(message, new RegExp(`${ID}.*BigInt`));
  await rejects(byField.find('author', rawJSON(ID) as never), 'INVALID_ARGUMENT');
  assert.equal(await byField.put(1, { author: rawJSON('5.0') }), { author: 5 });
  assert.is(await byField.count('author', 5), 1);

  const by = (post: unknown): bigint => BigInt(JSON.stringify((post as Post).author));
  const posts = collection(store, 'b', { indexes: { author: { by, unique: true } } });
  await posts.put(1, { author: rawJSON(ID) });
  await posts.put(2, { author: rawJSON(NEXT_ID) });
  await rejects(posts.put(3, { author: rawJSON(ID) }), 'UNIQUE_VIOLATION');
  assert.is((await posts.findOne('author', BigInt(NEXT_ID)))?.id, 2);
  await posts.delete(1);
  assert.equal([(await posts.check()).problems, await posts.count('author', {})], [[], 1]);
});

test('keeps the integer when a schema passes or ignores it, and fails when one would change it', async () => {
  await using store = await open({ memory: true, codec: stringCodec });
  const [key, likes] = [['collection', 'posts', 'record', 1], z.number()];
  const postsOf = (schema: z.ZodType) => collection(store, 'posts', { schema });
  const like = (schema: z.ZodType) => postsOf(schema).update(1, (post) => ({ ...(post as Post), likes: 1 }));
  for (const schema of [
    z.object({ likes }),
    z.looseObject({ likes }),
    z.object({ author: z.any(), likes }),
  ]) {
    await store.put(key, `{"author":${ID},"likes":0}`, { raw: true });
    await like(schema);
    deepStrictEqual(await postsOf(schema).get(1), { author: rawJSON(ID), likes: 1 });
  }
  for (const author of [z.number(), z.coerce.number(), z.number().catch(0), z.json()])
    await rejects(like(z.object({ author, likes })), 'SCHEMA_VIOLATION');
  await rejects(postsOf(z.json()).put(1, { author: rawJSON(ID) }), 'SCHEMA_VIOLATION');
  assert.match((await store.get(key))!, `"author":${ID}`);
});

test.run();
