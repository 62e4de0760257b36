/**
 * Tests that any input round-trips through LZ4, and that no input makes the decompressor read or write out of
 * bounds.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { createWasmMemory, instantiateWasm } from '../../../src/storage/wasm_module.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';

const MIB = 1024 * 1024;
const memory = createWasmMemory(32 * MIB, 32 * MIB);
const builds = { debug: instantiateWasm(memory, 'debug'), release: instantiateWasm(memory, 'release') };
const u8 = new Uint8Array(memory.buffer);
const HASH_TABLE_ADDRESS = 8192;
const SOURCE_ADDRESS = MIB + 3;
const TARGET_ADDRESS = 11 * MIB + 5;
const DECOMPRESSED_ADDRESS = 21 * MIB + 1;
const GUARD = 0xa7;
const GUARD_BYTES = 64;

/** Runs `work` and asserts that the guard bytes around the region are unchanged. */
function withGuardBytes<T>(start: number, length: number, work: () => T): T {
  u8.fill(GUARD, start - GUARD_BYTES, start);
  u8.fill(GUARD, start + length, start + length + GUARD_BYTES);
  const result = work();
  for (let i = 1; i <= GUARD_BYTES; i++) {
    assert.is(u8[start - i], GUARD, 'written before the region');
    assert.is(u8[start + length + i - 1], GUARD, 'written behind the region');
  }
  return result;
}

function compress(build: 'debug' | 'release', bytes: Uint8Array, capacity: number): Uint8Array | undefined {
  u8.set(bytes, SOURCE_ADDRESS);
  const length = withGuardBytes(TARGET_ADDRESS, capacity, () =>
    builds[build].lz4Compress(SOURCE_ADDRESS, bytes.length, TARGET_ADDRESS, capacity, HASH_TABLE_ADDRESS),
  );
  assert.ok(length <= capacity);
  return length === 0 ? undefined : new Uint8Array(u8.subarray(TARGET_ADDRESS, TARGET_ADDRESS + length));
}

function decompress(build: 'debug' | 'release', bytes: Uint8Array, capacity: number): Uint8Array | undefined {
  u8.set(bytes, TARGET_ADDRESS);
  const length = withGuardBytes(DECOMPRESSED_ADDRESS, capacity, () =>
    builds[build].lz4Decompress(TARGET_ADDRESS, bytes.length, DECOMPRESSED_ADDRESS, capacity),
  );
  assert.ok(length <= capacity);
  return length < 0
    ? undefined
    : new Uint8Array(u8.subarray(DECOMPRESSED_ADDRESS, DECOMPRESSED_ADDRESS + length));
}

/** Returns the worst-case compressed size. */
const compressBound = (length: number): number => length + Math.ceil(length / 255) + 16;

function roundTrip(bytes: Uint8Array): number {
  for (const build of ['debug', 'release'] as const) {
    const packed = compress(build, bytes, compressBound(bytes.length));
    assert.ok(packed !== undefined);
    const back = decompress(build, packed, bytes.length);
    assert.ok(back !== undefined && Buffer.compare(back, bytes) === 0);
    // Both compression and decompression fail if the output buffer is one byte too small.
    assert.is(compress(build, bytes, packed.length - 1), undefined);
    if (bytes.length > 0) assert.is(decompress(build, packed, bytes.length - 1), undefined);
  }
  return compress('release', bytes, compressBound(bytes.length))!.length;
}

/** Generates a mix of near and distant repeats, runs of one byte and random bytes. */
const repetitive = fc
  .array(
    fc.oneof(
      fc.uint8Array({ maxLength: 30 }),
      fc
        .tuple(fc.integer({ min: 0, max: 255 }), fc.integer({ min: 1, max: 700 }))
        .map(([byte, length]) => new Uint8Array(length).fill(byte)),
      fc
        .tuple(fc.constantFrom('abc', 'user/0001/', 'x'.repeat(20)), fc.integer({ min: 1, max: 40 }))
        .map(([text, times]) => new Uint8Array(Buffer.from(text.repeat(times)))),
    ),
    { maxLength: 30 },
  )
  .map((parts) => new Uint8Array(Buffer.concat(parts)));

