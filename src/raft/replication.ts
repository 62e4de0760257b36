/**
 * The leader side of log replication (Raft paper, section 5.3), with pipelining (thesis 10.2.2).
 *
 * Proposing sends nothing. `replicate` runs when the ready loop takes a `Ready`, so proposals are batched
 * into shared messages. A follower in the replicate state is streamed all entries, up to `maxInflightBytes`.
 * One in the probe state gets a single append until it responds. One whose next entry was compacted gets a
 * snapshot. A lost append is detected when the next one is rejected, or at a heartbeat if it was the last.
 */
import { PROBE, type Progress, REPLICATE, SNAPSHOT } from './state/progress.ts';
import type { RaftState } from './state/state.ts';
import type { AppendResponse, Entry, EntryKind, SnapshotChunkResponse, SnapshotMeta } from './types.ts';

const NO_ENTRIES: readonly Entry[] = Object.freeze([]);
const NO_DATA = new Uint8Array(0);
/** The window of a follower that has dropped entries, or has yet to make room for them after a snapshot. */
const RESTART_WINDOW_BYTES = 64 * 1024;

/**
 * Appends an entry of the current term to the leader's log and returns its index. The next `Ready` replicates
 * it.
 */
export function appendAsLeader(state: RaftState, kind: EntryKind, data: Uint8Array): number {
  const index = state.view.lastIndex + 1;
  state.view.append({ index, term: state.term, kind, data });
  state.replicationPending = true;
  return index;
}

/** Sends pending entries to every follower, as far as flow control allows. */
export function replicate(state: RaftState): void {
  state.replicationPending = false;
  for (const progress of state.followers) sendAppends(state, progress);
}

function sendAppends(state: RaftState, progress: Progress): void {
  if (progress.state === PROBE) {
    if (!progress.probeSent) sendNext(state, progress);
    return;
  }
  while (progress.state === REPLICATE && progress.next <= state.view.lastIndex) {
    if (!sendNext(state, progress)) break;
  }
  if (progress.state !== REPLICATE) return;
  if (progress.commitSent < Math.min(state.view.commitIndex, progress.next - 1))
    sendEmptyAppend(state, progress);
}

/** Returns true if there are entries, or a newer commit index, to send to a replicating follower. */
function hasUnsentUpdates(state: RaftState, progress: Progress): boolean {
  const { lastIndex, commitIndex } = state.view;
  return progress.next <= lastIndex || progress.commitSent < Math.min(commitIndex, progress.next - 1);
}

/**
 * Sends one append starting at `progress.next`. Returns false if the in-flight window is full or the entries
 * were compacted.
 */
function sendNext(state: RaftState, progress: Progress): boolean {
  const { view, options } = state;
  const prevIndex = progress.next - 1;
  const prevTerm = view.term(prevIndex);
  if (prevTerm === undefined) {
    startSnapshot(state, progress);
    return false;
  }
  let entries = NO_ENTRIES;
  if (prevIndex < view.lastIndex) {
    const { inflight, windowBytes } = progress;
    entries = view.entriesFrom(progress.next, Math.min(options.maxAppendBytes, windowBytes));
    const maxBytes = Math.min(options.maxInflightBytes, windowBytes);
    if (inflight.sizeBytes > 0 && inflight.sizeBytes + view.sliceBytes > maxBytes) return false;
  }
  sendAppend(state, progress, prevIndex, prevTerm, entries);
  if (progress.state === PROBE) progress.probeSent = true;
  else {
    progress.next += entries.length;
    progress.inflight.add(progress.next - 1, view.sliceBytes);
  }
  return true;
}

/**
 * Sends an append without entries, to propagate the commit index or to check that earlier appends arrived.
 */
function sendEmptyAppend(state: RaftState, progress: Progress): void {
  const prevIndex = progress.next - 1;
  const prevTerm = state.view.term(prevIndex);
  if (prevTerm === undefined) startSnapshot(state, progress);
  else sendAppend(state, progress, prevIndex, prevTerm, NO_ENTRIES);
}

