/**
 * Bugs that occurred in real stores of this kind, each expressed as a local edit of the source.
 *
 * plant.ts applies one bug at a time to a copy of the build, so none reaches the package.
 * rules/planted_bugs.test.ts checks that each edit still applies. main.ts checks that the simulator, the
 * operator or the two months detect each bug.
 */
import type { FaultPlan } from '../../sim/harness/faults/fault_plan.ts';
import type { RunOptions } from '../../sim/harness/run.ts';
import type { Scenario } from '../months/levels.ts';

/** Options of a simulator run other than the seed. */
export type RunSettings = Pick<
  RunOptions,
  'kinds' | 'parts' | 'faults' | 'config' | 'nodes' | 'broker' | 'slowdown' | 'irritations'
>;

export interface PlantedBug {
  readonly name: string;
  /** Describes the bug and the guarantee that it breaks. */
  readonly what: string;
  /** The name of a source file in any folder of src/. */
  readonly file: string;
  readonly edits: readonly Edit[];
  /** Faults, sizes and settings that expose the bug. Default: by the seed, with no slowdown. */
  readonly settings?: RunSettings;
  /** If set, the careless operator (test/system/operator) must find the bug, and takes this step often. */
  readonly operatorStep?: string;
  /** If set, this scenario of the two months (test/system/months) must find the bug. It takes no seed. */
  readonly months?: Omit<Scenario, 'beatMs'>;
  /** The violations expected from this bug. Any other violation does not count as detection. */
  readonly by: readonly string[];
  /** Number of client calls per run. Defaults to `OPS`. */
  readonly ops?: number;
}

/** `find` must occur exactly once, as whole tokens (source_edit.ts). `replace` is not type-checked. */
export interface Edit {
  readonly find: string;
  readonly replace: string;
}

/**
 * Number of seeds within which a bug must be detected. Any change of the product may shift all runs, so even
 * a bug that one seed in twenty exposes must be unlikely to escape.
 */
export const SEEDS = 100;
/** Default number of client calls per run. */
export const OPS = 600;

/** Every value is separated, and little history keeps it alive. */
const SEPARATING = { storage: { minSeparatedBytes: 1 }, node: { historyRevisions: 20 } };

/** Only the outage at the end of the run does anything to the cluster. */
const ONLY_THE_OUTAGE: RunSettings = { faults: { version: 1, steps: [] }, parts: [], nodes: 3 };

const TENANTS_UNDER_CRASHES: RunSettings = { kinds: ['crash', 'moveLeader'], parts: ['tenants'], nodes: 3 };

const QUEUES_UNDER_WRONG_CLOCKS: RunSettings = {
  kinds: ['clockJump', 'pause'],
  parts: ['schedules'],
  nodes: 3,
};

/**
 * Followers learn the leader's commit index late or never, so a new leader does not yet know which entries
 * are committed.
 */
const LEADERS_CUT_OFF_OVER_SLOW_LINKS: FaultPlan = {
  version: 1,
  steps: [
    { kind: 'delay', id: 1, atMs: 0, durationMs: 20_000, node: 1, delayMs: [20, 60] },
    { kind: 'delay', id: 2, atMs: 0, durationMs: 20_000, node: 2, delayMs: [20, 60] },
    { kind: 'leaderChurn', id: 3, atMs: 500, durationMs: 20_000, cutMs: 700, gapMs: 200 },
  ],
};

/**
 * Each leader in turn is briefly isolated while the others elect a successor. Clients still send requests to
 * the old leader.
 */
const LEADERS_CUT_OFF: FaultPlan = {
  version: 1,
  steps: [{ kind: 'leaderChurn', id: 1, atMs: 300, durationMs: 20_000, cutMs: 600, gapMs: 100 }],
};

/**
 * Clients cannot reach the leader, and one follower lags. Requests to that follower are checked against stale
 * state but applied to the current state.
 */
const CLIENTS_AT_A_SLOW_FOLLOWER: FaultPlan = {
  version: 1,
  steps: [
    { kind: 'delay', id: 1, atMs: 0, durationMs: 20_000, node: 'follower', delayMs: [20, 60] },
    { kind: 'clientRefused', id: 2, atMs: 300, durationMs: 20_000, node: 'leader' },
    { kind: 'clientReset', id: 3, atMs: 320, durationMs: 0, node: 'leader' },
  ],
};

/** One node has lower limits on sessions and range deletes than the others. */
const A_NODE_WITH_LOWER_LIMITS: FaultPlan = {
  version: 1,
  steps: [
    {
      kind: 'newSettings',
      id: 1,
      atMs: 200,
      durationMs: 50,
      node: 'follower',
      settings: { limits: { maxDeleteRangeKeys: 1, maxSessions: 4 } },
    },
  ],
};

/**
 * Leaders are isolated repeatedly, and messages are so slow that several candidates campaign in the same
 * term.
 */
const SPLIT_VOTES: FaultPlan = {
  version: 1,
  steps: [
    { kind: 'leaderChurn', id: 0, atMs: 100, durationMs: 20_000, cutMs: 900, gapMs: 100 },
    ...[1, 2, 3, 4, 5].map((node) => ({
      kind: 'delay' as const,
      id: node,
      atMs: 50,
      durationMs: 20_000,
      node,
      delayMs: [10, 90] as [number, number],
    })),
  ],
};

