/** Tests the argument syntax of `kvorum txn` and `--cluster`. Error messages must show the offending text. */

import * as assert from 'uvu/assert';
import { endpointsOf, positiveInteger } from '../../src/cli/endpoints.ts';
import { parseCondition, parseOperation, splitWords } from '../../src/cli/keys/txn_command.ts';
import { parseMember } from '../../src/cli/serve.ts';
import { displayBytes, table } from '../../src/cli/terminal/output.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { leaseText } from '../../src/wire/commands/lease_codec.ts';
import { test } from '../support/suite.ts';

function assertRejected(run: () => unknown, code: KvError['code'], text: string): void {
  try {
    run();
  } catch (error) {
    assert.instance(error, KvError);
    assert.is((error as KvError).code, code);
    assert.ok((error as KvError).message.includes(text), `${(error as KvError).message} names ${text}`);
    return;
  }
  assert.unreachable(`${text} was taken`);
}

test('splits txn input at whitespace, honoring quotes and backslash escapes', () => {
  assert.equal(splitWords('put a b'), ['put', 'a', 'b']);
  assert.equal(splitWords('  put\ta   "b c"  '), ['put', 'a', 'b c']);
  assert.equal(splitWords(`put a 'say "hi"'`), ['put', 'a', 'say "hi"']);
  assert.equal(splitWords('put a b\\ c'), ['put', 'a', 'b c']);
  assert.equal(splitWords('put a ""'), ['put', 'a', '']);
  assert.equal(splitWords('put a x"y z"'), ['put', 'a', 'xy z']);
  assert.equal(splitWords(''), []);
  assertRejected(() => splitWords('put a "b'), 'INVALID_ARGUMENT', 'unterminated quote');
});

test('parses each kind of txn condition into a compare', () => {
  assert.equal(parseCondition('exists a'), { key: 'a', exists: true });
  assert.equal(parseCondition('missing a'), { key: 'a', exists: false });
  assert.equal(parseCondition('value a = "b c"'), { key: 'a', value: 'b c', op: '=' });
  assert.equal(parseCondition('value a != x'), { key: 'a', value: 'x', op: '!=' });
  assert.equal(parseCondition('version a > 3'), { key: 'a', version: 3, op: '>' });
  assert.equal(parseCondition('create a = 0'), { key: 'a', createRevision: 0, op: '=' });
  assert.equal(parseCondition('mod a < 17'), { key: 'a', modRevision: 17, op: '<' });
  assert.equal(parseCondition('lease a = 17'), { key: 'a', lease: 17n, op: '=' });
  assert.equal(parseCondition('lease a != 0x1f'), { key: 'a', lease: 31n, op: '!=' });
  assert.equal(parseCondition('exists prefix a/'), { prefix: 'a/', exists: true });
  assert.equal(parseCondition('missing prefix'), { key: 'prefix', exists: false });
  assert.equal(parseCondition('missing range a b'), { key: 'a', end: 'b', exists: false });
  assert.equal(parseCondition('value prefix a/ = x'), { prefix: 'a/', value: 'x', op: '=' });
  assert.equal(parseCondition('version range a b > 1'), { key: 'a', end: 'b', version: 1, op: '>' });
});

test('rejects an invalid txn condition', () => {
  for (const text of [
    '',
    'exists',
    'exists a b',
    'value a b',
    'value a ~ b',
    'version a = b c',
    'value suffix a = x',
    'exists range a',
    'size a = 1',
  ]) {
    assertRejected(() => parseCondition(text), 'INVALID_ARGUMENT', JSON.stringify(text));
  }
  for (const lease of ['-1', '99999999999999999999', '0xg'])
    assertRejected(() => parseCondition(`lease a = ${lease}`), 'INVALID_ARGUMENT', JSON.stringify(lease));
  assertRejected(() => parseCondition('version a = many'), 'INVALID_ARGUMENT', '"many"');
});

