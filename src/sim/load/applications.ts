/**
 * Workload for application_check.ts. Clients run transactions, and use a collection, a queue and mirrors of
 * the transactions' keys, all through the real layers.
 *
 * Invariants:
 * - Nothing else writes a key under `APPLICATION_PREFIX`.
 * - A client waits only on its own timers, so after a crash it does nothing further.
 */
import { mirror } from '../../application/mirror.ts';
import { type Job, queue } from '../../application/queue.ts';
import { jsonCodec, stringCodec } from '../../client/codecs.ts';
import type { Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import { sleep } from '../../foundation/sleep.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import { APPLICATION_PREFIX } from '../history/events/observations.ts';
import { ApplicationRecord } from '../history/guarantees/application_check.ts';
import type { ClaimSeen } from '../history/guarantees/job_check.ts';
import { pendingChange, recordOutcome } from './changes.ts';
import { Indexing } from './indexing.ts';
import { DATA, readSerialEnd, type TextStore, type TextTransaction, transactOnce } from './transacting.ts';

/** Short enough that jobs are claimed again and die within a run. */
const QUEUE_OPTIONS = { visibilityMs: 400, maxAttempts: 3, backoffMs: 20 };
const DRAIN_TIMEOUT_MS = 120_000;
/** A node may have restarted with limits that refuse every claim. The stored jobs then count as dead. */
const LIMIT_CODES: readonly string[] = ['KEY_TOO_LARGE', 'TOO_MANY_OPERATIONS', 'TXN_TOO_DEEP'];

/** One incarnation of an application's process. */
export interface ApplicationClient {
  readonly name: string;
  readonly store: Store;
  readonly ports: Ports;
  readonly random: SeededRandom;
}

const viewOf = ({ store }: ApplicationClient): TextStore =>
  store.withPrefix(APPLICATION_PREFIX).withCodec(stringCodec).withTextKeys();
const queueOf = (view: TextStore) => queue<string>(view, 'jobs', QUEUE_OPTIONS);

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
    const jobs = queueOf(view);
    const indexing = new Indexing(view, random, record);
    const enqueueWithin = (tx: TextTransaction, id: string): void => {
      if (!random.chance(0.15)) return;
      record.enqueuedWithin.add(id);
      jobs.in(tx).enqueue(id);
    };
    let look: (() => void) | undefined;
    const call = async (chance: number): Promise<void> => {
      if (chance < 0.4) await transactOnce(view, random, this.#nowMs, record.attempts, enqueueWithin);
      else if (chance < 0.6) await indexing.write();
      else if (chance < 0.68) await indexing.audit();
      else if (chance < 0.76) await this.#enqueue(jobs, random);
      else if (chance < 0.92) await this.#work(client, await this.#claim(jobs, random.pick([0, 0, 100])));
      else look ??= await this.#openMirror(client.name, view);
      look?.();
    };
    while (takeCall()) {
      const change = pendingChange(this.#nowMs());
      record.calls.push(change);
      await recordOutcome(change, this.#nowMs, () => call(random.next()));
      if (random.chance(0.5)) await sleep(client.ports, meanMs * random.next());
    }
  }

  /**
   * Drains the queue, and reads the final state.
   * REQUIRES: all faults are healed, and no other client runs.
   */
  async settle(client: ApplicationClient): Promise<void> {
    const view = viewOf(client);
    const jobs = queueOf(view);
    const deadlineMs = this.#nowMs() + DRAIN_TIMEOUT_MS;
    let isBlocked = false;
    for (let state = ''; this.record.end === undefined; ) {
      if (this.#nowMs() > deadlineMs) throw new Error(`the applications did not settle: ${state}`);
      try {
        const claimed = isBlocked ? undefined : await this.#claim(jobs, 200);
        if (claimed !== undefined) {
          await this.#acknowledge(...claimed);
          continue;
        }
        await new Indexing(view, client.random, this.record).auditKeys();
        // The journal is read first: a job of a transaction that it names is in the queue by then.
        const serial = await readSerialEnd(view);
        if (isBlocked) {
          const payloads = view.withCodec(jsonCodec<string>()).withTupleKeys();
          const { entries } = await payloads.range(['queue', 'jobs', 'value'], { revision: serial.revision });
          this.record.end = { ...serial, dead: entries.map(({ value }) => value) };
          return;
        }
        const length = await jobs.length();
        state = `the queue holds ${JSON.stringify(length)}`;
        if (length.ready + length.delayed + length.active > 0) continue;
        const { entries } = await jobs.deadLetters({ limit: 1_000 });
        this.record.end = { ...serial, dead: entries.map(({ payload }) => payload) };
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        isBlocked ||= LIMIT_CODES.includes(error.code);
        state = error.message;
        await sleep(client.ports, 250);
      }
    }
  }

  async #enqueue(jobs: ReturnType<typeof queueOf>, random: SeededRandom): Promise<void> {
    const { enqueued } = this.record;
    const payload = `e${enqueued.size}`;
    const options = random.chance(0.3) ? { delayMs: random.int(1, 500) } : {};
    const enqueue = async (): Promise<void> => void (await jobs.enqueue(payload, options));
    enqueued.set(payload, 'info');
    enqueued.set(payload, await recordOutcome(pendingChange(0), this.#nowMs, enqueue));
  }

  async #claim(jobs: ReturnType<typeof queueOf>, waitMs: number): Promise<Claimed | undefined> {
    const calledMs = this.#nowMs();
    const job = await jobs.claim({ waitMs });
    if (job === undefined) return undefined;
    const { id, payload, fence } = job;
    const seen: ClaimSeen = { id, payload, fence, calledMs, answeredMs: this.#nowMs(), ack: 'fail' };
    this.record.claims.push(seen);
    return [job, seen];
  }

  /** Acknowledges, fails or abandons a job, at times after its visibility timeout. */
  async #work(client: ApplicationClient, claimed: Claimed | undefined): Promise<void> {
    if (claimed === undefined) return;
    const { random } = client;
    const [job, seen] = claimed;
    if (random.chance(0.15)) await job.extend();
    if (random.chance(0.15)) await sleep(client.ports, QUEUE_OPTIONS.visibilityMs * random.between(0.5, 2));
    const chance = random.next();
    if (chance < 0.6) await this.#acknowledge(job, seen);
    else if (chance < 0.9) await job.fail(new Error('the handler failed'));
    if (seen.ack !== 'ok' || !random.chance(0.2)) return;
    // A second acknowledgement must throw. If it does not, the checker sees two.
    await job.ack();
    this.record.claims.push({ ...seen });
  }

  async #acknowledge(job: Job<string>, seen: ClaimSeen): Promise<void> {
    seen.ack = 'info';
    seen.ack = await recordOutcome(pendingChange(0), this.#nowMs, () => job.ack());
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
