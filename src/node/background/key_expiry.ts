/**
 * Deletes keys whose time has come, while this node leads.
 *
 * Invariants: one round at a time; what apply spares (a key that was written anew, an entry of a clock that went back) is looked at again in the next round.
 */
import { isDamage } from '../../errors.ts';
import { dueKeysRange, parseExpiryRow } from '../../kv/expiry.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { checkReadable } from '../replication/preflight_reads.ts';
import type { StoreClock } from '../replication/store_clock.ts';

const MAX_EXPIRED_PER_COMMAND = 1_000;
const SCAN_BYTES = 1024 * 1024;

export interface KeyExpiryOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly storeClock: StoreClock;
  /** Nobody could repair this node: what it cannot read it must not write to the log. */
  readonly alone: () => boolean;
  readonly propose: (command: Uint8Array) => Promise<CommandResult>;
  readonly warn: (message: string, error: unknown) => void;
}

export class KeyExpiry {
  readonly #options: KeyExpiryOptions;
  #round: Promise<void> | undefined;
  /** Nothing due lies before this time: spares the next look the tombstones of keys that have expired. */
  #expiredBeforeMs = 0;

  constructor(options: KeyExpiryOptions) {
    this.#options = options;
  }

  /** One round, or the one under way. Resolves at its end, also where keys had to stay. */
  run(): Promise<void> {
    this.#round ??= this.#expire()
      .catch((error: unknown) => this.#options.warn('keys could not be expired; trying again', error))
      .finally(() => {
        this.#round = undefined;
      });
    return this.#round;
  }

  /** As `run`, for all that is due at this moment. */
  async settle(): Promise<void> {
    // It may have begun too early.
    await this.#round;
    await this.run();
  }

  async #expire(): Promise<void> {
    // Everything would be refused.
    if (this.#options.stateMachine.alarms.has('corrupt')) return;
    const nowMs = this.#options.storeClock.nowMs();
    for (let more = true; more; ) more = await this.#expireSome(nowMs);
  }

  /** Those of the keys that can be read. The others stay: they may be looked at again after the next start. */
  async #readable(keys: readonly Uint8Array[]): Promise<Uint8Array[]> {
    const { engine, stateMachine, warn } = this.#options;
    const readable: Uint8Array[] = [];
    for (const key of keys) {
      try {
        await checkReadable(engine, { keys: [key], ranges: [] }, stateMachine.revision);
        readable.push(key);
      } catch (error) {
        if (!isDamage(error)) throw error;
        warn('a key whose time has come is damaged, and stays', error);
      }
    }
    return readable;
  }

  /** Deletes some of what is due at `nowMs`; true when there may be more. */
  async #expireSome(nowMs: number): Promise<boolean> {
    const { engine, stateMachine, propose, alone } = this.#options;
    // A key written from now on expires after the store's time: never before this.
    const settledMs = Math.min(nowMs, stateMachine.timeMs);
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
    const keys = alone() ? await this.#readable(due) : due;
    if (keys.length > 0) {
      const { type } = await propose(encodeCommand({ type: 'expire', keys }));
      // An alarm was raised meanwhile: they are still there when it is cleared.
      if (type === 'failed') return false;
    }
    if (page.more) return keys.length > 0 && stateMachine.timeMs >= nowMs;
    this.#expiredBeforeMs = Math.max(this.#expiredBeforeMs, settledMs);
    return false;
  }
}