function sendAppend(
  state: RaftState,
  progress: Progress,
  prevIndex: number,
  prevTerm: number,
  entries: readonly Entry[],
): void {
  const commit = state.view.commitIndex;
  progress.commitSent = Math.min(commit, prevIndex + entries.length);
  state.sendAsLeader({
    type: 'appendRequest',
    from: state.id,
    to: progress.id,
    term: state.term,
    prevIndex,
    prevTerm,
    commit,
    entries,
  });
}

/**
 * Sends heartbeats with the newest read round and the commit index, capped at each follower's match index.
 */
export function sendHeartbeats(state: RaftState): void {
  const readRound = state.reads.pendingRound;
  for (const progress of state.followers) {
    state.sendAsLeader({
      type: 'heartbeatRequest',
      from: state.id,
      to: progress.id,
      term: state.term,
      commit: Math.min(progress.match, state.view.commitIndex),
      readRound,
    });
  }
}

/**
 * Runs every heartbeat interval. Probes followers that respond but make no progress, which suggests a lost
 * append.
 *
 * A lost connection puts a follower into the probe state, even if it has every entry. The leader probes that
 * follower too, because it promotes only followers that have left the probe state.
 */
export function recoverLostAppends(state: RaftState): void {
  for (const progress of state.followers) {
    const isStuck = progress.respondedSinceHeartbeat && progress.match === progress.matchAtHeartbeat;
    if (isStuck && (progress.match < state.view.lastIndex || progress.state === PROBE)) {
      // The follower may only be slow to persist. An empty append checks this cheaply, without resending
      // entries.
      if (progress.state === REPLICATE || progress.probeSent) sendEmptyAppend(state, progress);
      else if (progress.state === PROBE) state.replicationPending = true;
    }
    progress.silentHeartbeats = progress.respondedSinceHeartbeat ? 0 : progress.silentHeartbeats + 1;
    progress.respondedSinceHeartbeat = false;
    progress.matchAtHeartbeat = progress.match;
  }
}

/** Handles a follower's append response. Returns true if its match index advanced. */
export function onAppendResponse(state: RaftState, progress: Progress, message: AppendResponse): boolean {
  if (message.rejected) {
    onRejected(state, progress, message);
    return false;
  }
  if (message.index > state.view.lastIndex) return false;
  const advanced = progress.updateMatch(message.index);
  if (progress.state === PROBE) progress.becomeReplicate();
  else if (progress.state !== REPLICATE) endSnapshotIfCaughtUp(state, progress);
  if (progress.state === REPLICATE && hasUnsentUpdates(state, progress)) state.replicationPending = true;
  return advanced;
}

function onRejected(state: RaftState, progress: Progress, message: AppendResponse): void {
  if (progress.state === PROBE) {
    // Only the response to the current probe matters. Others are stale or duplicated.
    if (message.index !== progress.next - 1) return;
  } else if (progress.state !== REPLICATE) {
    onInstallProbeRejected(progress, message.index);
    return;
  }
  // The rejection is stale, or the follower has lost acknowledged entries and would reject an immediate retry
  // too. Leave the append in flight, so that the follower is probed once per heartbeat interval until it is
  // repaired.
  if (message.index <= progress.match) return;
  let lastPossibleMatch = message.hintIndex;
  // Up to the hint, the follower has no term above `hintTerm`. Skip the leader's entries of higher terms,
  // which cannot match.
  if (message.hintTerm > 0)
    lastPossibleMatch = state.view.lastIndexWithTermAtMost(message.hintIndex, message.hintTerm);
  if (progress.state === REPLICATE) progress.windowBytes = RESTART_WINDOW_BYTES;
  progress.becomeProbe(Math.min(lastPossibleMatch + 1, message.index));
  state.replicationPending = true;
}

/** Election timeouts without a response after which a follower gets no more chunks. */
const SILENT_TIMEOUTS = 5;

