/**
 * Of the part `tenants`: bursts of jobs, appends and puts that nobody awaits one by one, and workers whose
 * jobs mostly take no time. So calls are joined, and jobs claimed ahead. The leader's caches of the queue are
 * dropped at random. It is the load for burst_check.ts and group_check.ts.
 *
 * Invariant: nothing else writes a key under `PREFIX`.
 */
import { jsonCodec } from '../../../../src/client/codecs.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { sleep } from '../../../../src/foundation/pacing/sleep.ts';
import { log } from '../../../../src/layers/log.ts';
import { type Job, queue } from '../../../../src/layers/queue.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import { APPLICATION_PREFIX, type Violation } from '../events/observations.ts';
import { BURST_LOG, type BurstCall, BurstReplay, MARKS } from '../guarantees/burst_check.ts';
import { JobReplay, type JobRequest, QUEUE } from '../guarantees/group_check.ts';
import { LIMIT_CODES } from './applications.ts';
import { CommitHistory } from './commit_history.ts';
import { withFixedStacks } from './fixed_stacks.ts';

const PREFIX = `${APPLICATION_PREFIX}bursts/`;
const MIN_HORIZON_MS = 3_000;
/** About how many there are in a run. */
const BURSTS = 12;
const DROPS = 4;
const VISIBILITY_MS = 400;
const GROUPS = ['a', 'a', 'b', 'c', 'd', 'e'];
const DRAIN_TIMEOUT_MS = 120_000;
const POLL_MS = 100;
const WRONG_CODES: readonly string[] = ['INVALID_ARGUMENT', 'UNSUPPORTED'];

export class Bursts {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: ClientOptions | undefined;
  readonly #horizonMs: number;
  readonly #clients: SimClient[] = [];
  readonly #requests: JobRequest[] = [];
  /** In the order of their calls. Undefined unless the call has succeeded. */
  readonly #calls: (BurstCall | undefined)[] = [];
  readonly #jobReplay = new JobReplay(this.#requests, { groupConcurrency: 1, visibilityMs: VISIBILITY_MS });
  readonly #replay = new BurstReplay();
  #history!: CommitHistory;
  #drops = 0;
  #isLoading = true;
  /** A node has restarted with limits that refuse a call, so jobs may be left over. */
  #isBlocked = false;
  #isOverdue = false;
  #isComplete = false;
  #unexpected: unknown;

  /** @param horizonMs For how long faults occur. */
  constructor(world: World, random: SeededRandom, login: ClientOptions | undefined, horizonMs: number) {
    this.#world = world;
    this.#random = random;
    this.#login = login;
    this.#horizonMs = Math.max(MIN_HORIZON_MS, horizonMs);
  }

