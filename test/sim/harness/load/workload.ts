/**
 * The seeded client workload that runs while faults are injected. Each client makes one call at a time, in
 * bursts and pauses, and opens and closes watches, some of them slow. Clients crash and are replaced.
 *
 * Two observers watch all keys from the first revision. Their events form the complete history against which
 * all other observations are checked.
 *
 * Invariants: clients make at most `ops` calls, and all are recorded (recorder.ts). Call `settle` and then
 * `judge`, once each.
 */

import type { Channel } from '../../../../src/client/types/channel.ts';
import type { StoreMaintenance } from '../../../../src/client/types/maintenance_types.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { Ports } from '../../../../src/foundation/ports.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { lastCovered } from '../events/event_history.ts';
import type { WatcherRecord } from '../events/observations.ts';
import { type ApplicationClient, Applications } from './applications.ts';
import { CallGenerator, type CallSource, SharedKeys, weakReadsOf } from './call_generator.ts';
import { Contention } from './contention.ts';
import { countOnce } from './counting.ts';
import type { DirectCalls } from './direct_calls.ts';
import { withFixedStacks } from './fixed_stacks.ts';
import { notingUnmarked } from './indexing.ts';
import { MaintenanceLoad } from './maintenance_load.ts';
import { type LoadPart, ModelCallGenerator, SharedModel } from './model_call_generator.ts';
import { type Login, PermissionsLoad, ROOT_LOGIN, type SlotKind } from './permissions_load.ts';
import { runReclaims } from './reclaiming.ts';
import { type ClientRecorder, Recorder } from './recorder.ts';
import type { SimReplica } from './replica_machine.ts';
import { type Caller, Replicas } from './replicas.ts';

/** A simulated client as the workload uses it. */
interface WorkloadClient {
  readonly store: Store;
  readonly direct: DirectCalls;
  readonly ports: Ports;
  close(): Promise<void>;
  /** Kills the client's process without a graceful close. */
  crash(): void;
}

interface WorkloadOptions {
  /** Total number of calls. */
  readonly ops: number;
  /** Approximate virtual time over which the calls are spread. */
  readonly spreadMs: number;
  /** Total idle time in addition to `spreadMs`. Default: none. */
  readonly lullMs?: number | undefined;
  readonly random: SeededRandom;
  /** Returns the current virtual time. */
  readonly nowMs: () => number;
  /** Waits in virtual time. */
  readonly sleep: (delayMs: number) => Promise<void>;
  /**
   * Creates a client. `listen` optionally wraps its channel for recording. `login` holds its credentials if
   * authentication is enabled.
   */
  readonly connect: (
    name: string,
    wrapChannel: ((channel: Channel) => Channel) | undefined,
    login: Login | undefined,
  ) => WorkloadClient;
  /** Returns the store's maintenance API. Required for the `quotas` part. */
  readonly maintenance?: (() => StoreMaintenance) | undefined;
  /** Creates a machine with an empty disk. Required for the `replicas` part. */
  readonly newReplica?: ((lane: string) => SimReplica) | undefined;
  readonly limits: { readonly maxValueBytes: number; readonly maxKeyBytes: number };
  /** Number of concurrent plain clients. Default: random, 8 to 16. */
  readonly clients?: number | undefined;
  /** Features that some clients exercise in addition to plain calls. Default: none. */
  readonly parts?: ReadonlySet<LoadPart> | undefined;
}

