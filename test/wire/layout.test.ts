/** Tests what every layout relies on: the bounds on counts, and the rejection of invalid bytes. */
import * as assert from 'uvu/assert';
import {
  bool,
  choice,
  constant,
  copiedBytes,
  decode,
  type Layout,
  list,
  optional,
  sorted,
  struct,
  u64,
  union,
  upTo,
  varint,
} from '../../src/wire/bytes/layout.ts';
import { test } from '../support/suite.ts';

const ASCENDING = sorted('numbers', varint, (a, b) => a < b);
const INVALID: readonly (readonly [string, Layout<unknown>, number[], RegExp])[] = [
  [
    'a count exceeds the input',
    list(struct({ id: u64, on: bool })),
    [1, ...Array(8).fill(0)],
    /item count 1/,
  ],
  ['a number exceeds its limit', upTo(5, 'the size'), [6], /the size is 6/],
  ['a choice is unknown', choice('the role', ['a', 'b']), [2], /the role is 2/],
  ['a flag is neither 0 nor 1', optional(varint), [2, 0], /invalid boolean/],
  ['a sorted list descends', ASCENDING, [2, 5, 4], /numbers out of order/],
  ['a sorted list has a duplicate', ASCENDING, [2, 5, 5], /numbers out of order/],
  [
    'a member is unknown',
    union<{ type: 'a' }, 'type'>('kind', 'type', { a: [1, constant({})] }),
    [2],
    /kind 2/,
  ],
  ['bytes are left', varint, [1, 1], /trailing bytes/],
];

for (const [problem, layout, bytes, message] of INVALID)
  test(`rejects the input when ${problem}`, () => {
    assert.throws(() => decode(layout, Uint8Array.from(bytes)), message);
  });

test('keeps copied bytes when the input changes', () => {
  const input = Buffer.of(1, 7);
  const copy = decode(copiedBytes, input);
  input.fill(0);
  assert.equal(copy, Uint8Array.of(7));
});

test.run();
