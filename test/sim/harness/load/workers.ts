/**
 * Workers of the applications' queues, for job_check.ts.
 *
 * The jobs of the queue `counted` end only in a transaction that counts them, and never die.
 */

import { KvError } from '../../../../src/foundation/errors.ts';
import { sleep } from '../../../../src/foundation/pacing/sleep.ts';
import type { Ports } from '../../../../src/foundation/ports.ts';
import { type Job, type Queue, type QueueWorker, queue } from '../../../../src/layers/queue.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ApplicationRecord } from '../guarantees/application_check.ts';
import { type ClaimSeen, type CountedEnd, SCHEDULE } from '../guarantees/job_check.ts';
import { pendingChange, recordOutcome } from './changes.ts';
import type { TextStore } from './transacting.ts';

/** Short enough that jobs are claimed again and die within a run. */
export const QUEUE_OPTIONS = { visibilityMs: 400, maxAttempts: 3, backoffMs: 20 };
const COUNTED_OPTIONS = { visibilityMs: 400, maxAttempts: 1_000_000, backoffMs: 0 };
const TIMEOUT_MS = 600;
const REMEMBER_MS = 24 * 3_600_000;
const EFFECTS = 'runs/';
const TOTAL = 'total';

class HandlerFailure extends Error {}

export class Workers {
  readonly jobs: Queue<string>;
  readonly counted: Queue<string>;
  readonly #view: TextStore;
  readonly #ports: Ports;
  readonly #random: SeededRandom;
  readonly #record: ApplicationRecord;
  readonly #nowMs: () => number;
  #workers: QueueWorker[] = [];
  #unexpected: unknown;

  constructor(
    view: TextStore,
    client: { readonly ports: Ports; readonly random: SeededRandom },
    record: ApplicationRecord,
    nowMs: () => number,
  ) {
    this.jobs = queue(view, 'jobs', QUEUE_OPTIONS);
    this.counted = queue(view, 'counted', COUNTED_OPTIONS);
    this.#view = view;
    this.#ports = client.ports;
    this.#random = client.random;
    this.#record = record;
    this.#nowMs = nowMs;
  }

  /** Starts the workers, or closes them. */
  async toggle(): Promise<void> {
    if (this.#workers.length > 0) return this.close();
    const onError = (error: unknown): void => {
      if (!(error instanceof KvError || error instanceof HandlerFailure)) this.#unexpected ??= error;
    };
    const options = { concurrency: this.#random.int(1, 4), timeoutMs: TIMEOUT_MS, onError };
    const calledMs = this.#nowMs();
    this.#workers = [
      this.jobs.work((job) => this.#run(job, calledMs), options),
      this.counted.work((job) => this.#dawdle().then(() => this.count(job)), options),
    ];
    await this.counted.schedule(SCHEDULE.name, SCHEDULE.name, { everyMs: SCHEDULE.everyMs });
  }

  /** @throws what a worker has reported, if that is neither a KvError nor the handler's failure */
  async close(): Promise<void> {
    const timeoutMs = this.#random.pick([0, 100, 1_000]);
    await Promise.all(this.#workers.splice(0).map((worker) => worker.close({ timeoutMs })));
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  /** At times outlasts the job's timeout, or its claim. */
  async #dawdle(): Promise<void> {
    await sleep(this.#ports, this.#random.chance(0.15) ? TIMEOUT_MS * this.#random.between(0.5, 2) : 1);
  }

  async #run(job: Job<string>, calledMs: number): Promise<void> {
    const seen = this.noteClaim(job, calledMs);
    await this.#dawdle();
    const chance = this.#random.next();
    if (chance < 0.2) throw new HandlerFailure();
    if (chance < 0.3) return job.postpone(this.#random.pick([0, 50]));
    // The worker does not tell whether its own acknowledgement has succeeded.
    if (!job.signal.aborted) seen.ack = 'info';
    if (chance < 0.6) await this.acknowledge(seen, () => job.ack());
    if (seen.ack === 'fail' && !job.signal.aborted) throw new HandlerFailure();
  }

  noteClaim(
    { id, payload, fence }: Pick<Job<string>, 'id' | 'payload' | 'fence'>,
    calledMs: number,
  ): ClaimSeen {
    const seen: ClaimSeen = { id, payload, fence, calledMs, answeredMs: this.#nowMs(), ack: 'fail' };
    this.#record.claims.push(seen);
    return seen;
  }

  async acknowledge(seen: ClaimSeen, ack: () => Promise<void>): Promise<void> {
    seen.ack = 'info';
    seen.ack = await recordOutcome(pendingChange(0), this.#nowMs, ack);
  }

  async count(job: Job<string>): Promise<void> {
    await this.#view.transaction(async (tx) => {
      for (const key of [EFFECTS + job.id, TOTAL]) tx.put(key, String(Number((await tx.get(key)) ?? 0) + 1));
      this.counted.in(tx).ack(job);
    });
  }

  /** Adds a counted job, often under an id that has been used. */
  async enqueueCounted(): Promise<void> {
    const [random, { ownIds }] = [this.#random, this.#record];
    const id = `c${random.chance(0.4) ? random.int(0, ownIds.size) : ownIds.size}`;
    const options = {
      id,
      rememberMs: REMEMBER_MS,
      priority: random.int(-1, 1),
      delayMs: random.pick([0, 0, 200]),
    };
    const change = pendingChange(0);
    ownIds.set(id, [...(ownIds.get(id) ?? []), change]);
    await recordOutcome(change, this.#nowMs, async () => {
      if (random.chance(0.7)) await this.counted.enqueue(id, options);
      else await this.#view.transaction((tx) => this.counted.in(tx).enqueue(id, options));
    });
  }

  async readCounted(): Promise<CountedEnd> {
    const { entries, revision } = await this.#view.range(EFFECTS);
    const payloads = this.#view.withTupleKeys();
    const left = await payloads.range(['queue', 'counted', 'value'], { revision, keysOnly: true });
    return {
      runs: new Map(entries.map(({ key, value }) => [key.slice(EFFECTS.length), Number(value)])),
      total: Number((await this.#view.get(TOTAL, { revision })) ?? 0),
      left: left.entries.map(({ key }) => String(key.at(-1))),
    };
  }
}
