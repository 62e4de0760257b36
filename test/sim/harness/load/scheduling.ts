/**
 * The part `schedules`, for schedule_check.ts and attempt_check.ts. Two releases of an application change,
 * remove and restore the same schedules. Workers lose answers, but
 * never die.
 *
 * Invariant: nothing else writes a key under `PREFIX`.
 */

import { jsonCodec } from '../../../../src/client/codecs.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { Clocks } from '../../../../src/layer_rules/queue/job_keys.ts';
import { lapsedClaimsOf } from '../../../../src/layer_rules/queue/job_notes.ts';
import type { WorkResponse } from '../../../../src/layer_rules/queue/work_codec.ts';
import {
  type Job,
  type Queue,
  type QueueWorker,
  queue,
  type ScheduleOptions,
} from '../../../../src/layers/queue.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { SIM_EPOCH_MS } from '../../../../src/sim/core/sim_process.ts';
import type { ClientOptions, World } from '../../../../src/sim/world.ts';
import { APPLICATION_PREFIX, type Outcome, type Violation } from '../events/observations.ts';
import {
  checkAttempts,
  checkNextRuns,
  type DeadJob,
  type HandlerRun,
  type RunRequest,
} from '../guarantees/attempt_check.ts';
import {
  checkSchedules,
  MIN_EVERY_MS,
  type QueueUpdate,
  type QuietPeriod,
  type RunBegun,
  type ScheduleWrite,
} from '../guarantees/schedule_check.ts';
import { LIMIT_CODES } from './applications.ts';
import { ignoreKvError, pendingChange, recordOutcome } from './changes.ts';
import { withFixedStacks } from './fixed_stacks.ts';

/** For how long the schedules are changed. */
export const SCHEDULING_MS = 15_000;
const PREFIX = `${APPLICATION_PREFIX}scheduling/`;
const VISIBILITY_MS = 400;
/** A call that waits at a node which has vanished ends within 15 s, and is then repeated. */
const RECOVERY_MS = 18_000;
const QUIET_MS = 5_000;
const WORKERS = 2;

/** The rules of the application's two releases. */
const RULES: Readonly<Record<string, readonly [ScheduleOptions, ScheduleOptions]>> = {
  interval: [{ everyMs: MIN_EVERY_MS }, { everyMs: 1_900 }],
  pattern: [{ cron: '*/2 * * * * *' }, { cron: '*/3 * * * * *' }],
  zone: [{ cron: '*/2 * * * * *' }, { cron: '*/2 * * * * *', timeZone: 'UTC' }],
  either: [{ everyMs: 1_300 }, { cron: '*/1 * * * * *' }],
  sharedInterval: [{ everyMs: 1_100 }, { everyMs: 1_700 }],
  sharedPattern: [{ cron: '*/2 * * * * *' }, { cron: '*/3 * * * * *' }],
};
const NAMES = Object.keys(RULES);

interface Client {
  readonly view: Store<unknown, unknown, readonly unknown[]>;
  readonly channel: Channel;
  readonly random: SeededRandom;
  readonly timed: Queue<string>;
  readonly scarce: Queue<string>;
  readonly named: Queue<string>;
}

class HandlerFailure extends Error {}

export class Scheduling {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: ClientOptions | undefined;
  readonly #maxAttempts: number;
  readonly #workers: QueueWorker[] = [];
  readonly #stopWatch = new AbortController();
  readonly #updates: QueueUpdate[] = [];
  readonly #writes = new Map<unknown, ScheduleWrite>();
  readonly #begun: RunBegun[] = [];
  readonly #enqueued = new Map<string, Outcome>();
  readonly #scarceRuns: HandlerRun[] = [];
  readonly #requests: RunRequest[] = [];
  readonly #namedRuns: HandlerRun[] = [];
  readonly #lapsed = new Set<number>();
  /** The watch has missed revisions up to this one. */
  #missedRevision = 0;
  #watchedRevision = 0;
  #lostAnswers = 0;
  #isChanging = true;
  /** A node has restarted with limits that refuse a queue's calls, so the final checks do not apply. */
  #isBlocked = false;
  #unexpected: unknown;
  #end: { readonly quiet: QuietPeriod; readonly dead: readonly DeadJob[] } | undefined;

  constructor(world: World, random: SeededRandom, login: ClientOptions | undefined) {
    this.#world = world;
    this.#random = random;
    this.#login = login;
    this.#maxAttempts = random.pick([1, 1, 2]);
  }

  readonly #nowMs = (): number => SIM_EPOCH_MS + this.#world.nowMs;

