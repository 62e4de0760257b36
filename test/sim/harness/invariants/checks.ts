/**
 * Runs all invariant checks of a world. Inspects the nodes after every event, and every peer frame, and fails
 * the run at the first violation.
 *
 * Invariants:
 * - Checks never modify the world.
 * - Checks depend only on the world, so equal seeds find equal violations.
 */

import { KvError } from '../../../../src/foundation/errors.ts';
import type { Config } from '../../../../src/foundation/settings/config.ts';
import { TOTAL_QUEUE_FACTOR } from '../../../../src/node/calls/reads/watches.ts';
import type { NodeParts } from '../../../../src/node/node.ts';
import { ENTRY_OVERHEAD_BYTES } from '../../../../src/raft/state/raft_log_view.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';
import { SOFT_QUEUE_BYTES } from '../../../../src/storage/log/writer/log_writer.ts';
import { FRAME_RAFT } from '../../../../src/wire/peer_codec.ts';
import { encodeState } from '../../../../src/wire/state_codec.ts';
import { DEFAULT_LIMIT_BYTES } from '../../../../transports/memory.ts';
import { CommittedLog } from './committed_log.ts';
import { Elections } from './elections.ts';
import { AppliedState } from './equal_state.ts';
import { type Holdings, KeptCopies } from './kept_copies.ts';
import { QuorumContact } from './quorum_contact.ts';
import { QuotaLimitCheck } from './quota_rules.ts';
import {
  type AcknowledgedEntries,
  checkAcknowledgedRetained,
  checkCommit,
  MonotonicityCheck,
  parseFrameClaim,
  recordAcknowledgement,
} from './raft_rules.ts';
import type { Report, Violation } from './violation.ts';

/** The error that fails a run when an invariant is violated. */
export class InvariantViolated extends Error {
  override readonly name = 'InvariantViolated';
  readonly violation: Violation;
  constructor(violation: Violation) {
    super(`${violation.invariant}: ${violation.message}`);
    this.violation = violation;
  }
}

export class Checks {
  readonly elections: Elections;
  readonly log: CommittedLog;
  readonly state: AppliedState;
  readonly copies: KeptCopies;
  /** Every config that any node has run with. A queue may hold data that another node's limits admitted. */
  readonly configs: readonly Config[];
  /** The violations in order of detection. The first one fails the run. */
  readonly violations: Violation[] = [];
  readonly #world: World;
  /** Returns true if injected damage may have cost the node durable data. */
  readonly #mayHaveLostData: (id: NodeId) => boolean;
  readonly #monitors = new Map<NodeId, { readonly of: SimNode['node']; readonly monitor: NodeMonitor }>();
  readonly #durableProgress = new Map<NodeId, DurableProgress>();
  /** Called synchronously when a node sends a vote ('vote') or acknowledges entries ('holds'). */
  onPromise: ((from: NodeId, type: 'vote' | 'holds') => void) | undefined;
  /** Called synchronously when a node sends any frame. */
  onFrame: ((payload: Uint8Array) => void) | undefined;
  /** Called when a node starts on a damaged disk. `lost` describes the missing state, if any. */
  onOpened: ((id: NodeId, lost: string | undefined) => void) | undefined;
  /**
   * Nodes that started without a term, vote or entries that they had acknowledged, with a description of the
   * loss.
   */
  readonly #lostState = new Map<NodeId, string>();

  constructor(world: World, mayHaveLostData: (id: NodeId) => boolean) {
    this.#world = world;
    this.#mayHaveLostData = mayHaveLostData;
    this.configs = world.configs;
    this.elections = new Elections(this.report);
    this.log = new CommittedLog(this.report);
    this.state = new AppliedState(this.report);
    this.copies = new KeptCopies(this.report);
    world.scheduler.afterEvent = () => this.look();
    const heard = (to: NodeId, from: NodeId): void => this.monitor(to)?.contact.heard(from);
    world.network.observer = {
      sent: (from, payload) => this.#onFrameSent(from, payload),
      delivered: (to, from, payload) => {
        if (payload[0] === FRAME_RAFT) heard(to, from);
      },
      receiving: heard,
      unexpected: (to, from, payload) => {
        const message = `node ${to} received a frame of ${payload.length} bytes from node ${from} that was never sent, is a duplicate or is out of order`;
        this.report('frame order', to, message, { from });
      },
    };
  }

  readonly report: Report = (invariant, node, message, details = {}) => {
    const { scheduler, trace } = this.#world;
    const violation: Violation = { invariant, message, atMs: scheduler.nowMs, node, details };
    this.violations.push(violation);
    const lane = node === undefined ? 'world' : `node-${node}`;
    trace.add('violation', lane, invariant, 0, undefined, 0, `${invariant}: ${message}`);
    scheduler.fail(new InvariantViolated(violation));
  };

