/**
 * The one queue of the writes that cannot be proposed at once. They wait side by side, each for something of
 * its own, and leave in their order of arrival. A write keeps its place from its first wait to its last.
 * Before that, it may wait for memory in a line of its own connection (write_memory.ts).
 *
 * Invariant: the writes that wait here and those that are proposed but not applied share one bound.
 */
import type { Proposals } from '../replication/proposals.ts';

export type Awaited = 'level' | 'space' | 'reads' | 'memory';

export interface Line {
  /** Undefined while no write waits. */
  last: Place | undefined;
}

export interface Place {
  waitsFor: Awaited;
  readonly bytes: number;
  readonly line: Line;
  /** Resolves when all earlier writes have left. Undefined if there were none. */
  earlier?: Promise<void>;
  becomeFirst?: () => void;
  previous: Place | undefined;
  next?: Place | undefined;
  hasLeft?: true;
}

export class Admission implements Line {
  /** The number of writes that wait for each thing. */
  readonly counts: Record<Awaited, number> = { level: 0, space: 0, reads: 0, memory: 0 };
  last: Place | undefined;
  waitingBytes = 0;
  readonly #proposals: Pick<Proposals, 'overloadBy'>;

  constructor(proposals: Pick<Proposals, 'overloadBy'>) {
    this.#proposals = proposals;
  }

  /** @throws KvError OVERLOADED */
  enter(bytes: number, waitsFor: Awaited, line: Line = this): Place {
    const what = waitsFor === 'space' ? 'writes are waiting for disk space' : undefined;
    const overload = this.#proposals.overloadBy(bytes, this.waitingBytes, what);
    if (overload !== undefined) throw overload;
    const place: Place = { waitsFor, bytes, line, previous: line.last };
    if (line.last !== undefined) {
      line.last.next = place;
      place.earlier = new Promise((resolve) => {
        place.becomeFirst = resolve;
      });
    }
    line.last = place;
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
    if (next === undefined) place.line.last = previous;
    else next.previous = previous;
    if (previous === undefined) next?.becomeFirst?.();
    else previous.next = next;
  }
}
