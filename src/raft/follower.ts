/**
 * The follower role (Raft paper, sections 5.3 and 7): accepts entries, commit indexes and snapshots from the
 * current leader.
 *
 * Invariants:
 * - An append response is sent only after the entries that it acknowledges are on disk.
 * - Committed entries are never overwritten. A leader that lacks them gets no acknowledgement and confirms no
 *   read. Only a majority that has lost state can elect one, and the node's fork check then stops the node.
 * - Nothing is appended or committed during a snapshot install, so the install cannot discard newly
 *   acknowledged entries.
 */
import { KvError } from '../foundation/errors.ts';
import { decodeConfiguration } from './configuration.ts';
import { campaign, isPromotable } from './election.ts';
import type { RaftState } from './state/state.ts';
import {
  type AppendRequest,
  type Configuration,
  ENTRY_CONFIGURATION,
  type Entry,
  type HeartbeatRequest,
  type Message,
  type NodeId,
  type ReadIndexResponse,
  type SnapshotChunkRequest,
  type SnapshotMeta,
} from './types.ts';

/**
 * After a leader crash is detected, followers use shortened election timers for this many normal election
 * timeouts.
 */
const FAST_ELECTION_TIMEOUTS = 2;

type LeaderMessage = AppendRequest | HeartbeatRequest | SnapshotChunkRequest;

/** Returns true for the message types that only a leader sends. */
export function isLeaderMessage(message: Message): message is LeaderMessage {
  return (
    message.type === 'appendRequest' ||
    message.type === 'heartbeatRequest' ||
    message.type === 'snapshotChunkRequest'
  );
}

/** Handles a message of the current term. */
export function stepFollower(state: RaftState, message: Message): void {
  if (isLeaderMessage(message)) {
    if (state.leader === 0) state.leader = message.from;
    else if (state.leader !== message.from) return;
    heardFromLeader(state);
  }
  switch (message.type) {
    case 'appendRequest':
      onAppend(state, message);
      break;
    case 'heartbeatRequest':
      onHeartbeat(state, message);
      break;
    case 'snapshotChunkRequest':
      onSnapshotChunk(state, message);
      break;
    case 'timeoutNowRequest':
      // Only current voters campaign: a node being removed must not win through a delayed message (thesis
      // 3.10).
      if (message.from === state.leader && state.configuration.voters.includes(state.id))
        campaign(state, true);
      break;
    case 'readIndexResponse':
      onReadIndexResponse(state, message);
      break;
    default: // Ignore late responses to requests from an earlier role.
      break;
  }
}

function heardFromLeader(state: RaftState): void {
  state.electionElapsed = 0;
  state.leaderUnreachable = false;
  state.fastElectionTicks = 0;
}

/**
 * Called when part of a large message arrives from the leader, whose heartbeats are queued behind it. Sends a
 * heartbeat response, so that the leader does not fail its quorum check and step down.
 */
export function onPartialMessage(state: RaftState, from: NodeId): void {
  if (state.role !== 'follower' || state.leader !== from) return;
  heardFromLeader(state);
  state.send({ type: 'heartbeatResponse', from: state.id, to: from, term: state.term, readRound: 0 });
}

function onAppend(state: RaftState, message: AppendRequest): void {
  if (state.installing) return;
  const { view } = state;
  const { prevIndex, entries } = message;
  const lastNew = prevIndex + entries.length;
  const overlap = Math.min(lastNew, view.commitIndex);
  const overlapTerm = overlap === prevIndex ? message.prevTerm : entries[overlap - prevIndex - 1]?.term;
  if (overlapTerm !== undefined && contradictsCommitted(state, overlap, overlapTerm)) return;
  // Committed entries match every later leader's log, so skip the comparison. They may already be compacted.
  if (lastNew <= view.commitIndex && prevIndex < view.commitIndex) {
    state.respondToAppend(message.from, false, view.commitIndex, 0, 0);
    return;
  }
  if (prevIndex >= view.commitIndex && !view.matches(prevIndex, message.prevTerm)) {
    rejectAppend(state, message);
    return;
  }
  appendNew(state, message);
  state.commitTo(Math.min(message.commit, lastNew));
  state.respondToAppend(message.from, false, lastNew, 0, 0);
}

/** Whether an entry of the leader lies among the committed ones here, but has a later term than they have. */
function contradictsCommitted({ view }: RaftState, index: number, term: number): boolean {
  return index > 0 && index <= view.commitIndex && term > (view.term(view.commitIndex) ?? term);
}

/**
 * Rejects an append that conflicts at `prevIndex`. The hint is the last index at which the logs may match,
 * skipping whole terms (Raft paper, end of section 5.3).
 */
function rejectAppend(state: RaftState, message: AppendRequest): void {
  const { view } = state;
  const lastPossibleMatch = view.lastIndexWithTermAtMost(message.prevIndex, message.prevTerm);
  const hintIndex = Math.max(lastPossibleMatch, view.commitIndex);
  state.respondToAppend(message.from, true, message.prevIndex, hintIndex, view.term(hintIndex) ?? 0);
}

/** Appends the entries that the log lacks, after truncating it at the first conflicting entry. */
function appendNew(state: RaftState, { prevIndex, entries, term }: AppendRequest): void {
  const { view, history } = state;
  const configurations = checkEntries(entries, prevIndex, term);
  let skip = 0;
  while (skip < entries.length) {
    const entry = entries[skip]!;
    if (entry.index > view.commitIndex && !view.matches(entry.index, entry.term)) break;
    skip++;
  }
  if (skip === entries.length) return;
  const first = entries[skip]!.index;
  if (first <= view.lastIndex) {
    view.truncateAfter(first - 1);
    history.truncateAfter(first - 1);
  }
  for (let i = skip; i < entries.length; i++) view.append(entries[i]!);
  for (const { index, configuration } of configurations) {
    if (index >= first) history.push(index, configuration);
  }
}

