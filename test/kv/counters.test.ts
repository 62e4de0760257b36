/** Tests increments in the state machine. state_machine_model.test.ts mixes them with all other commands. */
import * as assert from 'uvu/assert';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { test } from '../support/suite.ts';
import { code, increment, key, put, Store, txn, write } from './commands.ts';

const sumOf = (result: CommandResult) => (result.type === 'increment' ? result.value : code(result));

test('parses a counter as decimal text with an optional sign and surrounding white space', () => {
  const sums = (values: string[]) =>
    values.map((value) => {
      const store = new Store();
      store.run(write(put('n', value)));
      return sumOf(store.run(write(increment('n', 1))));
    });
  assert.equal(sums(['41', '+41', ' 041\r\n', '-1', '-0']), [42, 42, 42, 0, 1]);
  const others = [
    '',
    '1.0',
    '1e3',
    '0x10',
    '1 000',
    '"1"',
    String(Number.MAX_SAFE_INTEGER),
    '9007199254740993',
  ];
  assert.equal(new Set(sums(others)), new Set(['INVALID_ARGUMENT']));
});

test('writes nothing when an increment in a transaction is rejected', () => {
  const store = new Store();
  store.run(write(put('name', 'Ada')));
  assert.is(code(store.run(txn([increment('n', 1), increment('name', 1)]))), 'INVALID_ARGUMENT');
  assert.equal([store.get('n'), store.machine.revision], [undefined, 2]);
});

test('returns the first result and adds nothing when an increment is retried, also after a restore', () => {
  const store = new Store();
  const opened = store.run({ type: 'openSession' });
  if (opened.type !== 'session') throw new Error(opened.type);
  const id = (sequence: number) => ({ session: opened.session, sequence, acknowledgedBelow: 1 });
  const commands = [write(increment('n', -3), id(1)), txn([increment('n', 10)], [], [], id(2))];
  const first = commands.map((command) => store.run(command));
  store.machine.restore(decodeState(encodeState(store.machine.captureState())));
  assert.equal(
    commands.map((command) => store.run(command)),
    first,
  );
  assert.is(sumOf(store.run(write(increment('n', 0)))), 7);
});

test('charges the digits of a counter value to the quota', () => {
  const store = new Store();
  const prefix = key('');
  store.run({ type: 'quota', prefix, limits: { maxBytes: 2, maxKeys: 0, maxRequestsPerSecond: 0 } });
  store.run({ type: 'quotaCounted', prefix, revision: store.machine.revision, bytes: 0, keys: 0 });
  const sums = [9, 1, -1].map((by) => sumOf(store.run(write(increment('n', by)))));
  assert.equal(sums, [9, 'QUOTA_EXCEEDED', 8]);
});

test.run();