/** Maximum concurrent watches per client. */
const MAX_WATCHES = 2;
/** Probability that a client opens a watch before a call. */
const WATCH_CHANCE = 0.04;
/** Pause ranges for slow watchers. `STUCK_MS` is long enough for compaction to overtake them. */
const SLOW_MS: readonly [number, number] = [50, 1_500];
const STUCK_MS: readonly [number, number] = [1_500, 6_000];
const OBSERVERS = 2;
/** How long to wait for watches to catch up. A healthy node reports progress every 5 s. */
const CATCH_UP_TIMEOUT_MS = 30_000;
const PROBE_TIMEOUT_MS = 5_000;
/** Ranges for the number of concurrent clients of each specialized kind. */
const MODEL_SLOTS: readonly [number, number] = [3, 5];
const RESTRICTED_SLOTS: readonly [number, number] = [3, 5];
const LOCKS_SLOTS: readonly [number, number] = [3, 5];
const COUNTER_SLOTS: readonly [number, number] = [2, 4];
const APPLICATION_SLOTS: readonly [number, number] = [4, 6];
const REPLICA_SLOTS: readonly [number, number] = [2, 3];
/** At most, because a reclaim takes time too. */
const RECLAIMS_PER_RUN = [3, 10, 40];
/** Factors applied to the normal pause between two calls. */
const RESTRICTED_PAUSE_FACTOR = 0.1;
const CONTENDER_PAUSE_FACTOR = 0.3;

interface Client {
  readonly name: string;
  readonly recorder: ClientRecorder;
  readonly choices: CallSource;
  readonly hasty: boolean;
  watches: number;
  gone: boolean;
}

