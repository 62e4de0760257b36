/**
 * The leader role (Raft paper, sections 5.3 and 5.4.2; thesis 6.2 for check-quorum).
 *
 * Invariants:
 * - Only entries of the leader's own term are committed by counting replicas.
 * - The leader counts itself only up to its durable index.
 * - A leader that has not heard from a quorum for an election timeout steps down.
 *
 * A leader normally sends without waiting for its own disk, because its term was durable before it requested
 * votes. A sole voter elects itself without that step. Its messages therefore wait until the first entry of
 * its term is durable, so that a crash cannot produce two different logs for one term.
 */
import { isSoleVoter, quorumValue } from './configuration.ts';
import { afterCommit, syncProgress, tickDeparting } from './membership.ts';
import {
  appendAsLeader,
  onAppendResponse,
  onSnapshotChunkResponse,
  recoverLostAppends,
  sendHeartbeats,
  tickSnapshot,
} from './replication.ts';
import { becomeFollower, enterRole, respondToRead, sendTimeoutNowIfReady, tickTransfer } from './roles.ts';
import type { Progress } from './state/progress.ts';
import type { RaftState } from './state/state.ts';
import {
  ENTRY_COMMAND,
  ENTRY_NOOP,
  type Entry,
  type Message,
  type NodeId,
  type ProposeResult,
} from './types.ts';

const NO_DATA = new Uint8Array(0);

/**
 * Makes this node the leader and appends a no-op entry. A leader learns the commit index only by committing
 * an entry of its own term (section 8).
 */
export function becomeLeader(state: RaftState): void {
  let otherVotes = false;
  for (const [id, granted] of state.votes) if (granted && id !== state.id) otherVotes = true;
  enterRole(state, 'leader', state.id);
  state.termDurable = otherVotes;
  state.fastElectionTicks = 0;
  syncProgress(state);
  state.termStartIndex = appendAsLeader(state, ENTRY_NOOP, state.options.termMark?.() ?? NO_DATA);
}

/**
 * Appends commands to the log. Rejects them if the uncommitted entries of all terms would exceed
 * `maxUncommittedBytes`. A batch is always accepted if nothing is uncommitted.
 */
export function propose(state: RaftState, data: readonly Uint8Array[]): ProposeResult {
  if (state.role !== 'leader') return { ok: false, reason: 'notLeader' };
  if (state.transferee !== 0) return { ok: false, reason: 'transferring' };
  const { uncommittedBytes } = state.view;
  if (uncommittedBytes > 0) {
    let sizeBytes = uncommittedBytes;
    for (const command of data) sizeBytes += command.length;
    if (sizeBytes > state.options.maxUncommittedBytes) return { ok: false, reason: 'overloaded' };
  }
  const index = state.view.lastIndex + 1;
  for (const command of data) appendAsLeader(state, ENTRY_COMMAND, command);
  return { ok: true, term: state.term, index };
}

/**
 * Builds the next entry for the single-node fast path, or returns undefined if that path does not apply. This
 * node must be the only member, with no learners, and all earlier entries must be durable, committed and
 * delivered. It must also have committed in its term (section 5.4.2). The entry then commits as soon as it is
 * durable.
 */
export function appendSingleNode(state: RaftState, data: Uint8Array): Entry | undefined {
  const { view, configuration } = state;
  if (state.role !== 'leader' || !state.ownTermCommitted || state.transferee !== 0) return undefined;
  if (configuration.members.length !== 1 || state.followers.length > 0) return undefined;
  if (!isSoleVoter(configuration, state.id) || !view.isQuiescent) return undefined;
  return { index: view.lastIndex + 1, term: state.term, kind: ENTRY_COMMAND, data };
}

/** Handles a message of the current term. */
export function stepLeader(state: RaftState, message: Message): void {
  if (message.type === 'readIndexRequest') {
    addRead(state, message.from, message.context);
    return;
  }
  const progress = state.progress.get(message.from);
  if (progress === undefined) return;
  switch (message.type) {
    case 'appendResponse':
      progress.recentlyActive = true;
      progress.respondedSinceHeartbeat = true;
      if (onAppendResponse(state, progress, message)) onMatchAdvanced(state, progress);
      break;
    case 'heartbeatResponse':
      progress.recentlyActive = true;
      progress.respondedSinceHeartbeat = true;
      if (message.readRound > progress.readRound) {
        progress.readRound = message.readRound;
        confirmReads(state);
      }
      break;
    case 'snapshotChunkResponse':
      progress.recentlyActive = true;
      onSnapshotChunkResponse(state, progress, message);
      break;
    default: // Ignore late responses from the election.
      break;
  }
}

function onMatchAdvanced(state: RaftState, progress: Progress): void {
  maybeCommit(state);
  if (state.role !== 'leader') return;
  sendTimeoutNowIfReady(state, progress.id);
}

/** Called when the leader's own durable index advances. */
export function onOwnAppendDurable(state: RaftState): void {
  if (state.view.durableIndex >= state.termStartIndex) state.termDurable = true;
  maybeCommit(state);
}

/**
 * Advances the commit index to the last entry that a quorum has on disk, if that entry is of the current term
 * (section 5.4.2). Earlier entries commit with it.
 */
function maybeCommit(state: RaftState): void {
  const index = quorumValue(state.configuration, state.matchOf, state.scratch);
  if (index <= state.view.commitIndex || index < state.termStartIndex) return;
  state.commitTo(index);
  state.ownTermCommitted = true;
  state.replicationPending = true;
  afterCommit(state);
}

/** Queues a ReadIndex request from this node or a follower. */
export function addRead(state: RaftState, from: NodeId, context: number): void {
  if (!state.reads.add(from, context)) respondToRead(state, { from, context }, 0);
}

/** Returns true if reads are waiting and `startReadRound` may be called. */
export function canStartReadRound(state: RaftState): boolean {
  return state.ownTermCommitted && state.reads.canStartRound;
}

/**
 * Confirms leadership for all waiting reads with one round of heartbeats. A sole voter needs no heartbeats.
 */
export function startReadRound(state: RaftState): void {
  state.reads.startRound(state.view.commitIndex);
  state.counts.readRounds++;
  if (!isSoleVoter(state.configuration, state.id)) sendHeartbeats(state);
  confirmReads(state);
}

function confirmReads(state: RaftState): void {
  const round = quorumValue(state.configuration, state.confirmedRoundOf, state.scratch);
  state.reads.confirm(round, (read, index) => respondToRead(state, read, index));
}

export function tickLeader(state: RaftState): void {
  tickTransfer(state);
  tickDeparting(state);
  if (++state.electionElapsed >= state.options.electionTicks) {
    state.electionElapsed = 0;
    if (!hasActiveQuorum(state)) {
      becomeFollower(state, state.term, 0);
      return;
    }
  }
  for (const progress of state.followers) tickSnapshot(state, progress);
  if (++state.heartbeatElapsed >= state.options.heartbeatTicks) {
    state.heartbeatElapsed = 0;
    recoverLostAppends(state);
    sendHeartbeats(state);
  }
}

/** Check-quorum (thesis 6.2): returns whether a quorum has responded since the last check. */
function hasActiveQuorum(state: RaftState): boolean {
  const active = quorumValue(
    state.configuration,
    (id) => (id === state.id || state.progress.get(id)?.recentlyActive ? 1 : 0),
    state.scratch,
  );
  for (const progress of state.followers) progress.recentlyActive = false;
  return active === 1;
}