const NO_CONFIGURATIONS: readonly { index: number; configuration: Configuration }[] = Object.freeze([]);

/**
 * Validates an append before any state changes: entries must be consecutive, and configurations must decode.
 * Returns the decoded configurations.
 * @throws KvError PROTOCOL or CORRUPT
 */
function checkEntries(
  entries: readonly Entry[],
  prevIndex: number,
  term: number,
): readonly { index: number; configuration: Configuration }[] {
  let configurations: { index: number; configuration: Configuration }[] | undefined;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    if (entry.index !== prevIndex + 1 + i || entry.term > term) {
      throw new KvError(
        'PROTOCOL',
        `invalid append after index ${prevIndex}: entry ${i} has unexpected index ${entry.index} or term ${entry.term}`,
      );
    }
    if (entry.kind === ENTRY_CONFIGURATION) {
      configurations ??= [];
      configurations.push({ index: entry.index, configuration: decodeConfiguration(entry.data) });
    }
  }
  return configurations ?? NO_CONFIGURATIONS;
}

/**
 * The response confirms leadership for reads and acknowledges no entries, so it does not wait for the disk.
 */
function onHeartbeat(state: RaftState, message: HeartbeatRequest): void {
  if (!state.installing) state.commitTo(message.commit);
  const { id: from, term } = state;
  state.send({ type: 'heartbeatResponse', from, to: message.from, term, readRound: message.readRound });
}

function onReadIndexResponse(state: RaftState, message: ReadIndexResponse): void {
  // A leader's read index lies in its own term.
  if (contradictsCommitted(state, message.index, message.term)) return;
  const context = state.forwarded.take(message.context);
  if (context !== undefined) state.readStates.push({ context, index: message.index });
}

function onSnapshotChunk(state: RaftState, message: SnapshotChunkRequest): void {
  const { view } = state;
  const { snapshot, offset, data } = message;
  // The ready loop is still storing the previous chunk. The leader will resend this one.
  if (state.incoming !== undefined) return;
  if (snapshot.index > view.commitIndex && view.matches(snapshot.index, snapshot.term)) {
    // The log already contains the snapshot's last entry, and a snapshot covers only committed entries.
    state.commitTo(snapshot.index);
  }
  if (snapshot.index <= view.commitIndex) {
    state.respondToAppend(message.from, false, view.commitIndex, 0, 0);
    return;
  }
  const end = offset + data.length;
  if (end > snapshot.sizeBytes) return;
  const last = end === snapshot.sizeBytes;
  state.incoming = { index: snapshot.index, last };
  state.snapshotChunks.push({ from: message.from, snapshot, offset, data, last });
}

/** Called when the ready loop has stored a chunk. Asks the leader for the chunk at `nextOffset`, if any. */
export function onChunkStored(state: RaftState, snapshotIndex: number, nextOffset?: number): void {
  if (state.incoming?.index === snapshotIndex) state.incoming = undefined;
  if (state.role !== 'follower' || state.leader === 0 || nextOffset === undefined) return;
  const { id: from, leader: to, term } = state;
  state.sendAfterAppend({ type: 'snapshotChunkResponse', from, to, term, snapshotIndex, nextOffset });
}

/**
 * Called when a snapshot has replaced the log and the state. A snapshot at or below the commit index is stale
 * and ignored.
 */
export function onSnapshotInstalled(state: RaftState, snapshot: SnapshotMeta): void {
  if (state.incoming !== undefined && state.incoming.index <= snapshot.index) state.incoming = undefined;
  if (snapshot.index <= state.view.commitIndex) return;
  state.view.restore(snapshot.index, snapshot.term);
  state.history.reset(snapshot.index, snapshot.configuration);
  if (state.role === 'follower' && state.leader !== 0) {
    state.respondToAppend(state.leader, false, snapshot.index, 0, 0);
  }
}

/** Advances the election timer. Runs on each tick in every role except leader. */
export function tickFollower(state: RaftState): void {
  state.electionElapsed++;
  if (state.fastElectionTicks > 0) state.fastElectionTicks--;
  if (state.leaderUnreachable && state.electionElapsed > state.options.heartbeatTicks) onLeaderGone(state);
  if (state.electionElapsed < state.randomizedElectionTicks) return;
  if (isPromotable(state)) {
    campaign(state, false);
    return;
  }
  // Learners and non-members cannot campaign, so they only forget the silent leader.
  forgetLeader(state);
  state.resetElectionTimer();
}

/**
 * Treats the leader as crashed, because it refuses connections and has missed a heartbeat. This node now
 * grants pre-votes and campaigns early. Nodes that still hear from the leader deny pre-votes, so the term
 * changes only if a majority has lost contact.
 */
function onLeaderGone(state: RaftState): void {
  state.leaderUnreachable = false;
  forgetLeader(state);
  state.fastElectionTicks = FAST_ELECTION_TIMEOUTS * state.options.electionTicks;
  state.resetElectionTimer();
}

function forgetLeader(state: RaftState): void {
  state.leader = 0;
  state.forwarded.clear((context) => state.readStates.push({ context, index: 0 }));
}
