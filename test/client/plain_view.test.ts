/** Tests which types an edit of a rich value's plain JSON keeps. */

import { deepStrictEqual } from 'node:assert';
import * as assert from 'uvu/assert';
import { edited, plainStart } from '../../src/client/plain_view.ts';
import { parseTuple } from '../../src/client/requests/tuple_syntax.ts';
import { richCodec } from '../../src/index.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const codec = richCodec<unknown>();
const [A, B, C] = [new Date(1), new Date(2), new Date(3)];

function edit(old: unknown, json: unknown): [unknown, number] {
  const { bytes, losses } = edited(codec.encode(old), Buffer.from(JSON.stringify(json)));
  return [codec.decode(bytes), losses.length];
}

test('keeps the types of items when they are removed, moved, added or changed', () => {
  const old = [{ at: null }, { at: A }, { at: B }];
  for (const next of [old.slice(1), old.toReversed(), [{ at: C }, ...old], [{ at: C }, { at: B }]])
    deepStrictEqual(edit(old, next), [next, 0]);
  const pairs: [string, unknown][] = [
    ['1', 1n],
    ['2', 2n],
  ];
  deepStrictEqual(
    edit(new Map(pairs), [
      ['1', '1'],
      ['2', '5'],
      ['3', '3'],
    ]),
    [
      new Map([
        ['1', 1n],
        ['2', 5n],
        ['3', 3n],
      ]),
      0,
    ],
  );
});

test('leaves text as text when it only looks like a date', () => {
  deepStrictEqual(edit({ at: A, note: 'x' }, { at: B, note: B, more: B }), [
    { at: B, note: B.toJSON(), more: B.toJSON() },
    0,
  ]);
  deepStrictEqual(edit([A.toJSON(), A], [B, A]), [[B.toJSON(), A], 0]);
});

test('reports each part that no longer fits its type, unless it is null or gone', () => {
  const old = { a: A, b: A, c: 1n, d: new Set([1]), e: Number.NaN, f: A, g: A };
  const next = { a: 'soon', b: 5, c: 'x', d: [1, 1], e: 2, f: null };
  deepStrictEqual(edit(old, next), [next, 4]);
  assert.is(edited(codec.encode(old), Buffer.from('no JSON')).losses.length, 1);
});

test('keeps every digit when an edit gives a bigint without quotes', () => {
  const written = Buffer.from('{"at":"2026-05-01","n":12345678901234567891}');
  const { bytes, losses } = edited(codec.encode({ at: A, n: 1n }), written);
  assert.equal([codec.decode(bytes), losses], [{ at: new Date('2026-05-01'), n: 12345678901234567891n }, []]);
});

test('takes a fraction that spells its double with 17 digits, and no other long one', async () => {
  const stored = codec.encode({ at: A, n: 1 });
  const withNumber = (n: string) => edited(stored, Buffer.from(`{"at":"2026-05-01","n":${n}}`));
  for (const n of ['0.10000000000000001', '52.520007999999997', '-1.0000000000000001e-05']) {
    await withNumber(n);
    assert.equal(parseTuple(`["geo", ${n}]`), ['geo', Number(n)]);
  }
  for (const n of ['0.10000000000000002001', '52.520007999999998', '1e-400'])
    await rejects(() => withNumber(n), 'INVALID_ARGUMENT');
});

test('previews a value without its wrapper', () => {
  const stored = Buffer.from(codec.encode({ n: 1n })).toString();
  assert.equal([stored, stored.slice(0, 32), '{"n":1}'].map(plainStart), ['{"n":"1"}', '{"n":', '{"n":1}']);
});

test.run();
