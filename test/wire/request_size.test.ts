/** Tests the measurement of JSON before it is parsed. */
import * as assert from 'uvu/assert';
import { measureJson } from '../../src/wire/bytes/request_size.ts';
import { test } from '../suite.ts';

const measure = (text: string) => measureJson(Buffer.from(text), 100_000);
const fields = (count: number, value = '0') => Array.from({ length: count }, (_, at) => `"k${at}":${value}`);

test('refuses an object with over 1,024 fields, whatever its fields hold', () => {
  for (const value of ['0', '{"a":1}', '[{"a":"::"}]']) {
    measure(`[{${fields(1_024, value)}},{${fields(1_024, value)}}]`);
    assert.throws(() => measure(`{"a":[{${fields(1_025, value)}}]}`), /more than 1024 fields/);
  }
});

test('reports a long number only outside strings', () => {
  assert.ok(measure('{"ID":-9007199254740993}'));
  assert.not.ok(measure('{"ID":"9007199254740993","a":[900719925474099,900719925474099]}'));
});

test.run();
