/** Which types the console gives to the parts of a value that were null or missing, and what it refuses. */
import { deepStrictEqual, rejects } from 'node:assert';
import * as assert from 'uvu/assert';
import { typedEdit } from '../../src/console/keys/typed_edit.ts';
import { richCodec } from '../../src/index.ts';
import { test } from '../support/suite.ts';

const codec = richCodec<unknown>();
const LARGE = '9007199254740993';
const [THEN, DAY] = [new Date(0), new Date('2026-05-01')];

async function saved(old: unknown, typed: string, ...others: unknown[]): Promise<Buffer> {
  const stored = others.map((one) => Buffer.from(codec.encode(one)));
  const sample = async (text: string) => stored.filter((one) => one.includes(text));
  const before = old === undefined ? undefined : codec.encode(old);
  return Buffer.from((await typedEdit(before, Buffer.from(typed), sample)).bytes);
}

test('gives a null or missing field the type that it has in other values', async () => {
  for (const [other, typed, expected] of [
    [THEN, '"2026-05-01"', DAY],
    [1n, LARGE, BigInt(LARGE)],
    [1n, '5', 5n],
    [new Set([THEN]), '["2026-05-01"]', new Set([DAY])],
    [new Map([['a', 1n]]), '[["7",7]]', new Map([['7', 7n]])],
    [[THEN], '["2026-05-01"]', [DAY]],
    [{ at: THEN }, '{"at":"2026-05-01"}', { at: DAY }],
    [Buffer.of(0), '"AQ=="', Buffer.of(1)],
    [new URL('https://example.com/'), '"https://example.org/"', new URL('https://example.org/')],
  ] as const)
    for (const old of [{ f: null }, { made: THEN }, undefined])
      deepStrictEqual(codec.decode(await saved(old, `{"f":${typed}}`, { f: null }, { f: other })), {
        f: expected,
      });
  const plain = await saved({ f: null }, '{"f":"2026-05-01"}', { f: Temporal.PlainDate.from('2020-01-01') });
  assert.instance((codec.decode(plain) as { f: unknown }).f, Temporal.PlainDate);
});

test('gives a field of an item the type that it has in the other items', async () => {
  const old = { steps: [{ at: THEN }, { at: null }] };
  const typed = JSON.stringify({ steps: [{ at: THEN }, { at: DAY }] });
  deepStrictEqual(codec.decode(await saved(old, typed)), { steps: [{ at: THEN }, { at: DAY }] });
});

test('keeps the typed bytes when the field is text here or elsewhere', async () => {
  const typed = '{ "f": "2026-05-01" }';
  assert.is(String(await saved({ f: null }, typed, { f: '2020-01-01', at: THEN })), typed);
  assert.is(String(await saved({ f: 'text' }, typed, { f: THEN })), typed);
  assert.is(String(await saved({ f: null }, 'no JSON', { f: THEN })), 'no JSON');
});

test('refuses what does not fit the type of the other values', async () => {
  for (const typed of ['"soon"', '1777593600000'])
    await rejects(saved({ f: null }, `{"f":${typed}}`, { f: THEN }), /"f" is a date elsewhere/);
});

test('refuses a large integer unless its field holds such integers', async () => {
  for (const [old, typed] of [
    [{ n: 1 }, `{"n":${LARGE}}`],
    [{ n: null, at: THEN }, `{"n":-${LARGE},"at":"1970-01-01"}`],
    [[], `[${LARGE}]`],
    [1, LARGE],
  ] as const)
    await rejects(saved(old, typed), /too large for a number/);
  const ids = `{"ids":[1,${LARGE},${LARGE}0]}`;
  assert.is(String(await saved({ ids: [JSON.rawJSON(LARGE)] }, ids)), ids);
  assert.is(String(await saved(undefined, LARGE)), LARGE);
});

test.run();
