/** Tests the checksummed records of custom transports. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MAX_RECORD_BYTES, RecordDecoder, RecordEncoder } from '../../transports/checked_records.ts';
import { firstSeed } from '../support/budget.ts';
import { codeOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

function recordsOf(texts: string[], seed = 7): Buffer[] {
  const encoder = new RecordEncoder(seed);
  return texts.map((text) => {
    encoder.push(Buffer.from(text));
    return encoder.next();
  });
}

function decode(chunks: Buffer[]) {
  const decoder = new RecordDecoder();
  const payloads: Uint8Array[] = [];
  const code = codeOfSync(() => {
    for (const chunk of chunks) decoder.push(chunk, (payload) => payloads.push(payload));
  });
  return { code, text: Buffer.concat(payloads).toString('latin1') };
}

test('writes version 1 of the format', () => {
  const [first, second] = recordsOf(['1234', '56789'], 0).map((record) => record.toString('hex'));
  assert.is(first, '4b564301000000000400fbffa3e0e39b31323334');
  // The check value of CRC-32 for "123456789" is cbf43926.
  assert.is(second, '0500faff2639f4cb3536373839');
});

test('returns the same bytes however they are written and cut', async () => {
  const sizes = fc.array(fc.oneof(fc.nat(20), fc.integer({ min: 65_500, max: 65_550 }), fc.nat(200_000)), {
    maxLength: 5,
  });
  const property = fc.property(sizes, fc.integer({ min: 5, max: 70_000 }), (lengths, cut) => {
    const random = new SeededRandom(cut);
    const parts = lengths.map((length) => random.bytes(length));
    const encoder = new RecordEncoder(cut);
    for (const part of parts) encoder.push(part);
    const records: Buffer[] = [];
    while (encoder.queuedBytes > 0) records.push(encoder.next());
    assert.ok(records.every(({ length }) => length <= MAX_RECORD_BYTES));
    const all = Buffer.concat(records);
    const chunks = Array.from({ length: Math.ceil(all.length / cut) }, (_, i) =>
      all.subarray(i * cut, (i + 1) * cut),
    );
    const { code, text } = decode(chunks);
    return code === 'fine' && text === Buffer.concat(parts).toString('latin1');
  });
  await fc.assert(property, { seed: firstSeed(), numRuns: 40 });
});

test('detects every flipped bit, and delivers only what precedes it', () => {
  const sound = Buffer.concat(recordsOf(['one', 'two']));
  for (let bit = 0; bit < sound.length * 8; bit++) {
    const bytes = Buffer.from(sound);
    bytes[bit >> 3]! ^= 1 << (bit & 7);
    assert.equal(decode([bytes]), { code: 'PROTOCOL', text: bit >> 3 < 19 ? '' : 'one' });
  }
});

test('detects a whole record that is lost, repeated, swapped or from another stream', () => {
  const [a, b, c] = recordsOf(['a', 'b', 'c']) as [Buffer, Buffer, Buffer];
  assert.equal(decode([a, c]), { code: 'PROTOCOL', text: 'a' });
  assert.equal(decode([a, b, b]), { code: 'PROTOCOL', text: 'ab' });
  assert.equal(decode([a, c, b]), { code: 'PROTOCOL', text: 'a' });
  assert.equal(decode([a, recordsOf(['a', 'b'], 8)[1]!]), { code: 'PROTOCOL', text: 'a' });
});

test('shares no memory with the transport', () => {
  const written = Buffer.from('entry');
  const encoder = new RecordEncoder(1);
  encoder.push(written);
  const record = encoder.next();
  const payloads: Uint8Array[] = [];
  new RecordDecoder().push(record, (payload) => payloads.push(payload));
  record.fill(0);
  assert.equal([written, ...payloads].map(String), ['entry', 'entry']);
});

test.run();
