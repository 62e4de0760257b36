/** Tests increments in the state machine. state_machine_model.test.ts mixes them with all other commands. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { test } from '../support/suite.ts';
import { code, increment, key, NO_ID, put, Store, txn, write } from './commands.ts';

const sumOf = (result: CommandResult) => (result.type === 'increment' ? result.value : code(result));

test('parses a counter as decimal text with an optional sign and surrounding white space', () => {
  const sums = (values: string[]) =>
    values.map((value) => {
      const store = new Store();
      store.run(write(put('n', value)));
      return sumOf(store.run(write(increment('n', 1))));
    });
  assert.equal(sums(['41', '+41', ' 041\r\n', '-1', '-0']), [42, 42, 42, 0, 1]);
  assert.equal(sums(['8999999999999999', '9007199254740990']), [9e15, Number.MAX_SAFE_INTEGER]);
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

test('gives a lone increment the result and the records that a transaction gives it', async () => {
  const name = fc.constantFrom('a', 'b');
  const ttlMs = fc.constantFrom(0, 10);
  const count = fc.oneof(fc.integer({ min: -20, max: 20 }), fc.maxSafeInteger());
  const text = fc.oneof(count.map(String), fc.stringMatching(/^[0-9 +/:-]{0,18}$/));
  const puts = fc.tuple(name, text, ttlMs).map(([one, value, ttl]) => put(one, value, { ttlMs: ttl }));
  const leased = name.map((one) => put(one, '1', { lease: 7n }));
  const increments = fc.tuple(name, count, ttlMs, fc.boolean()).map((given) => increment(...given));
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.oneof(puts, leased, increments, increments), fc.nat(8))), (steps) => {
      const [alone, planned] = [new Store(), new Store()];
      for (const store of [alone, planned])
        assert.is(store.run({ type: 'leaseGrant', id: NO_ID, lease: 7n, ttlMs: 60_000 }).type, 'lease');
      for (const [operation, laterMs] of steps) {
        planned.timeMs = alone.timeMs += laterMs;
        const result = planned.run(txn([operation]));
        assert.equal(alone.run(write(operation)), result.type === 'txn' ? result.results[0] : result);
        assert.equal(alone.engine, planned.engine);
        assert.equal(alone.all(), planned.all());
        assert.equal(encodeState(alone.machine.captureState()), encodeState(planned.machine.captureState()));
      }
    }),
  );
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
