/**
 * Decides whose history limits a leader applies. A script may open an application's store without the
 * application's settings, and the default limits would then drop history that the application keeps.
 *
 * So an embedded store that has no limits of its own drops nothing until a caller sends a write. The node's
 * own commands, such as an expiry, do not count. They cannot make the history grow without bound, because
 * they only delete keys that exist.
 *
 * Invariant: on behalf of a guest, an owner drops only what the limits of both would drop.
 */
import { changesKeys } from '../../kv/alarms.ts';
import { type CompactionRules, DISK_LIMIT_ONLY, hasChosenLimits } from '../../kv/compaction.ts';
import type { LeaseTable } from '../../kv/lease_table.ts';
import type { Command } from '../../kv/model/command.ts';
import type { Caller } from '../../service/caller.ts';

export class HistoryLimits {
  /** History is dropped only if it exceeds all of these, and never if there are none. */
  inForce: readonly CompactionRules[];
  /** False once `inForce` is final. A field, because every write reads it. */
  followsWriters: boolean;
  readonly #own: CompactionRules;
  readonly #leases: LeaseTable;
  readonly #onFirstWrite: () => void;

  /** @param onFirstWrite Called when a writer lets the store drop history that it has kept so far. */
  constructor(own: CompactionRules, isEmbedded: boolean, leases: LeaseTable, onFirstWrite: () => void) {
    this.#onFirstWrite = onFirstWrite;
    this.#own = own;
    this.#leases = leases;
    this.followsWriters = isEmbedded && !hasChosenLimits(own);
    this.inForce = this.followsWriters ? [] : [own];
  }

  /** Call it before the command waits for disk space, which only dropping history may free. */
  noteCommand(command: Command, caller: Caller | undefined): void {
    if (this.#writesKeys(command)) this.noteWriter(caller);
  }

  /** A caller without known limits is the owner's own program, or a guest of an earlier release. */
  noteWriter(caller: Caller | undefined): void {
    if (!this.followsWriters) return;
    // An embedded store serves REST only to `kvorum console`.
    const guest = caller?.door === 'rest' ? DISK_LIMIT_ONLY : caller?.history;
    if (this.inForce.length === 0) this.#onFirstWrite();
    this.followsWriters = guest !== undefined;
    this.inForce = guest === undefined ? [this.#own] : [this.#own, guest];
  }

  #writesKeys(command: Command): boolean {
    if (command.type === 'leaseRevoke') return (this.#leases.get(command.lease)?.keys ?? 0) > 0;
    return command.type !== 'leaseGrant' && command.type !== 'compact' && changesKeys(command);
  }
}