test('parses each txn operation, and rejects invalid ones', () => {
  assert.equal(parseOperation('put a "b c"'), { type: 'put', key: 'a', value: 'b c' });
  assert.equal(parseOperation('put a ""'), { type: 'put', key: 'a', value: '' });
  assert.equal(parseOperation('del a'), { type: 'delete', key: 'a' });
  assert.equal(parseOperation('get a'), { type: 'get', key: 'a' });
  assert.equal(parseOperation('put a b prev keep-lease ttl=5ms'), {
    type: 'put',
    key: 'a',
    value: 'b',
    prevKv: true,
    ignoreLease: true,
    ttlMs: 5,
  });
  assert.equal(parseOperation('keep a prev'), { type: 'put', key: 'a', ignoreValue: true, prevKv: true });
  assert.equal(parseOperation('increment a'), { type: 'increment', key: 'a' });
  assert.equal(parseOperation('increment a ttl=5ms by=-2 keep-ttl'), {
    type: 'increment',
    key: 'a',
    by: -2,
    ttlMs: 5,
    keepTtl: true,
  });
  assert.equal(parseOperation('touch a 0'), { type: 'touch', key: 'a', ttlMs: 0 });
  assert.equal(parseOperation('get a revision=3'), { type: 'get', key: 'a', revision: 3 });
  assert.equal(parseOperation('del-range a b prev'), {
    type: 'deleteRange',
    start: 'a',
    end: 'b',
    prevKv: true,
  });
  assert.equal(parseOperation('del-prefix a/'), { type: 'deleteRange', prefix: 'a/' });
  assert.equal(parseOperation('get-prefix a/ limit=2 keys counted descend sort=mod min-mod=3 max-create=4'), {
    type: 'range',
    prefix: 'a/',
    limit: 2,
    keysOnly: true,
    withTotal: true,
    sortOrder: 'descend',
    sortTarget: 'modRevision',
    minModRevision: 3,
    maxCreateRevision: 4,
  });
  assert.equal(parseOperation('get-range a b count'), {
    type: 'range',
    start: 'a',
    end: 'b',
    countOnly: true,
  });
  assert.equal(parseOperation('txn if "missing a" then "put a \'b c\'" else \'txn then "del a"\''), {
    type: 'txn',
    compare: [{ key: 'a', exists: false }],
    then: [{ type: 'put', key: 'a', value: 'b c' }],
    else: [{ type: 'txn', compare: [], then: [{ type: 'delete', key: 'a' }], else: [] }],
  });
  for (const text of [
    '',
    'put a',
    'put a b c',
    'put a b ttl=0',
    'del',
    'del a b',
    'del a prev prev',
    'get',
    'get a limit=1',
    'get-prefix',
    'get-prefix a size=1',
    'get-prefix a sort=constructor',
    'get-prefix a limit=0',
    'increment a 2',
    'increment a by=1.5',
    'increment a prev',
    'touch a',
    'touch a 1s 2',
    'txn',
    'txn if "exists a"',
    'txn then',
    'txn also "get a"',
  ]) {
    const named = /=0$/.test(text) ? '"0"' : JSON.stringify(text);
    assertRejected(() => parseOperation(text), 'INVALID_ARGUMENT', named);
  }
});

test('parses an initial cluster member as ID=PEER/CLIENT', () => {
  assert.equal(parseMember('1=10.0.0.1:7401/db1:7400'), {
    id: 1,
    peerAddress: '10.0.0.1:7401',
    clientAddress: 'db1:7400',
  });
  for (const text of ['', '1', 'a=h:1/h:2', '1=h:1', '1=h/h:2'])
    assertRejected(() => parseMember(text), 'CONFIG_INVALID', text);
});

test('parses endpoints as HOST:PORT, with IPv6 in brackets', () => {
  assert.equal(endpointsOf({ endpoints: 'a:1, [::1]:2' }), ['a:1', '[::1]:2']);
  for (const text of ['', 'a', 'a:', ':1', 'a:1,', '::1:2'])
    assertRejected(() => endpointsOf({ endpoints: text }), 'INVALID_ARGUMENT', 'HOST:PORT');
});

test('rejects a numeric CLI argument that is not an integer in range, and names it', () => {
  assert.is(positiveInteger('--limit', '5'), 5);
  assert.is(positiveInteger('--limit', '0', 0), 0);
  for (const text of ['', ' ', '0', '-1', '1.5', 'x', '99999999999999999999'])
    assertRejected(
      () => positiveInteger('--limit', text),
      'INVALID_ARGUMENT',
      `--limit is ${JSON.stringify(text)}`,
    );
});

test('prints bytes as text or else base64, and sizes table columns to the widest cell', () => {
  assert.is(displayBytes(Buffer.from('grün')), 'grün');
  assert.is(displayBytes(Uint8Array.of(0xff, 0x00)), 'base64:/wA=');
  assert.is(
    table([
      ['a', 'bb'],
      ['ccc', ''],
    ]),
    'a    bb\nccc',
  );
});

test('accepts a printed lease ID with a 0x prefix, even when its top bit is set', () => {
  for (const lease of [16n, 2n ** 63n - 1n, -(2n ** 63n), -1n])
    assert.is(Reflect.get(parseCondition(`lease a = 0x${leaseText(lease)}`), 'lease'), lease);
});

test('rejects a duration without a unit in an operation', () => {
  for (const text of ['touch a 3600', 'put a b ttl=3600', 'increment a ttl=3600'])
    assert.throws(() => parseOperation(text), /write 3600s or 3600ms/);
});

test.run();
