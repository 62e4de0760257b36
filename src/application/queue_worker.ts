/**
 * The loop behind `work`. Each step writes the results of finished jobs, extends running ones and claims new
 * ones, all in one transaction.
 *
 * Invariants:
 * - A job is claimed only when a handler can start at once, and every claimed job is run.
 * - A result is written again after an error until its claim has run out. It cannot apply twice.
 * - No error ends the loop: only `close` and the closing of the store do.
 */
import { MAX_TIMER_MS, pause } from '../client/recipes/retry_backoff.ts';
import { KvError } from '../foundation/errors.ts';
import { Consumer, NO_SURVEY } from './queue_claims.ts';
import { type Change, type Claim, errorText, nowMs, type QueueContext } from './queue_records.ts';
import type { Job, QueueWorker, WorkOptions } from './queue_types.ts';

const MAX_CLAIMS = 64;
/** Results shrink with the claims, because an acknowledgement deletes a payload. */
const CHANGES_PER_CLAIM = 4;
const MAX_RETRY_MS = 1_000;

interface Held<T> {
  readonly claim: Claim;
  readonly job: Job<T>;
  /** Set when the handler has ended. */
  result: Change | undefined;
  isLost: boolean;
  /** A write of the result has failed, but may have been applied. */
  isInDoubt: boolean;
}

export class WorkLoop<T> implements QueueWorker {
  readonly #queue: QueueContext;
  readonly #consumer: Consumer;
  readonly #handler: (job: Job<T>) => unknown;
  readonly #jobOf: (claim: Claim) => Job<T>;
  readonly #options: WorkOptions<T>;
  readonly #held = new Set<Held<T>>();
  readonly #handlers = new Set<Promise<void>>();
  readonly #ended: Promise<void>;
  #isClosing = false;
  /** Ends the current wait. */
  #waiting: AbortController | undefined;
  /** Whether a handler has ended or `close` was called since the step began. */
  #hasNews = false;
  #maxClaims = MAX_CLAIMS;
  #hasFailed = false;

  constructor(
    queue: QueueContext,
    handler: (job: Job<T>) => unknown,
    jobOf: (claim: Claim) => Job<T>,
    options: WorkOptions<T>,
  ) {
    this.#queue = queue;
    this.#consumer = new Consumer(queue);
    this.#handler = handler;
    this.#jobOf = jobOf;
    this.#options = options;
    this.#ended = this.#run();
  }

  close(): Promise<void> {
    this.#isClosing = true;
    this.#wake();
    return this.#ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #wake(): void {
    this.#hasNews = true;
    this.#waiting?.abort();
    this.#waiting = undefined;
  }

