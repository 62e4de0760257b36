/**
 * Finds the queues that lie below the prefix of a view. Nothing registers them, because a view's user may
 * write nothing outside it. So a search goes round all keys, a bounded part at a time, and skips each queue
 * that it meets.
 */

import type { Store } from '../../client/types/store_types.ts';
import { keyAfter, laterKey } from '../../foundation/record.ts';
import { storedKey, userKey } from '../../kv/model/keyspace.ts';
import { QueueKeys, type Range } from '../../layer_rules/queue/job_keys.ts';
import {
  nameOfQueue,
  prefixOfQueue,
  type QueueName,
  queueOfKey,
} from '../../layers/queue/reports/queue_names.ts';

const KEYS_PER_SEARCH = 50_000;
/** The page after a queue is small, because the next queue may follow. */
const FIRST_PAGE_KEYS = 16;
const MAX_PAGE_KEYS = 4_096;
const MAX_QUEUES = 100_000;

interface Layer {
  ofKey(stored: Uint8Array): QueueName | undefined;
  rangeOf(name: QueueName): Range;
}

export class ViewQueues {
  /** By the starts of their ranges, as Latin-1 text. */
  readonly #known = new Map<string, QueueName>();
  readonly #layer: Layer;
  #from: Uint8Array | undefined;

  /** @param layer Another one makes this a search for logs. */
  constructor(layer: Layer = { ofKey: queueOfKey, rangeOf }) {
    this.#layer = layer;
  }

  /**
   * Continues the search, and returns the queues in views that have keys.
   * @param called The stored prefixes of the queues that workers have called, which need no search.
   */
  async find(store: Store, called: Iterable<string>): Promise<QueueName[]> {
    for (const prefix of called) this.#note(nameOfQueue(Buffer.from(prefix, 'latin1')));
    await this.#search(store);
    for (const [prefix, queue] of this.#known) {
      const { start, end } = this.#layer.rangeOf(queue);
      const keys = store.scan({ gte: userKey(start), lt: userKey(end), limit: 1, keysOnly: true });
      if ((await Array.fromAsync(keys)).length === 0) this.#known.delete(prefix);
    }
    return [...this.#known].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, queue]) => queue);
  }

  #note(queue: QueueName | undefined): void {
    if (queue?.view === undefined || this.#known.size >= MAX_QUEUES) return;
    this.#known.set(Buffer.from(this.#layer.rangeOf(queue).start).toString('latin1'), queue);
  }

  async #search(store: Store): Promise<void> {
    for (let [left, limit] = [KEYS_PER_SEARCH, FIRST_PAGE_KEYS]; left > 0;) {
      const page = await Array.fromAsync(store.scan({ gte: this.#from, limit, keysOnly: true }));
      left -= page.length;
      let last: QueueName | undefined;
      for (const { key } of page) {
        last = this.#layer.ofKey(storedKey(key));
        this.#note(last);
      }
      if (page.length < limit) {
        this.#from = undefined;
        return;
      }
      const after = keyAfter(page.at(-1)!.key);
      this.#from = last === undefined ? after : laterKey(after, userKey(this.#layer.rangeOf(last).end));
      limit = last === undefined ? Math.min(MAX_PAGE_KEYS, 4 * limit) : FIRST_PAGE_KEYS;
    }
  }
}

export const rangeOf = ({ name, view }: QueueName): Range => new QueueKeys(prefixOfQueue(name, view)).all;