  async run(): Promise<void> {
    this.#history = new CommitHistory(this.#world, PREFIX);
    const loops = [this.#produce(), this.#dropCaches()];
    for (const slot of ['a', 'b'].slice(0, this.#random.int(1, 2)))
      this.#runWorkers(slot).catch(this.#onError);
    await this.#world.sleep(this.#horizonMs);
    this.#isLoading = false;
    await Promise.all(loops);
  }

  /** REQUIRES: `run` has resolved, and all faults are healed. */
  async settle(): Promise<void> {
    const [world, history] = [this.#world, this.#history];
    const deadlineMs = world.nowMs + DRAIN_TIMEOUT_MS;
    this.#isBlocked = false;
    do {
      await world.sleep(POLL_MS);
      this.#replayNew();
    } while (
      this.#jobReplay.open.length > 0 &&
      !this.#isBlocked &&
      !history.isCut &&
      world.nowMs < deadlineMs
    );
    this.#isOverdue = world.nowMs >= deadlineMs;
    for (const real of this.#clients) real.crash();
    this.#isComplete = await history.finish();
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  violations(): readonly Violation[] {
    this.#replayNew();
    if (this.#isComplete) this.#replay.checkCalls(this.#calls.filter((call) => call !== undefined));
    if (this.#isComplete && this.#isOverdue) this.#jobReplay.checkEnd();
    return [...this.#jobReplay.found.list, ...this.#replay.found.list];
  }

  counts(): Record<string, number> {
    return { ...this.#replay.counts, 'dropped queue caches': this.#drops };
  }

  #replayNew(): void {
    for (const commit of this.#history.commits.splice(0)) {
      this.#jobReplay.apply(commit);
      this.#replay.apply(commit);
    }
  }

  readonly #onError = (error: unknown): void => {
    if (!(error instanceof KvError) || WRONG_CODES.includes(error.code)) this.#unexpected ??= error;
    else this.#isBlocked ||= LIMIT_CODES.includes(error.code);
  };

  #client(name: string) {
    const real = this.#world.client(name, { ...this.#login, overhear: withFixedStacks });
    this.#clients.push(real);
    const view = real.store.withPrefix(PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
    const jobs = queue<number>(view, QUEUE, {
      visibilityMs: VISIBILITY_MS,
      backoffMs: 20,
      maxAttempts: 1_000,
    });
    return { real, view, jobs, random: this.#random.fork(name) };
  }

  async #produce(): Promise<void> {
    const { view, jobs, random } = this.#client('burst-producer');
    const events = log<number>(view, BURST_LOG, { keepMs: Number.POSITIVE_INFINITY });
    const groupChance = random.pick([0.1, 0.5, 0.9]);
    const enqueue = async (): Promise<Omit<BurstCall, 'burst'>> => {
      const group = random.chance(groupChance) ? random.pick(GROUPS) : undefined;
      const request: JobRequest = { group, outcome: 'info', mayBeCancelled: false, acks: new Set() };
      const value = this.#requests.push(request) - 1;
      const priority = group === undefined ? random.pick([0, 0, 0, 1, -1]) : 0;
      await jobs.enqueue(value, {
        group,
        priority,
        id: random.chance(0.2) ? `j${9_999 - value}` : undefined,
      });
      request.outcome = 'ok';
      return { kind: 'job', value };
    };
    const call = async (burst: number): Promise<void> => {
      const [at, chance] = [this.#calls.push(undefined) - 1, random.next()];
      if (chance < 0.7) this.#calls[at] = { burst, ...(await enqueue()) };
      else if (chance < 0.97)
        this.#calls[at] = { burst, kind: 'entry', value: at, position: await events.append(at) };
      else {
        await view.put([MARKS], at);
        this.#calls[at] = { burst, kind: 'put', value: at };
      }
    };
    for (let burst = 0; this.#isLoading; burst++) {
      await Promise.all(Array.from({ length: random.int(1, 30) }, () => call(burst).catch(this.#onError)));
      await this.#world.sleep((2 * this.#horizonMs * random.next()) / BURSTS);
    }
  }

  /** Runs one process after another. The last one lives until the end. */
  async #runWorkers(slot: string): Promise<void> {
    for (let life = 1; ; life++) {
      const { real, jobs, random } = this.#client(`burst-worker-${slot}${life}`);
      const handle = ({ payload, fence }: Job<number>): Promise<void> | undefined => {
        this.#requests[payload]!.acks.add(fence);
        return random.chance(0.02) ? sleep(real.ports, random.pick([2, 30])) : undefined;
      };
      const worker = jobs.work(handle, { concurrency: random.pick([1, 1, 3]), onError: this.#onError });
      await this.#world.sleep(random.between(0.4, 1.4) * this.#horizonMs);
      if (!this.#isLoading) return;
      if (random.chance(0.4)) await worker.close();
      real.crash();
    }
  }

  /** Half of the drops come in a quick series, so that they meet a step that is under way. */
  async #dropCaches(): Promise<void> {
    const random = this.#random.fork('drops');
    while (this.#isLoading) {
      await this.#world.sleep(Math.min(this.#horizonMs, (2 * this.#horizonMs * random.next()) / DROPS));
      for (let left = random.pick([1, 40]); left > 0; left--) {
        for (const { node, isUp } of this.#world.nodes.values()) if (isUp) node?.parts.queues.dropCaches();
        this.#drops++;
        await this.#world.sleep(random.between(0, 5));
      }
    }
  }
}