test('round-trips data through LZ4 into a buffer of exactly the original size', async () => {
  await fc.assert(
    fc.property(repetitive, (bytes) => void roundTrip(bytes)),
    { numRuns: 300 },
  );
});

test('round-trips LZ4 data at the boundaries of match lengths and offsets', () => {
  const random = seeded(1);
  for (const length of [
    0, 1, 4, 5, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 64, 254, 255, 269, 270, 271, 272, 273, 524, 525, 4096,
    65535, 65536, 65537, 70_000, 200_000,
  ]) {
    roundTrip(new Uint8Array(length));
    roundTrip(Uint8Array.from({ length }, () => Math.floor(random() * 256)));
    roundTrip(Uint8Array.from({ length }, (_, i) => (i % 65_600 < 300 ? i : 7)));
  }
});

test('LZ4 shrinks text, bounds the growth of random data and handles 8 MiB', () => {
  const text = Buffer.from(
    Array.from({ length: 100 }, (_, i) => `{"id":${i},"name":"user ${i}","active":true}`).join(','),
  );
  assert.ok(roundTrip(text) < text.length / 2);
  const random = seeded(2);
  const large = new Uint8Array(8 * MIB);
  for (let i = 0; i < large.length; i++) large[i] = i % 3000 < 1500 ? Math.floor(random() * 256) : 5;
  const packed = compress('release', large, compressBound(large.length))!;
  assert.ok(packed.length < large.length * 0.6);
  assert.is(Buffer.compare(decompress('release', packed, large.length)!, large), 0);
});

test('decompresses a known LZ4 reference block', () => {
  // The literals "abcd", a 12-byte match at offset 4, then the literals "hello".
  const block = Uint8Array.of(0x48, 97, 98, 99, 100, 4, 0, 0x50, ...Buffer.from('hello'));
  assert.is(Buffer.from(decompress('debug', block, 100)!).toString(), 'abcdabcdabcdabcdhello');
});

test('rejects malformed LZ4 blocks', () => {
  const wrong: [string, number[]][] = [
    ['nothing', []],
    ['literals that are not there', [0x30, 1, 2]],
    ['a length without end', [0xf0, 255, 255, 255]],
    ['ends behind a match', [0x10, 1, 1, 0]],
    ['an offset of zero', [0x10, 1, 0, 0, 0x10, 1]],
    ['an offset before the start', [0x10, 1, 2, 0, 0x10, 1]],
    ['half an offset', [0x10, 1, 1]],
    ['a match length without end', [0x1f, 1, 1, 0, 255]],
    ['a match past the capacity', [0x1f, 1, 1, 0, 255, 255, 0, 0x00]],
  ];
  for (const [name, bytes] of wrong)
    for (const build of ['debug', 'release'] as const)
      assert.is(decompress(build, Uint8Array.from(bytes), 300), undefined, name);
});

test('keeps the LZ4 decompressor within its buffers for any input', async () => {
  const token = fc.constantFrom(0x00, 0x0f, 0x10, 0x1f, 0x4f, 0xf0, 0xff, 0x80);
  const hostile = fc.array(
    fc.oneof(token, fc.constantFrom(0, 1, 2, 3, 7, 8, 9, 255), fc.integer({ min: 0, max: 255 })),
    { minLength: 1, maxLength: 60 },
  );
  await fc.assert(
    fc.property(hostile, fc.integer({ min: 0, max: 600 }), fc.boolean(), (bytes, capacity, debug) => {
      decompress(debug ? 'debug' : 'release', Uint8Array.from(bytes), capacity);
    }),
    { numRuns: 3000 },
  );
});

test('LZ4 returns other bytes or an error, and never overruns, when input bits are flipped', () => {
  const random = seeded(3);
  const bytes = Buffer.from('some words that come again, some words that come again and again. '.repeat(20));
  const packed = compress('release', bytes, compressBound(bytes.length))!;
  for (let round = 0; round < 2000; round++) {
    const changed = new Uint8Array(packed);
    changed[Math.floor(random() * changed.length)]! ^= 1 << Math.floor(random() * 8);
    decompress('release', changed, bytes.length);
  }
});

test.run();
