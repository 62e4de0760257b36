/**
 * Tests the limits recorded in log entries: which commands they apply to, and how older builds handle them.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { Command, PlainCommand } from '../../src/kv/model/command.ts';
import type { StateMachineLimits } from '../../src/kv/model/limits.ts';
import { decodeCommand, encodeCommand } from '../../src/wire/commands/command_codec.ts';
import {
  decodeLimits,
  dependsOnLimits,
  EntryBuilder,
  EntryReader,
  encodeLimits,
  isLimitsRecord,
  ReusedEntry,
} from '../../src/wire/commands/entry_codec.ts';
import { encodeState } from '../../src/wire/state_codec.ts';
import { LIMITS, NO_ID, put, Store, write } from '../kv/commands.ts';
import { anyCommand } from '../kv/random_commands.ts';
import { test } from '../support/suite.ts';
import { safeInteger } from './command_arbitraries.ts';

const limits: fc.Arbitrary<StateMachineLimits> = fc.record(
  {
    maxCommandBytes: safeInteger,
    maxDeleteRangeKeys: safeInteger,
    maxSessions: safeInteger,
    sessionIdleMs: safeInteger,
    maxLeases: safeInteger,
    maxLeaseKeys: safeInteger,
    minLeaseTtlMs: safeInteger,
    maxUsers: safeInteger,
    maxRoles: safeInteger,
    maxRolesPerUser: safeInteger,
    maxGrantsPerRole: safeInteger,
    maxAuthBytes: safeInteger,
  },
  { noNullPrototype: true },
);

/** All limits are zero, so any command that is checked against them is rejected. */
const ZERO_LIMITS: StateMachineLimits = {
  maxCommandBytes: 0,
  maxDeleteRangeKeys: 0,
  maxSessions: 0,
  sessionIdleMs: 0,
  maxLeases: 0,
  maxLeaseKeys: 0,
  minLeaseTtlMs: 0,
  maxUsers: 0,
  maxRoles: 0,
  maxRolesPerUser: 0,
  maxGrantsPerRole: 0,
  maxAuthBytes: 0,
};

test('round-trips the limits in a log entry and applies them to the commands that follow', async () => {
  const command = Uint8Array.from(encodeCommand({ type: 'openSession' }));
  await fc.assert(
    fc.property(limits, (given) => {
      const bytes = encodeLimits(given);
      assert.ok(isLimitsRecord(bytes, 0, bytes.length));
      assert.equal(decodeLimits(bytes, 0, bytes.length), given);
      const builder = new EntryBuilder();
      for (const one of [command, bytes, command, command]) builder.add(one);
      const reader = new EntryReader(builder.finish(5));
      const found: (StateMachineLimits | undefined)[] = [];
      for (; reader.next(); found.push(reader.limits))
        assert.equal(Uint8Array.from(reader.command()), command);
      assert.equal(found, [undefined, given, given]);

      const alone = new EntryReader(new ReusedEntry(500).encode(command, 5, bytes)!);
      assert.equal([alone.next(), alone.limits, alone.next()], [true, given, false]);
    }),
  );
});

test('applies a limits record as a no-op on a node that does not support it', () => {
  const store = new Store();
  store.run(write(put('a', '1')));
  const before = encodeState(store.machine.captureState());
  assert.equal(store.run(decodeCommand(encodeLimits(LIMITS))), { type: 'done', revision: 2 });
  assert.equal(encodeState(store.machine.captureState()), before);
});

test('gives the same outcome under any limits when a command is marked independent of them', async () => {
  const grants = [7n, 8n].map((lease): Command => ({ type: 'leaseGrant', id: NO_ID, lease, ttlMs: 500 }));
  const asUser = (command: PlainCommand): Command => ({
    type: 'asUser',
    user: 'ann',
    generation: 300,
    command,
  });
  let free = 0;
  await fc.assert(
    fc.property(fc.array(fc.tuple(anyCommand, fc.nat(4)), { maxLength: 20 }), (steps) => {
      const [one, other] = [new Store(), new Store()];
      for (const store of [one, other]) for (const lease of grants) store.run(lease);
      for (const [command, laterMs] of steps) {
        one.timeMs += laterMs;
        const depends = dependsOnLimits(encodeCommand(command));
        if (command.type !== 'asUser') assert.is(dependsOnLimits(encodeCommand(asUser(command))), depends);
        const context = { index: ++one.index, term: 1, timeMs: one.timeMs, limits: LIMITS };
        const result = one.machine.apply(context, command);
        assert.equal(
          other.machine.apply({ ...context, limits: depends ? LIMITS : ZERO_LIMITS }, command),
          result,
        );
        if (!depends) free++;
      }
      assert.equal(encodeState(other.machine.captureState()), encodeState(one.machine.captureState()));
    }),
    { numRuns: 300 },
  );
  assert.ok(free > 500, `${free} commands`);
});

test('ignores the write id when deciding whether a command depends on limits', async () => {
  const number = fc.integer({ min: 1, max: 300 });
  const id = fc.record({
    session: number,
    sequence: fc.integer({ min: 1, max: 5 }),
    fingerprint: fc.option(number, { nil: undefined }),
  });
  await fc.assert(
    fc.property(anyCommand, id, (command, some) => {
      if (command.type !== 'write') return;
      const numbered = { ...command, id: { ...some, acknowledgedBelow: 1 } };
      assert.is(dependsOnLimits(encodeCommand(numbered)), dependsOnLimits(encodeCommand(command)));
    }),
    { numRuns: 500 },
  );
});

test.run();
