/** The console's handling of keys and values, which needs no browser. */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { parseTuple } from '../../src/client/requests/tuple_syntax.ts';
import { encodeTuple, tupleText } from '../../src/client/requests/tuples.ts';
import {
  escapeKey,
  keyOf,
  keyOfText,
  parseKey,
  showKey,
  textOf,
  unescapeKey,
  utf8,
} from '../../src/console/bytes.ts';
import { formatBytes, formatCount, formatSpan } from '../../src/console/format.ts';
import { differenceOf, hunksOf } from '../../src/console/keys/difference.ts';
import { bytesOfDraft, draftOf } from '../../src/console/keys/draft.ts';
import { blocksOf, type Format, formatJson, parseHex, partOf } from '../../src/console/value_formats.ts';
import { test } from '../support/suite.ts';

const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');
const joined = (...pieces: string[]) =>
  fc.array(fc.constantFrom(...pieces), { size: 'medium' }).map((all) => all.join(''));

function edited(value: string, format: Format, from: string | RegExp, to: string): string | undefined {
  const draft = draftOf(utf8(value), format, 0);
  return textOf(bytesOfDraft({ ...draft, text: draft.text.replace(from, to) }));
}

function shown(before: string | Uint8Array, after: string | Uint8Array): string[] {
  const { rows, isCut } = differenceOf(Buffer.from(before), Buffer.from(after));
  const lines = rows.map(
    ({ type, parts: [head, mark, tail] }) => `${type} ${head}${mark && `«${mark}»`}${tail}`,
  );
  return isCut ? [...lines, 'cut'] : lines;
}

test('escapes a key so that it reads back the same, whatever its bytes', async () => {
  const keys = fc.oneof(fc.uint8Array().map(latin1), joined('\\', 'x', '41', '\xc3', '\xa9', '\n'));
  await fc.assert(
    fc.property(keys, (key) => unescapeKey(escapeKey(key)) === key && !/\p{C}/u.test(escapeKey(key))),
  );
  assert.is(showKey(keyOf({ key: 'é 日本\\n\n\u202e' })), 'é 日本\\n\\x0a\\xe2\\x80\\xae');
  assert.is(showKey(keyOf({ key: '/wA=', keyEncoding: 'base64' })), '\\xff\\x00');
});