  /**
   * Checks the node that owned the last event, since no other can have changed. If no node owned it, checks
   * all nodes.
   * REQUIRES: called between events.
   */
  look(): void {
    const { lastOwner } = this.#world.scheduler;
    for (const node of this.#world.nodes.values()) {
      if (node.process !== lastOwner || lastOwner === undefined) continue;
      this.#inspectNode(node);
      return;
    }
    for (const node of this.#world.nodes.values()) this.#inspectNode(node);
  }

  #inspectNode(node: SimNode): void {
    if (node.node === undefined) return;
    try {
      this.#monitorOf(node).look(this.#world.scheduler.nowMs);
    } catch (error) {
      // Tolerate log read errors: the node will hit the same error itself and must stop then.
      if (!(error instanceof KvError)) throw error;
      if (error.code === 'CORRUPT' && !this.#mayHaveLostData(node.id))
        this.report('unprovoked damage', node.id, `the log of node ${node.id} is damaged: ${error.message}`);
    }
  }

  /** Returns the monitor of a node's current incarnation, if it has one. */
  monitor(id: NodeId): NodeMonitor | undefined {
    const watched = this.#monitors.get(id);
    return watched !== undefined && watched.of === this.#world.nodes.get(id)?.node
      ? watched.monitor
      : undefined;
  }

  /** Records which acknowledged state, if any, a node lacks after starting on a damaged disk. */
  opened(id: NodeId, lost: string | undefined): void {
    if (lost === undefined) this.#lostState.delete(id);
    else this.#lostState.set(id, lost);
    this.onOpened?.(id, lost);
  }

  /** Drops the tracking state of a removed member. Its id is never reused. */
  forget(id: NodeId): void {
    this.#lostState.delete(id);
    this.elections.forget(id);
    this.#durableProgress.delete(id);
  }

  #monitorOf(node: SimNode): NodeMonitor {
    const watched = this.#monitors.get(node.id);
    if (watched !== undefined && watched.of === node.node) return watched.monitor;
    if (node.node === undefined) throw new Error(`${node.lane} does not run`);
    const { id } = node;
    node.disk.onRemove = (path) => {
      if (node.isUp && path.includes('/tree.damaged-')) this.copies.deletesDamagedTree(id);
    };
    const monitor = new NodeMonitor(
      id,
      node.node.parts,
      node.config,
      this,
      this.#durableProgressOf(id),
      this.#mayHaveLostData(id),
    );
    this.#monitors.set(id, { of: node.node, monitor });
    return monitor;
  }

  #durableProgressOf(id: NodeId): DurableProgress {
    let progress = this.#durableProgress.get(id);
    if (progress === undefined) {
      progress = { applied: 0, acknowledged: 0, acknowledgedTerm: 0, promisedIn: 0, promisedTo: 0 };
      this.#durableProgress.set(id, progress);
    }
    return progress;
  }

  #onFrameSent(from: NodeId, payload: Uint8Array): void {
    this.onFrame?.(payload);
    const claim = parseFrameClaim(payload);
    if (claim === undefined) return;
    const { type, term } = claim;
    if (type !== 'leads') this.onPromise?.(from, type);
    if (type === 'vote') {
      const lost = this.#lostState.get(from);
      if (lost !== undefined)
        this.report(
          'vote',
          from,
          `node ${from} votes in term ${term}, but has lost acknowledged state: ${lost}`,
          {
            term,
          },
        );
      this.elections.voted(from, claim.to, term);
    } else if (type === 'leads') this.elections.leads(from, term);
    else {
      this.elections.entered(from, term);
      const progress = this.#durableProgressOf(from);
      recordAcknowledgement(progress, term, claim.index);
      progress.acknowledged = claim.index;
      progress.acknowledgedTerm = this.monitor(from)?.parts.storage.log.term(claim.index) ?? 0;
    }
  }
}

/** The log positions that a node has reached, tracked across restarts. */
interface DurableProgress extends AcknowledgedEntries {
  /** The last entry that was applied. */
  applied: number;
  /** The last entry that was acknowledged to a leader, and its term. */
  acknowledged: number;
  acknowledgedTerm: number;
}

const READ_BYTES = 256 * 1024;
/** Queue sizes are checked once per this many observed state changes. */
const QUEUE_CHECK_INTERVAL = 32;
/** The state machine's metadata is checksummed at applied indexes that are multiples of this. */
const CHECKSUM_INTERVAL = 16;

/**
 * Monitors one incarnation of a node: inspects it between events and reports changes to the invariant checks.
 *
 * Invariants:
 * - The monitor never modifies the node.
 * - Every applied entry is reported to `CommittedLog` once, in order.
 * - Inspecting an unchanged node costs only a few comparisons.
 */