  async #run(): Promise<void> {
    const { ports, closeController } = this.#queue.core;
    const retryMs = Math.min(MAX_RETRY_MS, this.#queue.visibilityMs / 6);
    let turnAtMs = 0;
    while (!closeController.signal.aborted && !(this.#isClosing && this.#held.size === 0)) {
      try {
        await this.#step();
        this.#hasFailed = false;
      } catch (error) {
        if (closeController.signal.aborted) break;
        this.#hasFailed = true;
        if (error instanceof KvError && error.code === 'REQUEST_TOO_LARGE' && this.#maxClaims > 1) {
          // The payloads of a batch did not fit into one response.
          this.#maxClaims /= 2;
          continue;
        }
        this.#report(error, undefined);
        for (const held of this.#held)
          if (held.result && (this.#isClosing || held.claim.untilMs < nowMs(this.#queue)))
            this.#held.delete(held);
        await this.#sleep((stop) => pause(ports, retryMs * (0.5 + ports.random.next() / 2), stop.signal));
      }
      // An embedded store may answer without I/O, so a long queue would starve the event loop.
      if (ports.clock.monotonicMs() < turnAtMs) continue;
      await new Promise<void>((resolve) => ports.timers.afterIo(resolve));
      turnAtMs = ports.clock.monotonicMs() + 2;
    }
    await Promise.all(this.#handlers);
  }

  async #step(): Promise<void> {
    const queue = this.#queue;
    this.#hasNews = false;
    const hasChanges = this.#due().length > 0;
    // After an error, results go alone, because a claim may be what the store refuses.
    const free = (this.#options.concurrency ?? 1) - this.#handlers.size;
    const wanted = this.#isClosing || (this.#hasFailed && hasChanges) ? 0 : Math.min(free, this.#maxClaims);
    const found = wanted > 0 ? await this.#consumer.survey(wanted, !hasChanges) : NO_SURVEY;
    const survey = hasChanges ? found : this.#consumer.defer(found);
    const due = this.#due();
    if (due.length === 0 && survey.jobs.length === 0) {
      if (hasChanges || this.#hasNews) return;
      let renewAtMs = Number.POSITIVE_INFINITY;
      for (const held of this.#held) renewAtMs = Math.min(renewAtMs, this.#renewAtMs(held));
      const maxMs = Math.min(renewAtMs - nowMs(queue), MAX_TIMER_MS);
      return this.#sleep((stop) =>
        wanted > 0 ? this.#consumer.wait(survey, maxMs, stop) : pause(queue.core.ports, maxMs, stop.signal),
      );
    }
    const untilMs = nowMs(queue) + queue.visibilityMs;
    const changes = due.map((held) => held.result ?? held.claim.extend(untilMs));
    const writing = this.#consumer.write(changes, survey, this.#isClosing ? 0 : wanted);
    const { applied, claims } = await writing.catch((error: unknown) => {
      if (error instanceof KvError && error.maybeApplied)
        for (const [at, held] of due.entries()) held.isInDoubt ||= changes[at] === held.result;
      throw error;
    });
    for (const [at, held] of due.entries()) {
      if (changes[at] === held.result) this.#held.delete(held);
      else if (applied[at]) held.claim.untilMs = untilMs;
      if (applied[at]) continue;
      held.isLost = true;
      if (held.result !== undefined) this.#held.delete(held);
      if (!held.isInDoubt && !held.claim.isEnded) this.#report(held.claim.lostError(), held.job);
    }
    for (const claim of claims) this.#start(claim);
  }

  async #sleep(wait: (stop: AbortController) => Promise<void>): Promise<void> {
    const { signal } = this.#queue.core.closeController;
    const stop = new AbortController();
    this.#waiting = stop;
    const release = abortWith(stop, signal);
    await wait(stop).finally(release);
    this.#waiting = undefined;
  }

  /** A claim is extended when a third of it has passed, which leaves time for retries. */
  #renewAtMs({ claim, isLost }: Held<T>): number {
    return isLost ? Number.POSITIVE_INFINITY : claim.untilMs - (this.#queue.visibilityMs * 2) / 3;
  }

  /** The claims with something to write. A job that timed out may be held twice, and is listed once. */
  #due(): Held<T>[] {
    const now = nowMs(this.#queue);
    const byId = new Map<string, Held<T>>();
    for (const held of this.#held) {
      if (held.result !== undefined || this.#renewAtMs(held) <= now) byId.set(held.claim.id, held);
      if (byId.size === CHANGES_PER_CLAIM * this.#maxClaims) break;
    }
    return [...byId.values()];
  }

  #start(claim: Claim): void {
    const held: Held<T> = {
      claim,
      job: this.#jobOf(claim),
      result: undefined,
      isLost: false,
      isInDoubt: false,
    };
    this.#held.add(held);
    const end = (result: Change): void => {
      this.#handlers.delete(running);
      if (held.isLost || claim.isEnded) this.#held.delete(held);
      else held.result = result;
      this.#wake();
    };
    const running: Promise<void> = (async () => this.#handler(held.job))().then(
      () => end(claim.ack()),
      (error: unknown) => {
        end(claim.fail(error));
        this.#report(error, held.job);
      },
    );
    this.#handlers.add(running);
  }

  #report(error: unknown, job: Job<T> | undefined): void {
    const warn = (cause: unknown): void =>
      process.emitWarning(`a worker of the queue ${JSON.stringify(this.#queue.name)}: ${errorText(cause)}`, {
        type: 'KvorumWarning',
        code: 'KVORUM_QUEUE_ERROR',
      });
    const { onError = warn } = this.#options;
    (async () => onError(error, job))().catch(warn);
  }
}

/** The waits that each signal ends. One listener serves them all, since Node warns of more than ten. */
const followers = new WeakMap<AbortSignal, Set<AbortController>>();

/** Aborts `controller` when the signal aborts, until the returned function is called. */
export function abortWith(controller: AbortController, signal: AbortSignal): () => void {
  if (signal.aborted) controller.abort();
  const controllers = followers.get(signal) ?? new Set();
  if (!followers.has(signal)) {
    followers.set(signal, controllers);
    signal.addEventListener('abort', () => {
      for (const one of controllers) one.abort();
    });
  }
  controllers.add(controller);
  return () => controllers.delete(controller);
}
