/**
 * Regression test (seed 36, unreadable disks). A command hit corruption during apply, after the state machine
 * had advanced to its revision but before watchers were notified. After the repair from a peer, the watchers
 * resumed past that revision and missed its events.
 */

import * as assert from 'uvu/assert';
import { isCorruptionError, KvError } from '../../../src/foundation/errors.ts';
import type { StoredRecord } from '../../../src/foundation/record.ts';
import { StateMachine } from '../../../src/kv/state_machine.ts';
import { WatchHub } from '../../../src/kv/watch/watch_hub.ts';
import { KEPT_RESULTS } from '../../../src/wire/commands/result_codec.ts';
import { key, keyName, LIMITS, put, remove, txn, write } from '../../kv/commands.ts';
import { PlainEngine } from '../../kv/plain_engine.ts';
import { bytes } from '../../support/bytes.ts';
import { test } from '../../support/suite.ts';

/** Keys that begin with x cannot be read. */
class DamagedEngine extends PlainEngine {
  damaged = true;

  override latest(stored: Uint8Array): StoredRecord | undefined {
    if (this.damaged && keyName(stored).startsWith('x'))
      throw new KvError('CORRUPT', 'a table is damaged', { details: { file: 't-1', offset: 0 } });
    return super.latest(stored);
  }
}

for (const [name, command] of [
  ['put', write(put('x', 'new'))],
  ['transaction', txn([put('b', 'first'), put('x', 'second')])],
  ['delete', write(remove('x'))],
] as const) {
  test(`a ${name} that hits corruption exposes no revision whose watch events were not sent`, () => {
    const engine = new DamagedEngine();
    const machine = new StateMachine({ results: KEPT_RESULTS, engine, limits: LIMITS });
    const hub = new WatchHub({ store: machine, maxTotalQueueBytes: 1_000_000 });
    machine.writer.onEvents = (revision, events) => hub.publish(revision, events);
    const told: (readonly [number, number])[] = [];
    const id = hub.register({
      start: bytes('\x01'),
      end: bytes('\x02'),
      fromRevision: 0,
      prevKv: false,
      maxQueueBytes: 1_000,
      sink: {
        deliver: (revision, events) => {
          told.push([revision, events.length]);
          return true;
        },
        end: (error) => {
          throw error;
        },
      },
    });
    machine.apply({ index: 1, term: 1, timeMs: 1 }, write(put('a', 'value')));
    const before = machine.revision;
    try {
      machine.apply({ index: 2, term: 1, timeMs: 2 }, command);
      assert.unreachable('the damage was not met');
    } catch (error) {
      if (!isCorruptionError(error)) throw error;
    }
    assert.is(machine.revision, before);
    // A progress notification must not report a revision whose events are undelivered.
    hub.progress(id);
    assert.equal(told, [
      [before, 1],
      [before, 0],
    ]);
    // Restore a peer's snapshot. The watcher must catch up from the partly applied revision.
    hub.markAllLagging();
    machine.restore({ ...machine.captureState(), revision: before + 5 });
    assert.equal(
      hub.lagging().map(({ fromRevision }) => fromRevision),
      [before + 1],
    );
    // No events of the partly applied command may leak into the next command's notification.
    engine.damaged = false;
    hub.catchUp(id, before + 5, []);
    told.length = 0;
    machine.apply({ index: 8, term: 1, timeMs: 3 }, write(put('c', 'value')));
    assert.equal(told, [[before + 6, 1]]);
    assert.ok(engine.latest(key('c')) !== undefined);
  });
}

test.run();
