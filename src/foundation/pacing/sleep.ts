/** Waits on injected timers. Apart from ports.ts, because pure modules import that and have no promises. */
import { KvError } from '../errors.ts';
import type { Ports, Timers } from '../ports.ts';

/** Resolves after the delay, or as soon as the signal aborts. Never rejects. */
export function sleep(
  { timers }: Pick<Ports, 'timers'>,
  delayMs: number,
  signal?: AbortSignal,
): Promise<void> {
  if (signal === undefined) return new Promise((resolve) => void timers.after(delayMs, resolve));
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = (): void => {
      timer.cancel();
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = timers.after(delayMs, end);
    signal.addEventListener('abort', end);
  });
}

/**
 * Waits for `work`, which goes on after the limit.
 * @throws KvError TIMEOUT, saying "PROBLEM within N ms"
 */
export function within<T>(
  { timers }: Pick<Ports, 'timers'>,
  limitMs: number,
  problem: string,
  work: T,
): Promise<Awaited<T>> {
  return new Promise((resolve, reject) => {
    const timer = timers.after(limitMs, () =>
      reject(new KvError('TIMEOUT', `${problem} within ${limitMs} ms`)),
    );
    Promise.resolve(work)
      .finally(() => timer.cancel())
      .then(resolve, reject);
  });
}

/** The sleep between the rounds of one loop, which others can end early any number of times. */
export class InterruptibleSleep {
  readonly #timers: Timers;
  #end: (() => void) | undefined;
  #isClosed = false;

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /** REQUIRES: the previous sleep has ended. */
  start(delayMs: number): Promise<void> {
    if (this.#isClosed) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = this.#timers.after(delayMs, resolve);
      this.#end = () => {
        timer.cancel();
        resolve();
      };
    });
  }

  /** Ends the current sleep, if there is one. */
  interrupt(): void {
    this.#end?.();
    this.#end = undefined;
  }

  /** Ends the current sleep, and every later one at once. */
  close(): void {
    this.#isClosed = true;
    this.interrupt();
  }
}
