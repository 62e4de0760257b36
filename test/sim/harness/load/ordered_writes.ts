/**
 * Applications that do not await their puts one by one, on every channel that retries: a client, a replica,
 * and the own store of each member. Of two acknowledged puts of one store, the one that was called first must
 * have the lower revision.
 *
 * Invariant: nothing else writes a key under `ORDER_PREFIX`.
 */
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimProcess } from '../../../../src/sim/core/sim_process.ts';
import type { World } from '../../../../src/sim/world.ts';
import { ORDER_PREFIX } from '../events/observations.ts';
import type { Report } from '../invariants/violation.ts';
import type { Login } from './permissions_load.ts';
import { SimReplica } from './replica_machine.ts';

const BURST_PUTS = [2, 6] as const;
const BURST_GAP_MS = 3;
/** Some bursts outlast an election, so that new puts meet the retries of earlier ones. */
const LONG_BURST = { chance: 0.1, puts: 60, gapMs: 10 };

export interface Writer {
  readonly channel: 'client' | 'replica' | 'member';
  readonly store: Store;
  readonly process: SimProcess;
}

export class OrderedWrites {
  /** The number of acknowledged puts, by channel. */
  readonly counts: Record<string, number>;
  /** Called for each call that fails. */
  onFailure: ((writer: Writer, error: KvError) => void) | undefined;
  readonly #world: World;
  readonly #report: Report;
  readonly #random: SeededRandom;
  readonly #name: string;
  readonly #login: Login | undefined;
  readonly #clients: Writer[];
  /** For each store, the revisions of its puts in call order. A put without one has 0. */
  readonly #revisions = new WeakMap<Store, number[]>();
  #replica: SimReplica | undefined;
  #isStopped = false;

  constructor(
    world: World,
    name: string,
    login: Login | undefined,
    report: Report,
    counts: Record<string, number>,
  ) {
    this.#world = world;
    this.#name = name;
    this.#login = login;
    this.#report = report;
    this.counts = counts;
    this.#random = world.random.fork(name);
    const { store, process } = world.client(name, { ...login });
    this.#clients = [{ channel: 'client', store, process }];
  }

  get writers(): Writer[] {
    const members = this.#world
      .running()
      .map((node): Writer => ({ channel: 'member', store: node.memberStore(), process: node.process! }));
    return [...this.#clients, ...members];
  }

  /** Adds the channel of a replica. Returns false if a fault keeps it from opening. */
  async addReplica(): Promise<boolean> {
    const name = `${this.#name}-replica`;
    const replica = new SimReplica(this.#world, name);
    this.#replica = replica;
    try {
      await replica.open(name, { ...this.#login, maxStaleMs: 10_000, onInstalled: () => undefined });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return false;
    }
    this.#clients.push({
      channel: 'replica',
      store: replica.store(name, (one) => one),
      process: replica.process,
    });
    return true;
  }

  /** Makes a few puts in a row on one channel after another, about every `meanMs`, until `stop`. */
  async run(meanMs: number, hasLongBursts = false): Promise<void> {
    const random = this.#random;
    while (!this.#isStopped) {
      const writer = random.pick(this.writers);
      if (hasLongBursts && random.chance(LONG_BURST.chance))
        void this.write(writer, LONG_BURST.puts, LONG_BURST.gapMs);
      else void this.write(writer, random.int(...BURST_PUTS), BURST_GAP_MS);
      await this.#world.sleep(2 * meanMs * random.next());
    }
  }

  /** Starts `count` puts, about `gapMs` apart, and a get. Never resolves if the writer's process ends. */
  async write(writer: Writer, count: number, gapMs: number): Promise<void> {
    const { store, process, channel } = writer;
    const key = `${ORDER_PREFIX}${process.lane}`;
    const revisions = this.#revisions.get(store) ?? [];
    this.#revisions.set(store, revisions);
    const onError = (error: unknown): void => {
      if (!(error instanceof KvError)) throw error;
      this.onFailure?.(writer, error);
    };
    const put = async (): Promise<void> => {
      const at = revisions.push(0) - 1;
      const { revision } = await store.put(key, String(at));
      revisions[at] = revision;
      this.counts[channel] = (this.counts[channel] ?? 0) + 1;
      const problem = disorderAt(revisions, at);
      if (problem !== undefined)
        this.#report('order', undefined, `through the ${channel} of ${process.lane}, ${problem}`, {
          channel,
        });
    };
    const calls: Promise<unknown>[] = [];
    for (let left = count; left > 0 && !this.#isStopped; left--) {
      if (left === count || this.#random.chance(0.7)) await process.sleep(2 * gapMs * this.#random.next());
      calls.push(put().catch(onError));
    }
    await Promise.all([...calls, store.get(key).catch(onError)]);
  }

  /** Starts no more puts, and ends the processes of the client and the replica. */
  stop(): void {
    this.#isStopped = true;
    this.#replica?.crash('process');
    this.#world.clients.find(({ name }) => name === this.#name)?.crash();
  }
}

/** Compares a put with the nearest acknowledged ones before and after it. */
export function disorderAt(revisions: readonly number[], at: number): string | undefined {
  let [before, after] = [at - 1, at + 1];
  while (revisions[before] === 0) before--;
  while (revisions[after] === 0) after++;
  for (const [first, second] of [
    [before, at],
    [at, after],
  ] as const) {
    const [earlier, later] = [revisions[first], revisions[second]];
    if (earlier !== undefined && later !== undefined && earlier >= later)
      return `put ${second} took effect at revision ${later}, before put ${first} at revision ${earlier}`;
  }
  return undefined;
}