test('shows a tuple key as the command line does, and text as text when it looks like a tuple', async () => {
  const word = fc.stringMatching(/^[a-z "é]*$/);
  const bigint = fc.bigInt({ min: -(2n ** 90n), max: 2n ** 90n });
  const parts = fc.array(fc.oneof(word, fc.double(), bigint, fc.boolean(), fc.uint8Array()));
  await fc.assert(
    fc.property(fc.oneof(word, fc.nat()), parts, (first, rest) =>
      assert.is(showKey(latin1(encodeTuple([first, ...rest]))), tupleText([first, ...rest])),
    ),
  );
  for (const text of ['&&', '!12345678', '!1234é78']) assert.is(showKey(keyOfText(text)), text);
  assert.is(showKey('\x02open'), '\\x02open');
});

test('shows invisible characters of a tuple in a form that the command line reads too', () => {
  const tuple = ['a\0b', 'zero\u200bwidth', '\u{e0041}', '\ufeffé'];
  const shown = showKey(latin1(encodeTuple(tuple)));
  assert.is(shown, String.raw`["a\u0000b", "zero\u200bwidth", "\udb40\udc41", "\ufeffé"]`);
  assert.equal(parseTuple(shown), tuple);
});

test('reads a typed tuple as the clients encode it, and any key as it is shown', async () => {
  const word = fc.oneof(joined('\\', 'x', '41', '"', '\0', '\n', 'é', '😀', ', ', ']'), fc.string());
  const bigint = fc.oneof(fc.bigInt({ min: -(2n ** 90n), max: 2n ** 90n }), fc.bigInt({ min: -1n, max: 1n }));
  const tuples = fc.array(fc.oneof(word, fc.double(), bigint, fc.boolean(), fc.uint8Array()), {
    minLength: 1,
  });
  await fc.assert(
    fc.property(tuples, (tuple) => {
      const key = latin1(encodeTuple(tuple));
      assert.equal([parseKey(tupleText(tuple)), parseKey(showKey(key))], [key, key]);
    }),
    { seed: 1, numRuns: 1_000 },
  );
  const texts = fc
    .array(fc.constantFrom(...'[]" 7,\\\0\x02\x15\xff'), { maxLength: 5 })
    .map((all) => all.join(''));
  await fc.assert(
    fc.property(texts, (key) => parseKey(showKey(key)) === key),
    { seed: 1, numRuns: 5_000 },
  );
  assert.equal(['["users",7]', '[7]', '[draft] a'].map(showKey), ['\\x5b"users",7]', '\\x5b7]', '[draft] a']);
  for (const wrong of ['["users",7', "['users']", '[]']) assert.throws(() => parseKey(wrong), /not a tuple/);
  assert.throws(() => parseKey('[9007199254740993]'), /would be rounded/);
  assert.throws(() => parseKey(`[${2n ** 2048n}n]`), /at most 255/);
});

test('gives back the same bytes when a draft is not edited', async () => {
  const texts = joined('a', '\r', '\n', '\r\n', '\ufeff', '\0', '😀', ' ');
  const documents = fc
    .tuple(fc.jsonValue(), fc.nat(2), fc.constantFrom('', '\ufeff', ' '))
    .map(([json, indent, lead]) => `${lead}${JSON.stringify([json], undefined, indent)}\r\n`);
  await fc.assert(
    fc.property(fc.oneof(texts, documents), fc.constantFrom<Format>('text', 'json', 'hex'), (value, format) =>
      assert.is(textOf(bytesOfDraft(draftOf(utf8(value), format, 0))), value),
    ),
    { numRuns: 500 },
  );
});

test('changes only the edited bytes when line endings are mixed or JSON is formatted', () => {
  assert.is(edited('a\r\nb\nc\rd\n', 'text', /[ad]/g, 'x'), 'x\r\nb\nc\rx\n');
  assert.is(edited('\ufeffa\r\nb', 'text', 'a', 'new\na'), '\ufeffnew\r\na\r\nb');
  assert.is(edited('a\r\nb\nc\n', 'text', 'a\n', ''), 'b\nc\n');
  const json = '{"a" : 1,"n":9007199254740993, "a":1e0,"z":1}';
  assert.is(edited(json, 'json', /: 1\b/g, ': 2'), '{"a" : 2,"n":9007199254740993, "a":1e0,"z":2}');
  assert.is(edited('[1]\n', 'json', '1', '1,\n  "a b"'), '[1,"a b"]\n');
  assert.is(edited('{\r\n\t"a": 1\r\n}', 'json', '1', ' 2'), '{\r\n\t"a":  2\r\n}');
  assert.throws(() => edited('[1]', 'json', '1', '1 2'), /not valid JSON/);
  assert.throws(() => parseHex('0a b 1c'), /"b" is not hex/);
});

test('formats JSON as JSON.stringify does when no number is rounded', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 5 }), (json) =>
      assert.is(formatJson(JSON.stringify([json])), JSON.stringify([json], undefined, 2)),
    ),
  );
  for (const other of ['12', '{', undefined]) assert.is(formatJson(other), undefined);
});

test('splits no character and no CRLF when a value has several parts', () => {
  for (const lead of ['', 'a', 'ab', 'abc', 'abcd', 'abcde']) {
    const value = lead + '😀\r\n'.repeat(12_000);
    const bytes = utf8(value);
    const parts = [0, 1, 99].map((index) => partOf(bytes, 'text', index));
    const texts = parts.map(({ start, end }) => textOf(bytes.subarray(start, end))!);
    assert.ok(texts.join('') === value && !texts.some((text) => text.endsWith('\r')));
  }
});

test('loses no character when text is split into blocks of lines', () => {
  for (const [text, count] of [
    ['', 0],
    ['\n'.repeat(100), 2],
    [`${'a\r\n'.repeat(101)}\u2028😀`, 3],
  ] as const)
    assert.equal([blocksOf(text).join(''), blocksOf(text).length], [text, count]);
});

test('edits a part as hex, and keeps every byte, when only that part is no text', () => {
  const value = new Uint8Array(100_000).fill(0x61).fill(0xff, 40_000, 40_001);
  const parts = [0, 1, 2].map((index) => draftOf(value, 'text', index));
  assert.equal(
    parts.map(({ format, part }) => `${format} ${part.start}`),
    ['text 0', 'hex 32768', 'text 65536'],
  );
  for (const draft of parts) assert.is(Buffer.compare(bytesOfDraft(draft), value), 0);
});

