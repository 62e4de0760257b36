/**
 * Tests `ByteReader` and `ByteWriter`, which all codecs use: round trips, bounds checks and canonical number
 * encoding.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { ByteReader, ByteWriter, putVarint, varintBytes } from '../../src/wire/bytes/varint.ts';
import { isProtocolError } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { safeInteger, someBytes } from './command_arbitraries.ts';

function assertRejected(bytes: number[], read: (reader: ByteReader) => unknown): void {
  assert.throws(() => read(new ByteReader(Uint8Array.from(bytes))), isProtocolError);
}

test('round-trips values through the byte writer and reader with no bytes left over', async () => {
  await fc.assert(
    fc.property(
      safeInteger,
      someBytes,
      fc.string({ unit: 'grapheme' }),
      fc.bigInt(0n, 2n ** 64n - 1n),
      (n, b, s, big) => {
        const writer = new ByteWriter(1);
        writer
          .u8(n & 255)
          .u16(n & 0xffff)
          .u32(n >>> 0)
          .u64(n)
          .varint(n);
        writer
          .bigU64(big)
          .bool(n % 2 === 0)
          .byteString(b)
          .string(s)
          .raw(b);
        assert.is(writer.sizeBytes, writer.view().length);
        assert.equal([...writer.copy()], [...writer.view()]);
        const reader = new ByteReader(writer.finish());
        assert.equal(
          [reader.u8(), reader.u16(), reader.u32(), reader.u64(), reader.varint()],
          [n & 255, n & 0xffff, n >>> 0, n, n],
        );
        assert.is(reader.bigU64(), big);
        assert.is(reader.bool(), n % 2 === 0);
        assert.equal([...reader.byteString()], [...b]);
        assert.is(reader.string(), s);
        assert.is(reader.remaining, b.length);
        assert.equal([...reader.rest()], [...b]);
        reader.expectEnd();
      },
    ),
  );
});

test('predicts with varintBytes the size that putVarint writes', () => {
  const target = new Uint8Array(16);
  for (let bits = 0; bits <= 53; bits++) {
    for (const value of [2 ** bits - 1, 2 ** bits]) {
      if (!Number.isSafeInteger(value)) continue;
      const end = putVarint(target, 0, value);
      assert.is(end, varintBytes(value));
      assert.is(new ByteReader(target, 0, end).varint(), value);
    }
  }
});

test('never reads outside the byte range given to the reader', () => {
  const bytes = Uint8Array.from([9, 1, 2, 3, 9]);
  const reader = new ByteReader(bytes, 1, 4);
  assert.equal([...reader.view(2)], [1, 2]);
  assert.throws(() => reader.u16(), isProtocolError);
  assert.throws(() => reader.expectEnd(), isProtocolError);
  assert.throws(() => reader.skip(2), isProtocolError);
  reader.skip(1);
  assert.throws(() => reader.u8(), isProtocolError);
  assert.is(reader.reset(bytes).u8(), 9);
  assert.throws(() => new ByteReader(bytes, 3, 6), isProtocolError);
  assert.throws(() => new ByteReader(bytes, 3, 2), isProtocolError);
});

test('rejects truncated, oversized and non-minimal varints, and impossible counts', () => {
  assertRejected([], (reader) => reader.u8());
  assertRejected([1, 2, 3], (reader) => reader.u32());
  assertRejected([0, 0, 0, 0, 0, 0, 32, 0], (reader) => reader.u64());
  assertRejected([0x80], (reader) => reader.varint());
  assertRejected([0x80, 0], (reader) => reader.varint());
  assertRejected([255, 255, 255, 255, 255, 255, 255, 31], (reader) => reader.varint());
  assertRejected([255, 255, 255, 255, 255, 255, 255, 255, 1], (reader) => reader.varint());
  assertRejected([2], (reader) => reader.bool());
  assertRejected([5, 1, 2], (reader) => reader.byteString());
  assertRejected([255, 255, 255, 255, 15], (reader) => reader.byteString());
  assertRejected([2, 0xc3, 0x28], (reader) => reader.string());
  assertRejected([3, 0, 0, 0, 0, 0], (reader) => reader.count(2));
  assertRejected([255, 255, 255, 255, 255, 255, 255, 15], (reader) => reader.count(1));
  assertRejected([9], (reader) => reader.varintUpTo(8, 'it'));
  assert.is(new ByteReader(Uint8Array.of(2, 0, 0, 0, 0)).count(2), 2);
});

test('refuses to encode a number that is invalid for its integer type', () => {
  const writer = new ByteWriter();
  for (const bad of [-1, 1.5, Number.NaN, 2 ** 53, Number.POSITIVE_INFINITY]) {
    assert.throws(() => writer.varint(bad), /safe integer/);
    assert.throws(() => writer.u64(bad), /safe integer/);
  }
  assert.throws(() => writer.bigU64(-1n), /64-bit/);
  assert.throws(() => writer.bigU64(2n ** 64n), /64-bit/);
  assert.is(writer.sizeBytes, 0);
});

test('keeps a byte writer usable after a reset or after it hands over its buffer', () => {
  const writer = new ByteWriter();
  const first = writer.string('first').finish();
  writer.raw(new Uint8Array(1_000)).reset().string('second');
  assert.is(new ByteReader(first).string(), 'first');
  assert.is(new ByteReader(writer.view()).string(), 'second');
});

test('writes a string as UTF-8 at every length and place of its first wide character', () => {
  for (const wide of ['', '\x7f', '\x80', '\u0100', '\ufffd', '😀'])
    for (const length of [0, 1, 62, 63, 64, 65, 127, 128])
      for (const text of [wide + 'x'.repeat(length), 'x'.repeat(length) + wide]) {
        const bytes = new ByteWriter().string(text).u8(9).finish();
        assert.equal([...bytes], [...new ByteWriter().byteString(Buffer.from(text)).u8(9).finish()]);
        assert.is(new ByteReader(bytes).string(), text);
      }
});

test.run();
