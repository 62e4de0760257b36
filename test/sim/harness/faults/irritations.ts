/**
 * A part of the liveness phase: things that happen to every healthy cluster, one at a time, under any
 * election timeout. The cluster's protections must not make them worse. Each irritation may cost:
 *
 * - no call that has the default timeout, and no watch
 * - at most one election, and no node its readiness beyond that election
 *
 * The calls and watches of a node that is being restarted are exempt. Only `blocked`, `throttled` and `quota`
 * may make a node SLOW. When all nodes are busy, a job stays below half an election timeout, because a longer
 * one is a pause that may cost an election of its own.
 *
 * Invariant: the nodes run with the default limits here, because lowered ones refuse calls by design.
 */
import { NodeLifecycle } from '../../../../src/api/probes/node_lifecycle.ts';
import { probePage } from '../../../../src/api/probes/probe_pages.ts';
import { ServiceChannel } from '../../../../src/api/service_channel.ts';
import { createStore } from '../../../../src/client/store.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { callerOf } from '../../../../src/service/caller.ts';
import { INTERNAL_IDENTITY } from '../../../../src/service/identity.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { ORDER_PREFIX } from '../events/observations.ts';
import { OrderedWrites } from '../load/ordered_writes.ts';
import type { Login } from '../load/permissions_load.ts';
import { Account, Caller } from './caller.ts';
import { logUniform } from './draw_fault_plan.ts';
import { IRRITATION_KINDS, type IrritationKind } from './fault_plan.ts';
import { describeError, type Hazards, partsOf } from './hazards.ts';

/** The share of runs with irritations, and how many such a run has. */
const CHANCE = 0.3;
const PER_RUN = 3;
const TICK_MS = 50;
const ELECTION_TIMEOUT_MS = [250, 10_000] as const;
/** Half of the pauses outlast a client's first attempt. */
const PAUSES_MS = [
  [100, 2_000],
  [2_000, 2_950],
] as const;
/** Long enough for the leadership to go round. */
const LASTING_MS = 30_000;
/** A node judges its delays over ten seconds, so the next irritation finds the last one forgotten. */
const REST_MS = 11_000;
const PROBE_MS = 250;
const STEADY_GAP_MS = 200;
/** Around a short irritation, one store starts a put about this often. */
const DENSE_GAP_MS = 4;
const LEAD_IN_MS = 100;

export function drawIrritations(random: SeededRandom): IrritationKind[] {
  return random.chance(CHANCE) ? random.shuffled(IRRITATION_KINDS).slice(0, PER_RUN) : [];
}

export class Irritations {
  readonly #hazards: Hazards;
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #account: Account;
  readonly #login: Login | undefined;
  readonly #electionMs: number;
  /** The node that an operator is restarting. Its own calls, watches and probes may fail. */
  #restarting: SimNode | undefined;
  #mayBeSlow = false;
  #isOver = false;

  constructor(hazards: Hazards, login: Login | undefined) {
    this.#hazards = hazards;
    this.#world = hazards.world;
    this.#login = login;
    this.#random = hazards.world.random.fork('irritations');
    this.#account = new Account(hazards, 'irritation');
    this.#electionMs = TICK_MS * Math.round(logUniform(...ELECTION_TIMEOUT_MS, this.#random) / TICK_MS);
  }