export const PLANTED_BUGS: readonly PlantedBug[] = [
  {
    name: 'commit-old-term',
    what: 'A leader commits entries of an earlier term by counting replicas (Raft paper, figure 8): a later leader may replace them.',
    file: 'leader.ts',
    by: ['commit rule'],
    settings: { kinds: ['leaderChurn'], config: { raft: { maxAppendBytes: 4 * 1024 } } },
    edits: [{ find: ' || index < state.termStartIndex)', replace: ')' }],
  },
  {
    name: 'vote-before-sync',
    what: 'A vote goes out before it is on disk: after a power loss the node votes again in the same term, and two leaders are elected.',
    file: 'election.ts',
    by: ['term goes back', 'vote is lost'],
    settings: { kinds: ['powerCutAfter', 'moveLeader'] },
    edits: [
      {
        find: "state.sendAfterAppend({ type: 'voteResponse'",
        replace: "state.send({ type: 'voteResponse'",
      },
    ],
  },
  {
    name: 'vote-not-synced',
    what: 'Term and vote are written but not synced when no entry goes along: they may be lost after having been answered.',
    file: 'raft.ts',
    by: ['term goes back', 'vote is lost'],
    settings: { kinds: ['powerCutAfter', 'moveLeader'] },
    edits: [
      {
        find: '(hardState !== undefined && (hardState.term !== old.term || hardState.vote !== old.vote))',
        replace: 'false',
      },
    ],
  },
  {
    name: 'vote-twice',
    what: 'A node votes for every candidate of a term that asks: two leaders in one term.',
    file: 'election.ts',
    by: ['vote', 'election safety'],
    settings: { nodes: 5, kinds: ['leaderChurn', 'delay'], faults: SPLIT_VOTES },
    edits: [
      {
        find: 'const canVote = state.vote === message.from || (state.vote === 0 && state.leader === 0);',
        replace: 'const canVote = true;',
      },
      // The node's own assertion would stop it at a changed vote, before the simulator's checks see it.
      { find: 'state.vote = message.from;', replace: 'state.vote ||= message.from;' },
    ],
  },
  {
    name: 'no-election-restriction',
    what: 'Votes are given without comparing logs: a leader may lack what was committed.',
    file: 'raft_log_view.ts',
    by: ['leader completeness'],
    settings: { kinds: ['leaderChurn'] },
    edits: [
      {
        find: 'lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex)',
        replace: 'lastIndex >= 0',
      },
    ],
  },
  {
    name: 'no-log-matching',
    what: 'A follower appends without checking that its log agrees up to there.',
    file: 'follower.ts',
    by: ['state-machine safety', 'leader completeness'],
    settings: { kinds: ['leaderChurn'] },
    edits: [
      {
        find: 'if (prevIndex >= view.commitIndex && !view.matches(prevIndex, message.prevTerm))',
        replace: 'if (prevIndex > view.lastIndex)',
      },
    ],
  },
  {
    name: 'append-acknowledged-before-sync',
    what: 'A follower acknowledges entries that are written but not synced (unless term, vote or commit index went along): a quorum that loses power loses an acknowledged write.',
    file: 'ready_loop.ts',
    by: ['durability'],
    settings: { kinds: ['powerCutAfter'] },
    edits: [
      {
        find: 'this.#options.log.append(hardState, entries, ready.mustSync)',
        replace: 'this.#options.log.append(hardState, entries, ready.mustSync && hardState !== undefined)',
      },
    ],
  },
  // The ABA race, in which a late write completion counts for the entries that replaced its own, is harmless
  // here. A vote waits for all earlier writes, so no node becomes leader with such a write in flight. This is
  // the closest bug that does cause harm.
  {
    name: 'late-append-cuts-log',
    what: 'An append that comes late cuts the log behind it although all its entries are there: what was acknowledged after it is gone.',
    file: 'follower.ts',
    by: ['acknowledged entries stay'],
    settings: { kinds: ['reorder', 'duplicate', 'delay'] },
    edits: [
      {
        find: 'if (skip === entries.length) return;',
        replace:
          'if (skip === entries.length) { const end = Math.max(prevIndex + skip, view.commitIndex); if (end < view.lastIndex) { view.truncateAfter(end); history.truncateAfter(end); } return; }',
      },
    ],
  },
  {
    name: 'read-before-own-term',
    what: 'A new leader serves linearizable reads before an entry of its own term is committed: it may not know yet what is.',
    file: 'leader.ts',
    by: ['revision', 'linearizability', 'read level'],
    settings: { nodes: 3, kinds: ['leaderChurn', 'delay'], faults: LEADERS_CUT_OFF_OVER_SLOW_LINKS },
    edits: [
      {
        find: 'return state.ownTermCommitted && state.reads.canStartRound;',
        replace: 'return state.reads.canStartRound;',
      },
    ],
  },
  {
    name: 'read-without-quorum',
    what: 'A leader answers linearizable reads without asking whether it still leads: stale reads after a partition or a pause.',
    file: 'leader.ts',
    by: ['revision', 'linearizability', 'read level'],
    settings: { nodes: 3, kinds: ['leaderChurn'], faults: LEADERS_CUT_OFF },
    edits: [
      {
        find: 'const round = quorumValue(state.configuration, state.confirmedRoundOf, state.scratch);',
        replace: 'const round = state.reads.round;',
      },
    ],
  },
  {
    name: 'read-before-applied',
    what: 'A linearizable read is served as soon as its index is confirmed, not once this node has applied it.',
    file: 'read_barrier.ts',
    by: ['revision', 'linearizability', 'read level'],
    settings: { broker: false, parts: ['leases', 'nested', 'quotas'] },
    edits: [{ find: 'else if (state.index <= appliedIndex)', replace: 'else if (state.index > 0)' }],
  },
  // Using only the new voter set during a membership change is harmless here. Members change one at a time,
  // so the old and new majorities always overlap.
  {
    name: 'half-is-a-majority',
    what: 'Half of an even number of voters counts as a majority for entries and for votes: two halves that share nobody.',
    file: 'configuration.ts',
    by: ['election safety', 'state-machine safety', 'leader completeness', 'contact with a quorum'],
    settings: { kinds: ['partition', 'leaderChurn'], nodes: 4 },
    edits: [
      { find: 'scratch[count >> 1]', replace: 'scratch[(count - 1) >> 1]' },
      { find: '(ids.length >> 1) + 1', replace: '(ids.length + 1) >> 1' },
    ],
  },
  {
    name: 'leader-without-quorum-stays',
    what: 'A leader that hears of no quorum goes on leading: half cut off, it keeps those that still hear it from electing one that could work.',
    file: 'leader.ts',
    by: ['contact with a quorum', 'liveness'],
    settings: { broker: false },
    edits: [{ find: 'if (!hasActiveQuorum(state)) {', replace: 'if (!hasActiveQuorum(state) && false) {' }],
  },
  {
    name: 'repair-that-empties',
    what: 'A damaged node on a tight disk deletes its tables while another is away: one disk holds what a majority has acknowledged.',
    file: 'snapshot_space.ts',
    by: ['copies on a majority'],
    settings: { kinds: ['crash', 'bitRot', 'truncation', 'noSpace'], nodes: 3 },
    edits: [{ find: 'if (lackingCopies === 0) break;', replace: 'break;' }],
  },
  {
    name: 'log-cut-past-flush',
    what: 'The log is cut up to what is applied, not to what the tree holds durably: a restart finds a gap.',
    file: 'housekeeping.ts',
    by: ['directory after a crash', 'durability', 'copies on a majority'],
    settings: {
      kinds: ['crash', 'powerCutAt'],
      config: {
        storage: { segmentSizeBytes: 64 * 1024, logRetainBytes: 0, checkpointLogBytes: 1024 * 1024 },
      },
    },
    edits: [
      {
        find: 'const durable = engine.durable?.index ?? 0;',
        replace: 'const durable = this.#options.applier.appliedIndex;',
      },
    ],
  },
  {
    name: 'applied-index-apart',
    what: 'A flush records a later applied index than its data has: entries in between are not replayed after a restart.',
    file: 'engine.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'stop'] },
    edits: [
      {
        find: 'this.#memtables.freeze({ index, term, state: captureState() }, this.#compactRevision);',
        replace:
          'this.#memtables.freeze({ index: index + 1, term, state: captureState() }, this.#compactRevision);',
      },
    ],
  },
  {
    name: 'flush-without-state',
    what: 'Sessions are not part of what a flush makes durable: after a restart a repeated write is refused or applied again.',
    file: 'sessions.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'stop', 'clientReset'] },
    edits: [{ find: 'return states;', replace: 'return [];' }],
  },
  {
    name: 'manifest-without-directory-sync',
    what: 'The rename of the manifest is not synced: a power loss brings the old one back, after the log was cut and its tables were removed.',
    file: 'manifest.ts',
    by: ['directory after a crash', 'durability'],
    settings: { kinds: ['powerCutAt', 'crash', 'powerCutAfter'] },
    edits: [
      {
        find: "step = 'sync the directory of'; await disk.syncDirectory(directory);",
        replace: "step = 'sync the directory of';",
      },
    ],
  },
  {
    name: 'manifest-before-sync',
    what: 'The new manifest is renamed over the old one before its bytes are on disk.',
    file: 'manifest.ts',
    by: ['directory after a crash'],
    settings: { kinds: ['powerCutAt', 'crash', 'powerCutAfter'] },
    edits: [{ find: 'beforeSync(); await file.sync();', replace: 'beforeSync();' }],
  },
  {
    name: 'tables-without-directory-sync',
    what: 'The names of new tables are not synced before a manifest names them: after a power loss they are missing.',
    file: 'table_store.ts',
    by: ['directory after a crash'],
    settings: { kinds: ['powerCutAt', 'crash', 'powerCutAfter'] },
    edits: [{ find: 'if (added.length > 0) {', replace: 'if (added.length < 0) {' }],
  },
  {
    name: 'value-table-deleted-early',
    what: 'A value table is deleted with its first garbage, although tables still refer to its other values.',
    file: 'table_store.ts',
    by: ['directory after a crash'],
    settings: { kinds: ['crash', 'stop'], config: SEPARATING },
    edits: [
      {
        find: 'this.onPublished();',
        replace:
          'this.onPublished(); for (const { info, liveBytes } of levels.values.values()) if (liveBytes < info.valueBytes) void this.#remove(info.fileNumber);',
      },
    ],
  },
  {
    name: 'manifest-before-value-sync',
    what: 'A value table is not synced before a manifest names it: after a power loss its values are gone.',
    file: 'table_writer.ts',
    by: ['directory after a crash'],
    settings: { kinds: ['powerCutAt', 'crash', 'powerCutAfter'], config: SEPARATING },
    edits: [
      {
        find: 'await this.#file.write(parts, offset); await this.#file.sync();',
        replace:
          'await this.#file.write(parts, offset); if (this.#options.bitsPerKey > 1) await this.#file.sync();',
      },
    ],
  },
  {
    name: 'wrong-handle-after-rewrite',
    what: 'The handles of values that a merge has moved name the table that they came from.',
    file: 'table_output.ts',
    // A shorter run seldom has a merge that moves values.
    ops: 2_000,
    by: ['directory after a crash'],
    settings: { kinds: ['crash', 'stop'], config: SEPARATING },
    edits: [
      {
        find: 'this.#builder.setValueFile(this.#valueFile);',
        replace: 'this.#builder.setValueFile(this.#job.collected?.[0]?.fileNumber ?? this.#valueFile);',
      },
    ],
  },
  {
    name: 'segment-without-directory-sync',
    what: 'A new segment of the log is written to before its name is synced: a power loss takes it with all that was acknowledged in it.',
    file: 'segment_space.ts',
    by: ['durability', 'directory after a crash'],
    // Removing a segment syncs the directory too, so the log keeps them all.
    settings: {
      kinds: ['powerCutAt', 'crash', 'powerCutAfter'],
      config: { storage: { segmentSizeBytes: 2 ** 16, logRetainBytes: 2 ** 26 } },
    },
    edits: [
      {
        find: 'await awaitSync(disk.syncDirectory(path)); if (!segment.isRecycled)',
        replace: 'if (!segment.isRecycled)',
      },
    ],
  },
  {
    name: 'failed-sync-tried-again',
    what: 'A failed fdatasync is tried again and believed: the kernel has dropped the pages and calls them clean.',
    file: 'group_commit.ts',
    by: ['directory after a crash', 'durability'],
    settings: { kinds: ['syncError', 'crash'] },
    edits: [
      {
        find: 'await current.file.sync();',
        replace: 'await current.file.sync().catch(() => current.file.sync());',
      },
    ],
  },
  {
    name: 'retry-applied-twice',
    what: 'A repeated write of a session is applied again.',
    file: 'sessions.ts',
    by: ['session'],
    settings: { kinds: ['clientReset', 'clientSilence', 'crash'] },
    edits: [
      {
        find: 'const slot = session.slots.get(sequence); if (slot === undefined) return undefined;',
        replace: 'const slot = undefined; return undefined;',
      },
    ],
  },
  {
    name: 'sessions-lost-in-snapshot',
    what: 'A node that takes over a snapshot forgets the sessions: it applies a repeated write differently from the others.',
    file: 'state_machine.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'partition', 'clientReset'] },
    edits: [
      {
        find: 'this.sessions.restore(state.sessions, state.lastSessionId);',
        replace: 'this.sessions.restore([], state.lastSessionId);',
      },
    ],
  },
  {
    name: 'snapshot-older-than-its-index',
    what: 'A snapshot takes its index and state when its records have been flushed, not as of them: what was applied meanwhile is lost to whoever installs it.',
    file: 'snapshots.ts',
    by: ['equal state at an equal index'],
    settings: {
      kinds: ['addMember', 'slowDisk'],
      config: { storage: { segmentSizeBytes: 64 * 1024, logRetainBytes: 0 } },
    },
    edits: [
      {
        find: 'await snapshot.measure();',
        replace:
          'snapshot.applied = { index: applier.appliedIndex, term: applier.appliedTerm, state: applier.capture() }; await snapshot.measure();',
      },
    ],
  },
  {
    name: 'watch-lost-when-slow',
    what: 'Events that come while a watcher is slow and its queue is full are dropped.',
    file: 'watch_hub.ts',
    by: ['watch'],
    settings: { kinds: ['clientDelay'] },
    edits: [
      {
        find: 'watcher.nextRevision = revision; watcher.synced = false;',
        replace: 'watcher.nextRevision = revision + 1;',
      },
    ],
  },
  {
    name: 'watch-lost-at-install',
    what: 'Watchers are not sent to the history when a snapshot replaces the store: what it jumped over is lost to them.',
    file: 'watches.ts',
    by: ['watch'],
    settings: {
      kinds: ['partition', 'pause', 'hold'],
      config: { storage: { segmentSizeBytes: 64 * 1024, logRetainBytes: 0 } },
    },
    edits: [{ find: 'this.#hub.markAllLagging();', replace: '' }],
  },
  {
    name: 'watch-jumps-over-compaction',
    what: 'A watcher that needs compacted history goes on behind it instead of ending with COMPACTED: what lies between is lost to it without a word.',
    file: 'watch_hub.ts',
    by: ['watch'],
    settings: { config: { node: { historyRevisions: 20 } } },
    edits: [
      {
        find: 'if (fromRevision !== 0 && fromRevision < oldestWatchable) throw compactedError(fromRevision, oldestWatchable);',
        replace: '',
      },
      {
        find: 'if (watcher.synced || watcher.nextRevision >= oldestWatchable) continue; this.finish(watcher, compactedError(watcher.nextRevision, oldestWatchable));',
        replace:
          'if (!watcher.synced && watcher.nextRevision < oldestWatchable) watcher.nextRevision = oldestWatchable;',
      },
      {
        find: 'this.finish(watcher, compactedError(watcher.nextRevision, oldestWatchable));',
        replace: 'watcher.nextRevision = oldestWatchable;',
      },
    ],
  },
  {
    name: 'expiry-reset-at-restart',
    what: 'Keys get their whole time to live again when a node takes over the state, as leases did at elections.',
    file: 'state_machine.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'stop'] },
    edits: [
      {
        find: 'this.writer.timeMs = state.timeMs;',
        replace: 'this.writer.timeMs = 0;',
      },
    ],
  },
  {
    name: 'store-time-by-wall-clock',
    what: 'The time of entries is the wall clock of the node that leads: where it is set ahead, keys go too early.',
    file: 'store_clock.ts',
    by: ['lease'],
    ops: 1000,
    settings: { kinds: ['clockJump', 'moveLeader'] },
    edits: [{ find: 'if (!this.#known) this.#set(Math.max', replace: 'this.#set(Math.max' }],
  },
  {
    name: 'revision-lost-at-restart',
    what: 'The revision starts anew from what is in the tree after a restart or a snapshot: it goes down.',
    file: 'state_machine.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'stop'] },
    edits: [
      {
        find: 'this.writer.revision = state.revision;',
        replace: 'this.writer.revision = Math.max(1, state.revision - 1);',
      },
    ],
  },
  {
    name: 'lease-reset-at-election',
    what: 'A new leader gives every lease its whole time again: with elections often enough none ever ends.',
    file: 'expiry.ts',
    by: ['lease'],
    ops: 1200,
    settings: { kinds: ['moveLeader'], parts: ['leases'] },
    edits: [
      {
        find: 'this.#leaderSinceMs = nowMs;',
        replace:
          "this.#leaderSinceMs = nowMs; const leases = this.#options.stateMachine.leases.ids(); if (leases.length > 0) this.#options.propose(encodeCommand({ type: 'leaseRenew', leases })).catch(() => undefined);",
      },
    ],
  },
  {
    name: 'lease-forgets-renewals',
    what: 'A keep-alive is answered and changes nothing: a lease that is kept alive ends all the same.',
    file: 'lease_table.ts',
    by: ['lease'],
    settings: { kinds: ['moveLeader'], parts: ['leases'] },
    edits: [
      {
        find: 'this.rows.setExpiry(row, Math.min(nowMs + this.rows.ttlMs(row), Number.MAX_SAFE_INTEGER)); return true;',
        replace: 'return true;',
      },
    ],
  },
  {
    name: 'nested-compare-skipped',
    what: 'The comparisons of a transaction within another one are not looked at: its first branch is always taken.',
    file: 'txn_plan.ts',
    by: ['nested transaction'],
    settings: { kinds: ['crash'], parts: ['nested'] },
    edits: [
      {
        find: 'const decision = chooseBranches(operation, context);',
        replace: 'const decision = chooseBranches({ ...operation, compares: [] }, context);',
      },
    ],
  },
  {
    name: 'lock-given-out-of-line',
    what: 'Whoever waits for a lock has it as soon as its neighbour in front is gone, without a look at who stands before that one: who gives up waiting hands on what it never had.',
    file: 'lock_queue.ts',
    by: ['contention'],
    settings: { kinds: ['crash', 'clientSilence'], parts: ['locks'] },
    edits: [
      {
        find: 'await waitForDeletion(store, predecessor, revision + 1, signal);',
        replace:
          'await waitForDeletion(store, predecessor, revision + 1, signal); return await checkStillQueued(store, place);',
      },
    ],
  },
  {
    name: 'lock-line-read-anywhere',
    what: 'Who stands in front is asked of any node, as it happens to be: one that lags behind shows nobody.',
    file: 'lock_queue.ts',
    by: ['contention'],
    settings: { kinds: ['delay', 'partition'], parts: ['locks'] },
    edits: [
      {
        find: "end, level: 'linearizable', minRevision: 0",
        replace: "end, level: 'eventual', minRevision: 0",
      },
    ],
  },
  {
    name: 'lock-kept-past-its-lease',
    what: 'The holder of a lock counts its time from when a renewal that never came should have come: it goes on after the store has given the lock to another.',
    file: 'lease_keeper.ts',
    by: ['contention'],
    settings: { kinds: ['clientSilence'], parts: ['locks'] },
    edits: [
      {
        find: 'return this.ttlMs * SAFE_TTL_FRACTION - ',
        replace: 'return 2 * this.ttlMs - ',
      },
    ],
  },
  {
    name: 'auth-not-checked-at-apply',
    what: 'Rights are looked at where a write is taken up, and not again where it is applied: one that was on its way when its right was withdrawn goes through.',
    file: 'state_machine.ts',
    by: ['rights'],
    settings: { nodes: 3, kinds: ['delay'], parts: ['rights'], faults: CLIENTS_AT_A_SLOW_FOLLOWER },
    edits: [
      {
        find: 'const refusal = checkCommandAccess(this.auth, user, command, this.leaseKeys);',
        replace: 'const refusal = undefined;',
      },
    ],
  },
  {
    name: 'quota-forgets-expiry',
    what: 'What expires goes on counting for its quotas, as if it were still there.',
    file: 'key_writer.ts',
    by: ['quota'],
    settings: { kinds: ['crash'], parts: ['quotas', 'leases'] },
    edits: [
      {
        find: 'if (this.quotas.active && this.quotas.covers(victim.key)) {',
        replace: 'if (this.quotas.active && this.quotas.covers(victim.key) && victim.expiresAtMs === 0) {',
      },
    ],
  },
  {
    name: 'quota-looked-at-before-the-write',
    what: 'A write is let in while its prefix is below its limit, however much it adds.',
    file: 'quotas.ts',
    by: ['quota'],
    settings: { kinds: ['moveLeader'], parts: ['quotas'] },
    edits: [{ find: 'quota.bytes + bytes > maxBytes', replace: 'quota.bytes >= maxBytes' }],
  },
  {
    name: 'quota-lost-at-restart',
    what: 'Quotas are not taken over with the state at a start: that node counts and refuses nothing.',
    file: 'state_machine.ts',
    by: ['equal state at an equal index'],
    settings: { kinds: ['crash', 'stop'], parts: ['quotas'] },
    edits: [{ find: 'this.quotas.restore(state.quotas ?? []);', replace: 'this.quotas.restore([]);' }],
  },
  {
    name: 'increments-share-a-sum',
    what: 'Every increment of a transaction writes the sum of the first.',
    file: 'transactions.ts',
    by: ['counter'],
    settings: { kinds: ['crash'], parts: ['counters'] },
    edits: [{ find: 'this.plan.sums[this.nextSum++]', replace: 'this.plan.sums[0]' }],
  },
  {
    name: 'key-ends-in-the-revision-before',
    what: 'A transaction appends the revision before its own to a key.',
    file: 'transactions.ts',
    by: ['counter'],
    settings: { kinds: ['crash'], parts: ['counters'] },
    edits: [
      { find: 'resolveTxn(txn, this.writer.revision + 1)', replace: 'resolveTxn(txn, this.writer.revision)' },
    ],
  },
  {
    name: 'transaction-misses-a-phantom',
    what: 'A transaction compares only the keys that a range returned: it commits although another has added one.',
    file: 'attempt.ts',
    by: ['serializable'],
    settings: { kinds: ['delay'], parts: ['applications'] },
    edits: [
      {
        find: 'this.#readRanges.push(',
        replace:
          'for (const { key } of page.records) this.#readRanges.push({ start: key, end: keyAfter(key) }); void (',
      },
    ],
  },
  {
    name: 'stale-index-entry',
    what: 'A collection removes index entries only when it deletes a record: those of a replaced value stay.',
    file: 'rules.ts',
    by: ['index'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: '([key]) => !kept.has(key)', replace: '() => kept.size === 0' }],
  },
  {
    name: 'find-ignores-marks',
    what: 'A find reads only the entries of an index: it misses the records of a release without its function.',
    file: 'matches.ts',
    by: ['index'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: 'if (this.extra.length > 0)', replace: 'if (false)' }],
  },
  {
    name: 'undo-repeats-a-unique-value',
    what: 'A writer that does not declare a unique index skips its check: an undo gives a value to two records.',
    file: 'rules.ts',
    by: ['index'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: 'const owner = isUnique ?', replace: 'const owner = isUnique && index.isDeclared ?' }],
  },
  {
    name: 'mirror-shows-half-a-revision',
    what: 'A watch by revision yields each event alone: a mirror shows a part of a transaction.',
    file: 'store_streams.ts',
    by: ['mirror'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [
      {
        find: "yield { type: 'changes', revision, events: events.map(",
        replace: "for (const one of events) yield { type: 'changes', revision, events: [one].map(",
      },
    ],
  },
  {
    name: 'job-acknowledged-by-an-old-claim',
    what: 'A queue ignores the fence of a claim: a worker whose job was taken back acknowledges it too.',
    file: 'job_moves.ts',
    by: ['queue'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: 'this.#activeKey(id), fence)', replace: "this.#keys.key(['none']), 0)" }],
  },
  {
    name: 'transaction-ends-a-lost-job',
    what: 'A transaction that acknowledges a job commits without the claim: its effects happen twice.',
    file: 'attempt.ts',
    by: ['queue'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: '[...own, ...reads]', replace: 'reads' }],
  },
  {
    name: 'schedule-fires-on-each-leader',
    what: 'A run does not advance its schedule in the store: the next leader fires it again.',
    file: 'schedule_runs.ts',
    by: ['queue'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: '[...next, when(', replace: '[when(' }],
  },
  {
    name: 'schedule-change-drops-a-due-run',
    what: 'A changed schedule counts from the change although a run is due: that run never happens.',
    file: 'schedule_rule.ts',
    by: ['schedule'],
    settings: QUEUES_UNDER_WRONG_CLOCKS,
    ops: 60,
    edits: [{ find: 'if (leftMs <= 0) return nowMs + leftMs;', replace: 'if (leftMs <= 0) return firstMs;' }],
  },
  {
    name: 'schedule-waits-for-a-wrong-clock',
    what: 'A pattern keeps the next run that a clock which was ahead gave it: it is silent for hours.',
    file: 'schedule_runs.ts',
    by: ['schedule'],
    settings: QUEUES_UNDER_WRONG_CLOCKS,
    ops: 60,
    edits: [{ find: 'rewoundRunMs(record, now)', replace: 'undefined' }],
  },
  {
    name: 'job-pays-for-a-lost-claim',
    what: 'A claim that has run out keeps its attempt although its answer was lost: the job dies without a run.',
    file: 'lost_claims.ts',
    by: ['attempts'],
    settings: QUEUES_UNDER_WRONG_CLOCKS,
    ops: 60,
    edits: [{ find: 'retries.has(nameOf(worker, sequence))', replace: 'false' }],
  },
  {
    name: 'job-loses-its-next-run',
    what: 'An acknowledgement ignores the job that was to follow under the same id: that run never happens.',
    file: 'queue_store.ts',
    by: ['next runs'],
    settings: QUEUES_UNDER_WRONG_CLOCKS,
    ops: 60,
    edits: [{ find: 'next: bytes && nextJobOf(bytes)', replace: 'next: undefined' }],
  },
  {
    name: 'job-id-forgotten-early',
    what: 'An id is free as soon as its job has ended, despite rememberMs: a repeated enqueue runs twice.',
    file: 'job_moves.ts',
    by: ['queue'],
    settings: { kinds: ['crash'], parts: ['applications'] },
    edits: [{ find: ", this.unchanged(['seen', id], 0)]", replace: ']' }],
  },
  {
    name: 'stale-head-of-a-queue',
    what: 'The head in memory misses a job that sorts before its first: later jobs are claimed before it.',
    file: 'head.ts',
    by: ['bursts'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      {
        find: 'if (entry !== undefined)',
        replace: 'if (entry !== undefined && (at > 0 || this.#entries.length === 0))',
      },
    ],
  },
  {
    name: 'line-taken-for-empty',
    what: "A group's line counts as empty although its seat is taken: a new job passes those that wait.",
    file: 'groups.ts',
    by: ['groups'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [{ find: 'line?.isAssumed && stored !== undefined', replace: 'false' }],
  },
  {
    name: 'put-passes-joined-calls',
    what: 'A put is sent before the enqueues and appends that wait to be joined.',
    file: 'joined_writes.ts',
    by: ['bursts'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [{ find: 'if (this.#waiting.length === 0) return;', replace: 'return;' }],
  },
  {
    name: 'gap-in-a-log',
    what: 'A reader whose entry has ended goes on with the oldest: it skips entries in silence.',
    file: 'entries.ts',
    by: ['trimming'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      {
        find: '(after === head.gone && after !== START)',
        replace: '(after <= head.gone && after !== START)',
      },
    ],
  },
  {
    name: 'log-trimmed-by-the-newest-ask',
    what: 'The last writer decides how long a log keeps its entries: a short keepMs ends those of others.',
    file: 'log_visit.ts',
    by: ['trimming'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      { find: '= stored ?? longest(marks) ?? FOR_EVER', replace: '= stored ?? marks.at(-1) ?? FOR_EVER' },
    ],
  },
  {
    name: 'cache-evicts-a-foreign-key',
    what: 'The leader takes all keys behind the prefix of the entries for entries: it evicts those beside a cache.',
    file: 'victims.ts',
    by: ['caching'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      {
        find: '= bytesBelow(usage.prefix)',
        replace: '= { start: usage.prefix, end: Uint8Array.of(...usage.prefix.subarray(0, -11), 0xff) }',
      },
    ],
  },
  {
    name: 'cache-evicts-what-its-quota-counts',
    what: "The leader lists every key that a cache's quota counts: it evicts one that only begins like an entry.",
    file: 'victims.ts',
    by: ['caching'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [{ find: '(key[from] ?? 0xff) === 0xff', replace: 'false' }],
  },
  {
    name: 'group-seat-freed-by-a-retry',
    what: 'A job that waits for its retry loses its seat: the next job of its group overtakes it.',
    file: 'groups.ts',
    by: ['groups'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      {
        find: "return lineOf((await store.get(['place', id]))?.value) === undefined;",
        replace: "return !['line', 'delayed'].includes((await store.get(['place', id]))?.value[0]);",
      },
    ],
  },
  {
    name: 'rate-forgotten-by-a-new-leader',
    what: 'A leader trusts only the counts of a rate that it has written: the next leader exceeds the rate.',
    file: 'rates.ts',
    by: ['rates'],
    settings: TENANTS_UNDER_CRASHES,
    ops: 300,
    edits: [
      {
        find: 'const { sinceMs, used } = fieldsOf(stored?.value);',
        replace: 'const { sinceMs, used } = fieldsOf(store.counted?.has(group) ? stored?.value : undefined);',
      },
      {
        find: 'this.#counted.add(window);',
        replace:
          'this.#counted.add(window); (this.#store.counted ??= new Set()).add(window.parts[1] ?? WHOLE_QUEUE);',
      },
    ],
  },
  {
    name: 'replica-takes-an-earlier-read-index',
    what: 'A linearizable read of a replica shares a request for a read index that is already in flight: it misses a write that was acknowledged since.',
    file: 'log_follower.ts',
    by: ['revision'],
    settings: { kinds: ['delay'], parts: ['replicas'] },
    edits: [
      {
        find: 'return this.#requests + 1;',
        replace: 'return Math.max(this.#requests, this.reachedRequest + 1);',
      },
    ],
  },
  {
    name: 'replica-misses-its-own-write',
    what: "A replica's write returns before the copy has it: a weak read of the same process misses it.",
    file: 'replica_channel.ts',
    by: ['replica own write'],
    settings: { kinds: ['delay'], parts: ['replicas'] },
    edits: [{ find: 'await this.#replica.sawWrite(result.revision);', replace: ';' }],
  },
  {
    name: 'put-into-a-dead-range',
    what: 'A range that a scan found deleted stays so after a put into it: later scans miss the key.',
    file: 'dead_ranges.ts',
    by: ['revision', 'equal state at an equal index'],
    settings: { kinds: ['delay'] },
    edits: [{ find: 'this.#split(key);', replace: ';' }],
  },
  {
    name: 'cached-range-shows-the-newest',
    what: 'A range through the block cache ignores its revision: a read of the past shows later writes.',
    file: 'cached_ranges.ts',
    by: ['revision'],
    settings: { kinds: ['stop'] },
    edits: [{ find: 'this.#scratch.address, revision,', replace: 'this.#scratch.address, Infinity,' }],
  },
  {
    name: 'quota-counted-twice',
    what: 'A count of what lies under a prefix is added whether it is still waited for or not: what two leaders have counted counts twice.',
    file: 'quotas.ts',
    by: ['quota'],
    settings: { kinds: ['leaderChurn', 'moveLeader'], parts: ['quotas'] },
    edits: [
      {
        find: 'if (quota === undefined || quota.countingFrom !== revision)',
        replace: 'if (quota === undefined)',
      },
    ],
  },
  {
    name: 'limits-of-the-node-at-apply',
    what: 'Entries are applied by the settings of the node that applies them: after a start with lower limits it refuses what was acknowledged, and its state is another one.',
    file: 'state_machine.ts',
    by: ['equal state at an equal index'],
    settings: { nodes: 3, kinds: ['newSettings'], faults: A_NODE_WITH_LOWER_LIMITS },
    edits: [
      {
        find: 'this.legacyLimits = legacyEntryLimits(options.limits);',
        replace: 'this.legacyLimits = options.limits;',
      },
      {
        find: 'const limits = context.limits ?? this.legacyLimits;',
        replace: 'const limits = this.legacyLimits;',
      },
    ],
  },
  {
    name: 'founder-without-its-disk-votes',
    what: 'A founder takes part at once after its start, also with an empty directory: it votes again in a term in which it has voted, and for a leader that lacks what it had acknowledged.',
    file: 'start_check.ts',
    by: ['vote', 'damage is not noticed'],
    settings: { kinds: ['emptyDisk', 'moveLeader'] },
    edits: [{ find: 'this.#passed = this.#othersNeeded() === 0;', replace: 'this.#passed = true;' }],
  },
  {
    name: 'end-of-the-log-not-missed',
    what: 'How far the log was durable is not looked at when it is opened: one that has lost its newest file after a stop in good order counts as whole.',
    file: 'recovery.ts',
    by: ['damage is not noticed'],
    settings: { kinds: ['lostLogEnd'] },
    edits: [
      { find: 'if (durable !== undefined && end < durable.position) {', replace: 'if (durable === null) {' },
    ],
  },
  {
    name: 'stream-goes-on-after-a-gap',
    what: 'A byte stream over a message bus takes what comes after a lost message as if nothing were missing: a frame that went in pieces arrives with the bytes of others in it.',
    file: 'bus_stream.ts',
    by: ['frame order'],
    settings: { nodes: 3, kinds: ['drop'], broker: true },
    edits: [{ find: 'if (at !== this.#receivedBytes) {', replace: 'if (at < 0) {' }],
  },
  {
    name: 'repeated-message-taken-twice',
    what: 'A byte stream over a message bus takes a message that comes twice as new bytes: its frames are delivered twice.',
    file: 'bus_stream.ts',
    by: ['frame order'],
    settings: { nodes: 3, kinds: ['duplicate'], broker: true },
    edits: [
      {
        find: 'if (at + bytes.length <= this.#receivedBytes) return;',
        replace: "if (at + bytes.length <= this.#receivedBytes) { this.emit('data', bytes); return; }",
      },
    ],
  },
  {
    name: 'restore-picks-a-history',
    what: 'A restore takes the newest of several unrelated histories: after two clusters shared a place, or a node started empty, it returns the wrong store.',
    file: 'restore_plan.ts',
    operatorStep: 'sharePlace',
    by: ['restore-chooses'],
    edits: [{ find: 'if (histories.length === 1)', replace: 'if (histories.length >= 1)' }],
  },
  {
    name: 'restore-reuses-revisions',
    what: 'A restore raises the revision from the restored point alone: revisions and fences fall below those of an earlier restore.',
    file: 'restore.ts',
    operatorStep: 'restoreSite',
    by: ['revisions-rise'],
    edits: [{ find: 'past.knownRevision ?? 0', replace: '0' }],
  },
  {
    name: 'restore-trusts-a-wrong-clock',
    what: 'A restore to a time ignores that a wrong clock has dated the writes: it returns the store of another moment.',
    file: 'archived_past.ts',
    operatorStep: 'wrongClock',
    by: ['restore-moment'],
    edits: [
      {
        find: 'await assertReliableTime(target, archive.coverage, moment.timeMs, generation);',
        replace: ';',
      },
    ],
  },
  {
    name: 'archive-is-audited-once',
    what: 'An archiver checks its objects only at its start: after one is damaged or removed, the newest state stays lost.',
    file: 'archive_maintenance.ts',
    operatorStep: 'damageObject',
    by: ['archive-heals'],
    edits: [{ find: ' && atMs - audited.atMs < AUDIT_INTERVAL_MS', replace: ' && atMs >= 0' }],
  },
  {
    name: 'range-checked-only-before',
    what: 'A read checks the compact revision only before it starts: beside a reclaim, a range lacks keys that exist.',
    file: 'read_guard.ts',
    settings: { faults: { version: 1, steps: [] }, parts: ['reclaims', 'pages'], nodes: 1 },
    ops: 1_500,
    by: ['revision', 'read level'],
    edits: [{ find: 'this.#checkRevision(revision); return result;', replace: 'return result;' }],
  },
  {
    name: 'archiver-trusts-the-cluster-id',
    what: 'An archiver continues a generation if cluster id, index and term fit: a cluster that was rolled back is appended to its old archive.',
    file: 'history_anchor.ts',
    operatorStep: 'rewindUnseen',
    by: ['one-history', 'never-existed', 'restore-moment', 'archive-heals'],
    edits: [
      {
        find: '|| findFork(this.#point.lineage, lineage) !== undefined',
        replace: '',
      },
      { find: 'const verdict = await this.#compareWitness(probe);', replace: "const verdict = 'same';" },
    ],
  },
  {
    name: 'samples-grow-while-quiet',
    what: 'Housekeeping samples the log in every round, written to or not: a quiet node grows until its next load.',
    file: 'log_samples.ts',
    months: { site: 'servers', workload: 'idle' },
    by: ['stays-level'],
    edits: [{ find: 'last !== undefined &&', replace: 'false &&' }],
  },
  {
    name: 'emptied-founder-serves-on',
    what: 'A founder that lost its disk and began a new store ignores the members that dial it: two stores answer at the addresses of one cluster.',
    file: 'fork_check.ts',
    operatorStep: 'wipe',
    by: ['members-agree'],
    edits: [{ find: 'if (!neverHadPeers || !isNew)', replace: 'if (!neverHadPeers || isNew)' }],
  },
  {
    name: 'client-follows-a-rollback',
    what: 'A client compares the cluster id alone: it moves to a cluster that was rolled back or bootstrapped again, and its acknowledged writes are gone.',
    file: 'known_cluster.ts',
    operatorStep: 'rollBack',
    by: ['client-keeps-history'],
    edits: [{ find: 'if (fork !== undefined) {', replace: 'if (fork === null) {' }],
  },
  {
    name: 'outage-hung-leader-stays',
    what: 'A leader whose disk hangs keeps sending heartbeats: no other node is elected, and every write times out.',
    file: 'assess.ts',
    settings: ONLY_THE_OUTAGE,
    ops: 20,
    by: ['liveness'],
    edits: [{ find: 'isSlow || yieldsToQuorum ||', replace: 'isSlow ||' }],
  },
  {
    name: 'outage-watch-stays-behind',
    what: 'A watch opens and resumes on the node that applies no writes: it is silent for ever.',
    file: 'cluster_watch.ts',
    settings: ONLY_THE_OUTAGE,
    ops: 20,
    by: ['liveness'],
    edits: [
      {
        find: 'await cluster.connectionForStream(',
        replace:
          'cluster.endpoints.usable.find((one) => one.isLeaderless) ?? await cluster.connectionForStream(',
      },
    ],
  },
  {
    name: 'slowdown-slow-leader-stays',
    what: 'A leader whose disk is much slower than those of its followers goes on leading: every write waits for its syncs.',
    file: 'assess.ts',
    settings: { ...ONLY_THE_OUTAGE, slowdown: 'disk' },
    ops: 20,
    by: ['latency'],
    edits: [
      { find: 'isSlow || yieldsToQuorum ||', replace: '(isSlow && !facts.isLeader) || yieldsToQuorum ||' },
    ],
  },
  {
    name: 'slowdown-full-follower-is-used',
    what: 'A client keeps sending reads to a follower whose disk is full: transactions and scans wait there for seconds.',
    file: 'endpoints.ts',
    settings: { ...ONLY_THE_OUTAGE, slowdown: 'full' },
    ops: 20,
    by: ['latency'],
    edits: [{ find: 'if (!isAvoided(connection)) return 0;', replace: 'return 0;' }],
  },
  {
    name: 'slowdown-chunks-multiply',
    what: 'A leader resends a chunk that is only slow, and sends the next one for each answer: the copies fill a slow link.',
    file: 'chunk_flow.ts',
    settings: { ...ONLY_THE_OUTAGE, slowdown: 'snapshot' },
    ops: 20,
    by: ['snapshot'],
    edits: [
      { find: 'this.#unansweredBytes > 0 ? 0 :', replace: '' },
      { find: 'if (nextOffset === this.offset && !this.#hasAsked) return false;', replace: '' },
    ],
  },
  {
    name: 'irritation-writes-resent-singly',
    what: 'After one timeout, each waiting write avoids the leader and goes alone through a follower: most time out.',
    file: 'cluster_client.ts',
    settings: { ...ONLY_THE_OUTAGE, irritations: ['hiccup', 'hiccup', 'hiccup'] },
    ops: 20,
    by: ['harm'],
    edits: [
      {
        find: 'if (ticket !== undefined && !this.#writes.isRecovering) call.avoid = undefined;',
        replace: '',
      },
    ],
  },
  {
    name: 'irritation-busy-node-is-slow',
    what: "A timer's lateness counts again in the next gap, which has no CPU time to explain it: a busy node reports SLOW.",
    file: 'delays.ts',
    settings: { ...ONLY_THE_OUTAGE, irritations: ['busy'] },
    ops: 20,
    by: ['health'],
    edits: [
      {
        find: 'this.#timer = now;',
        replace: 'this.#timer = { atMs: this.lastMs ?? now.atMs, cpuMs: now.cpuMs }; this.lastMs = now.atMs;',
      },
    ],
  },
  {
    name: 'irritation-leadership-goes-round',
    what: 'Each leader under a CPU limit takes its idle followers for quicker, and hands over to the next.',
    file: 'assess.ts',
    settings: { ...ONLY_THE_OUTAGE, irritations: ['quota'] },
    ops: 20,
    by: ['steady leader'],
    edits: [{ find: 'facts.tenureMs >= takeover.staysMs &&', replace: '' }],
  },
  {
    name: 'irritation-member-retries-out-of-order',
    what: "A member's own store retries each write by itself, so a later one overtakes it when the leader changes.",
    file: 'member_store.ts',
    settings: { ...ONLY_THE_OUTAGE, irritations: ['restarts'] },
    ops: 20,
    by: ['order'],
    edits: [{ find: 'while (line.isHeld(ticket))', replace: 'while (false)' }],
  },
  {
    name: 'irritation-write-passes-a-refused-one',
    what: 'A leader refuses a write during a handover and forwards the next, which overtakes the retry of the first.',
    file: 'session_order.ts',
    settings: { ...ONLY_THE_OUTAGE, irritations: ['handover', 'handover', 'handover'] },
    ops: 20,
    by: ['order'],
    edits: [{ find: 'if (isRetried(error) &&', replace: 'if (false &&' }],
  },
  {
    name: 'write-passes-refused-retries',
    what: 'A refusal ends once its write has succeeded elsewhere: a new write overtakes the retries that were just refused for it.',
    file: 'session_order.ts',
    settings: { kinds: ['crash', 'moveLeader'], nodes: 3 },
    ops: 2_000,
    by: ['order'],
    edits: [
      {
        find: 'if (refused === undefined) return true;',
        replace: 'return refused === undefined || id.acknowledgedBelow <= refused.sequence;',
      },
    ],
  },
];
