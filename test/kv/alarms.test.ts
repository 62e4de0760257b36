/**
 * Tests alarms: which commands they block, who may clear them, retries that span an alarm, and their
 * persistence in the state.
 */

import * as assert from 'uvu/assert';
import { MAX_ALARMS } from '../../src/kv/alarms.ts';
import type { Alarm, Command, CommandResult } from '../../src/kv/model/command.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { test } from '../support/suite.ts';
import { compare, increment, key, NO_ID, put, range, remove, Store, touch, txn, write } from './commands.ts';

const NO_SPACE_ALARM: Alarm = { type: 'nospace', member: 2, byNode: false };
const CORRUPT: Alarm = { type: 'corrupt', member: 0, byNode: false };

function raise(alarm: Alarm): Command {
  return { type: 'alarm', action: 'raise', alarm };
}
function clear(alarm: Alarm): Command {
  return { type: 'alarm', action: 'clear', alarm };
}
function outcome(result: CommandResult): string {
  return result.type === 'failed' ? result.code : result.type;
}
function affectedAlarms(result: CommandResult): readonly Alarm[] {
  assert.is(result.type, 'alarms');
  return result.type === 'alarms' ? result.alarms : [];
}

const COMMANDS: readonly (readonly [string, Command, string, string])[] = [
  ['put', write(put('a', '1')), 'ALARM_NO_SPACE', 'ALARM_CORRUPT'],
  ['touch', write(touch('a', 5)), 'ALARM_NO_SPACE', 'ALARM_CORRUPT'],
  ['increment', write(increment('n', 1)), 'ALARM_NO_SPACE', 'ALARM_CORRUPT'],
  ['delete', write(remove('b')), 'delete', 'ALARM_CORRUPT'],
  ['txn that reads', txn([range('a')]), 'txn', 'txn'],
  ['txn that deletes', txn([remove('b')]), 'txn', 'ALARM_CORRUPT'],
  [
    'txn with a put that is not reached',
    txn([put('a', '')], [compare('version', '=', 'a', 77)]),
    'ALARM_NO_SPACE',
    'ALARM_CORRUPT',
  ],
  ['expire', { type: 'expire', keys: [key('a')] }, 'done', 'ALARM_CORRUPT'],
  ['compact', { type: 'compact', revision: 2 }, 'done', 'ALARM_CORRUPT'],
  [
    'lease grant',
    { type: 'leaseGrant', id: NO_ID, lease: 7n, ttlMs: 9_000 },
    'ALARM_NO_SPACE',
    'ALARM_CORRUPT',
  ],
  ['open session', { type: 'openSession' }, 'session', 'session'],
];

for (const [what, command, whenFull, whenCorrupt] of COMMANDS) {
  test(`answers "${what}" with ${whenFull} under a NOSPACE alarm and ${whenCorrupt} under CORRUPT`, () => {
    for (const [alarms, expected] of [
      [[NO_SPACE_ALARM], whenFull],
      [[CORRUPT], whenCorrupt],
      [[NO_SPACE_ALARM, CORRUPT], whenCorrupt === 'ALARM_CORRUPT' ? whenCorrupt : whenFull],
    ] as const) {
      const store = new Store();
      store.run(write(put('a', '0')));
      store.run(write(put('b', '0')));
      for (const alarm of alarms) store.run(raise(alarm));
      const before = store.engine.dump();
      const revision = store.machine.revision;
      const result = store.run(command);
      assert.is(outcome(result), expected);
      if (result.type !== 'failed') continue;
      assert.equal(store.engine.dump(), before, 'a refused command has written nothing');
      assert.is(store.machine.revision, revision);
      for (const alarm of alarms) store.run(clear(alarm));
      assert.is.not(outcome(store.run(command)), expected);
    }
  });
}

