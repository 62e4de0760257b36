/** Tests that taking a long value out of a JSON message never changes what the message means. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { cutLongValue } from '../../../src/api/nats/long_value.ts';
import { test } from '../../support/suite.ts';

const LONG = 'x'.repeat(20_000);

function parsed(bytes: Uint8Array): Record<string, unknown> | undefined {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes));
  } catch {
    // The message is refused.
    return undefined;
  }
}

test('takes the value out of the messages that JavaScript and Python write', () => {
  for (const space of ['', ' ']) {
    const cut = cutLongValue(Buffer.from(`{"key":"k","value":${space}"é${LONG}","ttlMs":5}`))!;
    assert.equal([parsed(cut.rest), String(cut.value)], [{ key: 'k', value: '', ttlMs: 5 }, `é${LONG}`]);
  }
});

test('gives what parsing gives, whatever the value holds and whatever stands around it', async () => {
  const odd = fc.constantFrom('', '', '', '', '\\n', '\\"', '"', '\n', '\x1f', '\0', ' ', '\xff', '\xc3\xa9');
  const tail = fc.nat(4).map((length) => 'y'.repeat(length));
  const before = ['{', '{"key":"k",', '{"value":"a",', '{"a\\"', '{"a":{', '{"a":"', '[{', '{"key":"value",'];
  const after = ['}', '}', ',"value":"b"}', ',"value" :""}', ',"valu\\u0065":""}', '},"value":""}', '}]', ''];
  let cuts = 0;
  const parts = fc.tuple(fc.constantFrom(...before), odd, odd, tail, fc.constantFrom(...after));
  await fc.assert(
    fc.property(parts, ([start, first, last, padding, end]) => {
      const message = Buffer.from(`${start}"value":"${first}${LONG}${last}${padding}"${end}`, 'latin1');
      const cut = cutLongValue(message);
      if (cut === undefined) return;
      cuts++;
      const rest = parsed(cut.rest);
      assert.equal(rest && { ...rest, value: String(cut.value) }, parsed(message));
    }),
    { numRuns: 2_000 },
  );
  assert.ok(cuts > 30, `${cuts} values were taken out`);
});

test.run();
