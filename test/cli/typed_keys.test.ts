/** Checks that a printed key parses back to the same key, and that text is distinguished from binary data. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { displayBytes, displayKey, parseKeyArgument } from '../../src/cli/terminal/output.ts';
import { bytes as encode } from '../support/bytes.ts';
import { test } from '../support/suite.ts';

function bytesOf(typed: string): Uint8Array {
  const key = parseKeyArgument(typed);
  return typeof key === 'string' ? encode(key) : key;
}

test('prints a text key unchanged and a binary key as base64', () => {
  assert.is(displayBytes(encode('grüße\nzwei')), 'grüße\nzwei');
  assert.is(displayBytes(encode('\ufeffmark')), '\ufeffmark');
  assert.is(displayBytes(Uint8Array.of(0xff, 0)), 'base64:/wA=');
  assert.is(displayBytes(encode('base64:/wA=')), 'base64:YmFzZTY0Oi93QT0=');
  assert.is(displayKey(encode('a\tb')), 'base64:YQli');
  assert.is(displayKey(encode('user/1')), 'user/1');
});

test('keeps a key typed as plain text unchanged', () => {
  // None of these is the printed base64 form of a key.
  for (const typed of ['user/1', 'base64:', 'base64:dXNlcg==', 'base64:%', 'base64:/wA', 'BASE64:/wA='])
    assert.is(parseKeyArgument(typed), typed);
});

test('any key round-trips through CLI output and CLI input', async () => {
  const anyKey = fc.oneof(
    fc.uint8Array({ minLength: 1, maxLength: 20 }),
    fc.string({ minLength: 1, unit: 'grapheme' }).map(encode),
    fc.uint8Array({ maxLength: 6 }).map((bytes) => encode(`base64:${Buffer.from(bytes).toString('base64')}`)),
  );
  await fc.assert(
    fc.property(anyKey, (key) => {
      assert.equal(bytesOf(displayKey(key)), new Uint8Array(key));
    }),
    { numRuns: 500 },
  );
});

test.run();
