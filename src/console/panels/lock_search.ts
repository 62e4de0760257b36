/**
 * Collects the pages of `GET /v1/locks` into locks.
 *
 * Invariant: memory is bounded, and a lock that is kept has its true holder and count once all pages are in.
 */
import { type Key, type KeyName, keyOf } from '../bytes.ts';

export const MAX_LOCKS = 500;
export const MAX_PLACES = 100;

export interface Contender extends KeyName {
  readonly lease: string;
  readonly createRevision: number;
  readonly modRevision: number;
}

export interface Lock {
  readonly name: Key;
  /** The holder, and then the first waiters. */
  readonly places: Contender[];
  count: number;
}

export class LockSearch {
  readonly locks = new Map<Key, Lock>();
  hasMore = false;
  readonly #only: Key | undefined;

  constructor(only?: Key) {
    this.#only = only;
  }

  add(entries: readonly Contender[]): void {
    for (const entry of entries) {
      const key = keyOf(entry);
      const name = key.slice(0, key.lastIndexOf('/'));
      if (name !== (this.#only ?? name)) continue;
      const lock = this.locks.get(name) ?? { name, places: [], count: 0 };
      if (lock.count === 0 && this.locks.size === MAX_LOCKS) {
        this.hasMore = true;
        continue;
      }
      this.locks.set(name, lock);
      lock.count++;
      lock.places.push(entry);
      lock.places.sort((a, b) => a.createRevision - b.createRevision).splice(MAX_PLACES);
    }
  }
}