test('finds hunks that turn one list into the other, also when the edits are too many', async () => {
  const applies = (a: string[], b: string[]): void => {
    const result = [...a];
    for (const [start, end, from, to] of hunksOf(a, b).reverse())
      result.splice(start, end - start, ...b.slice(from, to));
    assert.equal(result, b);
  };
  const lists = fc.array(fc.constantFrom('a', 'b', 'c'), { size: 'medium' });
  await fc.assert(fc.property(lists, lists, applies));
  applies([...`<${'a'.repeat(500)}>`], [...`<${'b'.repeat(500)}>`]);
  assert.equal(hunksOf([...'abcde'], [...'xbcd']), [
    [0, 1, 0, 1],
    [4, 5, 4, 4],
  ]);
});

test('shows every difference when it is invisible, binary or far into a value', () => {
  assert.equal(shown('same', 'same'), []);
  assert.equal(shown('a\r\nb', '\ufeffa\nb'), ['removed «a␍»', 'added «‹feff›a»', 'same b']);
  assert.equal(shown('{"a":1}', '{"a": 1}'), ['removed {"a":«1»}', 'added {"a":« 1»}']);
  assert.equal(shown('{"a":1}', '{"a":2}'), ['same {', 'removed   "a": «1»', 'added   "a": «2»', 'same }']);
  assert.match(shown(Uint8Array.of(0xfe), Uint8Array.of(0xff))[1]!, /^added 000000 {2}«ff»/);
  const lines = 'line\n'.repeat(100_000);
  const context = Array(3).fill('same line');
  assert.equal(shown(`${lines}old\n${lines}`, `${lines}new\n${lines}`), [
    'gap ⋯',
    ...context,
    'removed «old»',
    'added «new»',
    ...context,
    'gap ⋯',
  ]);
  assert.is(shown(`a${lines}a`, `b${lines}b`).at(-1), 'cut');
  assert.is(shown('', 'line\n'.repeat(1_000)).at(-1), 'cut');
});

const changesOf = (...values: Parameters<typeof shown>): string[] =>
  shown(...values)
    .filter((row) => !/^(same|gap)/.test(row))
    .map((row) => row.replace(/[«»]/g, ''));

test('shows exactly the edited lines when a value is large or its lines repeat', async () => {
  const edits = fc.uniqueArray(fc.oneof(fc.nat(7_999), fc.constantFrom(0, 7_999)), {
    minLength: 1,
    maxLength: 6,
  });
  await fc.assert(
    fc.property(fc.constantFrom(1, 2, 7, 8_000), fc.constantFrom(1, 50), edits, (kinds, run, edited) => {
      const lines = Array.from({ length: 8_000 }, (_, at) => `line ${Math.floor(at / run) % kinds}`);
      const after = lines.map((line, at) => (edited.includes(at) ? `${line}X` : line));
      const rows = changesOf(lines.join('\n'), after.join('\n'));
      const wanted = edited.flatMap((at) => [`removed ${lines[at]}`, `added ${after[at]}`]);
      assert.equal(rows.toSorted(), wanted.sort());
      if (kinds === 1 && edited.every((at) => !edited.includes(at + 1)))
        assert.not.match(shown(lines.join('\n'), after.join('\n')).join('\n'), /^(same|gap).*\nadded/m);
    }),
    { seed: 1, numRuns: 150 },
  );
});

test('lists only the inserted bytes when a value is binary, and nothing when the edits are too many', () => {
  const bytes = Array.from({ length: 3_000 }, (_, at) => at % 251);
  const rows = changesOf(Uint8Array.from(bytes), Uint8Array.of(0xfe, ...bytes, 0xff));
  assert.equal(
    rows.map((row) => row.slice(0, 17)),
    ['added 000000  fe ', 'added 000bb9  ff '],
  );
  assert.equal(shown('a\nsame\n'.repeat(500), 'b\nsame\n'.repeat(500)), ['cut']);
});

test('formats counts, sizes and spans', () => {
  assert.equal(
    [formatCount(1e6), ...[0, 1023, 1536, 2 ** 23 * 10].map(formatBytes)],
    ['1,000,000', '0 B', '1023 B', '1.5 KiB', '80 MiB'],
  );
  assert.equal([-1, 61_000, 3_601_000, 90_060_000].map(formatSpan), ['0 s', '1 min 1 s', '1 h', '1 d 1 h']);
});

test.run();
