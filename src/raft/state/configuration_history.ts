/**
 * Tracks the latest committed configuration and any uncommitted ones after it, so that the log never has to
 * be searched again.
 *
 * Invariants:
 * - The list is never empty and is sorted by index.
 * - Only the first element may be at or below the commit index, so the list has one to three elements.
 * - The last element is active. A configuration takes effect once appended (Raft paper, section 6), and
 *   truncating its entry reverts to the previous one.
 */
import type { Configuration } from '../types.ts';

interface ConfigurationAt {
  readonly index: number;
  readonly configuration: Configuration;
}

export class ConfigurationHistory {
  /** The active configuration. */
  current: Configuration;
  /** The log index of the active configuration, or the log's base index if it predates the log. */
  currentIndex: number;
  readonly #list: ConfigurationAt[];

  constructor(index: number, configuration: Configuration) {
    this.#list = [{ index, configuration }];
    this.current = configuration;
    this.currentIndex = index;
  }

  /**
   * Records a configuration entry appended at `index`.
   * REQUIRES: `index` is above all recorded indexes.
   */
  push(index: number, configuration: Configuration): void {
    this.#list.push({ index, configuration });
    this.#refresh();
  }

  /**
   * Drops configurations above `lastIndex` after a log truncation. Returns true if the active one changed.
   */
  truncateAfter(lastIndex: number): boolean {
    if (this.currentIndex <= lastIndex) return false;
    while (this.#list.length > 1 && this.#list.at(-1)!.index > lastIndex) this.#list.pop();
    this.#refresh();
    return true;
  }

  /** Drops configurations that were superseded at or below `commitIndex`. */
  commitTo(commitIndex: number): void {
    while (this.#list.length > 1 && this.#list[1]!.index <= commitIndex) this.#list.shift();
  }

  /** Returns the previous configuration while the active one is uncommitted, otherwise undefined. */
  previous(): Configuration | undefined {
    return this.#list.at(-2)?.configuration;
  }

  /** Replaces the history with the configuration of an installed snapshot. */
  reset(index: number, configuration: Configuration): void {
    this.#list.length = 0;
    this.push(index, configuration);
  }

  #refresh(): void {
    const last = this.#list.at(-1)!;
    this.current = last.configuration;
    this.currentIndex = last.index;
  }
}
