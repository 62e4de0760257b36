/**
 * Proposes the deletion of expired keys while this node is leader.
 *
 * Invariants:
 * - Only one round runs at a time.
 * - Keys that apply skips, because they were rewritten or the clock went backwards, are rechecked in the next
 *   round.
 */
import { isCorruptionError } from '../../foundation/errors.ts';
import { dueKeysRange, parseExpiryRow } from '../../kv/expiry.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type { StoreClock } from '../replication/store_clock.ts';

const MAX_EXPIRED_PER_COMMAND = 1_000;
const SCAN_BYTES = 1024 * 1024;

export interface KeyExpiryOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly storeClock: StoreClock;
  /**
   * Whether this is a single node. Without a peer to repair from, it must not log commands on unreadable
   * keys.
   */
  readonly isSingleNode: () => boolean;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
  readonly warn: (message: string, error: unknown) => void;
}

export class KeyExpiry {
  readonly #options: KeyExpiryOptions;
  #round: Promise<void> | undefined;
  /** Expiries before this time are already processed. Scans start here to skip their tombstones. */
  #expiredBeforeMs = 0;

  constructor(options: KeyExpiryOptions) {
    this.#options = options;
  }

  /** Starts a round or joins the running one. Resolves when it ends, even if some keys were not deleted. */
  run(): Promise<void> {
    this.#round ??= this.#expire()
      .catch((error: unknown) => this.#options.warn('keys could not be expired; trying again', error))
      .finally(() => {
        this.#round = undefined;
      });
    return this.#round;
  }

  /** Like `run`, but covers every key that has expired by the time of this call. */
  async expireAllDue(): Promise<void> {
    // A running round may have started before some of those keys expired.
    await this.#round;
    await this.run();
  }

  async #expire(): Promise<void> {
    // The CORRUPT alarm would reject every expire command.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    const nowMs = this.#options.storeClock.nowMs();
    for (let more = true; more; ) more = await this.#expireBatch(nowMs);
  }

  /** Returns the readable keys. Corrupt keys stay in the store and may be retried after a restart. */
  async #readableKeys(keys: readonly Uint8Array[]): Promise<Uint8Array[]> {
    const { engine, warn } = this.#options;
    const readable: Uint8Array[] = [];
    for (const key of keys) {
      try {
        await engine.checkReadable({ keys: [key], ranges: [] });
        readable.push(key);
      } catch (error) {
        if (!isCorruptionError(error)) throw error;
        warn('a key whose time has come is damaged, and stays', error);
      }
    }
    return readable;
  }

  /** Deletes one batch of keys that have expired by `nowMs`. Returns true if there may be more. */
  async #expireBatch(nowMs: number): Promise<boolean> {
    const { engine, stateMachine, propose, isSingleNode } = this.#options;
    // Future writes expire after the store's current time, so no new expiry can precede this.
    const watermarkMs = Math.min(nowMs, stateMachine.timeMs);
    const page = await engine.scan({
      start: dueKeysRange(this.#expiredBeforeMs).end ?? dueKeysRange(0).start,
      end: dueKeysRange(nowMs).end,
      revision: stateMachine.revision,
      reverse: false,
      limit: MAX_EXPIRED_PER_COMMAND,
      maxBytes: SCAN_BYTES,
      keysOnly: true,
    });
    const due = page.records.flatMap((record) => parseExpiryRow(record.key)?.key ?? []);
    const keys = isSingleNode() ? await this.#readableKeys(due) : due;
    if (keys.length > 0) {
      const { type } = await propose(encodeCommand({ type: 'expire', keys }));
      // An alarm was raised meanwhile. The keys are retried after it is cleared.
      if (type === 'failed') return false;
    }
    if (page.more) return keys.length > 0 && stateMachine.timeMs >= nowMs;
    this.#expiredBeforeMs = Math.max(this.#expiredBeforeMs, watermarkMs);
    return false;
  }
}
