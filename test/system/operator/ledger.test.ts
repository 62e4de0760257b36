/** The operator's oracle rejects stores that never existed and answers that lose a write. */
import * as assert from 'uvu/assert';
import type { KeyEntry } from '../../../src/client/types/store_types.ts';
import { test } from '../../support/suite.ts';
import { Ledger, markOf, type State } from './ledger.ts';

function entry(key: string, id: number, modRevision: number): KeyEntry<Uint8Array, string> {
  const value = Buffer.from(markOf(id));
  return { key, value, modRevision, createRevision: 0, version: 1, expiresAtMs: undefined, lease: undefined };
}

/** w1 at 100 ms, then w2 at 200 ms. w3 at 300 ms follows w1 too, as after a rollback. */
function forked() {
  const ledger = new Ledger();
  const write = (calledMs: number, revision: number, after?: number): State => {
    const made = ledger.newWrite(calledMs, (value) => ({ type: 'put', key: 'k', value }));
    return ledger.acknowledged(made, revision, after === undefined ? undefined : entry('head', after, 0))!;
  };
  return { ledger, first: write(100, 2), second: write(200, 3, 1), fork: write(300, 3, 1) };
}

const afterTwo = [entry('w/1', 1, 2), entry('w/2', 2, 3), entry('head', 2, 3)];

test('the restore checker accepts a store whose state follows from the recorded writes', () => {
  const { ledger, second } = forked();
  assert.is(ledger.stateOf([...afterTwo, entry('k', 2, 3)], 'a store'), second);
});

test('the restore checker rejects a store with a stale or missing key', () => {
  const { ledger } = forked();
  assert.throws(() => ledger.stateOf([...afterTwo, entry('k', 1, 2)], 'a store'), /has 2 <w1> in k/);
  assert.throws(() => ledger.stateOf(afterTwo, 'a store'), /has nothing in k/);
});

test('the restore checker rejects a store that mixes two histories or holds a rejected write', () => {
  const { ledger } = forked();
  assert.throws(() => ledger.stateOf([...afterTwo, entry('w/3', 3, 4)], 'a store'), /holds w3 at revision 4/);
  ledger.write(2).outcome = 'refused';
  assert.throws(() => ledger.stateOf(afterTwo, 'a store'), /the refused w2/);
});

test('the restore checker rejects a response that lacks a write from its history', () => {
  const { ledger, first, second, fork } = forked();
  const history = ledger.begin('a', 0, [ledger.empty]);
  history.answered(second, 210, 'a1');
  for (const state of [first, fork]) assert.throws(() => history.answered(state, 400, 'a2'), /had w2/);
});

test('the restore checker dates a state from the start of its write to the end of the next', () => {
  const { ledger, first, second, fork } = forked();
  const history = ledger.begin('a', 50, [ledger.empty]);
  history.answered(first, 110, 'a1');
  history.answered(second, 210, 'a1');
  history.endedMs = 280;
  const moments = (state: State): number[] =>
    [0, 60, 150, 205, 250, 400].filter((ms) => history.had(state, ms, ms));
  assert.equal([ledger.empty, first, second, fork].map(moments), [[60], [150, 205], [205, 250], []]);
});

test.run();
