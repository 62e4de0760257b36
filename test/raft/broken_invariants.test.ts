/** Tests that Raft throws instead of going on from a state that would lose or fork committed entries. */
import * as assert from 'uvu/assert';
import { becomeLeader } from '../../src/raft/leader.ts';
import { becomeFollower } from '../../src/raft/roles.ts';
import { RaftLogView } from '../../src/raft/state/raft_log_view.ts';
import type { RaftState } from '../../src/raft/state/state.ts';
import { failureOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { MemoryLog } from './memory_log.ts';
import { command } from './single_core.ts';

/** Four entries, of which three are committed and one is applied. */
function viewOf(log = new MemoryLog()): RaftLogView {
  log.append([1, 2, 3, 4].map((index) => command(index, 1)));
  return new RaftLogView(log, 3, 1, 1_000);
}

function assertBroken(work: () => unknown, problem: RegExp): void {
  const { code, message } = failureOfSync(work);
  assert.is(code, 'INTERNAL');
  assert.match(message, problem);
}

test('throws when an append leaves a gap or repeats an index', () => {
  for (const index of [4, 6]) assertBroken(() => viewOf().append(command(index, 1)), /after entry 4/);
});

test('throws when a truncation or a snapshot would remove a committed entry', () => {
  assertBroken(() => viewOf().truncateAfter(2), /below the commit index 3/);
  assertBroken(() => viewOf().restore(2, 1), /committed up to 3/);
  const view = viewOf();
  view.truncateAfter(3);
  assert.is(view.lastIndex, 3);
});

test('throws when an entry beyond the log is committed', () => {
  assertBroken(() => viewOf().commitTo(5), /the log ends at 4/);
});

test('throws when the log returns other entries than the committed ones', () => {
  for (const indexes of [[], [3], [2, 3, 4]]) {
    const log = new MemoryLog();
    const view = viewOf(log);
    log.entries = () => indexes.map((index) => command(index, 1));
    assertBroken(() => view.takeCommitted(1_000), /committed up to 3/);
  }
});

test('throws when the term goes back, or a node leads without its own vote', () => {
  const state = { id: 1, term: 5, vote: 2, role: 'candidate' } as RaftState;
  assertBroken(() => becomeFollower(state, 4, 0), /from 5 to 4/);
  assertBroken(() => becomeLeader(state), /a candidate with vote 2/);
  assertBroken(() => becomeLeader({ ...state, vote: 1, role: 'follower' } as RaftState), /a follower/);
});

test.run();
