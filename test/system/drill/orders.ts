/**
 * The drill's workload: clients that place orders continuously and record the acknowledged ones.
 *
 * Invariants:
 * - Every key is written once.
 * - An acknowledged order must be readable later, with its value.
 * - Every failed call is recorded with its error.
 */
import type { Store } from '../../../src/client/types/store_types.ts';

export const ORDERS_PREFIX = 'app/orders/';

export class Orders {
  readonly failures: string[] = [];
  readonly #acknowledged = new Map<string, string>();
  #placed = 0;
  #longestMs = 0;
  #stopping = false;
  #running: Promise<void>[] = [];

  get count(): number {
    return this.#acknowledged.size;
  }

  /** The highest latency of a single order. */
  get longestWaitMs(): number {
    return this.#longestMs;
  }

  /** Starts placing orders. Call `stop` before switching to another store. */
  start(store: Store, callers: number): void {
    this.#stopping = false;
    this.#running = Array.from({ length: callers }, () => this.#place(store));
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#running);
  }

  /** Returns the keys of acknowledged orders that are lost or changed. */
  async missing(store: Store): Promise<string[]> {
    const found = new Map<string, string>();
    for await (const { key, value } of store.scan({ prefix: ORDERS_PREFIX }))
      found.set(textOf(key), textOf(value));
    return [...this.#acknowledged].filter(([key, value]) => found.get(key) !== value).map(([key]) => key);
  }

  async #place(store: Store): Promise<void> {
    while (!this.#stopping) {
      const number = ++this.#placed;
      const key = `${ORDERS_PREFIX}${String(number).padStart(8, '0')}`;
      const value = `order ${number}`;
      const startedMs = performance.now();
      try {
        await store.put(key, value);
        this.#acknowledged.set(key, value);
      } catch (error) {
        this.failures.push(`${key}: ${error}`);
      }
      this.#longestMs = Math.max(this.#longestMs, performance.now() - startedMs);
    }
  }
}

const textOf = (bytes: Uint8Array | string): string =>
  typeof bytes === 'string' ? bytes : Buffer.from(bytes).toString();