export class Workload {
  readonly recorder: Recorder;
  /** Resolves when the clients have started, which may have to wait for authentication. */
  started = Promise.resolve();
  /** Resolves when every call has settled or its client has crashed. */
  readonly done: Promise<void>;
  readonly #options: WorkloadOptions;
  readonly #random: SeededRandom;
  readonly #keys = new SharedKeys();
  readonly #model = new SharedModel();
  readonly #permissions: PermissionsLoad | undefined;
  readonly #contention: Contention | undefined;
  readonly #applications: Applications | undefined;
  readonly #replicas: Replicas | undefined;
  readonly #kinds: readonly SlotKind[];
  readonly #idlePeriods: IdlePeriods;
  readonly #stopWatches: AbortController[] = [];
  #callsLeft: number;
  #clientCount = 0;
  #running = 0;
  #finish: () => void = () => undefined;
  #stopped = false;
  #prober: { readonly recorder: ClientRecorder; readonly values: CallGenerator } | undefined;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#random = options.random;
    this.#callsLeft = options.ops;
    const plain = options.clients ?? this.#random.int(8, 16);
    this.#kinds = slotKinds(plain, this.#parts, this.#random.fork('slots'));
    if (this.#parts.has('rights'))
      this.#permissions = new PermissionsLoad(this.#random.fork('rights'), options.nowMs, options.sleep);
    this.#idlePeriods = new IdlePeriods(options.lullMs ?? 0, options.ops, this.#random.fork('lulls'));
    this.recorder = new Recorder(options.nowMs);
    this.recorder.rights = this.#permissions?.record;
    if (this.#parts.has('locks')) this.#contention = new Contention(options.nowMs);
    this.recorder.contention = this.#contention?.record;
    if (this.#parts.has('applications')) this.#applications = new Applications(options.nowMs);
    this.recorder.applications = this.#applications?.record;
    if (this.#parts.has('replicas')) this.#replicas = this.#newReplicas();
    this.recorder.replicas = this.#replicas?.record;
    this.done = new Promise((resolve) => {
      this.#finish = resolve;
    });
  }

  /**
   * Sets up users and permissions if needed, then starts the observers, then the clients at staggered times.
   */
  start(): void {
    this.#running = this.#kinds.length;
    if (this.#permissions === undefined) this.#startClients();
    else this.started = this.#enableAuth(this.#permissions).then(() => this.#startClients());
  }

  #startClients(): void {
    for (let at = 1; at <= OBSERVERS; at++) {
      const client = this.#client(`observer-${at}`, 'plain');
      void this.#observe(client);
    }
    if (this.#parts.has('quotas')) void this.#runMaintenance();
    if (this.#parts.has('reclaims')) void this.#reclaim();
    this.#kinds.forEach((kind, at) => {
      void this.#runSlot(kind, this.#random.fork(`slot ${at}`));
    });
  }

  /** Changes quotas and alarms while clients run, then clears alarms so that they block nothing. */
  async #runMaintenance(): Promise<void> {
    const { nowMs, sleep, maintenance } = this.#options;
    if (maintenance === undefined) throw new Error('nobody looks after this store');
    const load = new MaintenanceLoad(this.#random.fork('upkeep'), nowMs, sleep, maintenance());
    this.recorder.maintenance = load.record;
    await load.run(() => this.#running > 0, this.#applications !== undefined);
    await load.sweepAlarms(() => !this.#stopped);
  }

  #reclaim(): Promise<void> {
    const { nowMs, sleep, spreadMs, lullMs = 0, connect } = this.#options;
    const { store } = connect('operator', undefined, this.#permissions && ROOT_LOGIN);
    const random = this.#random.fork('reclaims');
    const pauseMs = (spreadMs + lullMs) / random.pick(RECLAIMS_PER_RUN);
    const isRunning = (): boolean => this.#callsLeft > 0;
    return runReclaims({ store, random, nowMs, sleep, pauseMs, isRunning }, this.recorder.reclaims);
  }

  async #enableAuth(permissions: PermissionsLoad): Promise<void> {
    const first = this.#options.connect('first', undefined, undefined);
    await permissions.setUp(first.store);
    first.crash();
    const root = this.#options.connect('root', undefined, ROOT_LOGIN);
    void permissions.change(root.store, () => this.#running > 0);
  }

  /** Describes the calls that still await a response. */
  pending(): string[] {
    return this.recorder
      .pending()
      .map(
        ({ id, client, kind, steps }) =>
          `${kind} ${id} of ${client} (${JSON.stringify(steps[0]).slice(0, 80)})`,
      );
  }

  /**
   * Writes a key from a dedicated client and reads it back linearizably.
   * @throws KvError if either call fails.
   */
  async probe(): Promise<void> {
    const { recorder, values } = this.#getProber();
    const put = await recorder.perform({
      kind: 'put',
      steps: [values.value('z/probe')],
      timeoutMs: PROBE_TIMEOUT_MS,
    });
    if (put.outcome !== 'ok') throw probeFailed('write', put.errorCode);
    const get = await recorder.perform({
      kind: 'get',
      steps: [{ type: 'get', key: 'z/probe' }],
      timeoutMs: PROBE_TIMEOUT_MS,
    });
    if (get.outcome !== 'ok') throw probeFailed('read', get.errorCode);
  }

  /**
   * Waits for open watches to catch up, then scans all keys. Returns the revision that open watches must have
   * reached.
   * REQUIRES: all faults are healed and `done` has resolved.
   * @param settleOthers Runs while alarms are still being cleared.
   */
  async settle(settleOthers?: () => Promise<void> | undefined): Promise<number> {
    // This comes first, because alarms are cleared only until the workload has stopped.
    await this.#applications?.settle(this.#applicationClient('auditor'));
    await settleOthers?.();
    this.#stopped = true;
    const { nowMs, sleep } = this.#options;
    const { recorder } = this.#getProber();
    for (let tries = 0; tries < 20; tries++) {
      try {
        await this.probe();
        break;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        await sleep(250);
      }
    }
    const mustReach = this.recorder.newestRevision;
    await this.#replicas?.settle(mustReach);
    const deadlineMs = nowMs() + CATCH_UP_TIMEOUT_MS;
    const open = (): WatcherRecord[] => this.recorder.watchers.filter(({ ended }) => ended === undefined);
    while (nowMs() < deadlineMs && open().some((watcher) => !hasReached(watcher, mustReach))) await sleep(50);
    const everything = { type: 'scan', start: '', end: '~', limit: 0, reverse: false } as const;
    await recorder.perform({ kind: 'scan', steps: [everything], timeoutMs: PROBE_TIMEOUT_MS });
    for (const controller of this.#stopWatches) controller.abort();
    return mustReach;
  }

  /** Returns the work of the part `replicas` by kind, or undefined without that part. */
  replicaCounts(): Record<string, number> | undefined {
    if (this.#replicas === undefined) return undefined;
    const { counts, record } = this.#replicas;
    const calls = this.recorder.operations.filter(({ client }) => record.processOf.has(client));
    return {
      'successful calls': calls.filter(({ outcome }) => outcome === 'ok').length,
      'STALE refusals': calls.filter(({ errorCode }) => errorCode === 'STALE').length,
      ...counts,
    };
  }

  #newReplicas(): Replicas {
    const { nowMs, sleep, spreadMs, lullMs = 0, newReplica } = this.#options;
    if (newReplica === undefined) throw new Error('this workload has no machines for replicas');
    return new Replicas({
      horizonMs: spreadMs + lullMs,
      login: this.#permissions && ROOT_LOGIN,
      nowMs,
      sleep,
      hasCalls: () => this.#callsLeft > 0,
      newMachine: newReplica,
      startCaller: (name, store) => this.#startCaller(name, store),
      report: (operation, error) => this.recorder.strangeErrors.push({ operation, error }),
    });
  }

  #startCaller(name: string, store: (listen: (channel: Channel) => Channel) => Store): Caller {
    const recorder = this.recorder.client(name);
    recorder.use(store((channel) => recorder.listen(channel)));
    const random = this.#random.fork(`pace of ${name}`);
    // Other calls wait while the replica is cut off, so their callers seldom see it become stale.
    const choices = random.chance(0.4) ? weakReadsOf(this.#plainGenerator(name)) : this.#plainGenerator(name);
    const client = { name, recorder, choices, hasty: false, watches: 0, gone: false };
    const abandon = (): void => {
      client.gone = true;
      recorder.gone();
    };
    return { done: this.#runClient(client, Number.POSITIVE_INFINITY, random), abandon };
  }

  get #parts(): ReadonlySet<LoadPart> {
    return this.#options.parts ?? NO_PARTS;
  }

  #getProber(): { readonly recorder: ClientRecorder; readonly values: CallGenerator } {
    if (this.#prober === undefined) {
      const { recorder } = this.#client('prober', 'plain');
      this.#prober = { recorder, values: this.#plainGenerator('prober') };
    }
    return this.#prober;
  }

  #client(name: string, kind: SlotKind): Client & { readonly real: WorkloadClient } {
    const recorder = this.recorder.client(name);
    const permissions = this.#permissions;
    const login = permissions?.login(kind);
    const real = this.#options.connect(name, (channel) => recorder.listen(channel), login);
    recorder.use(real.store, real.direct);
    const choices =
      kind === 'plain'
        ? this.#plainGenerator(name)
        : kind === 'rights' && permissions !== undefined && login !== undefined
          ? permissions.choices(name, login.user, this.#random.fork(name))
          : new ModelCallGenerator(name, this.#random.fork(name), this.#model, this.#parts);
    return { name, recorder, real, choices, hasty: kind === 'rights', watches: 0, gone: false };
  }

  #plainGenerator(name: string): CallGenerator {
    return new CallGenerator(name, this.#random.fork(name), this.#keys, this.#options.limits);
  }

  /** Runs one client after another until the call budget is exhausted. */
  async #runSlot(kind: SlotKind, random: SeededRandom): Promise<void> {
    const { sleep, spreadMs } = this.#options;
    await sleep(random.int(1, Math.max(1, Math.floor(spreadMs / 50))));
    if (kind === 'replicas') await this.#replicas!.run(random);
    while (this.#callsLeft > 0) {
      if (kind === 'applications') {
        await this.#runApplication(`c${++this.#clientCount}`, random);
        continue;
      }
      if (kind === 'locks' || kind === 'counters') {
        const name = `c${++this.#clientCount}`;
        await (kind === 'locks' ? this.#contend(name, random) : this.#count(name, random));
        continue;
      }
      const client = this.#client(`c${++this.#clientCount}`, kind);
      const calls = random.chance(0.3) ? random.int(10, 60) : Number.POSITIVE_INFINITY;
      const dies = await this.#runClient(client, calls, random);
      client.recorder.gone();
      if (dies) client.real.crash();
      else
        await client.real
          .close()
          .catch((error: unknown) => this.recorder.strangeErrors.push({ operation: 'close', error }));
    }
    this.#running--;
    if (this.#running === 0) this.#finish();
  }

  /** Returns true if the client is to crash now, in the middle of its last call. */
  async #runClient(client: Client, calls: number, random: SeededRandom): Promise<boolean> {
    const { sleep, spreadMs, ops, nowMs } = this.#options;
    // Restricted users call more often, because races with permission changes have short windows.
    const pauseFactor = client.hasty ? RESTRICTED_PAUSE_FACTOR : 1;
    const meanMs = (pauseFactor * spreadMs * this.#kinds.length) / Math.max(1, ops);
    let burst = 0;
    for (let done = 0; done < calls && this.#callsLeft > 0 && !client.gone; done++) {
      this.#callsLeft--;
      this.#idlePeriods.countCall(nowMs());
      if (client.watches < MAX_WATCHES && random.chance(WATCH_CHANCE)) void this.#watch(client, random);
      const call = client.choices.next(client.recorder.seenRevision);
      client.choices.onStart(call);
      const performed = client.recorder.perform(call);
      if (done + 1 >= calls && random.chance(0.5)) {
        // Crash roughly in the middle of the last call.
        await sleep(random.int(1, 30));
        client.gone = true;
        return true;
      }
      client.choices.onSettled(await performed);
      const quietMs = this.#idlePeriods.quietMs(nowMs(), random);
      if (quietMs > 0) {
        burst = 0;
        await sleep(quietMs);
      }
      if (burst > 0) {
        burst--;
        continue;
      }
      if (random.chance(0.05)) burst = random.int(5, 40);
      await sleep(random.chance(0.05) ? meanMs * random.int(5, 20) : meanMs * 1.2 * random.next());
    }
    return false;
  }

  /** Runs one contending client, which may crash at any point. */
  async #contend(name: string, random: SeededRandom): Promise<void> {
    const { sleep, spreadMs, ops } = this.#options;
    const contention = this.#contention;
    if (contention === undefined) throw new Error('nobody contends in this workload');
    const client = this.#client(name, 'locks');
    const lockClient = this.#options.connect(`${name}-line`, undefined, this.#permissions?.login('locks'));
    const meanMs = (CONTENDER_PAUSE_FACTOR * spreadMs * this.#kinds.length) / Math.max(1, ops);
    const contender = {
      name,
      store: lockClient.store,
      recorder: client.recorder,
      random,
      isDead: () => client.gone,
      takeCall: () => this.#callsLeft > 0 && this.#callsLeft-- > 0,
      pause: (mean: number) => sleep(2 * mean * meanMs * random.next()),
      sleep,
    };
    const diesAfterMs = random.chance(0.4) ? random.int(50, spreadMs) : undefined;
    const calls = random.chance(0.5) ? random.int(3, 15) : Number.POSITIVE_INFINITY;
    const recordError = (operation: string) => (error: unknown) =>
      void this.recorder.strangeErrors.push({ operation, error });
    const finished = contention.run(contender, calls).catch(recordError('contending'));
    const dies = diesAfterMs === undefined ? new Promise<void>(() => undefined) : sleep(diesAfterMs);
    const dead = await Promise.race([finished.then(() => false), dies.then(() => true)]);
    client.gone = true;
    contention.onCrash(name);
    client.recorder.gone();
    if (dead) {
      client.real.crash();
      lockClient.crash();
      return;
    }
    for (const real of [client.real, lockClient]) await real.close().catch(recordError('close'));
  }

  /** Runs one client that increments counters. */
  async #count(name: string, random: SeededRandom): Promise<void> {
    const { sleep, spreadMs, ops, nowMs, connect } = this.#options;
    const { increments, strangeErrors } = this.recorder;
    const client = connect(name, undefined, this.#permissions?.login('counters'));
    const meanMs = (spreadMs * this.#kinds.length) / Math.max(1, ops);
    try {
      for (let calls = random.int(10, 100); calls > 0 && this.#callsLeft > 0; calls--) {
        this.#callsLeft--;
        await countOnce(client.store, random, nowMs, increments);
        await sleep(random.chance(0.5) ? 0 : 3 * meanMs * random.next());
      }
      await client.close();
    } catch (error) {
      strangeErrors.push({ operation: 'counting', error });
    }
  }

  #applicationClient(name: string): ApplicationClient & WorkloadClient {
    const overhear = (channel: Channel): Channel =>
      notingUnmarked(withFixedStacks(channel), this.#applications!.record);
    const client = this.#options.connect(name, overhear, this.#permissions?.login('applications'));
    return { ...client, name, random: this.#random.fork(name) };
  }

  /** Runs one process of an application, which may crash at any point. */
  async #runApplication(name: string, random: SeededRandom): Promise<void> {
    const { sleep, spreadMs, ops } = this.#options;
    const client = this.#applicationClient(name);
    const meanMs = (spreadMs * this.#kinds.length) / Math.max(1, ops);
    let calls = random.int(20, 200);
    const takeCall = (): boolean => calls-- > 0 && this.#callsLeft > 0 && this.#callsLeft-- > 0;
    const finished = this.#applications!.run(client, takeCall, meanMs)
      .then(() => client.close())
      .catch((error: unknown) => void this.recorder.strangeErrors.push({ operation: name, error }));
    await (random.chance(0.4) ? Promise.race([finished, sleep(random.int(50, 50 + spreadMs))]) : finished);
    client.crash();
  }

  async #watch(client: Client, random: SeededRandom): Promise<void> {
    const { sleep, spreadMs } = this.#options;
    client.watches++;
    const { fromRevision, ...wish } = client.choices.watch(client.recorder.seenRevision);
    const controller = new AbortController();
    this.#stopWatches.push(controller);
    const pauseMs = random.chance(0.4) ? random.int(...STUCK_MS) : random.int(...SLOW_MS);
    // Stop pausing at the end of the run so that every watcher catches up in time.
    const pause = async (): Promise<void> => {
      if (!this.#stopped) await sleep(pauseMs * random.next());
    };
    const slow = random.chance(0.3) ? pause : undefined;
    if (random.chance(0.6)) {
      const forMs = random.int(100, Math.max(200, spreadMs / 2));
      void sleep(forMs).then(() => controller.abort());
    }
    await client.recorder.watch(wish, fromRevision, controller.signal, slow);
    client.watches--;
  }

  /** Watches all keys. After COMPACTED, resumes at the oldest retained revision. */
  async #observe(client: Client): Promise<void> {
    const controller = new AbortController();
    this.#stopWatches.push(controller);
    let fromRevision = 2;
    while (!this.#stopped || !controller.signal.aborted) {
      const record = await client.recorder.watch(
        { start: '', end: undefined },
        fromRevision,
        controller.signal,
      );
      if (record.ended?.how !== 'error') return;
      fromRevision = Math.max(fromRevision - 1, record.ended.compactRevision, lastCovered(record)) + 1;
      await this.#options.sleep(100);
    }
  }
}

/** Parts that have their own dedicated clients. */
const DEDICATED_PARTS: ReadonlySet<LoadPart> = new Set([
  'rights',
  'locks',
  'quotas',
  'counters',
  'applications',
  'replicas',
  'schedules',
  'reclaims',
  'pages',
  'tenants',
]);
const NO_PARTS: ReadonlySet<LoadPart> = new Set();

function slotKinds(plain: number, parts: ReadonlySet<LoadPart>, random: SeededRandom): SlotKind[] {
  const kinds = new Array<SlotKind>(plain).fill('plain');
  const hasModel = [...parts].some((part) => !DEDICATED_PARTS.has(part));
  if (hasModel) kinds.push(...new Array<SlotKind>(random.int(...MODEL_SLOTS)).fill('model'));
  if (parts.has('rights')) kinds.push(...new Array<SlotKind>(random.int(...RESTRICTED_SLOTS)).fill('rights'));
  if (parts.has('locks')) kinds.push(...new Array<SlotKind>(random.int(...LOCKS_SLOTS)).fill('locks'));
  if (parts.has('counters'))
    kinds.push(...new Array<SlotKind>(random.int(...COUNTER_SLOTS)).fill('counters'));
  if (parts.has('applications'))
    kinds.push(...new Array<SlotKind>(random.int(...APPLICATION_SLOTS)).fill('applications'));
  if (parts.has('replicas'))
    kinds.push(...new Array<SlotKind>(random.int(...REPLICA_SLOTS)).fill('replicas'));
  return kinds;
}

/** Uses UNAVAILABLE, as the Store would, to mark the failure as transient. */
function probeFailed(what: string, code: string | undefined): KvError {
  return new KvError('UNAVAILABLE', `the ${what} failed with ${code}`);
}

function hasReached(watcher: WatcherRecord, revision: number): boolean {
  return watcher.fromRevision > revision || (watcher.batches.at(-1)?.revision ?? 0) >= revision;
}

/** Maximum number of idle periods per run. */
const MAX_IDLE_PERIODS = 8;
/** Probability that a client makes its next call during an idle period. */
const EARLY_WAKE_CHANCE = 0.25;

/**
 * Idle periods in which most clients make no calls. Idle virtual time is nearly free, so they let a run cover
 * slow effects: lease expiry, long pauses, clock drift, idle sessions and compaction.
 *
 * Invariants:
 * - Each period starts at a call count, not at a time, so all of them occur however fast the calls are.
 * - Their durations add up to `totalMs`.
 */
export class IdlePeriods {
  /** Upcoming idle periods, sorted so that the next one is last. */
  readonly #upcoming: { readonly afterCalls: number; readonly forMs: number }[];
  #calls = 0;
  #untilMs = Number.NEGATIVE_INFINITY;

  constructor(totalMs: number, ops: number, random: SeededRandom) {
    const count = totalMs > 0 ? random.int(2, MAX_IDLE_PERIODS) : 0;
    const shares = Array.from({ length: count }, () => 0.1 + random.next());
    const sum = shares.reduce((a, b) => a + b, 0);
    this.#upcoming = shares
      .map((share) => ({ afterCalls: random.int(1, Math.max(1, ops - 1)), forMs: (totalMs * share) / sum }))
      .sort((a, b) => b.afterCalls - a.afterCalls);
  }

  /** Counts a call that is about to start, and begins any idle period that is due. */
  countCall(nowMs: number): void {
    this.#calls++;
    for (;;) {
      const next = this.#upcoming.at(-1);
      if (next === undefined || next.afterCalls > this.#calls) return;
      this.#upcoming.pop();
      this.#untilMs = Math.max(this.#untilMs, nowMs) + next.forMs;
    }
  }

  /** Returns how long a client waits before its next call, or 0 outside an idle period. */
  quietMs(nowMs: number, random: SeededRandom): number {
    const leftMs = this.#untilMs - nowMs;
    if (leftMs <= 0) return 0;
    return random.chance(EARLY_WAKE_CHANCE) ? leftMs * random.next() : leftMs;
  }
}