test('stores an alarm once when raised twice, and finds nothing when it is cleared twice', () => {
  const { run, machine } = bound(new Store());
  assert.equal(affectedAlarms(run(raise(NO_SPACE_ALARM))), [NO_SPACE_ALARM]);
  assert.equal(affectedAlarms(run(raise(NO_SPACE_ALARM))), [NO_SPACE_ALARM]);
  run(raise(CORRUPT));
  run(raise({ ...NO_SPACE_ALARM, member: 1 }));
  assert.equal(machine.alarms.list, [{ ...NO_SPACE_ALARM, member: 1 }, NO_SPACE_ALARM, CORRUPT]);
  assert.equal(affectedAlarms(run(clear({ ...NO_SPACE_ALARM, member: 9 }))), []);
  assert.equal(affectedAlarms(run(clear(NO_SPACE_ALARM))), [NO_SPACE_ALARM]);
  assert.equal(affectedAlarms(run(clear(NO_SPACE_ALARM))), []);
});

test('lets a node clear only the alarms that it raised itself', () => {
  const { run, machine } = bound(new Store());
  const own = { ...NO_SPACE_ALARM, byNode: true };
  run(raise(own));
  assert.is(outcome(run(write(put('a', '')))), 'NO_SPACE', 'this one passes by itself');
  assert.equal(affectedAlarms(run(clear(own))), [own]);
  run(raise(own));
  assert.equal(affectedAlarms(run(raise(NO_SPACE_ALARM))), [NO_SPACE_ALARM], 'somebody insists');
  assert.is(outcome(run(write(put('a', '')))), 'ALARM_NO_SPACE');
  assert.equal(affectedAlarms(run(raise(own))), [NO_SPACE_ALARM]);
  assert.equal(affectedAlarms(run(clear(own))), []);
  assert.equal(machine.alarms.list, [NO_SPACE_ALARM]);
  run(clear(NO_SPACE_ALARM));
  run(raise(own));
  assert.equal(affectedAlarms(run(clear(NO_SPACE_ALARM))), [own], 'whoever asks may clear it');
  assert.is(outcome(run(write(put('a', '')))), 'put');
});

test('returns the original result when a write is retried after an alarm is raised or cleared', () => {
  const store = new Store();
  store.run({ type: 'openSession' });
  const first = write(put('a', '1'), { session: 1, sequence: 1, acknowledgedBelow: 1 });
  const second = write(put('a', '2'), { session: 1, sequence: 2, acknowledgedBelow: 1 });
  const applied = store.run(first);
  store.run(raise(NO_SPACE_ALARM));
  assert.equal(store.run(first), applied);
  assert.is(outcome(store.run(second)), 'ALARM_NO_SPACE');
  store.run(clear(NO_SPACE_ALARM));
  assert.is(outcome(store.run(second)), 'ALARM_NO_SPACE');
  assert.equal(store.get('a'), ['a', '1', 2, 2, 1]);
});

test('includes alarms in the saved state of the state machine', () => {
  const store = new Store();
  for (const alarm of [CORRUPT, NO_SPACE_ALARM, { ...NO_SPACE_ALARM, member: 1, byNode: true }])
    store.run(raise(alarm));
  const other = new Store();
  other.machine.restore(decodeState(encodeState(store.machine.captureState())));
  assert.equal(other.machine.alarms.list, store.machine.alarms.list);
  assert.is(outcome(other.run(write(put('a', '1')))), 'ALARM_CORRUPT');
  other.machine.restore(new Store().machine.captureState());
  assert.is(outcome(other.run(write(put('a', '1')))), 'put');
});

test('rejects a new alarm with OVERLOADED when the alarm limit is reached', () => {
  const store = new Store();
  for (let member = 1; member <= MAX_ALARMS; member++) store.run(raise({ ...NO_SPACE_ALARM, member }));
  assert.is(outcome(store.run(raise(CORRUPT))), 'OVERLOADED');
  assert.is(outcome(store.run(raise({ ...NO_SPACE_ALARM, member: 7 }))), 'alarms');
  store.run(clear({ ...NO_SPACE_ALARM, member: 8 }));
  assert.is(outcome(store.run(raise(CORRUPT))), 'alarms');
});

function bound(store: Store): { run: (command: Command) => CommandResult; machine: Store['machine'] } {
  return { run: (command) => store.run(command), machine: store.machine };
}

test.run();
