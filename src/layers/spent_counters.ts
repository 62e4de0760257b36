/**
 * The limiter's counters that a store has lately seen used up. A counter only grows within its window, so a
 * further refusal needs no call.
 *
 * Invariant: a delete through the same store is heeded at once, and anybody else's within `MAX_TRUST_MS`.
 */

import type { StoreCore } from '../client/store_core.ts';
import { nameOf } from '../foundation/encoding/byte_views.ts';
import { ChurnMap } from '../foundation/maps/churn_map.ts';
import type { Clock } from '../foundation/ports.ts';
import type { Command, Operation } from '../kv/model/command.ts';

interface Spent {
  readonly used: number;
  readonly resetAtMs: number;
  /** On the monotonic clock. */
  readonly trustedUntilMs: number;
}

const MAX_TRUST_MS = 1_000;
/** Bounds how far a slow clock in this process can prolong a window. */
const MAX_TRUST_OF_WINDOW = 0.1;
const MAX_COUNTERS = 10_000;
const byStore = new WeakMap<StoreCore, SpentCounters>();

export function spentCountersOf(core: StoreCore): SpentCounters {
  if (!byStore.has(core)) byStore.set(core, new SpentCounters(core));
  return byStore.get(core)!;
}

class SpentCounters {
  /** Counts the deletes that may concern a counter. An answer that is older than one must not be noted. */
  deletes = 0;
  readonly #clock: Clock;
  readonly #byKey = new ChurnMap<string, Spent>();

  constructor(core: StoreCore) {
    this.#clock = core.ports.clock;
    const earlier = core.onWrite;
    core.onWrite = (command) => {
      earlier?.(command);
      if (this.#byKey.size > 0) this.#heed(command);
    };
  }

  #heed(one: Command | Operation): void {
    if (one.type === 'write') this.#heed(one.operation);
    if (one.type === 'txn') for (const operation of [...one.success, ...one.failure]) this.#heed(operation);
    if (one.type !== 'delete') return;
    if (one.end !== undefined) this.#byKey.clear();
    if (one.end !== undefined || this.#byKey.delete(nameOf(one.key))) this.deletes++;
  }

  find(key: Uint8Array): Spent | undefined {
    const spent = this.#byKey.size > 0 ? this.#byKey.get(nameOf(key)) : undefined;
    if (spent === undefined) return undefined;
    if (this.#clock.monotonicMs() < spent.trustedUntilMs && this.#clock.wallMs() < spent.resetAtMs)
      return spent;
    this.#byKey.delete(nameOf(key));
    return undefined;
  }

  note(key: Uint8Array, used: number, resetAtMs: number, windowMs: number): void {
    if (this.#byKey.size >= MAX_COUNTERS) this.#byKey.clear();
    const trustedUntilMs = this.#clock.monotonicMs() + Math.min(MAX_TRUST_MS, windowMs * MAX_TRUST_OF_WINDOW);
    this.#byKey.set(nameOf(key), { used, resetAtMs, trustedUntilMs });
  }
}
