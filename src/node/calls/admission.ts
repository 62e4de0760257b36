/**
 * The one queue of the writes that cannot be proposed at once. They wait side by side, each for something of
 * its own, and leave in their order of arrival. A write keeps its place from its first wait to its last.
 *
 * Invariant: the writes that wait here and those that are proposed but not applied share one bound.
 */
import { KvError } from '../../foundation/errors.ts';

export type Awaited = 'level' | 'space' | 'reads';

export interface Place {
  waitsFor: Awaited;
  readonly bytes: number;
  /** Resolves when all earlier writes have left. Undefined if there were none. */
  earlier?: Promise<void>;
  becomeFirst?: () => void;
  previous: Place | undefined;
  next?: Place | undefined;
  hasLeft?: true;
}

export class Admission {
  /** The number of writes that wait for each thing. */
  readonly counts: Record<Awaited, number> = { level: 0, space: 0, reads: 0 };
  /** Undefined while no write waits. */
  last: Place | undefined;
  waitingBytes = 0;
  readonly #maxBytes: number;
  readonly #proposals: { readonly pendingBytes: number };

  constructor(maxBytes: number, proposals: { readonly pendingBytes: number }) {
    this.#maxBytes = maxBytes;
    this.#proposals = proposals;
  }

  /** @throws KvError OVERLOADED */
  enter(bytes: number, waitsFor: Awaited): Place {
    const pendingBytes = this.waitingBytes + this.#proposals.pendingBytes;
    if (pendingBytes > 0 && pendingBytes + bytes > this.#maxBytes)
      throw new KvError(
        'OVERLOADED',
        `too many ${waitsFor === 'space' ? 'writes are waiting for disk space' : 'pending writes'} (${pendingBytes} bytes, node.maxPendingBytes is ${this.#maxBytes}); try again`,
      );
    const place: Place = { waitsFor, bytes, previous: this.last };
    if (this.last !== undefined) {
      this.last.next = place;
      place.earlier = new Promise((resolve) => {
        place.becomeFirst = resolve;
      });
    }
    this.last = place;
    this.counts[waitsFor]++;
    this.waitingBytes += bytes;
    return place;
  }

  waitFor(place: Place, what: Awaited): void {
    this.counts[place.waitsFor]--;
    this.counts[what]++;
    place.waitsFor = what;
  }

  /** Idempotent. */
  leave(place: Place): void {
    const { previous, next, hasLeft } = place;
    if (hasLeft) return;
    Object.assign(place, { hasLeft: true, previous: undefined, next: undefined });
    this.counts[place.waitsFor]--;
    this.waitingBytes -= place.bytes;
    if (next === undefined) this.last = previous;
    else next.previous = previous;
    if (previous === undefined) next?.becomeFirst?.();
    else previous.next = next;
  }
}
