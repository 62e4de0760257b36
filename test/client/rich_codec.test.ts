/** Tests `richCodec` for keys and jobs. */
import { deepStrictEqual } from 'node:assert';
import { runInNewContext } from 'node:vm';
import * as fc from 'fast-check';
import SuperJSON from 'superjson';
import * as assert from 'uvu/assert';
import { edited, plainView } from '../../src/client/plain_view.ts';
import { open, richCodec } from '../../src/index.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const codec = richCodec<unknown>();
const textOf = (value: unknown): string => Buffer.from(codec.encode(value)).toString();

async function forAllValues(check: (value: unknown) => void): Promise<void> {
  const name = fc.oneof(
    fc.constantFrom('a.b', '\\', '', '0', '$kvorum', 'json'),
    fc.string({ maxLength: 3 }),
  );
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { depthSize: 'small', maxDepth: 4 },
      fc.constantFrom(null, true, 'rich/1', Number.NaN, Number.NEGATIVE_INFINITY, 1.5),
      fc.string({ unit: 'binary' }),
      fc.bigInt(),
      fc.date({ noInvalidDate: true }),
      fc.uint8Array(),
      fc.uint8Array().map((bytes) => Buffer.from(bytes)),
      fc.array(tie('value'), { maxLength: 3 }),
      fc.array(tie('value'), { maxLength: 3 }).map((items) => new Set(items)),
      fc.array(fc.tuple(tie('value'), tie('value')), { maxLength: 3 }).map((pairs) => new Map(pairs)),
      fc.dictionary(name, tie('value'), { maxKeys: 3, noNullPrototype: true }),
    ),
  }));
  const seed = Number(process.env['KVORUM_SEED'] ?? 3);
  await fc.assert(fc.property(value, check), { seed, numRuns: 1_000 });
}

test('reads back what it has stored, whatever the mixture of types', () =>
  forAllValues((one) => deepStrictEqual(codec.decode(codec.encode(one)), one)));

test('keeps every byte when the plain JSON of a value is saved unchanged', () =>
  forAllValues((one) => {
    const stored = codec.encode(one);
    const { bytes, losses } = edited(stored, plainView(stored).bytes);
    assert.equal([Buffer.from(bytes).toString(), losses], [textOf(one), []]);
  }));

test('writes and reads the form of superjson', () => {
  const library = new SuperJSON();
  const serialize = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
  const deserialize = (text: string): Buffer => Buffer.from(text, 'base64');
  const isApplicable = (one: unknown): one is Uint8Array => one instanceof Uint8Array;
  library.registerCustom({ isApplicable: Buffer.isBuffer, serialize, deserialize }, 'Buffer');
  library.registerCustom<Uint8Array, string>({ isApplicable, serialize, deserialize }, 'bytes');
  return forAllValues((one) => {
    const value = [codec.decode(codec.encode(one)), 1n, 1n, Number.NaN, Number.NaN];
    const { json, meta } = library.serialize(value);
    deepStrictEqual(codec.decode(Buffer.from(JSON.stringify({ $kvorum: 'rich/1', json, meta }))), value);
    assert.is(
      textOf(value),
      JSON.stringify({ $kvorum: 'rich/1', json, meta: { values: meta!.values, v: 1 } }),
    );
  });
});

test('stores plain JSON as it is, and other values in a form that people can read', () => {
  assert.is(textOf({ a: [1], constructor: 'b', gone: undefined }), '{"a":[1],"constructor":"b"}');
  const stored =
    '{"$kvorum":"rich/1","json":{"at":"1970-01-01T00:00:00.000Z"},"meta":{"values":{"at":["Date"]},"v":1}}';
  assert.is(textOf(runInNewContext('({ at: new Date(0) })')), stored);
  assert.equal(codec.decode(Buffer.from(stored)), { at: new Date(0) });
});

test('names the path when a value would not read back', async () => {
  const circular = new Map();
  circular.set(1, circular);
  for (const bad of [
    new Date(Number.NaN),
    new Error('x'),
    /x/,
    undefined,
    () => 1,
    new DataView(new ArrayBuffer(1)),
    circular,
  ])
    assert.match(
      (await rejects(() => codec.encode({ a: [bad] }), 'INVALID_ARGUMENT')).message,
      'cannot store "a.0',
    );
  await rejects(
    () => codec.decode(Buffer.from('{"$kvorum":"rich/1","json":"x","meta":{"values":["bigint"]}}')),
    'INVALID_ARGUMENT',
  );
});

test('gives a job and a schedule their payload when the queue or its store has the codec', async () => {
  await using store = await open({ memory: true });
  const payload = { at: new Date(5), ids: new Set([1n]) };
  for (const jobs of [queue(store, 'a', { codec }), queue(store.withCodec(codec), 'b')]) {
    const id = await jobs.enqueue(payload);
    await jobs.schedule('daily', payload, { everyMs: 86_400_000 });
    deepStrictEqual(
      [(await jobs.get(id))?.payload, (await jobs.claim())?.payload, (await jobs.schedules())[0]?.payload],
      [payload, payload, payload],
    );
  }
});

test.run();
