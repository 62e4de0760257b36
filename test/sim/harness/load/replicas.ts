/**
 * Workload for replica_check.ts. Machines open replicas, through which plain clients make their calls. They
 * join late, lag, are cut off, close, crash, lose their disks and vanish.
 *
 * Invariant: a machine that has not vanished has a process when the calls end, for `settle` to check.
 */
import type { Channel } from '../../../../src/client/types/channel.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { LOSS_RULES } from '../../../../src/storage/disk/memory_disk_nodes.ts';
import type { ReplicaEnd, ReplicaProcess } from '../guarantees/replica_check.ts';
import type { Login } from './permissions_load.ts';
import type { SimReplica } from './replica_machine.ts';

const SETTLE_TIMEOUT_MS = 60_000;
const RETRY_MS = 250;
/** The errors with which faults can make `open` fail. */
const PASSING_CODES: readonly string[] = [
  'TIMEOUT',
  'UNAVAILABLE',
  'NO_LEADER',
  'OVERLOADED',
  'NO_SPACE',
  'CORRUPT',
];
const FATES = ['closes', 'kills', 'power losses', 'power losses', 'lost disks', 'vanished'] as const;

/** A plain client that makes its calls through a replica. */
export interface Caller {
  /** Resolves when it makes no more calls, and the last has settled. */
  readonly done: Promise<unknown>;
  /** Makes no more calls, and records that nothing more is heard of its call and its watches. */
  abandon(): void;
}

interface ReplicasOptions {
  /** Approximate virtual time for which the workload runs. */
  readonly horizonMs: number;
  readonly login: Login | undefined;
  readonly nowMs: () => number;
  readonly sleep: (delayMs: number) => Promise<void>;
  readonly hasCalls: () => boolean;
  readonly newMachine: (lane: string) => SimReplica;
  readonly startCaller: (name: string, store: (listen: (channel: Channel) => Channel) => Store) => Caller;
  /** Reports an error that no fault explains. */
  readonly report: (operation: string, error: unknown) => void;
}

interface Life {
  readonly name: string;
  readonly machine: SimReplica;
  readonly callers: Caller[];
  hasFailedToOpen: boolean;
}

export class Replicas {
  readonly record = { processOf: new Map<string, ReplicaProcess>(), ends: [] as ReplicaEnd[] };
  /** What has happened, by kind. */
  readonly counts: Record<string, number> = {};
  readonly #options: ReplicasOptions;
  readonly #living: { readonly life: Life; readonly random: SeededRandom }[] = [];
  #machines = 0;
  #lives = 0;

  constructor(options: ReplicasOptions) {
    this.#options = options;
  }

  /** Runs one machine after another until the calls end. */
  async run(random: SeededRandom): Promise<void> {
    const { horizonMs, hasCalls, newMachine } = this.#options;
    let machine: SimReplica | undefined;
    if (random.chance(0.5)) await this.#wait(random.between(0, horizonMs / 3));
    while (hasCalls()) {
      machine ??= newMachine(`replica-${++this.#machines}`);
      const life = this.#start(machine, random);
      // Some processes end while they copy the data.
      if (random.chance(0.2)) await this.#wait(random.between(1, 60));
      else
        for (let left = random.int(1, 2); left > 0 && !life.hasFailedToOpen; left--)
          await this.#trouble(life, random);
      if (!hasCalls()) {
        this.#living.push({ life, random });
        await Promise.all(life.callers.map(({ done }) => done));
        return;
      }
      const fate = random.pick(FATES);
      await this.#end(life, fate, random);
      if (fate === 'lost disks' || fate === 'vanished') machine = undefined;
      await this.#wait(random.between(0, horizonMs / (fate === 'vanished' ? 4 : 40)));
    }
  }

