/** Tests that both JSON codecs agree on stored values, and reject a wrapper that contradicts its content. */
import { deepStrictEqual } from 'node:assert';
import * as assert from 'uvu/assert';
import { jsonCodec, open, richCodec } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { CONTRADICTIONS, EVERY_TYPE, wrapper } from './rich_values.ts';

type Fields = Record<string, unknown>;

async function views(strict = false) {
  const store = await open({ memory: true, strict });
  const [json, rich] = [store.withCodec(jsonCodec<Fields>()), store.withCodec(richCodec<Fields>())];
  return { store, json, rich, [Symbol.asyncDispose]: () => store.close() };
}

test('keeps the change and every type when jsonCodec updates a rich value', async () => {
  for (const strict of [false, true]) {
    await using all = await views(strict);
    const { json, rich } = all;
    const ways = [
      () => json.update('k', (old) => ({ ...old, done: true })),
      () => json.update('k', (old) => Object.assign(old!, { done: true })),
      () => json.update('k', async (old) => ({ ...structuredClone(old), done: true })),
      () => json.transaction((tx) => tx.update('k', (old) => ({ ...old, done: true }))),
    ];
    for (const [name, field] of Object.entries(EVERY_TYPE))
      for (const [at, way] of ways.entries()) {
        // A clone of a Buffer is a Uint8Array.
        if (name === 'buffer' && at === 2) continue;
        await rich.put('k', { field, done: false });
        await way();
        deepStrictEqual(await rich.get('k'), { field, done: true }, `${name}, way ${at}`);
      }
  }
});

test('keeps the types when jsonCodec reads a rich value and puts it, changed or not', async () => {
  await using all = await views();
  const { store, json, rich } = all;
  await rich.put('k', EVERY_TYPE);
  const read = (await json.get('k'))!;
  deepStrictEqual(read, EVERY_TYPE);
  await json.put('copy', read);
  assert.equal(await store.get('copy'), await store.get('k'));
  await json.put('changed', { ...read, url: 'a:b', gone: undefined });
  deepStrictEqual(await rich.get('changed'), { ...EVERY_TYPE, url: 'a:b' });
  await rejects(json.put('changed', { ...read, url: /a:b/ }), 'INVALID_ARGUMENT');
  await json.update('k', () => ({ plain: true }));
  assert.is(String(Buffer.from((await store.get('k'))!)), '{"plain":true}');
  await rejects(json.put('other', { map: new Map([[1, 2]]) }), 'INVALID_ARGUMENT');
});

test('reads back plain JSON that looks like a wrapper, whichever codec wrote it', async () => {
  await using all = await views();
  const { json, rich } = all;
  for (const text of [wrapper({ at: new Date(0) }, { at: ['Date'] }), ...CONTRADICTIONS])
    for (const writer of [json, rich]) {
      await writer.put('k', JSON.parse(text));
      assert.equal([await json.get('k'), await rich.get('k')], [JSON.parse(text), JSON.parse(text)]);
    }
});

test('fails a read, and names the key, when the wrapper contradicts its content', async () => {
  await using all = await views();
  for (const text of CONTRADICTIONS) {
    await all.store.put('k', text);
    for (const view of [all.rich, all.json]) {
      const { message, details } = await rejects(view.get('k'), 'INVALID_ARGUMENT');
      assert.match(message, 'do not fit', text);
      assert.is(details?.['key'], 'k');
    }
  }
});

test('reads a date and a bigint that were edited by hand when they still fit', () => {
  const text = wrapper(
    { a: '2026-05-01', b: '2026-05-01T12:00+02:00', n: 5 },
    { a: ['Date'], b: ['Date'], n: ['bigint'] },
  );
  deepStrictEqual(richCodec().decode(Buffer.from(text)), {
    a: new Date('2026-05-01T00:00Z'),
    b: new Date('2026-05-01T10:00Z'),
    n: 5n,
  });
});

test.run();
