/**
 * The load of a drill: clients that place orders without a break, and remember each that was acknowledged.
 *
 * Invariants: every key is written once; what was acknowledged must be found later, with its value; a call that fails is kept with its error.
 */
import type { Store } from '../../src/client/types/store_types.ts';

export const ORDERS = 'app/orders/';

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

  /** The longest that one caller waited for one order. */
  get longestWaitMs(): number {
    return this.#longestMs;
  }

  /** Begins to place orders; `stop` before another store takes over. */
  start(store: Store, callers: number): void {
    this.#stopping = false;
    this.#running = Array.from({ length: callers }, () => this.#place(store));
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#running);
  }

  /** Names of orders that are lost or changed. */
  async missing(store: Store): Promise<string[]> {
    const found = new Map<string, string>();
    for await (const { key, value } of store.scan({ prefix: ORDERS })) found.set(textOf(key), textOf(value));
    return [...this.#acknowledged].filter(([key, value]) => found.get(key) !== value).map(([key]) => key);
  }

  async #place(store: Store): Promise<void> {
    while (!this.#stopping) {
      const number = ++this.#placed;
      const key = `${ORDERS}${String(number).padStart(8, '0')}`;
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
