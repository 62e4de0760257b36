/**
 * What the leader does on its own account: deletes keys whose time has come (key_expiry.ts), ends leases (lease_expiry.ts), and compacts old revisions.
 *
 * Both go through the log as commands, so that every node does the same at the same index. An expiry is decided in apply by the entry's time: a key
 * that was written anew in the meantime stays.
 *
 * Invariants: at most one compact command is under way; a revision that a scan or a watch here still reads (pinned_revisions.ts) is not compacted, unless the disk has been full for
 * PATIENCE_MS: nothing that reads may keep a store from working itself free.
 */

import { type CompactionRules, compactTarget, keepsAll } from '../../kv/compaction.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Clock } from '../../ports.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { asCluster } from '../../wire/commands/as_user.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { StoreClock } from '../replication/store_clock.ts';
import { lowestInRoom } from './history_bound.ts';
import { KeyExpiry } from './key_expiry.ts';
import { LeaseExpiry } from './lease_expiry.ts';

const PATIENCE_MS = 5_000;

export interface LeaderDutiesOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly clock: Clock;
  readonly storeClock: StoreClock;
  /** How long a new leader waits before it ends leases, so that those who keep them alive find it. Nobody outside keeps those of an embedded store alive. */
  readonly leaseGraceMs: number;
  /** Nobody could repair this node: what it cannot read it must not write to the log. */
  readonly alone: () => boolean;
  readonly history: CompactionRules;
  /** The disk is full: history goes before the store stands still. */
  readonly isShortOfRoom: () => boolean;
  /** What may still be written before room is short. */
  readonly spareBytes?: () => number;
  /** The lowest revision that somebody still reads; Infinity when nobody does. */
  readonly lowestPin: () => number;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
  readonly warn: (message: string, error: unknown) => void;
}

export class LeaderDuties {
  readonly #options: LeaderDutiesOptions;
  readonly #keys: KeyExpiry;
  readonly #leases: LeaseExpiry;
  #compacting = false;
  #shortSinceMs: number | undefined;
  constructor(options: LeaderDutiesOptions) {
    this.#options = options;
    this.#keys = new KeyExpiry(options);
    this.#leases = new LeaseExpiry({ ...options, graceMs: options.leaseGraceMs });
  }

  /** Called several times a second while this node leads. */
  run(term: number): void {
    // Everything would be refused.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    void this.#leases.run(term);
    void this.#keys.run();
    const target = this.#compactTarget();
    if (target > 0 && !this.#compacting) {
      this.#compacting = true;
      const compact = { type: 'compact', revision: target } as const;
      // Where rights are enforced, a compaction has to say that it is the cluster's own.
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

  /** Keys whose time has come are gone when this resolves, but for those that have to stay. */
  expireKeys(): Promise<void> {
    return this.#keys.settle();
  }

  /** As `expireKeys`, with leases and their keys. REQUIRES: this node leads in `term`. */
  async expireAll(term: number): Promise<void> {
    await Promise.all([this.#keys.settle(), this.#leases.run(term)]);
  }

  #compactTarget(): number {
    const { engine, stateMachine, clock, storeClock, history, isShortOfRoom, lowestPin } = this.#options;
    if (keepsAll(history)) return 0;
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
    // What was deleted frees nothing for as long as history keeps it.
    const isShort = isShortOfRoom();
    this.#shortSinceMs = isShort ? (this.#shortSinceMs ?? clock.monotonicMs()) : undefined;
    const isPatient = clock.monotonicMs() - (this.#shortSinceMs ?? Number.POSITIVE_INFINITY) < PATIENCE_MS;
    const spareBytes = this.#options.spareBytes?.() ?? Number.POSITIVE_INFINITY;
    return compactTarget(
      stateMachine,
      history,
      storeClock.nowMs(),
      isShort,
      isPatient ? lowestPin() : Number.POSITIVE_INFINITY,
      lowestInRoom(engine, history, spareBytes),
    );
  }
}
