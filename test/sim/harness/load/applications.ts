/**
 * Workload for application_check.ts. Clients run transactions, and use a collection, queues and mirrors of
 * the transactions' keys, all through the real layers.
 *
 * Invariants:
 * - Nothing else writes a key under `APPLICATION_PREFIX`.
 * - A client waits only on its own timers, so after a crash it does nothing further.
 */

import { jsonCodec, stringCodec } from '../../../../src/client/codecs.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { sleep } from '../../../../src/foundation/pacing/sleep.ts';
import type { Ports } from '../../../../src/foundation/ports.ts';
import { mirror } from '../../../../src/layers/mirror.ts';
import type { Job, Queue } from '../../../../src/layers/queue.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { APPLICATION_PREFIX } from '../events/observations.ts';
import { ApplicationRecord } from '../guarantees/application_check.ts';
import { type ClaimSeen, SCHEDULE } from '../guarantees/job_check.ts';
import { pendingChange, recordOutcome } from './changes.ts';
import { Indexing, rethrowFalseAlarm } from './indexing.ts';
import { DATA, readSerialEnd, type TextStore, type TextTransaction, transactOnce } from './transacting.ts';
import { QUEUE_OPTIONS, Workers } from './workers.ts';

const DRAIN_TIMEOUT_MS = 120_000;
/** A node may have restarted with limits that refuse every claim. The stored jobs then count as dead. */
export const LIMIT_CODES: readonly string[] = ['KEY_TOO_LARGE', 'TOO_MANY_OPERATIONS', 'TXN_TOO_DEEP'];

/** One incarnation of an application's process. */
export interface ApplicationClient {
  readonly name: string;
  readonly store: Store;
  readonly ports: Ports;
  readonly random: SeededRandom;
}

const viewOf = ({ store }: ApplicationClient): TextStore =>
  store.withPrefix(APPLICATION_PREFIX).withCodec(stringCodec).withTextKeys();

