/**
 * `kvorum/queue`: durable job queues with delays, retries and dead letters (docs/guide/queues.md).
 *
 * This file checks arguments and implements the calls that need no loop. A handle holds no timer and no
 * watch unless a claim is waiting or a worker is open.
 */
import { exactCodec, jsonCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf, transactionInternalsOf } from '../client/internals.ts';
import { ANY, KnownOptions, type ValueRule } from '../client/requests/known_options.ts';
import { SIGNAL, wholeFrom } from '../client/requests/option_names.ts';
import type { Transaction } from '../client/types/store_types.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import { Consumer } from './queue_claims.ts';
import {
  type Change,
  type Claim,
  type DeadRecord,
  dueBy,
  type Entry,
  idOf,
  newJob,
  nowMs,
  partsOf,
  put,
  type QueueContext,
  remove,
  timeText,
  type Write,
} from './queue_records.ts';
import type {
  ClaimOptions,
  DeadLetterOptions,
  EnqueueOptions,
  Job,
  Queue,
  QueueOptions,
  WorkOptions,
} from './queue_types.ts';
import { abortWith, WorkLoop } from './queue_worker.ts';

export type {
  ClaimOptions,
  DeadLetter,
  DeadLetterOptions,
  EnqueueOptions,
  Job,
  Queue,
  QueueLength,
  QueueOptions,
  QueueWorker,
  WaitingJob,
  WorkOptions,
} from './queue_types.ts';

/** About 300 years, which keeps every time within the digits of a key. */
const MAX_DURATION_MS = 1e13;
/** A claim reads all slots. */
const MAX_CONCURRENCY = 1_000;
const MAX_LISTED_JOBS = 1_000;

const duration = (min: number, max = MAX_DURATION_MS): ValueRule => ({
  allowed: `milliseconds from ${min} to ${max}`,
  accepts: (value) => typeof value === 'number' && value >= min && value <= max,
});
const countUpTo = (max: number): ValueRule => ({
  allowed: `whole numbers from 1 to ${max}`,
  accepts: (value) => wholeFrom(1).accepts(value) && Number(value) <= max,
});
const VISIBILITY = duration(1);
const QUEUE = new KnownOptions<QueueOptions>('queue', {
  visibilityMs: VISIBILITY,
  maxAttempts: wholeFrom(1),
  backoffMs: duration(0),
  concurrency: countUpTo(MAX_CONCURRENCY),
});
const ENQUEUE = new KnownOptions<EnqueueOptions>('enqueue', { delayMs: duration(0) });
const CLAIM = new KnownOptions<ClaimOptions>('claim', {
  waitMs: duration(0, Number.POSITIVE_INFINITY),
  signal: SIGNAL,
});
const WORK = new KnownOptions<WorkOptions<unknown>>('work', {
  concurrency: countUpTo(MAX_CONCURRENCY),
  onError: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
});
const LIMIT = countUpTo(MAX_LISTED_JOBS);
const PEEK = new KnownOptions('peek', { limit: LIMIT });
const DEAD_LETTERS = new KnownOptions<DeadLetterOptions>('deadLetters', { limit: LIMIT, cursor: ANY });

/**
 * Returns the named queue, whose keys lie below `['queue', name]`. Payloads are stored as JSON.
 * @throws KvError INVALID_ARGUMENT
 */
