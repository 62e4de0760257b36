/** Tests the bounds on the values of a request in JSON and in protobuf. */
import * as assert from 'uvu/assert';
import { TxnRequest } from '../../src/api/etcd/messages/kv.ts';
import { WireReader } from '../../src/api/etcd/protobuf/wire_reader.ts';
import { maxCommandItems, maxRequestValues, measureJson } from '../../src/wire/bytes/request_size.ts';
import { test } from '../support/suite.ts';

const measure = (text: string) => measureJson(Buffer.from(text), 100_000);
const fields = (count: number, value = '0') => Array.from({ length: count }, (_, at) => `"k${at}":${value}`);

test('rejects a JSON request object with over 1,024 fields, whatever they hold', () => {
  for (const value of ['0', '{"a":1}', '[{"a":"::"}]']) {
    measure(`[{${fields(1_024, value)}},{${fields(1_024, value)}}]`);
    assert.throws(() => measure(`{"a":[{${fields(1_025, value)}}]}`), /more than 1024 fields/);
  }
});

test('flags an overlong number in a JSON request, but not one inside a string', () => {
  assert.ok(measure('{"ID":-9007199254740993}'));
  assert.not.ok(measure('{"ID":"9007199254740993","a":[900719925474099,900719925474099]}'));
});

test('rejects a protobuf request with more list items than a transaction may have', () => {
  const decode = (items: number) =>
    TxnRequest.decodeFrom(new WireReader(Buffer.alloc(2 * items, '1200', 'hex'), maxRequestValues()), 0);
  decode(maxCommandItems());
  assert.throws(() => decode(maxCommandItems() + 1), /more operations or fields/);
});

test.run();