  /** Resolves when the changes have ended. The workers go on. */
  async run(): Promise<void> {
    this.#watch(this.#client('schedule-watcher')).catch(this.#onError);
    for (let at = 1; at <= WORKERS; at++) this.#work(this.#client(`steady-worker-${at}`, true));
    const loop = async (name: string, meanMs: number, call: (client: Client) => Promise<void>) => {
      const client = this.#client(name);
      while (this.#isChanging) {
        await call(client).catch(this.#onError);
        await this.#world.sleep(2 * meanMs * client.random.next());
      }
    };
    const loops = [
      loop('release-a', 400, (client) => this.#change(client, 0)),
      loop('release-b', 400, (client) => this.#change(client, 1)),
      loop('scarce-producer', 200, (client) => this.#enqueue(client)),
      loop('named-producer', 150, (client) => this.#request(client)),
    ];
    await this.#world.sleep(SCHEDULING_MS);
    this.#isChanging = false;
    await Promise.all(loops);
  }

  /** REQUIRES: `run` has resolved, and all faults are healed. */
  async settle(): Promise<void> {
    const world = this.#world;
    const { scarce, view } = this.#client('schedule-auditor');
    // Healing a drift restores only the clock's rate. The final check also needs the correct time.
    for (const [id, { clock }] of world.nodes) if (clock.offsetMs !== 0) world.setClock(id, { offsetMs: 0 });
    await world.sleep(RECOVERY_MS);
    const fromMs = this.#nowMs();
    await world.sleep(QUIET_MS);
    const quiet = { fromMs, toMs: this.#nowMs(), shown: this.#shownAhead() };
    try {
      const { entries } = await scarce.deadLetters({ limit: 1_000 });
      const { revision } = await view.put(['end'], true);
      await world.until(() => this.#watchedRevision >= revision, 'the watch of the schedules');
      this.#stopWatch.abort();
      // The runs that were added last begin meanwhile.
      await world.sleep(VISIBILITY_MS);
      if (!this.#isBlocked) this.#end = { quiet, dead: entries };
    } catch (error) {
      this.#onError(error);
      if (!this.#isBlocked) throw error;
    }
    await Promise.all(this.#workers.map((worker) => worker.close({ timeoutMs: 0 })));
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  violations(): readonly Violation[] {
    const end = this.#end;
    const history = { updates: this.#updates, writes: this.#writes, begun: this.#begun, quiet: end?.quiet };
    if (end === undefined) return checkSchedules(history);
    const mayHaveRunOut = (fence: number): boolean => fence < this.#missedRevision || this.#lapsed.has(fence);
    return [
      ...checkSchedules(history),
      ...checkAttempts(this.#enqueued, this.#scarceRuns, end.dead),
      ...checkNextRuns(this.#requests, this.#namedRuns, mayHaveRunOut),
    ];
  }

  counts(): Record<string, number> {
    return {
      'schedule writes': this.#writes.size,
      'scheduled runs': this.#begun.length,
      'lost answers with jobs': this.#lostAnswers,
      'dead letters': this.#end?.dead.length ?? 0,
      'requested runs': this.#requests.filter(({ isOwed }) => isOwed).length,
      'gaps in the history': Math.max(0, this.#updates.filter(({ isState }) => isState).length - 1),
      'final checks': Number(this.#end !== undefined),
    };
  }

  readonly #onError = (error: unknown): void => {
    if (error instanceof KvError) this.#isBlocked ||= LIMIT_CODES.includes(error.code);
    else if (!(error instanceof HandlerFailure)) this.#unexpected ??= error;
  };

  #client(name: string, losesAnswers = false): Client {
    const random = this.#random.fork(name);
    let channel: Channel | undefined;
    const overhear = (given: Channel): Channel => {
      channel = given;
      const fixed = withFixedStacks(given);
      return losesAnswers ? this.#lossy(fixed, random.fork('losses')) : fixed;
    };
    const { store } = this.#world.client(name, { ...this.#login, overhear });
    const view = store.withPrefix(PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
    const rules = { visibilityMs: VISIBILITY_MS, backoffMs: 20, maxAttempts: 1_000 };
    return {
      view,
      channel: channel!,
      random,
      timed: queue(view, 'timed', rules),
      scarce: queue(view, 'scarce', { ...rules, maxAttempts: this.#maxAttempts }),
      named: queue(view, 'named', rules),
    };
  }

  /** Loses some answers that carry jobs. An outage may follow, which outlasts their claims. */
  #lossy(channel: Channel, random: SeededRandom): Channel {
    let outageEndMs = 0;
    const call = async (name: string, ...rest: unknown[]): Promise<unknown> => {
      if (this.#nowMs() < outageEndMs) throw new KvError('UNAVAILABLE', 'the network is down');
      const answer: unknown = await Reflect.apply(channel.call!, channel, [name, ...rest]);
      if (
        !(
          name === 'work' &&
          (answer as WorkResponse).jobs.length > 0 &&
          this.#isChanging &&
          random.chance(0.1)
        )
      )
        return answer;
      this.#lostAnswers++;
      outageEndMs = this.#nowMs() + random.pick([0, 0, 300, 1_000, 1_000, 7_000]) * random.next();
      throw new KvError('UNAVAILABLE', 'the answer was lost', { maybeApplied: true });
    };
    return new Proxy(channel, {
      get(target, name) {
        const member: unknown = name === 'call' ? call : Reflect.get(target, name);
        return typeof member === 'function' ? member.bind(target) : member;
      },
    });
  }

  #work({ timed, scarce, named, random }: Client): void {
    const handle = async (runs: HandlerRun[], { id, payload, fence }: Job<string>, failChance: number) => {
      const run = { id, payload, fence, beganMs: this.#nowMs(), endedMs: Number.POSITIVE_INFINITY };
      runs.push(run);
      await this.#world.sleep(random.pick([1, 50, 300]));
      run.endedMs = this.#nowMs();
      if (random.chance(failChance)) throw new HandlerFailure();
    };
    const options = { concurrency: random.int(1, 4), onError: this.#onError };
    this.#workers.push(
      timed.work(({ id }) => void this.#begun.push({ id, atMs: this.#nowMs() }), options),
      scarce.work((job) => handle(this.#scarceRuns, job, 0.6), options),
      named.work((job) => handle(this.#namedRuns, job, 0.2), options),
    );
  }

  async #watch({ view }: Client): Promise<void> {
    const { signal } = this.#stopWatch;
    let writes = new Map<string, unknown>();
    const note = ([, name, ...parts]: readonly unknown[], value: unknown): void => {
      if (name === 'timed') writes.set(parts.join('/'), value);
      else if (parts[0] === 'lapsed') for (const [fence] of lapsedClaimsOf(value)) this.#lapsed.add(fence);
    };
    while (!signal.aborted) {
      writes = new Map();
      await ignoreKvError(async () => {
        for await (const update of view.watchRevisions({ withState: true, signal })) {
          if (update.type === 'progress') continue;
          const isState = update.type === 'state';
          for (const { key, value } of isState ? update.entries : update.events) note(key, value);
          if (isState && update.more) continue;
          if (isState) this.#missedRevision = update.revision;
          if (isState || writes.size > 0) this.#updates.push({ isState, writes });
          [writes, this.#watchedRevision] = [new Map(), update.revision];
        }
      });
      await this.#world.sleep(100);
    }
  }

  /** Returns the clocks of the only leader, and a text that changes with it and with any clock's setting. */
  #leaderClocks(): { readonly era: string; readonly clocks: Clocks } | undefined {
    const world = this.#world;
    const leaders = world.running().filter(({ node }) => node?.parts.replication.raft.role === 'leader');
    if (leaders.length !== 1) return undefined;
    const { clock, node } = leaders[0]!;
    const { raft, storeClock } = node!.parts.replication;
    const clocks = { storeMs: storeClock.estimateMs(), wallMs: clock.wallMs() };
    return { era: `${raft.term} ${world.clockSettings.length}`, clocks };
  }

  #newWrite(): [payload: string, write: ScheduleWrite] {
    const [payload, write] = [`w${this.#writes.size}`, {}];
    this.#writes.set(payload, write);
    return [payload, write];
  }

  async #change({ timed, random }: Client, release: 0 | 1): Promise<void> {
    const name = random.pick(NAMES);
    if (random.chance(0.12)) return void (await timed.unschedule(name));
    const [[payload, write], before] = [this.#newWrite(), this.#leaderClocks()];
    const noteClocks = (): void => {
      for (const { clock, node } of this.#world.running()) {
        const storeMs = node?.parts.replication.storeClock.estimateMs() ?? 0;
        write.setMs = Math.max(write.setMs ?? 0, Math.min(storeMs, clock.wallMs()));
      }
    };
    noteClocks();
    await timed.schedule(name, payload, RULES[name]![release]).finally(noteClocks);
    const after = this.#leaderClocks();
    if (before !== undefined && before.era === after?.era) write.clocks = [before.clocks, after.clocks];
  }

  async #enqueue({ scarce }: Client): Promise<void> {
    const payload = `s${this.#enqueued.size}`;
    const enqueue = async (): Promise<void> => void (await scarce.enqueue(payload));
    this.#enqueued.set(payload, await recordOutcome(pendingChange(0), this.#nowMs, enqueue));
  }

  async #request({ named, random }: Client): Promise<void> {
    // An id is used only for a while, so that no later run hides a lost one.
    const id = `n${Math.floor(this.#requests.length / 3)}`;
    const payload = `r${this.#requests.length}`;
    const [invokedMs, settledMs] = [this.#nowMs(), Number.POSITIVE_INFINITY];
    const request = { id, payload, invokedMs, settledMs, isStored: false, isOwed: false };
    this.#requests.push(request);
    const [replace, runAgain] = [random.chance(0.5), random.chance(0.7)];
    const { outcome } = await named.add(payload, {
      id,
      replace,
      runAgain,
      delayMs: random.pick([0, 0, 100]),
    });
    request.settledMs = this.#nowMs();
    request.isStored = outcome !== 'kept';
    request.isOwed = request.isStored || runAgain;
  }

  #shownAhead(): QuietPeriod['shown'] {
    const settings = this.#world.clockSettings;
    return settings.flatMap(({ node, fromMs, offsetMs, rate }, at) => {
      const toMs = settings.slice(at + 1).find((next) => next.node === node)?.fromMs ?? fromMs;
      const startMs = SIM_EPOCH_MS + fromMs + offsetMs;
      return offsetMs > 0 ? [[startMs, startMs + (toMs - fromMs) * rate] as const] : [];
    });
  }
}