export class Applications {
  readonly record = new ApplicationRecord();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Makes calls, about `meanMs` apart, while `takeCall` allows it. */
  async run(client: ApplicationClient, takeCall: () => boolean, meanMs: number): Promise<void> {
    const { random } = client;
    const { record } = this;
    const view = viewOf(client);
    const workers = new Workers(view, client, record, this.#nowMs);
    const { jobs } = workers;
    const indexing = new Indexing(client.store, random, record);
    const enqueueWithin = (tx: TextTransaction, id: string): void => {
      if (!random.chance(0.15)) return;
      record.enqueuedWithin.add(id);
      jobs.in(tx).enqueue(id);
    };
    let look: (() => void) | undefined;
    const call = async (chance: number): Promise<void> => {
      if (chance < 0.34) await transactOnce(view, random, this.#nowMs, record.attempts, enqueueWithin);
      else if (chance < 0.51) await indexing.write().catch(rethrowFalseAlarm);
      else if (chance < 0.58) await indexing.audit().catch(rethrowFalseAlarm);
      else if (chance < 0.68) await this.#enqueue(jobs, random);
      else if (chance < 0.76) await workers.enqueueCounted();
      else if (chance < 0.79) await workers.toggle();
      else if (chance < 0.93)
        await this.#work(client, workers, await this.#claim(workers, random.pick([0, 0, 100])));
      else look ??= await this.#openMirror(client.name, view);
      look?.();
    };
    while (takeCall()) {
      const change = pendingChange(this.#nowMs());
      record.calls.push(change);
      await recordOutcome(change, this.#nowMs, () => call(random.next()));
      if (random.chance(0.5)) await sleep(client.ports, meanMs * random.next());
    }
    await workers.close();
  }

  /**
   * Drains the queue, and reads the final state.
   * REQUIRES: all faults are healed, and no other client runs.
   */
  async settle(client: ApplicationClient): Promise<void> {
    const view = viewOf(client);
    const workers = new Workers(view, client, this.record, this.#nowMs);
    const { jobs, counted } = workers;
    const deadlineMs = this.#nowMs() + DRAIN_TIMEOUT_MS;
    let isBlocked = false;
    for (let state = ''; this.record.end === undefined;) {
      if (this.#nowMs() > deadlineMs) throw new Error(`the applications did not settle: ${state}`);
      try {
        const claimed = isBlocked ? undefined : await this.#claim(workers, 200);
        if (claimed !== undefined) {
          await workers.acknowledge(claimed[1], claimed[0].ack);
          continue;
        }
        if (!isBlocked) await counted.unschedule(SCHEDULE.name);
        const next = isBlocked ? undefined : await counted.claim();
        if (next !== undefined) {
          await workers.count(next);
          continue;
        }
        const tally = await workers.readCounted();
        await new Indexing(client.store, client.random, this.record).auditKeys();
        // The journal is read first: a job of a transaction that it names is in the queue by then.
        const serial = await readSerialEnd(view);
        if (isBlocked) {
          const payloads = view.withCodec(jsonCodec<string>()).withTupleKeys();
          const { entries } = await payloads.range(['queue', 'jobs', 'value'], { revision: serial.revision });
          this.record.end = { ...serial, tally, dead: entries.map(({ value }) => value) };
          return;
        }
        const length = await jobs.length();
        state = `the queues hold ${JSON.stringify(length)} and ${tally.left.join()}`;
        if (length.ready + length.delayed + length.active + tally.left.length > 0) continue;
        const { entries } = await jobs.deadLetters({ limit: 1_000 });
        this.record.end = { ...serial, tally, dead: entries.map(({ payload }) => payload) };
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        isBlocked ||= LIMIT_CODES.includes(error.code);
        state = error.message;
        await sleep(client.ports, 250);
      }
    }
  }

  async #enqueue(jobs: Queue<string>, random: SeededRandom): Promise<void> {
    const { enqueued } = this.record;
    const payload = `e${enqueued.size}`;
    const options = {
      delayMs: random.chance(0.3) ? random.int(1, 500) : 0,
      priority: random.pick([0, 0, 1, -1]),
    };
    const enqueue = async (): Promise<void> => void (await jobs.enqueue(payload, options));
    enqueued.set(payload, 'info');
    enqueued.set(payload, await recordOutcome(pendingChange(0), this.#nowMs, enqueue));
  }

  async #claim(workers: Workers, waitMs: number): Promise<Claimed | undefined> {
    const calledMs = this.#nowMs();
    const job = await workers.jobs.claim({ waitMs });
    return job && [job, workers.noteClaim(job, calledMs)];
  }

  /** Acknowledges, fails or abandons a job, at times after its visibility timeout. */
  async #work(client: ApplicationClient, workers: Workers, claimed: Claimed | undefined): Promise<void> {
    if (claimed === undefined) return;
    const { random } = client;
    const [job, seen] = claimed;
    if (random.chance(0.15)) await job.extend();
    if (random.chance(0.15)) await sleep(client.ports, QUEUE_OPTIONS.visibilityMs * random.between(0.5, 2));
    const chance = random.next();
    if (chance < 0.6) await workers.acknowledge(seen, job.ack);
    else if (chance < 0.9) await job.fail(new Error('the handler failed'));
    if (seen.ack !== 'ok' || !random.chance(0.2)) return;
    // A second acknowledgement must throw. If it does not, the checker sees two.
    await job.ack();
    this.record.claims.push({ ...seen });
  }

  /** Records the mirror's state at each change. Returns a function that records it too. */
  async #openMirror(name: string, view: TextStore): Promise<() => void> {
    // An error that blocks reads comes back from `entries`, so it needs no warning.
    const copy = await mirror(view, DATA, { maxStaleMs: 2_000, onError: () => undefined });
    const look = (): void => {
      try {
        const freshAtMs = this.#nowMs() - Math.ceil(copy.staleMs);
        this.record.looks.push({ mirror: name, revision: copy.revision, entries: copy.entries(), freshAtMs });
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
      }
    };
    copy.onChange(look);
    return look;
  }
}

type Claimed = [Job<string>, ClaimSeen];
