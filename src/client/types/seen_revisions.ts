/**
 * The revisions that a store's reads must not go back behind.
 *
 * Invariants:
 * - A `sequential` read shows at least every revision that the store has seen.
 * - On a channel that reads from a local copy, an `eventual` read shows at least the channel's own writes.
 */
import type { ReadLevel } from '../../wire/messages/messages.ts';

export class SeenRevisions {
  /** The highest revision in any response. */
  highest = 0;
  /** The highest revision that a channel with a local copy has reported through `wrote`. */
  written = 0;

  observe(revision: number): void {
    if (revision > this.highest) this.highest = revision;
  }

  wrote(revision: number): void {
    this.observe(revision);
    if (revision > this.written) this.written = revision;
  }

  /** A linearizable read needs no minimum, because it shows every acknowledged write. */
  minRevision(level: ReadLevel): number {
    return level === 'sequential' ? this.highest : level === 'eventual' ? this.written : 0;
  }
}
