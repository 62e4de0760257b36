/**
 * Decides which limits on revision history a leader applies when it compacts. For example, an application
 * keeps a month of history, and a script opens its store to read a key, without the application's settings.
 * The default limits would then drop history that the application wants to keep.
 *
 * So an embedded store that has no limits of its own drops nothing until a caller sends a write. The node's
 * own commands, such as an expiry, do not count. They cannot make the history grow without bound, because
 * they only delete keys that exist.
 *
 * Invariant: in a shared directory, after a write by a guest process, the owner drops only the history that
 * exceeds both its own limits and the guest's.
 */
import { changesKeys } from '../../kv/alarms.ts';
import { type CompactionRules, DISK_LIMIT_ONLY, hasChosenLimits } from '../../kv/compaction.ts';
import type { LeaseTable } from '../../kv/lease_table.ts';
import type { Command } from '../../kv/model/command.ts';
import type { Caller } from '../../service/caller.ts';

export class HistoryLimits {
  /**
   * The limits on revision history that currently apply. The list holds the store's own limits, and perhaps
   * those of a guest process that writes to the shared directory. The leader drops only the history that
   * exceeds every element's limits. While the list is empty, it drops nothing.
   */
  inForce: readonly CompactionRules[];
  /**
   * Whether the limits on revision history (`inForce`) still depend on who writes next. That is so for an
   * embedded store that was opened without limits, until a caller writes who sends no limits either. This is
   * a field instead of a getter, because every write reads it.
   */
  followsWriters: boolean;
  readonly #own: CompactionRules;
  readonly #leases: LeaseTable;
  readonly #onFirstWrite: () => void;

  /**
   * @param own The history limits that this store was opened with.
   * @param onFirstWrite Called at the first write to an embedded store that was opened without chosen limits.
   * Such a store drops no history until then.
   */
  constructor(own: CompactionRules, isEmbedded: boolean, leases: LeaseTable, onFirstWrite: () => void) {
    this.#onFirstWrite = onFirstWrite;
    this.#own = own;
    this.#leases = leases;
    this.followsWriters = isEmbedded && !hasChosenLimits(own);
    this.inForce = this.followsWriters ? [] : [own];
  }

  /**
   * If the command writes keys, applies its caller's history limits. Call this before the command waits for
   * disk space, because dropping history may be the only way to free that space.
   */
  noteCommand(command: Command, caller: Caller | undefined): void {
    if (this.#writesKeys(command)) this.noteWriter(caller);
  }

  /**
   * Updates the limits on revision history after a write by `caller`. A guest process of a shared directory
   * sends its own limits with its writes, and these then apply together with the store's.
   *
   * A caller that sends no limits is the program that owns the directory, or a guest of an earlier release.
   * After such a caller's write, only the store's own limits apply, and later writers change nothing.
   */
  noteWriter(caller: Caller | undefined): void {
    if (!this.followsWriters) return;
    // A REST caller of an embedded store is always `kvorum console`, which does not know how much history the
    // application wants to keep. So after its write, history is dropped only when disk space requires it.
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
