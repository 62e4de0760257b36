/**
 * The part `tenants`: a queue with groups, rates and results, and a log. It is the load for group_check.ts,
 * rate_check.ts, result_check.ts and log_check.ts. Two processes at a time run a worker and the log's
 * consumer, and crash or close at random.
 *
 * The checks compare with the commits that the nodes apply (commit_history.ts), and the log never expires.
 * The queues' last checks are left out if a node's lowered limits refuse their calls.
 *
 * Invariants:
 * - Nothing else writes a key under `PREFIX`.
 * - The queue's rules are stored before its first job, and never change.
 * - A process waits only on its own timers, so after a crash it does nothing further.
 */

import { jsonCodec } from '../../../../src/client/codecs.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { sleep } from '../../../../src/foundation/pacing/sleep.ts';
import {
  type Log,
  type LogConsumer,
  type LogEntry,
  type LogHandler,
  log,
} from '../../../../src/layers/log.ts';
import { type Job, type JobToEnqueue, type Queue, queue, type Rate } from '../../../../src/layers/queue.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import { APPLICATION_PREFIX, type Outcome, type Violation } from '../events/observations.ts';
import { JobReplay, type JobRequest, QUEUE } from '../guarantees/group_check.ts';
import { HANDLED, LOG, type LogRecord, LogReplay, TOTAL } from '../guarantees/log_check.ts';
import { checkRates } from '../guarantees/rate_check.ts';
import { checkResults, type EndSeen, resultOf } from '../guarantees/result_check.ts';
import { LIMIT_CODES } from './applications.ts';
import { pendingChange, recordOutcome } from './changes.ts';
import { CommitHistory } from './commit_history.ts';
import { withFixedStacks } from './fixed_stacks.ts';

const PREFIX = `${APPLICATION_PREFIX}tenants/`;
/** Half of the jobs belong to the first group, so that it has a line. */
const GROUPS = ['a', 'a', 'a', 'a', 'b', 'b', 'c'];
const CONSUMER = 'sum';
const VISIBILITY_MS = 400;
/** Longer than any jump of a clock. */
const KEEP_DONE_MS = 365 * 24 * 3_600_000;
const MIN_HORIZON_MS = 3_000;
/** About how many calls each client makes in a run, and how many claims its jobs need. */
const CALLS = 25;
const CLAIMS = 120;
const MAX_WINDOW_MS = 1_500;
const DRAIN_TIMEOUT_MS = 120_000;
const RETRY_MS = 100;
/** No fault explains these errors. The cluster is new, so it must raise the feature level itself. */
const WRONG_CODES: readonly string[] = ['INVALID_ARGUMENT', 'UNSUPPORTED'];

interface Rules {
  readonly visibilityMs: number;
  readonly groupConcurrency: number;
  readonly keepDoneMs: number;
  readonly rate?: Rate;
  readonly groupRate?: Rate;
}

interface Client {
  readonly real: SimClient;
  readonly view: Store<unknown, unknown, readonly unknown[]>;
  readonly random: SeededRandom;
  readonly jobs: Queue<number>;
  readonly events: Log<number>;
}

class HandlerFailure extends Error {}

function asLostResult(error: unknown): EndSeen['answer'] {
  if (error instanceof KvError && error.code === 'NOT_FOUND')
    return { state: 'done', resultError: error.message };
  throw error;
}

/** Draws rates near the load's own, so that they hold jobs back and the queue still drains. */
function drawRules(random: SeededRandom, horizonMs: number): Rules {
  const rateFor = (claims: number, limit: number): Rate => ({
    limit,
    windowMs: Math.min(MAX_WINDOW_MS, Math.ceil((random.between(0.5, 1.2) * limit * horizonMs) / claims)),
  });
  return {
    visibilityMs: VISIBILITY_MS,
    groupConcurrency: random.pick([1, 1, 2, 3]),
    keepDoneMs: KEEP_DONE_MS,
    ...(random.chance(0.6) && { rate: rateFor(CLAIMS, random.pick([2, 5, 12])) }),
    ...(random.chance(0.6) && { groupRate: rateFor(CLAIMS / 2, random.pick([1, 2, 6])) }),
  };
}