/**
 * The leader side of a snapshot transfer (Raft paper, section 7). One chunk per follower is in flight at a
 * time.
 *
 * The follower responds with the next offset it needs, so interrupted transfers resume and duplicate chunks
 * are harmless. An append response with the snapshot's index completes the transfer. chunk_flow.ts decides
 * what is sent again. If the source has no usable snapshot, `Ready.snapshotWanted` requests one.
 *
 * Starts a snapshot transfer to a follower that needs compacted entries.
 */
function startSnapshot(state: RaftState, progress: Progress): void {
  progress.becomeSnapshot();
  progress.windowBytes = RESTART_WINDOW_BYTES;
  sendChunk(state, progress);
}

/** Sends the next chunk, or an empty one while the last is unanswered. */
function sendChunk(state: RaftState, progress: Progress): void {
  const { chunks } = progress;
  chunks.startWait(state.options);
  // A snapshot pins tables, so none is made or kept for a follower that is down.
  if (
    progress.silentHeartbeats * state.options.heartbeatTicks >
    SILENT_TIMEOUTS * state.options.electionTicks
  )
    return;
  const snapshot = chooseSnapshot(state, progress);
  if (snapshot === undefined) {
    state.snapshotWanted = Math.max(state.snapshotWanted, state.view.firstIndex() - 1);
    return;
  }
  const { offset } = chunks;
  if (offset >= snapshot.sizeBytes && snapshot.sizeBytes > 0) {
    sendInstallProbe(state, progress, snapshot);
    return;
  }
  const maxBytes = chunks.allowedBytes(state.options);
  const read = state.options.snapshots.read(snapshot.index, offset, maxBytes);
  if (read === undefined) {
    // The snapshot was deleted mid-transfer. The next attempt picks another.
    progress.snapshot = undefined;
    return;
  }
  const data = maxBytes === 0 ? NO_DATA : read;
  chunks.onSent(data.length);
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
  const { snapshot } = progress;
  const latest = state.options.snapshots.latest();
  const isRemade = latest?.index === snapshot?.index && latest?.sizeBytes !== snapshot?.sizeBytes;
  if (snapshot !== undefined && snapshot.index >= needed && !isRemade) return snapshot;
  if (latest === undefined || latest.index < needed || latest.index <= progress.match) return undefined;
  progress.snapshot = latest;
  progress.chunks.moveTo(0);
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
  progress.silentHeartbeats = 0;
  const { chunks } = progress;
  const before = chunks.offset;
  if (!chunks.onAnswer(Math.min(message.nextOffset, snapshot.sizeBytes), state.options)) return;
  if (chunks.offset < snapshot.sizeBytes) {
    sendChunk(state, progress);
    return;
  }
  if (before < snapshot.sizeBytes) state.counts.snapshotsSent++;
  // The follower needs time to install the snapshot.
  chunks.startWait(state.options);
}

/**
 * Restarts the transfer if the follower rejected the install probe, which means that it lost the stored
 * chunks.
 */
function onInstallProbeRejected(progress: Progress, prevIndex: number): void {
  const { snapshot, chunks } = progress;
  // Before the last chunk, this answers a probe from before the transfer.
  if (snapshot?.index !== prevIndex || chunks.offset < snapshot.sizeBytes) return;
  chunks.moveTo(0);
  chunks.endWait();
}

/** Switches back to appends once the leader's log contains the follower's next entry. */
function endSnapshotIfCaughtUp(state: RaftState, progress: Progress): void {
  if (progress.match + 1 >= state.view.firstIndex()) progress.becomeReplicate();
}

/** Runs on each leader tick. Continues a transfer that has waited for long enough. */
export function tickSnapshot(state: RaftState, progress: Progress): void {
  if (progress.state === SNAPSHOT && progress.chunks.tick()) sendChunk(state, progress);
}

/** Called when the connection to a follower drops. Treats all in-flight messages as lost. */
export function onUnreachable(progress: Progress): void {
  if (progress.state === SNAPSHOT) progress.chunks.endWait();
  else if (progress.state !== PROBE) progress.becomeProbe(progress.match + 1);
  else progress.probeSent = false;
}