class NodeMonitor {
  readonly id: NodeId;
  readonly parts: NodeParts;
  readonly contact: QuorumContact;
  readonly #checks: Checks;
  readonly #progress: DurableProgress;
  readonly #monotonicity: MonotonicityCheck;
  readonly #quotas: QuotaLimitCheck;
  #term = -1;
  #role = '';
  #commit = -1;
  #applied = -1;
  /** The last index reported to `CommittedLog`. */
  #reportedIndex: number;
  /** The latest term for which leader completeness was checked on this node. */
  #checkedLeaderTerm = 0;
  #changeCount = 0;

  /**
   * REQUIRES: the node has just started.
   * @param mayHaveLostData True if injected damage may have cost the node durable data.
   */
  constructor(
    id: NodeId,
    parts: NodeParts,
    config: Config,
    checks: Checks,
    progress: DurableProgress,
    mayHaveLostData: boolean,
  ) {
    this.id = id;
    this.parts = parts;
    this.#checks = checks;
    this.#progress = progress;
    this.#monotonicity = new MonotonicityCheck(id, checks.report);
    this.#quotas = new QuotaLimitCheck(id, checks.report);
    this.contact = new QuorumContact(id, config.raft.electionTicks, checks.report);
    this.#reportedIndex = parts.storage.appliedIndex;
    const { log, appliedIndex, engine } = parts.storage;
    checks.copies.opened(id, this.#holdings(), engine.isDiscarded && !mayHaveLostData);
    // An acknowledged entry that was never committed may legitimately have been overwritten.
    const committedAck =
      checks.log.termAt(progress.acknowledged) === progress.acknowledgedTerm ? progress.acknowledged : 0;
    const heldTo = Math.max(progress.applied, committedAck);
    if (mayHaveLostData) {
      progress.promisedIn = 0;
      progress.promisedTo = 0;
      const lost = checks.elections.lost(id, log.hardState) ?? checks.log.lost(id, heldTo, appliedIndex, log);
      checks.opened(id, lost?.message);
      return;
    }
    checks.elections.opened(id, log.hardState);
    checks.log.opened(id, heldTo, appliedIndex, log);
  }

  /** REQUIRES: called between events. */
  look(nowMs: number): void {
    const { replication } = this.parts;
    const { raft, applier, readyLoop, health } = replication;
    if (readyLoop.failed || health.facts.isRemoved) return;
    const { term, role, commitIndex } = raft;
    if (this.contact.hasTicked(readyLoop.sinceTickMs, nowMs))
      this.contact.ticked({ role, term, leader: raft.leader, quorums: this.#quorums });
    const { appliedIndex } = applier;
    this.#checks.copies.observe(this.id, this.#holdings());
    if (role === 'follower')
      checkAcknowledgedRetained(this.id, this.#progress, raft.lastIndex, term, this.#checks.report);
    if (
      commitIndex === this.#commit &&
      appliedIndex === this.#applied &&
      term === this.#term &&
      role === this.#role &&
      (role !== 'leader' || this.#checkedLeaderTerm === term)
    )
      return;
    // Check only if the node was already leader. A commit index that it learned as a follower is exempt from
    // this rule.
    if (role === 'leader' && this.#role === role && this.#term === term && commitIndex > this.#commit)
      checkCommit(this.id, commitIndex, this.parts.storage.log.term(commitIndex), term, this.#checks.report);
    this.#term = term;
    this.#role = role;
    this.#commit = commitIndex;
    if (role === 'leader') this.#checkLeader(term);
    if (appliedIndex !== this.#applied) this.#onApplied(appliedIndex, term);
    if (role === 'leader')
      this.#reportCommitted(Math.min(commitIndex, this.parts.storage.log.lastIndex()), term);
    const { revision, compactRevision } = this.parts.storage.stateMachine;
    this.#monotonicity.observe({ term, commitIndex, appliedIndex, revision, compactRevision });
    if (++this.#changeCount % QUEUE_CHECK_INTERVAL === 0) this.#inspectQueues();
  }

  #holdings(): Holdings {
    const { engine, log, applier } = this.parts.replication;
    return {
      treeIndex: engine.durable?.index ?? 0,
      cutIndex: log.firstIndex() - 1,
      lastIndex: log.lastIndex(),
      voters: applier.appliedConfiguration.voters,
    };
  }

  readonly #quorums = (): readonly (readonly NodeId[])[] => {
    const { voters, votersOutgoing } = this.parts.replication.raft.status().configuration;
    return votersOutgoing.length > 0 ? [voters, votersOutgoing] : [voters];
  };

  #checkLeader(term: number): void {
    const { log } = this.parts.storage;
    this.#checks.elections.leads(this.id, term);
    // Wait until the term's first entry is in the log, which implies that all earlier entries are too.
    if (this.#checkedLeaderTerm === term || log.term(log.lastIndex()) !== term) return;
    this.#checkedLeaderTerm = term;
    this.#checks.log.leaderElected(this.id, term, log);
  }

  #onApplied(appliedIndex: number, term: number): void {
    const { storage, replication } = this.parts;
    this.#applied = appliedIndex;
    this.#reportCommitted(appliedIndex, term);
    if (appliedIndex > this.#progress.applied) this.#progress.applied = appliedIndex;
    // Until a corrupt store is repaired, its memory may hold a partly applied entry.
    if (replication.health.facts.isDamaged) return;
    const { revision, compactRevision, timeMs, sessionCount: sessions } = storage.stateMachine;
    this.#quotas.inspect(storage.stateMachine.quotas.list);
    this.#checks.state.at(this.id, appliedIndex, { revision, compactRevision, timeMs, sessions });
    if (appliedIndex % CHECKSUM_INTERVAL === 0)
      this.#checks.state.sumAt(this.id, appliedIndex, this.stateSum());
  }

  /** Returns a checksum of the state machine's metadata, excluding records, at the applied index. */
  stateSum(): number {
    return crc32(encodeState(this.parts.storage.stateMachine.captureState()));
  }

  /** Reports the entries up to `to` as committed. */
  #reportCommitted(to: number, term: number): void {
    const { log } = this.parts.storage;
    let index = Math.max(this.#reportedIndex + 1, log.firstIndex());
    while (index <= to) {
      const entries = log.entries(index, to + 1, READ_BYTES);
      for (const entry of entries) {
        this.#checks.log.decided(this.id, entry.index, entry.term, entry.kind, crc32(entry.data), term);
        index = entry.index + 1;
      }
    }
    if (to > this.#reportedIndex) this.#reportedIndex = to;
  }

  #inspectQueues(): void {
    const { replication, watches, storage } = this.parts;
    const maxOverConfigs = (pick: (config: Config) => number): number =>
      Math.max(...this.#checks.configs.map(pick));
    const { uncommittedBytes } = replication.raft.status();
    const largestCommand = maxOverConfigs(({ limits }) => limits.maxCommandBytes);
    const largestEntry =
      Math.max(
        maxOverConfigs(({ raft }) => raft.maxAppendBytes),
        largestCommand,
      ) +
      2 * ENTRY_OVERHEAD_BYTES;
    const uncommitted = maxOverConfigs(({ raft }) => raft.maxUncommittedBytes) + largestEntry;
    checkQueues(
      this.id,
      [
        // The bound includes one extra entry: a single entry is always admitted, as is a new leader's no-op.
        {
          name: 'uncommitted log',
          bytes: uncommittedBytes,
          maxBytes: uncommitted,
        },
        {
          name: 'pending writes',
          bytes: replication.proposals.pendingBytes,
          maxBytes: Math.max(
            maxOverConfigs(({ node }) => node.maxPendingBytes),
            largestCommand,
          ),
        },
        {
          name: 'committed entries that wait to be applied',
          bytes: replication.applier.backlogBytes,
          maxBytes: uncommitted,
        },
        // This also applies to followers. Messages that arrive in one turn are admitted individually, so
        // together they can exceed the soft limit.
        {
          name: 'log that waits to be written',
          bytes: storage.log.queuedBytes(),
          maxBytes: SOFT_QUEUE_BYTES + maxOverConfigs(({ raft }) => raft.maxInflightBytes) + largestEntry,
        },
        {
          name: 'frames to other nodes',
          bytes: replication.transport.stats().queuedBytes,
          maxBytes: DEFAULT_LIMIT_BYTES * Math.max(1, replication.raft.status().configuration.members.length),
        },
        {
          name: 'events for slow watchers',
          bytes: watches.queuedBytes,
          maxBytes: maxOverConfigs(({ node }) => node.maxWatchQueueBytes) * (TOTAL_QUEUE_FACTOR + 1),
        },
      ],
      this.#checks.report,
    );
  }
}

interface Queue {
  /** The queue's name as used in the documentation, such as 'uncommitted log' or 'pending writes'. */
  readonly name: string;
  readonly bytes: number;
  readonly maxBytes: number;
}

/** Checks that every queue stays within the byte limit that the configuration implies. */
export function checkQueues(id: NodeId, queues: readonly Queue[], report: Report): void {
  for (const { name, bytes, maxBytes } of queues) {
    if (bytes >= 0 && bytes <= maxBytes) continue;
    report(
      'bounded queues',
      id,
      `${name} of node ${id}: ${bytes} bytes are queued, ${maxBytes} are allowed`,
      { name, bytes, maxBytes },
    );
  }
}
