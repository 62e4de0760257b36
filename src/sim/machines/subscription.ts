/**
 * A subscription at the simulated broker: a subject, which may contain wildcards, and an optional queue
 * group.
 */
import type { BusMessage } from '../../foundation/nats/bus.ts';

export class Subscription {
  readonly receive: (message: BusMessage) => void;
  readonly queue: string | undefined;
  readonly #tokens: readonly string[];

  constructor(subject: string, receive: (message: BusMessage) => void, queue: string | undefined) {
    this.#tokens = subject.split('.');
    this.receive = receive;
    this.queue = queue;
  }

  /** `*` matches one token. A trailing `>` matches one or more. */
  matches(subject: readonly string[]): boolean {
    const own = this.#tokens;
    if (own.at(-1) === '>' ? subject.length < own.length : subject.length !== own.length) return false;
    return own.every((token, i) => token === '*' || token === '>' || token === subject[i]);
  }
}
