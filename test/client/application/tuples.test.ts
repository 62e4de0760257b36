/** Tests the encoding of tuple keys against their specified order and against FoundationDB's encoder. */
import * as fc from 'fast-check';
import { pack } from 'fdb-tuple';
import * as assert from 'uvu/assert';
import {
  decodeTuple,
  encodeTuple,
  type KeyPart,
  type Tuple,
  tupleText,
} from '../../../src/client/requests/tuples.ts';
import { failureOfSync } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const RUNS = { numRuns: 1_500, seed: 37 };
const bytes = fc.array(fc.constantFrom(0, 1, 0xff), { maxLength: 3 }).map((all) => Uint8Array.from(all));
const string = fc.string({
  unit: fc.constantFrom('\0', 'a', '\n', 'ÿ', '\ufeff', '\uffff', '😀'),
  maxLength: 3,
});
/** Near the powers of 256, where the length changes. */
const bigint = fc
  .tuple(fc.constantFrom(0n, 1n, 2n, 7n, 8n, 9n, 254n), fc.bigInt(-2n, 2n), fc.constantFrom(1n, -1n))
  .map(([length, offset, sign]) => sign * (256n ** length + offset));
const number = fc.oneof(fc.double(), fc.constantFrom(0, -0, Number.NaN, 1, -1));
const tuple = fc.array(fc.oneof(bytes, string, bigint, number, fc.boolean()), { maxLength: 3 });
const hexOf = (parts: Tuple): string => Buffer.from(encodeTuple(parts)).toString('hex');

function compareParts(a: KeyPart, b: KeyPart): number {
  const rank = (part: KeyPart) => ['object', 'string', 'bigint', 'number', 'boolean'].indexOf(typeof part);
  if (rank(a) !== rank(b)) return rank(a) - rank(b);
  if (typeof a === 'string') return Buffer.compare(Buffer.from(a), Buffer.from(String(b)));
  if (a instanceof Uint8Array) return Buffer.compare(a, b as Uint8Array);
  if (Object.is(a, b)) return 0;
  return Number.isNaN(b) || a < b || (Object.is(a, -0) && b === 0) ? -1 : 1;
}

function compareTuples(a: Tuple, b: Tuple): number {
  const orders = a.slice(0, b.length).map((part, at) => compareParts(part, b[at]!));
  return Math.sign(orders.find((order) => order !== 0) ?? a.length - b.length);
}

test('sorts encoded tuples part by part, and parts by type and then by value', async () => {
  await fc.assert(
    fc.property(tuple, tuple, tuple, (shared, a, b) => {
      assert.is(
        Buffer.compare(encodeTuple([...shared, ...a]), encodeTuple([...shared, ...b])),
        compareTuples(a, b),
      );
    }),
    RUNS,
  );
});

test('decodes every tuple that it encodes, including -0 and NaN', async () => {
  await fc.assert(
    fc.property(tuple, (parts) => compareTuples(decodeTuple(encodeTuple(parts))!, parts) === 0),
    RUNS,
  );
});

test('encodes strings, bytes, bigints, booleans and doubles as fdb-tuple does', async () => {
  const parts = fc.array(fc.oneof(bytes, string, bigint, fc.boolean(), fc.double({ noNaN: true })), {
    maxLength: 3,
  });
  const foreign = (part: KeyPart) => {
    if (typeof part === 'number') return { type: 'double', value: part } as const;
    return part instanceof Uint8Array ? Buffer.from(part) : part;
  };
  await fc.assert(
    fc.property(parts, (all) => assert.is(hexOf(all), pack(all.map(foreign)).toString('hex'))),
    RUNS,
  );
});

test('gives every NaN one key, and -0 a key before that of 0', () => {
  const negativeNaN = Buffer.from('fff8000000000001', 'hex').readDoubleBE();
  assert.equal(
    [-0, 0, Number.NaN, negativeNaN].map((part) => hexOf([part])),
    ['217fffffffffffffff', '218000000000000000', '21fff8000000000000', '21fff8000000000000'],
  );
});

test('decodes nothing when the bytes are cut, unknown or not canonical', () => {
  for (const hex of [
    '0261',
    '026100ff',
    '02ff00',
    '2180',
    '21fff8000000000001',
    '1500',
    '1601',
    '1d',
    '1d0101',
    '00',
    '30',
  ])
    assert.is(decodeTuple(Buffer.from(hex, 'hex')), undefined, hex);
});

test('decodes changed bytes only if they are the encoding of the result', async () => {
  const change = fc.tuple(fc.nat(), fc.constantFrom(0, 1, 2, 0x0b, 0x13, 0x15, 0x1d, 0x21, 0x7f, 0x80, 0xff));
  let decodedCount = 0;
  await fc.assert(
    fc.property(tuple, change, fc.nat(2), (parts, [at, byte], cut) => {
      const changed = Buffer.from(encodeTuple(parts));
      changed[at % Math.max(1, changed.length)] = byte;
      const input = changed.subarray(0, Math.max(0, changed.length - cut));
      const decoded = decodeTuple(input);
      if (decoded === undefined) return;
      decodedCount++;
      assert.is(hexOf(decoded), input.toString('hex'));
    }),
    { ...RUNS, numRuns: 10_000 },
  );
  assert.ok(decodedCount > 1_000);
});

test('encodes a tuple that outgrows the scratch buffer, and a short one after it', () => {
  for (let length = 0; length < 700; length += 7) {
    const parts = ['a'.repeat(length), 1, new Uint8Array(length), -(256n ** 254n), 'é'.repeat(length), true];
    const [long, short] = [encodeTuple(parts), encodeTuple(['b'])];
    assert.equal(decodeTuple(long), parts);
    assert.equal(decodeTuple(short), ['b']);
  }
});

test('names the part when it cannot be encoded', () => {
  for (const part of [null, undefined, [], {}, new Date(), '\ud800', 256n ** 255n])
    assert.match(failureOfSync(() => encodeTuple(['a', part as never])).message, 'part 1 of the key');
});

test('formats each type of part distinctly', () => {
  assert.is(tupleText(['7', 7, 7n, -0, true, Uint8Array.of(7)]), '["7", 7, 7n, -0, true, 0x07]');
});

test.run();
