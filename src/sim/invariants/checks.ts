/**
 * Runs all invariant checks of a world. Inspects the nodes after every event, and every peer frame, and fails
 * the run at the first violation.
 *
 * Invariants:
 * - Checks never modify the world.
 * - Checks depend only on the world, so equal seeds find equal violations.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';
import type { SimNode } from '../machines/sim_node.ts';
import type { World } from '../world.ts';
import { AppliedState } from './applied_state.ts';
import { CommittedLog } from './committed_log.ts';
import { Elections } from './elections.ts';
import { type DurableProgress, NodeMonitor, type SharedChecks } from './node_monitor.ts';
import { parseFrameClaim } from './raft_frames.ts';
import { recordAcknowledgement } from './raft_rules.ts';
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

export class Checks implements SharedChecks {
  readonly elections: Elections;
  readonly log: CommittedLog;
  readonly state: AppliedState;
  /** Every config that a node of this world has run with. */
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
    world.scheduler.afterEvent = () => this.look();
    const heard = (to: NodeId, from: NodeId): void => this.monitor(to)?.contact.heard(from);
    world.network.observer = {
      sent: (from, payload) => this.#onFrameSent(from, payload),
      delivered: (to, from, payload) => {
        if (payload[0] === FRAME_RAFT) heard(to, from);
      },
      receiving: heard,
      unexpected: (to, from, payload) => {
        const message = `node ${to} gets a frame of ${payload.length} bytes from node ${from} that was not sent, or came before, or is too late`;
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
          `node ${from} votes in term ${term}, and has forgotten what it promised: ${lost}`,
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