export class Tenants {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: ClientOptions | undefined;
  readonly #horizonMs: number;
  readonly #rules: Rules;
  readonly #clients = new Set<SimClient>();
  readonly #requests: JobRequest[] = [];
  /** The jobs whose enqueue has succeeded. */
  readonly #enqueued: { readonly id: string; readonly request: JobRequest }[] = [];
  readonly #ends: EndSeen[] = [];
  readonly #logRecord: LogRecord = { appends: [], pages: [], followed: [] };
  readonly #jobReplay: JobReplay;
  readonly #logReplay = new LogReplay(this.#logRecord);
  #history!: CommitHistory;
  #lastRead: LogEntry<number> | undefined;
  #crashes = 0;
  #isLoading = true;
  /** A node has restarted with limits that refuse a call, so jobs and entries may be left over. */
  #isBlocked = false;
  /** The history has every commit that a client has seen. */
  #isComplete = false;
  #unexpected: unknown;

  /** @param horizonMs For how long faults occur. */
  constructor(world: World, random: SeededRandom, login: ClientOptions | undefined, horizonMs: number) {
    this.#world = world;
    this.#random = random;
    this.#login = login;
    this.#horizonMs = Math.max(MIN_HORIZON_MS, horizonMs);
    this.#rules = drawRules(random.fork('rules'), this.#horizonMs);
    this.#jobReplay = new JobReplay(this.#requests, this.#rules);
  }

