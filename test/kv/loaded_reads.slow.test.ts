/**
 * Tests that commands produce the same results and state whether their reads are prefetched fully, partly or
 * not at all. Also tests the limit on an entry's write amplification. Memory use is tested in
 * loads.slow.test.ts.
 */

import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { Command, CommandResult } from '../../src/kv/model/command.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { encodeState } from '../../src/wire/state_codec.ts';
import { AsyncTree, ColdTree } from '../storage/async_tree.ts';
import { test } from '../support/suite.ts';
import { code, key, LIMITS, NO_ID, put, remove, touch, txn, write } from './commands.ts';
import { createEngine, HIGH_LIMITS, Member, MIB, name, tablesTree } from './members.ts';
import { PlainEngine } from './plain_engine.ts';
import { anyCommand, NAMES } from './random_commands.ts';

/** Limits low enough for random commands to reach. */
const TIGHT_LIMITS = {
  ...LIMITS,
  maxDeleteRangeKeys: 1,
  maxCommandBytes: 200,
  maxTxnOperations: 1_000,
  maxTxnDepth: 8,
};

const entry = fc.record({
  commands: fc.array(anyCommand, { minLength: 1, maxLength: 4 }),
  waitMs: fc.constantFrom(0, 0, 3, 30),
  flush: fc.constantFrom(false, false, true),
});

test('produces the same results and state whatever is cached and however the LSM tree answers', async () => {
  let refused = 0;
  const propertyOf = (roomy: boolean) =>
    fc.property(fc.array(entry, { minLength: 12, maxLength: 30 }), async (entries) => {
      const limits = roomy
        ? { ...TIGHT_LIMITS, maxDeleteRangeKeys: 1_000, maxCommandBytes: 100_000 }
        : TIGHT_LIMITS;
      const members = [
        new Member(new PlainEngine(), limits),
        new Member(createEngine(await tablesTree()), limits),
        new Member(createEngine(new AsyncTree(await tablesTree())), limits),
        new Member(createEngine(new ColdTree(await tablesTree()), 1), limits),
        new Member(createEngine(new ColdTree(await tablesTree()), 2_000), limits),
        new Member(createEngine(new ColdTree(await tablesTree())), limits),
        new Member(createEngine(new ColdTree(await tablesTree())), limits, MIB),
      ];
      // One member has an event listener that requests previous values.
      members[4]!.machine.writer.onEvents = () => undefined;
      members[4]!.machine.writer.eventsWithPrevious = true;
      const leases = [7n, 8n].map((lease): Command => ({ type: 'leaseGrant', id: NO_ID, lease, ttlMs: 1e9 }));
      let timeMs = 1_000;
      const first = [...leases, ...NAMES.map((one) => write(put(one, 'x')))];
      for (const member of members) await member.entry(first, timeMs);
      for (const { commands, waitMs, flush } of entries) {
        timeMs += waitMs;
        const [expected, ...others] = await Promise.all(
          members.map(async (member) => {
            const results = await member.entry(commands, timeMs);
            if (flush) await member.checkpoint();
            return results;
          }),
        );
        refused += expected!.filter((result) => code(result) === 'REQUEST_TOO_LARGE').length;
        for (const results of others) assert.equal(results, expected);
      }
      const [state, ...states] = members.map(({ machine }) => encodeState(machine.captureState()));
      for (const other of states) assert.equal(other, state);
      for (const member of members) await member.close();
    });
  // Split the runs evenly, so that the rejection count does not depend on how often the tight limits are
  // drawn.
  for (const roomy of [false, true]) await fc.assert(propertyOf(roomy), { numRuns: 15 });
  assert.ok(refused > 10, `${refused} commands were refused for their size`);
});

test('bounds the total bytes that the commands of one log entry write beyond their payload', () => {
  const machine = new StateMachine({ results: KEPT_RESULTS, engine: new PlainEngine(), limits: HIGH_LIMITS });
  const at = (index: number, command: Command): CommandResult =>
    machine.apply({ index, term: 1, timeMs: 1_000, limits: HIGH_LIMITS }, command);
  for (let n = 0; n < 300; n++) at(1, write(put(name(n), '', { value: new Uint8Array(MIB) })));
  const touches = (from: number, to: number): Command =>
    txn(Array.from({ length: to - from }, (_, n) => touch(name(from + n), 0)));
  const refused = at(2, touches(0, 300));
  assert.is(code(refused), 'REQUEST_TOO_LARGE');
  assert.is(machine.revision, 301, 'nothing of it took effect');
  const kept = txn(Array.from({ length: 300 }, (_, n) => put(name(n), '', { ignoreValue: true })));
  assert.equal(at(3, kept), refused, 'a value that stays is written again as well');
  assert.is(code(at(4, touches(0, 200))), 'fine');
  assert.equal(at(4, touches(200, 300)), { ...refused, revision: 302 }, 'an entry lies in one memtable');
  assert.is(code(at(5, touches(200, 300))), 'fine');
  assert.is(code(at(5, write(remove('a', 'z')))), 'fine', 'tombstones of short keys weigh little');
  assert.equal(machine.reads(write(touch('a', 0))).keys, [key('a')]);
});

test('deletes all keys of a lease in one log entry, a later one when the current entry is full', () => {
  const limits = { ...HIGH_LIMITS, maxLeaseKeys: 2_500, maxCommandBytes: 64 * MIB };
  const machine = new StateMachine({ results: KEPT_RESULTS, engine: new PlainEngine(), limits });
  const at = (index: number, command: Command, timeMs = 1_000): CommandResult =>
    machine.apply({ index, term: 1, timeMs, limits }, command);
  const long = (n: number): string => name(n) + 'x'.repeat(34_000);
  for (const lease of [1n, 2n, 3n]) at(1, { type: 'leaseGrant', id: NO_ID, lease, ttlMs: 5_000 });
  assert.is(code(at(1, write(put('y'.repeat(36_000), '', { lease: 1n })))), 'KEY_TOO_LARGE');
  for (const lease of [1n, 2n, 3n]) {
    const from = Number(lease) * 10_000;
    const puts = Array.from({ length: 2_500 }, (_, n) => put(long(from + n), '', { lease }));
    assert.is(code(at(2, txn(puts))), 'fine');
  }
  const revoke = (lease: bigint): Command => ({ type: 'leaseRevoke', id: NO_ID, lease });
  assert.is(code(at(3, revoke(1n))), 'fine');
  assert.is(code(at(3, revoke(2n))), 'OVERLOADED', 'the entry is full');
  const { revision } = machine;
  const expire: Command = { type: 'leaseExpire', leases: [2n, 3n] };
  at(4, expire, 9_000);
  assert.equal([machine.leases.get(2n), machine.leases.get(3n)?.keys], [undefined, 2_500]);
  at(5, expire, 9_000);
  assert.is(machine.leases.size, 0);
  assert.is(machine.revision, revision + 2);
});

test.run();
