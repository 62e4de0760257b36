/** A queue whose entries wait side by side, each for something of its own, and leave in order of arrival. */
import type { MaybePromise } from '../../foundation/record.ts';

export class OrderedQueue {
  /** Resolves when the last entry leaves. Undefined while the queue is empty. */
  tail: Promise<unknown> | undefined;

  /** Calls `next` once `wait` has resolved and the earlier entries have left. A failure waits, too. */
  add<T>(wait: Promise<unknown> | undefined, next: () => MaybePromise<T>): Promise<T> {
    const turn = Promise.allSettled([wait, this.tail]);
    this.tail = turn;
    return turn.then(([own]) => {
      if (this.tail === turn) this.tail = undefined;
      if (own.status === 'rejected') throw own.reason;
      return next();
    });
  }
}
