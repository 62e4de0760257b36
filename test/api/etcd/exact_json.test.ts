/** Tests that `parseExactJson` keeps every digit of large integers and otherwise matches `JSON.parse`. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { parseExactJson } from '../../../src/api/etcd/gateway.ts';
import { test } from '../../support/suite.ts';

test('parses 64-bit JSON integers as strings to keep their precision', () => {
  const id = '7587848390531044861';
  assert.equal(parseExactJson(`{"ID":${id}, "more":[ -${id},${id} ],"TTL":30}`), {
    ID: id,
    more: [`-${id}`, id],
    TTL: 30,
  });
  assert.equal(parseExactJson(`{"a":"\\"${id}, ${id}","b":"\\\\", "c":\n${id}}`), {
    a: `"${id}, ${id}`,
    b: '\\',
    c: id,
  });
  assert.is(parseExactJson(id), id);
  assert.equal(parseExactJson(`[${id}.5,${id}e1]`), [`${id}.5`, `${id}e1`]);
  assert.equal(parseExactJson('[1.10,1e3]'), [1.1, 1_000]);
  for (const wrong of [`{"a":${id}`, `"${id}`, `0${id}x`, `0${id}`, `{${id} :1}`])
    assert.throws(() => parseExactJson(wrong));
});

test('parses JSON like JSON.parse when it contains no large integers', async () => {
  await fc.assert(
    fc.property(fc.json(), fc.boolean(), (text, isLong) => {
      const whole = isLong ? `["1234567890123456789",${text}]` : text;
      const large = (value: unknown): unknown =>
        JSON.parse(JSON.stringify(value), (_, one) =>
          typeof one === 'number' && Math.abs(one) >= 1e15 && Math.abs(one) < 1e21 ? String(one) : one,
        );
      assert.equal(large(parseExactJson(whole)), large(JSON.parse(whole)));
    }),
    { seed: 1, numRuns: 500 },
  );
});

test.run();
