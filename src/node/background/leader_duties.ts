/**
 * The leader's background tasks: key expiry (key_expiry.ts), lease expiry (lease_expiry.ts) and history
 * compaction.
 *
 * All of them go through the log, so every node acts at the same index. Apply rechecks expiry against the
 * entry's timestamp, so a key rewritten meanwhile survives.
 *
 * Invariants:
 * - At most one compact command is in flight.
 * - A revision pinned by a local scan or watch (pinned_revisions.ts) is not compacted, unless the disk has
 *   been full for `PIN_GRACE_MS`. Readers must not block recovery from a full disk.
 */

import type { Clock } from '../../foundation/ports.ts';
import { type CompactionRules, compactTarget, keepsAllHistory } from '../../kv/compaction.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { asCluster } from '../../wire/commands/as_user.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { StoreClock } from '../replication/store_clock.ts';
import { oldestRevisionWithinLimit } from './history_bound.ts';
import { KeyExpiry } from './key_expiry.ts';
import { LeaseExpiry } from './lease_expiry.ts';

const PIN_GRACE_MS = 5_000;

export interface LeaderDutiesOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly clock: Clock;
  readonly storeClock: StoreClock;
  /**
   * How long a new leader delays lease expiry, so that clients can reconnect and renew. An embedded store has
   * no remote clients to wait for.
   */
  readonly leaseGraceMs: number;
  /**
   * Whether this is a single node. Without a peer to repair from, it must not log commands on unreadable
   * keys.
   */
  readonly isSingleNode: () => boolean;
  readonly history: CompactionRules;
  /** Whether the disk is full. History is then dropped to keep the store writable. */
  readonly isLowOnSpace: () => boolean;
  /** Returns the bytes that can be written before disk space is low. */
  readonly spareBytes?: () => number;
  /** Returns the lowest revision pinned by a reader, or Infinity if there is none. */
  readonly lowestPin: () => number;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
  readonly warn: (message: string, error: unknown) => void;
}

export class LeaderDuties {
  readonly #options: LeaderDutiesOptions;
  readonly #keys: KeyExpiry;
  readonly #leases: LeaseExpiry;
  #compacting = false;
  #lowSpaceSinceMs: number | undefined;
  constructor(options: LeaderDutiesOptions) {
    this.#options = options;
    this.#keys = new KeyExpiry(options);
    this.#leases = new LeaseExpiry({ ...options, graceMs: options.leaseGraceMs });
  }

  /** Starts a poll if one is due. Called several times a second on the leader. */
  run(term: number): void {
    // The CORRUPT alarm would reject all of these commands.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    void this.#leases.run(term);
    void this.#keys.run();
    const target = this.#compactTarget();
    if (target > 0 && !this.#compacting) {
      this.#compacting = true;
      const compact = { type: 'compact', revision: target } as const;
      // With auth enabled, the command must be marked as issued by the cluster.
      const command = this.#options.stateMachine.auth.enabled ? asCluster(compact) : compact;
      this.#options.propose(encodeCommand(command)).then(
        () => {
          this.#compacting = false;
        },
        (error) => {
          this.#compacting = false;
          this.#options.warn('history could not be compacted; trying again', error);
        },
      );
    }
  }

  /** Resolves once all expired keys that can be deleted are deleted. */
  expireKeys(): Promise<void> {
    return this.#keys.expireAllDue();
  }

  /**
   * Like `expireKeys`, but also expires leases and their keys.
   * REQUIRES: this node is leader in `term`.
   */
  async expireAll(term: number): Promise<void> {
    await Promise.all([this.#keys.expireAllDue(), this.#leases.run(term)]);
  }

  #compactTarget(): number {
    const { engine, stateMachine, clock, storeClock, history, isLowOnSpace, lowestPin } = this.#options;
    if (keepsAllHistory(history)) return 0;
    if (!engine.history.begun) {
      const { sizeBytes, recordCount, liveBytes = sizeBytes } = engine.stats().tree;
      const { compactRevision, revision } = stateMachine;
      engine.history.begin(
        compactRevision,
        revision,
        sizeBytes - liveBytes,
        sizeBytes / Math.max(1, recordCount),
      );
    }
    // Deletes free no space until their history is compacted.
    const lowOnSpace = isLowOnSpace();
    this.#lowSpaceSinceMs = lowOnSpace ? (this.#lowSpaceSinceMs ?? clock.monotonicMs()) : undefined;
    const honorsPins =
      clock.monotonicMs() - (this.#lowSpaceSinceMs ?? Number.POSITIVE_INFINITY) < PIN_GRACE_MS;
    const spareBytes = this.#options.spareBytes?.() ?? Number.POSITIVE_INFINITY;
    const nowMs = storeClock.nowMs();
    return compactTarget(
      stateMachine,
      history,
      nowMs,
      lowOnSpace,
      honorsPins ? lowestPin() : Number.POSITIVE_INFINITY,
      oldestRevisionWithinLimit(engine, stateMachine, history, nowMs, spareBytes),
    );
  }
}