  /**
   * Reads the records of each living replica, once it has `minRevision`.
   * REQUIRES: all faults are healed, and every `run` has resolved.
   */
  async settle(minRevision: number): Promise<void> {
    const { nowMs, sleep } = this.#options;
    for (let { life, random } of this.#living) {
      const deadlineMs = nowMs() + SETTLE_TIMEOUT_MS;
      for (let state = 'it is not open'; !this.#reportFailure(life); await sleep(RETRY_MS)) {
        if (nowMs() > deadlineMs) throw new Error(`replica ${life.name} did not catch up: ${state}`);
        if (life.hasFailedToOpen) {
          life.machine.crash('process');
          life = this.#start(life.machine, random);
        }
        if (!life.machine.isOpen) continue;
        try {
          this.record.ends.push(await life.machine.readEnd(minRevision));
          this.#count('compared at the end');
          break;
        } catch (error) {
          if (!(error instanceof KvError)) throw error;
          state = error.message;
        }
      }
    }
  }

  #start(machine: SimReplica, random: SeededRandom): Life {
    const { login, startCaller, report } = this.#options;
    const life: Life = { name: `p${++this.#lives}`, machine, callers: [], hasFailedToOpen: false };
    const settings = {
      maxStaleMs: random.pick([100, 300, 1_000]),
      clockRate: random.pick([1, 1, 0.8, 1.25]),
    };
    const callers = random.int(1, 3);
    // A replica refuses weak reads at once only after one of its own calls has timed out.
    const timeoutMs = random.pick([200, 500, 3_000]);
    const onInstalled = (): void => this.#count('snapshots installed while open');
    const opened = (hasCopied: boolean): void => {
      this.#count(hasCopied ? 'joins' : 'resumed copies');
      for (let at = 1; at <= callers; at++) {
        const name = `${life.name}.${at}`;
        this.record.processOf.set(name, settings);
        life.callers.push(startCaller(name, (listen) => machine.store(name, listen)));
      }
    };
    void machine
      .open(life.name, { ...settings, ...login, timeoutMs, onInstalled })
      .then(opened, (error: unknown) => {
        life.hasFailedToOpen = true;
        if (!(error instanceof KvError && PASSING_CODES.includes(error.code)))
          report(`opening ${life.name}`, error);
      });
    return life;
  }

  /** Leaves the machine in peace for a while, and then cuts it off or slows it down for a while. */
  async #trouble({ machine }: Life, random: SeededRandom): Promise<void> {
    const { horizonMs } = this.#options;
    await this.#wait(random.between(0, horizonMs / 12));
    const trouble = random.pick(['cut', 'long cut', 'slow links', 'slow disk']);
    if (trouble === 'slow disk') machine.disk.slowness = random.int(20, 200);
    else
      machine.setLinks(trouble === 'slow links' ? { delayMs: [1, random.int(10, 150)] } : { blocked: true });
    if (trouble === 'long cut') await this.#wait(horizonMs / 2, () => machine.isBehindLog);
    else await this.#wait(random.between(0, horizonMs / 8));
    machine.disk.slowness = 1;
    machine.setLinks({});
    await this.#wait(random.between(0, horizonMs / 20));
  }

  async #end(life: Life, fate: (typeof FATES)[number], random: SeededRandom): Promise<void> {
    const { machine, name } = life;
    this.#reportFailure(life);
    for (const caller of life.callers) caller.abandon();
    const isKilled = fate === 'kills' || (fate === 'closes' && !machine.isOpen);
    this.#count(isKilled ? 'kills' : fate);
    if (isKilled) machine.crash('process');
    else if (fate !== 'closes') machine.crash(random.pick(LOSS_RULES));
    else await machine.close().catch((error: unknown) => this.#options.report(`closing ${name}`, error));
  }

  /** No simulated fault may end a replica. Returns true if this one has ended. */
  #reportFailure({ name, machine: { failure } }: Life): boolean {
    if (failure !== undefined) this.#options.report(`replica ${name}`, failure);
    return failure !== undefined;
  }

  /** Waits no longer than the calls last. */
  async #wait(delayMs: number, isOver = () => false): Promise<void> {
    const { hasCalls, sleep } = this.#options;
    for (let leftMs = delayMs; leftMs > 0 && hasCalls() && !isOver(); leftMs -= RETRY_MS)
      await sleep(Math.min(leftMs, RETRY_MS));
  }

  #count(kind: string): void {
    this.counts[kind] = (this.counts[kind] ?? 0) + 1;
  }
}