  /** Resolves when the last job and entry were sent. Workers, consumers and the follower continue. */
  async run(): Promise<void> {
    const world = this.#world;
    this.#history = new CommitHistory(world, PREFIX);
    // The first use raises the feature level. It comes late in some runs, so that it meets faults.
    const startMs = this.#random.pick([0, 0.1, 0.3]) * this.#horizonMs;
    await world.sleep(startMs);
    const loop = async (name: string, call: (client: Client) => Promise<void>): Promise<void> => {
      const client = this.#client(name);
      while (this.#isLoading) {
        await call(client).catch(this.#onError);
        await world.sleep((2 * this.#horizonMs * client.random.next()) / CALLS);
      }
    };
    let hasRules = false;
    const loops = [
      loop('tenant-producer', async (client) => {
        if (!hasRules) await client.jobs.setRules(this.#rules);
        hasRules = true;
        await this.#enqueue(client);
      }),
      loop('tenant-operator', (client) => this.#operate(client)),
      loop('tenant-appender', (client) => this.#append(client)),
      loop('tenant-reader', (client) => this.#read(client)),
    ];
    this.#follow(this.#client('tenant-follower')).catch(this.#onError);
    for (const slot of ['a', 'b']) this.#runProcesses(slot).catch(this.#onError);
    await world.sleep(this.#horizonMs - startMs);
    this.#isLoading = false;
    await Promise.all(loops);
  }

  /** REQUIRES: `run` has resolved, and all faults are healed. */
  async settle(): Promise<void> {
    const [world, history] = [this.#world, this.#history];
    const client = this.#client('tenant-auditor');
    const deadlineMs = world.nowMs + DRAIN_TIMEOUT_MS;
    // Only the limits of the healed cluster excuse what is left over.
    this.#isBlocked = false;
    const drain = async (): Promise<void> => {
      while (!this.#isDrained() && !this.#isBlocked && !history.isCut && world.nowMs < deadlineMs)
        await world.sleep(RETRY_MS);
    };
    await drain();
    await Promise.all(
      this.#enqueued.map(({ id }) => this.#askEnd(client, 'getDone', id).catch(this.#onError)),
    );
    await this.#readPage(client, undefined, 1_000).catch(this.#onError);
    // A write with an unknown outcome may have committed meanwhile.
    await drain();
    for (const real of this.#clients) real.crash();
    this.#isComplete = await history.finish();
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  /** @param mayLackSpace See `checkResults`. */
  violations(mayLackSpace: boolean): readonly Violation[] {
    const [jobs, entries] = [this.#jobReplay, this.#logReplay];
    this.#replay();
    if (this.#isComplete) entries.checkReads();
    if (this.#isComplete && !this.#isBlocked) for (const replay of [jobs, entries]) replay.checkEnd();
    return [
      ...jobs.found.list,
      ...checkRates(jobs.claims, this.#rules).violations,
      ...(this.#isComplete ? checkResults(this.#ends, jobs.jobs, mayLackSpace) : []),
      ...entries.found.list,
    ];
  }

  counts(): Record<string, number> {
    const { jobs, claims } = this.#jobReplay;
    const all = [...jobs.values()];
    const [ends, pages] = this.#isComplete ? [this.#ends, this.#logRecord.pages] : [[], []];
    return {
      'claims in groups': claims.filter(({ group }) => group !== undefined).length,
      'dead letters': all.filter(({ hasDied }) => hasDied).length,
      cancellations: all.filter(({ state }) => state === 'cancelled').length,
      'stopped jobs': all.filter(({ state, end }) => state === 'cancelled' && end?.fence !== undefined)
        .length,
      'revived jobs in groups': all.filter(
        ({ hasDied, state, request }) => hasDied && state === 'done' && request.group,
      ).length,
      'crashed workers': this.#crashes,
      'full rate windows': checkRates(claims, this.#rules).fullWindows,
      results: ends.filter(({ answer }) => answer?.state === 'done').length,
      waits: ends.filter(({ call }) => call === 'wait').length,
      'log pages': pages.length,
      'consumed entries': this.#logReplay.handled,
      'complete histories': Number(this.#isComplete),
      'final checks': Number(this.#isComplete && !this.#isBlocked),
    };
  }

  #replay(): void {
    for (const commit of this.#history.commits.splice(0)) {
      this.#jobReplay.apply(commit);
      this.#logReplay.apply(commit);
    }
  }

  #isDrained(): boolean {
    this.#replay();
    return this.#jobReplay.open.length === 0 && this.#logReplay.isCaughtUp;
  }

  readonly #onError = (error: unknown): void => {
    if (error instanceof HandlerFailure) return;
    if (!(error instanceof KvError) || WRONG_CODES.includes(error.code)) this.#unexpected ??= error;
    else this.#isBlocked ||= LIMIT_CODES.includes(error.code);
  };

  #client(name: string): Client {
    const real = this.#world.client(name, { ...this.#login, overhear: withFixedStacks });
    this.#clients.add(real);
    const view = real.store.withPrefix(PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
    return {
      real,
      view,
      random: this.#random.fork(name),
      jobs: queue(view, QUEUE, { visibilityMs: VISIBILITY_MS, backoffMs: 20, maxAttempts: 1_000 }),
      events: log(view, LOG, { keepMs: Number.POSITIVE_INFINITY }),
    };
  }

  #outcomeOf(write: () => Promise<unknown>): Promise<Outcome> {
    return recordOutcome(
      pendingChange(0),
      () => 0,
      async () => {
        try {
          await write();
        } catch (error) {
          this.#onError(error);
          throw error;
        }
      },
    );
  }

  async #enqueue({ jobs, view, random }: Client): Promise<void> {
    const batch = Array.from({ length: random.int(1, 5) }, (): JobToEnqueue<number> => {
      const [payload, group] = [this.#requests.length, random.chance(0.1) ? undefined : random.pick(GROUPS)];
      this.#requests.push({ group, outcome: 'info', mayBeCancelled: false, acks: new Set() });
      // Own ids sort against the order of the calls.
      const id = random.chance(0.4) ? `j${9_999 - payload}` : undefined;
      return { payload, group, id, maxAttempts: random.chance(0.2) ? 1 : undefined };
    });
    let ids: string[] = [];
    const outcome = await this.#outcomeOf(async () => {
      ids = random.chance(0.6)
        ? await jobs.enqueueMany(batch)
        : await view.transaction((tx) =>
            batch.map(({ payload, ...rest }) => jobs.in(tx).enqueue(payload, rest)),
          );
    });
    for (const [at, { payload }] of batch.entries()) {
      const request = this.#requests[payload]!;
      request.outcome = outcome;
      if (outcome === 'ok') this.#enqueued.push({ id: ids[at]!, request });
    }
  }

  /** Cancels a job, revives the dead letters, or asks for a job's end. */
  async #operate(client: Client): Promise<void> {
    const { jobs, random } = client;
    if (this.#enqueued.length === 0) return;
    const { id, request } = random.pick(this.#enqueued.slice(-8));
    this.#askEnd(client, 'wait', id).catch(this.#onError);
    const chance = random.next();
    if (chance < 0.3) {
      request.mayBeCancelled = true;
      await jobs.cancel(id);
    } else if (chance < 0.5) {
      const [job] = (await jobs.list({ state: 'active', limit: 1 })).entries;
      if (job === undefined) return;
      Object.assign(this.#requests[job.payload]!, { mayBeCancelled: true, mayBeStopped: true });
      await jobs.cancel(job.id, { running: true });
    } else if (chance < 0.7) await jobs.retryAllDead();
    else await this.#askEnd(client, 'getDone', random.pick(this.#enqueued).id);
  }

  async #askEnd({ jobs }: Client, call: EndSeen['call'], id: string): Promise<void> {
    const afterRevision = this.#history.revision;
    const answer = await (call === 'wait'
      ? jobs.wait(id, { timeoutMs: 10_000 }).catch(asLostResult)
      : jobs.getDone(id));
    this.#ends.push({ call, id, afterRevision, answer });
  }

  /** Appends a few entries, in one transaction or without awaiting each. */
  async #append({ events, view, random }: Client): Promise<void> {
    const { appends } = this.#logRecord;
    const values = Array.from({ length: random.int(1, 3) }, () => appends.push('info') - 1);
    if (random.chance(0.5)) {
      const outcome = await this.#outcomeOf(() =>
        view.transaction((tx) => {
          for (const value of values) events.in(tx).append(value);
        }),
      );
      for (const value of values) appends[value] = outcome;
      return;
    }
    await Promise.all(
      values.map(async (value) => {
        appends[value] = await this.#outcomeOf(() => events.append(value));
      }),
    );
  }

  async #read(client: Client): Promise<void> {
    const { view, random } = client;
    // The lock only saves work. Without it, both processes consume at once.
    if (random.chance(0.2)) await view.delete(['log', LOG, 'lock', CONSUMER]);
    await this.#readPage(client, this.#lastRead, random.int(1, 6));
  }

  async #readPage({ events }: Client, after: LogEntry<number> | undefined, limit: number): Promise<void> {
    const afterRevision = this.#history.revision;
    const entries = await events.read({ after: after?.position, limit });
    const values = entries.map(({ value }) => value);
    this.#logRecord.pages.push({ after: after?.value, limit, afterRevision, values });
    this.#lastRead = entries.at(-1) ?? after;
  }

  async #follow({ events, real }: Client): Promise<void> {
    for (let after: string | undefined; ; await sleep(real.ports, RETRY_MS))
      try {
        for await (const { position, value } of events.follow({ after })) {
          this.#logRecord.followed.push(value);
          after = position;
        }
      } catch (error) {
        this.#onError(error);
      }
  }

  /** Runs one process after another. The last one lives until the end. */
  async #runProcesses(slot: string): Promise<void> {
    for (let life = 1; ; life++) {
      const client = this.#client(`tenant-worker-${slot}${life}`);
      const { real, random, jobs } = client;
      const onError = this.#onError;
      const worker = jobs.work((job) => this.#handle(client, job), {
        concurrency: random.int(1, 4),
        onError,
      });
      const consumer = this.#consume(client);
      await this.#world.sleep(random.between(0.1, 0.8) * this.#horizonMs);
      if (!this.#isLoading) return;
      if (random.chance(0.6)) this.#crashes++;
      else await Promise.all([worker.close({ timeoutMs: random.pick([0, 500]) }), consumer.close()]);
      real.crash();
      this.#clients.delete(real);
    }
  }

  #consume({ real, view, events, random }: Client): LogConsumer {
    const handler: LogHandler<number> = async (entries, tx) => {
      for (const { value } of entries) {
        tx.join(view).add([HANDLED, String(value)]);
        tx.join(view).add([TOTAL]);
      }
      await sleep(real.ports, random.pick([1, 1, 20, 200]));
      if (this.#isLoading && random.chance(0.05)) throw new HandlerFailure();
    };
    return events.consume(CONSUMER, handler, { onError: this.#onError });
  }

  /** Ends an attempt in each of the ways that a handler has. */
  async #handle({ real, view, jobs, random }: Client, job: Job<number>): Promise<string | undefined> {
    const result = resultOf(job.id, job.fence);
    await sleep(real.ports, random.pick([1, 1, 10, 100, 150]), random.chance(0.5) ? job.signal : undefined);
    if (random.chance(0.1)) await job.progress(random.pick([job.attempt, { attempt: job.attempt }]));
    const chance = random.next();
    if (chance < 0.12) throw new HandlerFailure();
    if (chance < 0.2) await job.fail(new HandlerFailure(), { delayMs: random.pick([0, 100]) });
    else if (chance < 0.24) await job.fail(new HandlerFailure(), { retry: false });
    else if (chance < 0.34) await job.postpone(random.pick([0, 50]));
    else {
      this.#requests[job.payload]!.acks.add(job.fence);
      if (chance < 0.5) await job.ack(result);
      else if (chance < 0.65) await view.transaction((tx) => jobs.in(tx).ack(job, result));
      else if (chance < 0.75) {
        this.#requests[job.payload]!.hasLateResult = true;
        await view.transaction((tx) => jobs.in(tx).ack(job));
        return result;
      } else return result;
    }
    return undefined;
  }
}
