/**
 * The leader side of a snapshot transfer (Raft paper, section 7). One chunk per follower is in flight at a
 * time.
 *
 * The follower responds with the next offset it needs, so interrupted transfers resume and duplicate chunks
 * are harmless. An append response with the snapshot's index completes the transfer. An unacknowledged chunk
 * is resent with exponential backoff, since it may still be in transit on a slow link. If the source has no
 * usable snapshot, `Ready.snapshotWanted` requests one.
 */
import { PROBE, type Progress, SNAPSHOT } from './state/progress.ts';
import type { RaftState } from './state/state.ts';
import type { SnapshotChunkResponse, SnapshotMeta } from './types.ts';

/** Heartbeat intervals without a response before the first resend of a chunk. */
const RESEND_HEARTBEATS = 3;
const MAX_RESEND_DOUBLINGS = 5;

/** Starts a snapshot transfer to a follower that needs compacted entries. */
export function startSnapshot(state: RaftState, progress: Progress): void {
  progress.becomeSnapshot();
  sendChunk(state, progress);
}

/** Sends the next chunk, unless one is already in flight. */
export function sendChunk(state: RaftState, progress: Progress): void {
  if (progress.snapshotWaitTicks >= 0) return;
  progress.snapshotWaitTicks = 0;
  const snapshot = chooseSnapshot(state, progress);
  if (snapshot === undefined) {
    state.snapshotWanted = Math.max(state.snapshotWanted, state.view.firstIndex() - 1);
    return;
  }
  if (progress.snapshotOffset >= snapshot.sizeBytes && snapshot.sizeBytes > 0) {
    sendInstallProbe(state, progress, snapshot);
    return;
  }
  const offset = progress.snapshotOffset;
  const data = state.options.snapshots.read(snapshot.index, offset, state.options.snapshotChunkBytes);
  if (data === undefined) {
    // The snapshot was deleted mid-transfer. The next attempt picks another.
    progress.snapshot = undefined;
    return;
  }
  progress.snapshotAttempts++;
  state.sendAsLeader({
    type: 'snapshotChunkRequest',
    from: state.id,
    to: progress.id,
    term: state.term,
    snapshot,
    offset,
    data,
  });
}

/**
 * Picks a snapshot that reaches the start of the log: preferably the one being sent, otherwise the newest.
 * Returns undefined if neither does.
 */
function chooseSnapshot(state: RaftState, progress: Progress): SnapshotMeta | undefined {
  const needed = state.view.firstIndex() - 1;
  if (progress.snapshot !== undefined && progress.snapshot.index >= needed) return progress.snapshot;
  const latest = state.options.snapshots.latest();
  if (latest === undefined || latest.index < needed || latest.index <= progress.match) return undefined;
  progress.snapshot = latest;
  progress.snapshotOffset = 0;
  return latest;
}

/** Sends an empty append to check whether a follower that stored all chunks has installed the snapshot. */
function sendInstallProbe(state: RaftState, progress: Progress, snapshot: SnapshotMeta): void {
  state.sendAsLeader({
    type: 'appendRequest',
    from: state.id,
    to: progress.id,
    term: state.term,
    prevIndex: snapshot.index,
    prevTerm: snapshot.term,
    commit: Math.min(state.view.commitIndex, snapshot.index),
    entries: [],
  });
}

export function onSnapshotChunkResponse(
  state: RaftState,
  progress: Progress,
  message: SnapshotChunkResponse,
): void {
  const { snapshot } = progress;
  if (progress.state !== SNAPSHOT || snapshot === undefined || message.snapshotIndex !== snapshot.index)
    return;
  const before = progress.snapshotOffset;
  progress.snapshotOffset = Math.min(message.nextOffset, snapshot.sizeBytes);
  if (progress.snapshotOffset === snapshot.sizeBytes && before < snapshot.sizeBytes)
    state.counts.snapshotsSent++;
  progress.snapshotAttempts = 0;
  // After the last chunk, wait instead of sending: the follower needs time to install the snapshot.
  if (progress.snapshotOffset < snapshot.sizeBytes) {
    progress.snapshotWaitTicks = -1;
    sendChunk(state, progress);
  } else progress.snapshotWaitTicks = 0;
}

/**
 * Restarts the transfer if the follower rejected the install probe, which means that it lost the stored
 * chunks.
 */
export function onInstallProbeRejected(progress: Progress, prevIndex: number): void {
  if (progress.snapshot?.index !== prevIndex) return;
  progress.snapshotOffset = 0;
  progress.snapshotWaitTicks = -1;
}

/** Switches back to appends once the leader's log contains the follower's next entry. */
export function endSnapshotIfCaughtUp(state: RaftState, progress: Progress): void {
  if (progress.match + 1 >= state.view.firstIndex()) progress.becomeReplicate();
}

/** Runs on each leader tick. Resends the current chunk when its backoff expires. */
export function tickSnapshot(state: RaftState, progress: Progress): void {
  if (progress.state !== SNAPSHOT) return;
  const doublings = Math.min(Math.max(0, progress.snapshotAttempts - 1), MAX_RESEND_DOUBLINGS);
  const resendTicks = state.options.heartbeatTicks * RESEND_HEARTBEATS * 2 ** doublings;
  if (progress.snapshotWaitTicks >= 0 && ++progress.snapshotWaitTicks < resendTicks) return;
  progress.snapshotWaitTicks = -1;
  sendChunk(state, progress);
}

/** Called when the connection to a follower drops. Treats all in-flight messages as lost. */
export function onUnreachable(progress: Progress): void {
  if (progress.state === SNAPSHOT) {
    progress.snapshotWaitTicks = -1;
    progress.snapshotAttempts = 0;
  } else if (progress.state !== PROBE) progress.becomeProbe(progress.match + 1);
  else progress.probeSent = false;
}
