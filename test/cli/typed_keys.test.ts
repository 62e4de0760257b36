/** What is printed as a key can be typed back as that key, and text is told apart from bytes. */
import fc from 'fast-check';
import * as assert from 'uvu/assert';
import { keyOf, shown, shownKey } from '../../src/cli/terminal/output.ts';
import { bytes as encode } from '../bytes.ts';
import { test } from '../suite.ts';

function bytesOf(typed: string): Uint8Array {
  const key = keyOf(typed);
  return typeof key === 'string' ? encode(key) : key;
}

test('text is shown as it is, anything else as base64', () => {
  assert.is(shown(encode('grüße\nzwei')), 'grüße\nzwei');
  assert.is(shown(encode('\ufeffmark')), '\ufeffmark');
  assert.is(shown(Uint8Array.of(0xff, 0)), 'base64:/wA=');
  assert.is(shown(encode('base64:/wA=')), 'base64:YmFzZTY0Oi93QT0=');
  assert.is(shownKey(encode('a\tb')), 'base64:YQli');
  assert.is(shownKey(encode('user/1')), 'user/1');
});

test('a key that was typed as text stays that text', () => {
  // None of these is how a key is printed.
  for (const typed of ['user/1', 'base64:', 'base64:dXNlcg==', 'base64:%', 'base64:/wA', 'BASE64:/wA='])
    assert.is(keyOf(typed), typed);
});

test('whatever the bytes of a key: printed and typed again they are the same', () => {
  const anyKey = fc.oneof(
    fc.uint8Array({ minLength: 1, maxLength: 20 }),
    fc.string({ minLength: 1, unit: 'grapheme' }).map(encode),
    fc.uint8Array({ maxLength: 6 }).map((bytes) => encode(`base64:${Buffer.from(bytes).toString('base64')}`)),
  );
  fc.assert(
    fc.property(anyKey, (key) => {
      assert.equal(bytesOf(shownKey(key)), new Uint8Array(key));
    }),
    { numRuns: 500 },
  );
});

test.run();
