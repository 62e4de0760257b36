/** Tests the export's JSON strings against `JSON.stringify`. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { tryDecodeUtf8 } from '../../src/foundation/encoding/byte_views.ts';
import { ExportBuffer } from '../../src/transfer/files/export_buffer.ts';
import { test } from '../support/suite.ts';

function checkEach(values: readonly Uint8Array[]): void {
  const out = new ExportBuffer();
  let expected = '';
  for (const bytes of values) {
    const text = tryDecodeUtf8(bytes);
    assert.is(
      out.jsonString(Buffer.from(','), Buffer.concat([Buffer.of(0xc3), bytes]), 1),
      text !== undefined,
    );
    if (text !== undefined) expected += `,${JSON.stringify(text)}`;
  }
  assert.ok(out.take().equals(Buffer.from(expected)));
}

test('escapes every character as JSON.stringify does', () => {
  const chars = Array.from({ length: 0x10100 }, (_, code) => String.fromCodePoint(code));
  checkEach([Buffer.from(chars.join(''))]);
});

test('finds every byte at every place in a word', () => {
  const values: Uint8Array[] = [];
  for (let byte = 0; byte < 256; byte++)
    for (let at = 0; at < 9; at++) values.push(Buffer.from('  ~~!#[]a').fill(byte, at, at + 1));
  checkEach(values);
});

test('writes nothing when the bytes are not UTF-8', () => {
  const parts = [...'a"\\\n\0é\u00ad\u200b€😀', 'word'].map((text) => Buffer.from(text));
  const part = fc.oneof(
    fc.constantFrom(...parts),
    fc.constantFrom(...parts),
    fc.uint8Array({ maxLength: 2 }),
  );
  const value = fc.array(part, { maxLength: 6 }).map((all) => Buffer.concat(all));
  fc.assert(fc.property(fc.array(value), checkEach), { seed: 39, numRuns: 200 });
});

test('grows when every byte of a large value needs an escape', () => {
  checkEach([Buffer.from('a'), Buffer.alloc(100_000), Buffer.from('a'.repeat(400_000))]);
});

test.run();