export function queue<T = unknown>(store: AnyStore, name: string, options: QueueOptions = {}): Queue<T> {
  const { core } = internalsOf(store);
  if (typeof name !== 'string' || name === '')
    throw invalidArgument(`the name of a queue must be a non-empty string; got ${shown(name)}`);
  const checked = <O extends object>(known: KnownOptions, given: O): O =>
    core.checked(known, given, undefined);
  const { visibilityMs = 30_000, maxAttempts = 5, backoffMs = 1_000, concurrency } = checked(QUEUE, options);
  const view = store.withPrefix(['queue', name]).withCodec(exactCodec(jsonCodec<unknown>())).withTextKeys();
  const context: QueueContext = { name, core, view, visibilityMs, maxAttempts, backoffMs, concurrency };
  const consumer = new Consumer(context);
  const jobFrom = (payload: T, given: EnqueueOptions) =>
    newJob(context, payload, checked(ENQUEUE, given).delayMs);

  async function moveDead(id: string, to: () => Write): Promise<boolean> {
    if (typeof id !== 'string') throw invalidArgument(`the id of a job must be a string; got ${shown(id)}`);
    const key = ['dead', id];
    return (await view.txn({ compare: [{ key, exists: true }], then: [remove(key), to()] })).succeeded;
  }

  return {
    async enqueue(payload, given = {}) {
      const { id, writes } = jobFrom(payload, given);
      await view.batch(writes);
      return id;
    },
    in(tx) {
      transactionInternalsOf(tx);
      const joined = tx.join(view);
      return {
        enqueue(payload, given = {}) {
          const { id, writes } = jobFrom(payload, given);
          joined.batch(writes);
          return id;
        },
      };
    },
    async claim(given = {}) {
      const claim = await claimOne(context, consumer, checked(CLAIM, given));
      return claim && jobOf<T>(context, claim);
    },
    work(handler, given = {}) {
      if (typeof handler !== 'function')
        throw invalidArgument(`work takes a function as its first argument; got ${shown(handler)}`);
      return new WorkLoop(context, handler, (claim) => jobOf<T>(context, claim), { ...checked(WORK, given) });
    },
    length: () =>
      view.transaction(async (tx) => {
        const [due, ready, delayed, active, dead] = await Promise.all([
          tx.count(dueBy(nowMs(context))),
          tx.count(['ready']),
          tx.count(['delayed']),
          tx.count(['active']),
          tx.count(['dead']),
        ]);
        return { ready: ready + due, delayed: delayed - due, active, dead };
      }),
    async peek(given = {}) {
      const { limit = 10 } = checked(PEEK, given);
      return view.transaction(async (tx) => {
        const ready = await tx.range({ prefix: ['ready'], limit });
        const due = await tx.range({ ...dueBy(nowMs(context)), limit });
        const placeOf = ({ key }: Entry): string => partsOf(key).slice(1).join();
        const oldest = [...ready.entries, ...due.entries].sort((a, b) => (placeOf(a) < placeOf(b) ? -1 : 1));
        return withPayloads(tx, oldest.slice(0, limit), (value) => ({ attempts: Number(value) }));
      });
    },
    async deadLetters(given = {}) {
      const paging = checked(DEAD_LETTERS, given);
      return view.transaction(async (tx) => {
        const { entries, cursor } = await tx.page({ prefix: ['dead'], ...paging });
        return { entries: await withPayloads(tx, entries, (value) => value as DeadRecord), cursor };
      });
    },
    retryDead: (id) => moveDead(id, () => put(['ready', timeText(nowMs(context)), id], 0)),
    deleteDead: (id) => moveDead(id, () => remove(['value', id])),
  };

  async function withPayloads<Fields>(
    tx: Transaction<unknown, unknown, string>,
    entries: readonly Entry[],
    fieldsOf: (value: unknown) => Fields,
  ): Promise<({ id: string; payload: T } & Fields)[]> {
    const payloads = await tx.getMany(entries.map((entry) => ['value', idOf(entry)]));
    return entries.map((entry, at) => ({
      id: idOf(entry),
      payload: payloads[at] as T,
      ...fieldsOf(entry.value),
    }));
  }
}

const shown = (value: unknown): string =>
  typeof value === 'number' ? String(value) : value === '' ? "''" : `a value of type ${typeof value}`;

/** The signal does not cancel a write, which would leave a job claimed by nobody. */
async function claimOne(
  { core }: QueueContext,
  consumer: Consumer,
  { waitMs = 0, signal }: ClaimOptions,
): Promise<Claim | undefined> {
  const endMs = core.ports.clock.monotonicMs() + waitMs;
  for (;;) {
    const found = signal?.aborted ? undefined : await consumer.survey(1, true);
    if (found === undefined || signal?.aborted)
      throw new KvError('CANCELLED', 'the claim was cancelled', { cause: signal?.reason });
    const leftMs = endMs - core.ports.clock.monotonicMs();
    const survey = leftMs > 0 ? consumer.defer(found) : found;
    if (survey.jobs.length > 0) {
      const [claim] = (await consumer.write([], survey, 1)).claims;
      if (claim !== undefined) return claim;
      continue;
    }
    if (leftMs <= 0) return undefined;
    const stop = new AbortController();
    const releases = [core.closeController.signal, signal].map((one) => one && abortWith(stop, one));
    await consumer.wait(survey, leftMs, stop).finally(() => {
      for (const release of releases) release?.();
    });
  }
}

function jobOf<T>(context: QueueContext, claim: Claim): Job<T> {
  async function write({ operation }: Change): Promise<void> {
    const [result] = (await context.view.txn({ then: [operation] })).results;
    if (result?.type !== 'txn' || !result.succeeded) throw claim.lostError();
  }
  async function end(change: Change): Promise<void> {
    // Set first, so that a worker adds no result of its own while this one is on its way.
    const wasEnded = claim.isEnded;
    claim.isEnded = true;
    await write(change).catch((error: unknown) => {
      claim.isEnded = wasEnded;
      throw error;
    });
  }
  return {
    id: claim.id,
    payload: claim.payload as T,
    attempt: claim.record.attempt,
    fence: claim.fence,
    ack: () => end(claim.ack()),
    fail: (error) => end(claim.fail(error)),
    async extend(ms = context.visibilityMs) {
      if (!VISIBILITY.accepts(ms))
        throw invalidArgument(`the argument of extend is ${shown(ms)}, allowed: ${VISIBILITY.allowed}`);
      const untilMs = nowMs(context) + ms;
      await write(claim.extend(untilMs));
      claim.untilMs = untilMs;
    },
  };
}