  /**
   * Leaves the nodes running with other settings. REQUIRES: there are at least three voters, and all run.
   * @param counts Receives the number of irritations by kind, and `orderCounts` that of the ordered puts.
   */
  async run(
    kinds: readonly IrritationKind[],
    counts: Record<string, number>,
    orderCounts: Record<string, number>,
  ): Promise<void> {
    const world = this.#world;
    await this.#restartWithDefaults();
    const writes = new OrderedWrites(
      world,
      'irritated',
      this.#login,
      this.#hazards.checks.report,
      orderCounts,
    );
    if (!(await writes.addReplica())) this.#account.report('harm', 'a replica does not open');
    const delayMs = this.#random.pick([0.2, 5, 10]);
    for (const id of world.nodes.keys())
      world.setClientLink('irritated', id, 'both', { delayMs: [delayMs, 2 * delayMs] });
    writes.onFailure = ({ channel, process }, error) => {
      if (process !== this.#restarting?.process)
        this.#complain(`a call through the ${channel} of ${process.lane} fails with ${describeError(error)}`);
    };
    void writes.run(STEADY_GAP_MS);
    void this.#watch(writes.writers[0]!.store, undefined);
    for (const node of world.running()) this.#observe(node);
    await world.sleep(REST_MS);
    for (const kind of kinds) {
      await this.#irritate(kind, writes);
      counts[kind] = (counts[kind] ?? 0) + 1;
    }
    this.#isOver = true;
    writes.stop();
  }

  async #restartWithDefaults(): Promise<void> {
    const world = this.#world;
    const { limits, node } = parseConfig({});
    const nodes = world.running();
    for (const { id } of nodes) {
      world.changeSettings(id, {
        raft: { tickMs: TICK_MS, electionTicks: this.#electionMs / TICK_MS },
        limits: { maxSessions: limits.maxSessions },
        node: { requestTimeoutMs: node.requestTimeoutMs, historyRevisions: node.historyRevisions },
      });
      world.crash(id, 'process');
    }
    await Promise.all(nodes.map(({ id }) => world.startNode(id)));
    this.#account.note(`the election timeout is ${this.#electionMs} ms`);
    const caller = new Caller(this.#account, 'first', 'leader', this.#login);
    await caller.expect('put', ({ store }) => store.put('first', ''));
    caller.client.crash();
  }

  async #irritate(kind: IrritationKind, writes: OrderedWrites): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const leader = await world.untilLeader();
    const { voters } = leader.configuration!;
    const followers = random.shuffled(voters.filter((id) => id !== leader.id).map((id) => world.node(id)));
    const victim = random.chance(0.7) ? leader : followers[0]!;
    const victims = random.chance(0.25) ? [leader, ...followers] : [victim];
    const who = victims.length > 1 ? 'every node' : `${victim === leader ? 'leader' : 'node'} ${victim.id}`;
    const [fromMs, toMs] = random.pick(PAUSES_MS);
    const pauseMs = random.int(fromMs, toMs);
    const writeDensely = (ms: number): Promise<void> => {
      const writer = random.chance(0.4) ? writes.writers[0]! : random.pick(writes.writers);
      void writes.write(writer, (ms + 3 * LEAD_IN_MS) / (0.7 * DENSE_GAP_MS), DENSE_GAP_MS);
      return world.sleep(LEAD_IN_MS);
    };
    const firstTerm = partsOf(leader).replication.raft.term;
    this.#mayBeSlow = kind === 'blocked' || kind === 'quota' || kind === 'throttled';
    switch (kind) {
      case 'pause':
        await writeDensely(pauseMs);
        await this.#during(`${who} pauses`, pauseMs, victims, ({ id }) => {
          world.pause(id);
          return () => world.resume(id);
        });
        break;
      case 'hiccup':
        await writeDensely(pauseMs);
        await this.#during(`the disk of ${who} pauses`, pauseMs, victims, ({ disk }) => {
          disk.setStuck(true);
          return () => disk.setStuck(false);
        });
        break;
      case 'busy':
      case 'blocked': {
        // A leader that is away for an election timeout is rightly replaced, each time anew.
        const jobMs = random.int(40, victims.length > 1 ? Math.min(700, this.#electionMs / 2) : 700);
        const what = `the application of ${who} is ${kind} for ${jobMs} ms in every ${2 * jobMs}`;
        await this.#during(what, LASTING_MS, victims, ({ process }) =>
          process!.throttle(2, jobMs, kind === 'busy'),
        );
        break;
      }
      case 'throttled': {
        const factor = random.int(5, 100);
        const what = `every node runs for 1 ms in ${factor}`;
        await this.#during(what, LASTING_MS, [leader, ...followers], ({ process }) =>
          process!.throttle(factor),
        );
        break;
      }
      case 'quota':
        await this.#during(
          'whichever node leads uses up its CPU quota',
          LASTING_MS,
          [leader, ...followers],
          (node) => this.#throttleWhileLeading(node),
        );
        break;
      case 'handover':
        await writeDensely(0);
        this.#account.note(`leader ${leader.id} hands over`);
        await leader.node!.service.moveLeader(followers[0]!.id, { identity: INTERNAL_IDENTITY });
        break;
      case 'restarts':
        for (const node of random.shuffled([leader, ...followers])) {
          await writeDensely(0);
          await this.#restart(node);
        }
    }
    await world.sleep(REST_MS);
    let elections = 0;
    for (let term = partsOf(await world.untilLeader()).replication.raft.term; term > firstTerm; term--)
      if (this.#hazards.checks.elections.leaderOf(term) !== undefined) elections++;
    if (elections > (kind === 'restarts' ? voters.length : 1))
      this.#account.report('steady leader', `${elections} elections have taken place`);
  }

  /** @param impair Returns a function that ends what it has begun. */
  async #during(
    what: string,
    ms: number,
    nodes: readonly SimNode[],
    impair: (node: SimNode) => () => void,
  ): Promise<void> {
    this.#account.note(`${what} for ${ms} ms`);
    const lifts = nodes.map(impair);
    await this.#world.sleep(ms);
    for (const lift of lifts) lift();
  }

  /** All nodes have the same quota, but only a leader has enough work to reach it. */
  #throttleWhileLeading(node: SimNode): () => void {
    let lift: (() => void) | undefined;
    const setThrottled = (isThrottled: boolean): void => {
      if (isThrottled === (lift !== undefined)) return;
      lift?.();
      lift = isThrottled ? node.process!.throttle(12, 10) : undefined;
    };
    const timer = this.#world.ports.timers.every(TICK_MS, () => setThrottled(this.#world.leader() === node));
    return () => {
      timer.cancel();
      setThrottled(false);
    };
  }

  async #restart(node: SimNode): Promise<void> {
    const world = this.#world;
    this.#account.note(`node ${node.id} restarts`);
    this.#restarting = node;
    await world.stop(node.id);
    await world.sleep(this.#random.int(10, 2_000));
    await world.startNode(node.id);
    while ((await unreadinessOf(node)) !== undefined) await world.sleep(PROBE_MS);
    this.#restarting = undefined;
    this.#observe(node);
  }

  /** Probes a node, and writes and watches there like a client of REST, without retrying or resuming. */
  #observe(node: SimNode): void {
    const process = node.process!;
    const { service } = node.node!;
    const { ports } = process;
    const { limits } = node.config;
    const caller = { identity: INTERNAL_IDENTITY, caller: callerOf('rest', {}) };
    const channel = new ServiceChannel(service, { timers: ports.timers, caller });
    const store = createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
    void this.#watch(store, node);
    let leaderlessProbes = 0;
    process.ports.timers.every(PROBE_MS, async () => {
      if (node === this.#restarting || this.#isOver) return;
      store.put('unordered', '').catch((error: unknown) => {
        if (node !== this.#restarting)
          this.#complain(`a put to node ${node.id} fails with ${describeError(error)}`);
      });
      if (service.status().health === 'SLOW' && !this.#mayBeSlow)
        this.#account.report('health', `node ${node.id} calls itself slow`);
      const problem = await unreadinessOf(node);
      leaderlessProbes = problem?.endsWith('no leader') ? leaderlessProbes + 1 : 0;
      const isElecting = leaderlessProbes > 0 && leaderlessProbes <= 2 + (2 * this.#electionMs) / PROBE_MS;
      if (problem !== undefined && !isElecting && node !== this.#restarting)
        this.#complain(`node ${node.id} is not ready: ${problem}`);
    });
  }

  async #watch(store: Store, node: SimNode | undefined): Promise<void> {
    let end = 'without an error';
    try {
      for await (const _ of store.watch({ prefix: ORDER_PREFIX }));
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      end = `with ${describeError(error)}`;
    }
    if (node === undefined || node !== this.#restarting)
      this.#complain(`a watch ${node === undefined ? 'of a client' : `on node ${node.id}`} ends ${end}`);
  }

  #complain(what: string): void {
    if (!this.#isOver) this.#account.report('harm', what);
  }
}

/** Returns the checks of `/readyz` that fail. */
async function unreadinessOf({ node }: SimNode): Promise<string | undefined> {
  const { body } = await probePage(NodeLifecycle.of(node!.service), '/readyz', new URLSearchParams())!;
  return body.match(/^\[-\].*/gm)?.join(', ');
}
