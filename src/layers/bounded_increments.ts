/**
 * Sends the limiter's increments with bounds, once the store is known to have feature level 7.
 *
 * Invariant: no call waits to find that out, so the calls keep their order.
 */
import type { StoreCore } from '../client/store_core.ts';
import type { CallOptions } from '../client/types/store_types.ts';
import { hasCode } from '../foundation/errors.ts';
import type { IncrementOp, IncrementResult } from '../kv/model/command.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import { isSupported } from './level_question.ts';

/** A program with fewer calls gains less than the question costs. */
export const CALLS_BEFORE_ASKING = 10;
export const CALLS_BETWEEN_QUESTIONS = 1_000;
const byStore = new WeakMap<StoreCore, BoundedIncrements>();

export class BoundedIncrements {
  readonly #core: StoreCore;
  #isSupported = false;
  #calls = 0;

  static of(core: StoreCore): BoundedIncrements {
    return byStore.getOrInsertComputed(core, () => new BoundedIncrements(core));
  }

  private constructor(core: StoreCore) {
    this.#core = core;
  }

  /** Returns undefined, or resolves to it, if nothing was written and the caller must send a transaction. */
  send(operation: IncrementOp, options: CallOptions): Promise<IncrementResult | undefined> | undefined {
    if (this.#isSupported) return this.#write(operation, options);
    if (this.#calls++ % CALLS_BETWEEN_QUESTIONS !== CALLS_BEFORE_ASKING) return undefined;
    // The caller's transaction meets the same failure, and reports it.
    this.#ask(operation).catch(() => undefined);
    return undefined;
  }

  async #ask(operation: IncrementOp): Promise<void> {
    if (await isSupported(this.#core, operation)) this.#isSupported = true;
  }

  async #write(operation: IncrementOp, options: CallOptions): Promise<IncrementResult | undefined> {
    const core = this.#core;
    try {
      return core.accept(
        'increment',
        await core.write({ type: 'write', id: NO_WRITE_ID, operation }, options),
      );
    } catch (error) {
      // The key holds no number. The transaction replaces such a value, or reports it.
      if (hasCode(error, 'INVALID_ARGUMENT')) return undefined;
      throw error;
    }
  }
}
