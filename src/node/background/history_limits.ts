/**
 * Decides which limits on revision history a leader applies when it compacts. For example, an application
 * keeps a month of history, and a script opens its store without the application's settings. The default
 * limits would then drop history that the application wants to keep.
 *
 * So the directory remembers the limits that it was last given (directory/history_file.ts). And an embedded
 * store that is given none drops nothing until a caller sends a write. The node's own commands, such as an
 * expiry, do not count. They cannot make the history grow without bound, because they only delete keys.
 *
 * Invariant: after a write by a guest process, an owner that was given no limits drops only the history that
 * exceeds both its own limits and the guest's.
 */
import { changesKeys } from '../../kv/alarms.ts';
import {
  type CompactionRules,
  chosenLimits,
  DISK_LIMIT_ONLY,
  keepsAllHistory,
  limitsOnlyByDisk,
} from '../../kv/compaction.ts';
import type { Command } from '../../kv/model/command.ts';
import type { Caller } from '../../service/caller.ts';
import { readHistoryFile, writeHistoryFile } from '../directory/history_file.ts';
import type { Uses } from '../replication/replicator.ts';

type Host = Uses<'health' | 'stateMachine'>;

export class HistoryLimits {
  /** The leader drops only the history that exceeds every element's limits, and none if there is none. */
  inForce: readonly CompactionRules[] = [];
  /**
   * True until the first write of a program, in an embedded store that was given no limits. This is a field
   * instead of a getter, because every write reads it.
   */
  followsWriters = false;
  /** Resolves when the file holds the latest limits. Never rejects. */
  saved = Promise.resolve();
  readonly #replicator: Host;
  #own: CompactionRules;
  #remembered: CompactionRules | undefined;
  /** The limits of the guests that have written, by their JSON. Undefined if only the own limits count. */
  #guests: Map<string, CompactionRules> | undefined;

  constructor(replicator: Host) {
    this.#replicator = replicator;
    this.#own = replicator.config.node;
  }

  /** @throws DiskError */
  async load(): Promise<void> {
    const { disk, path, embedded, givenNodeSettings } = this.#replicator.options;
    this.#remembered = await readHistoryFile(disk, path);
    const given = chosenLimits(this.#own, givenNodeSettings);
    if (given !== undefined) this.#remember(this.#own, given);
    this.#own = this.#remembered ?? this.#own;
    this.followsWriters = embedded === true && given === undefined;
    if (this.followsWriters) this.#guests = new Map();
    else this.inForce = [this.#own];
    await this.saved;
  }

  /**
   * If the command writes keys, applies its caller's history limits. Call this before the command waits for
   * disk space, because dropping history may be the only way to free that space.
   */
  noteCommand(command: Command, caller: Caller | undefined): void {
    if (this.#writesKeys(command)) this.noteWriter(caller);
  }

  /** Updates the limits after a write by `caller`. A guest of a shared directory sends its own. */
  noteWriter(caller: Caller | undefined): void {
    const guests = this.#guests;
    if (guests === undefined) return;
    // A REST caller of an embedded store is always `kvorum console`, which knows no more than the command.
    const sent = caller?.door === 'rest' ? DISK_LIMIT_ONLY : caller?.history;
    const given = sent && chosenLimits(sent);
    if (sent !== undefined && given !== undefined && !guests.has(JSON.stringify(sent)))
      guests.set(JSON.stringify(sent), this.#remember(sent, given));
    const { health, clock } = this.#replicator;
    if (this.inForce.length === 0) health.note({ mayFreeAtMs: clock.monotonicMs() });
    this.followsWriters &&= sent !== undefined && limitsOnlyByDisk(sent);
    this.inForce = [this.#own, ...guests.values(), ...(this.followsWriters ? [DISK_LIMIT_ONLY] : [])];
  }

  /** Lays the given limits over the remembered ones, begins to save the result, and returns it. */
  #remember(rules: CompactionRules, given: Partial<CompactionRules>): CompactionRules {
    const { options, logger } = this.#replicator;
    const before = this.#remembered;
    const { historyRevisions, historyHours, historyBytes } = keepsAllHistory(rules)
      ? rules
      : { ...rules, ...before, ...given };
    const next = { historyRevisions, historyHours, historyBytes };
    this.#remembered = next;
    if (JSON.stringify(next) !== JSON.stringify(before))
      this.saved = this.saved
        .then(() => writeHistoryFile(options.disk, options.path, next))
        // A node must start on a full disk. Its next start with these limits tries again.
        .catch((error: unknown) => logger.error('cannot save the limits on history', { error }));
    return next;
  }

  #writesKeys(command: Command): boolean {
    const { leases } = this.#replicator.stateMachine;
    if (command.type === 'leaseRevoke') return (leases.get(command.lease)?.keys ?? 0) > 0;
    return command.type !== 'leaseGrant' && command.type !== 'compact' && changesKeys(command);
  }
}
