/**
 * Combines fault injection and invariant checks for one simulated world:
 *
 *     const hazards = new Hazards(world);
 *     await world.run(async () => {
 *       await hazards.start(plan);
 *       … run the clients …
 *       await hazards.end({ pending, probe, majorityFirst });
 *     });
 *
 * `world.run` rejects with `InvariantViolated` at the first violation.
 */

import { hasCode, isCorruptionError, KvError } from '../../../../src/foundation/errors.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { World } from '../../../../src/sim/world.ts';
import { Checks } from '../invariants/checks.ts';
import { compareStates } from '../invariants/equal_state.ts';
import { recountQuotas } from '../invariants/quota_rules.ts';
import { DamageBudget } from './damage_budget.ts';
import type { FaultPlan } from './fault_plan.ts';
import { Faults } from './faults.ts';
import { Keeper } from './keeper.ts';

/**
 * Injects a plan's faults into a world and checks the invariants after every event. `world.run` rejects with
 * `InvariantViolated` at the first violation. The types of `budget`, `checks`, `keeper` and `faults` are
 * internal.
 */
export class Hazards {
  readonly world: World;
  readonly budget: DamageBudget = new DamageBudget();
  readonly checks: Checks;
  readonly keeper: Keeper;
  readonly faults: Faults;

  constructor(world: World) {
    this.world = world;
    const { budget } = this;
    this.checks = new Checks(world, (id) => budget.isDamaged(id));
    this.keeper = new Keeper(world, this.checks, budget);
    this.faults = new Faults(world, budget, this.keeper);
    this.checks.onPromise = (from, type) => this.faults.promised(from, type);
    world.scheduler.afterEvent = () => {
      this.faults.afterEvent();
      this.checks.look();
    };
  }

  /** Starts the world. The plan's times count from the election of the first leader. */
  async start(plan: FaultPlan): Promise<void> {
    await this.world.start();
    this.keeper.start();
    this.faults.start(plan);
  }

  /** Ends all faults and checks that all pending work completes. */
  async end(options: HazardsEndOptions): Promise<void> {
    const { world, checks, faults, keeper, budget } = this;
    const random = world.random.fork('liveness');
    await checkLiveness({ ...options, world, checks, faults, keeper, budget, random });
    keeper.close();
  }
}

/**
 * The time allowed for service to resume, including failed elections, snapshot transfers and client backoff.
 */
const RECOVER_MS = 60_000;
/**
 * The time allowed for a fully healed cluster to converge, including successive member replacements and full
 * state transfers.
 */
const CONVERGE_MS = 180_000;
const POLL_MS = 20;

/** The options of `Hazards.end`. */
export interface HazardsEndOptions {
  /** Whether to check progress with a bare majority before healing all nodes. */
  readonly majorityFirst: boolean;
  /** Returns descriptions of the client operations that are still pending. */
  readonly pending: () => readonly string[];
  /** Performs a write and a linearizable read through a client that knows every node. */
  readonly probe: () => Promise<void>;
}

interface LivenessOptions extends HazardsEndOptions {
  readonly world: World;
  readonly checks: Checks;
  readonly faults: Faults;
  readonly keeper: Keeper;
  readonly budget: DamageBudget;
  readonly random: SeededRandom;
}

/**
 * The liveness phase that ends every run: heals the faults and requires progress within a bounded virtual
 * time.
 *
 * First only a majority is healed, while the other members stay partitioned, crashed or paused. Pending
 * client operations must complete, and new writes and reads must succeed. Then everything is healed: lost
 * nodes must be replaced, and all members must apply the same entries and hold identical records.
 *
 * A stalled cluster fails the run just as data loss does. Examples are a leader that cannot be deposed, two
 * nodes waiting to repair from each other, or a client waiting forever for a response.
 *
 * Reports a 'liveness' violation that names what did not complete.
 */
async function checkLiveness(options: LivenessOptions): Promise<void> {
  const { world, faults, checks, majorityFirst } = options;
  faults.endAll();
  for (const node of world.nodes.values()) if (node.isPaused) world.resume(node.id);
  const isolation = majorityFirst ? await isolateMinority(options) : undefined;
  await checkProgress(
    options,
    isolation === undefined ? 'all is healed' : `a majority is healed (nodes ${isolation.others} stay away)`,
  );
  isolation?.end();
  if (checks.violations.length > 0) return;
  await checkConvergence(options);
}

/** Returns the voters according to the node with the highest commit index. */
function currentVoters(world: World): readonly NodeId[] {
  let newest = -1;
  let voters: readonly NodeId[] = [];
  for (const { node } of world.nodes.values()) {
    const status = node?.parts.replication.raft.status();
    if (status === undefined || status.commit < newest) continue;
    newest = status.commit;
    const { configuration } = status;
    // A joint configuration needs both majorities, so report no voters and isolate no node.
    voters = configuration.votersOutgoing.length > 0 ? [] : configuration.voters;
  }
  return voters;
}

/** Makes the largest tolerable minority of voters unavailable. Returns undefined if none can be spared. */
async function isolateMinority(
  options: LivenessOptions,
): Promise<{ others: string; end(): void } | undefined> {
  const { world, keeper, budget, random } = options;
  if (budget.damaged.size > 0 || keeper.replacing) return undefined;
  await waitUntil(world, () => currentVoters(world).length > 0);
  const voters = currentVoters(world);
  const tolerated = Math.floor((voters.length - 1) / 2);
  if (tolerated === 0) return undefined;
  const minority = [...voters].sort((a, b) => a - b);
  // Half the time, force the leader into the minority, since losing it is the hardest case.
  const leader = random.chance(0.5) ? world.leader()?.id : undefined;
  while (minority.length > tolerated) {
    const at = random.int(0, minority.length - 1);
    if (minority[at] !== leader) minority.splice(at, 1);
  }
  const others = [...world.nodes.keys()].filter((id) => !minority.includes(id));
  const undos: (() => void)[] = [];
  for (const id of minority) undos.push(isolateNode(options, world.node(id), others));
  return {
    others: minority.join(', '),
    end: () => {
      for (const undo of undos) undo();
    },
  };
}

function isolateNode(
  { world, keeper, random }: LivenessOptions,
  node: SimNode,
  others: readonly NodeId[],
): () => void {
  const { id } = node;
  switch (random.int(0, 4)) {
    case 0:
      keeper.hold(id);
      world.crash(id, 'random');
      return () => keeper.release(id);
    case 1:
      world.pause(id);
      return () => world.resume(id);
    case 2:
      // One-way partition: the node can send but not receive. If it leads, the others must not keep following
      // it.
      world.partitionOneWay(others, [id]);
      return () => world.heal();
    case 3: {
      // Partial partition: the one peer that still reaches the node must not keep the others from forming a
      // quorum.
      const reachablePeer = random.pick(others);
      world.partition(
        [id],
        others.filter((other) => other !== reachablePeer),
      );
      return () => world.heal();
    }
    default:
      world.partition([id], others);
      return () => world.heal();
  }
}

/** Checks that pending operations complete and a new write and read succeed. */
async function checkProgress(
  { world, checks, pending, probe }: LivenessOptions,
  state: string,
): Promise<void> {
  const beganMs = world.nowMs;
  let probed = false;
  let failure: unknown;
  void retryProbe(world, probe, beganMs + RECOVER_MS).then(
    () => {
      probed = true;
    },
    (error: unknown) => {
      failure = error;
    },
  );
  const done = await waitUntil(
    world,
    () => (probed && pending().length === 0) || failure !== undefined,
    RECOVER_MS,
  );
  if (done && failure === undefined) return;
  const pendingOperations = pending();
  const what = [
    ...(probed
      ? []
      : [
          `a new write and read do not succeed (${failure === undefined ? 'no answer' : describeError(failure)})`,
        ]),
    ...(pendingOperations.length > 0
      ? [
          `${pendingOperations.length} operations wait for an answer: ${pendingOperations.slice(0, 3).join(', ')}`,
        ]
      : []),
  ].join('; ');
  const message = `${Math.round(world.nowMs - beganMs)} ms after ${state}: ${what}. ${statusOf(world)}`;
  checks.report('liveness', undefined, message, { state, pending: pendingOperations.length });
}

/** Retries the probe, as an application would, until it succeeds or the deadline passes. */
async function retryProbe(world: World, probe: () => Promise<void>, deadlineMs: number): Promise<void> {
  for (;;) {
    try {
      return await probe();
    } catch (error) {
      if (!(error instanceof KvError) || world.nowMs > deadlineMs) throw error;
      await world.sleep(100);
    }
  }
}

/** Checks that all members reach the same applied index and hold the same state. */
async function checkConvergence(options: LivenessOptions): Promise<void> {
  const { world, checks } = options;
  const beganMs = world.nowMs;
  const deadlineMs = beganMs + CONVERGE_MS;
  while (world.nowMs < deadlineMs) {
    const members = await convergedMembers(options, deadlineMs - world.nowMs);
    if (members === undefined) break;
    const { id } = members[0]!;
    const first = partsOf(members[0]!);
    const { revision } = first.storage.stateMachine;
    const nodes = members.map((member) => ({ id: member.id, engine: partsOf(member).storage.engine }));
    try {
      await Promise.race([compareStates(nodes, revision, checks.report), world.sleep(CONVERGE_MS)]);
      for (const member of members) {
        const { stateMachine, engine } = partsOf(member).storage;
        if (stateMachine.quotas.active) await recountQuotas(member.id, stateMachine, engine, checks.report);
      }
    } catch (error) {
      if (hasCode(error, 'COMPACTED')) continue;
      // The scan hit latent corruption, which triggers a repair. Wait for it and retry.
      if (!isCorruptionError(error)) throw error;
      await world.sleep(1_000);
      continue;
    }
    // A compaction past this revision invalidates the comparison, so retry.
    if (members.some((member) => partsOf(member).storage.stateMachine.compactRevision > revision)) continue;
    checkCommitted(options, id);
    return;
  }
  if (checks.violations.length > 0) return;
  const { forgotten } = options.budget;
  const [invariant, what] =
    forgotten.length === 0
      ? ['liveness', 'the members have not converged on the same entry']
      : [
          'damage is not noticed',
          `node ${forgotten.join(', ')} is still running, although its disk lost acknowledged state`,
        ];
  const message = `${Math.round(world.nowMs - beganMs)} ms after all is healed, ${what}. ${statusOf(world)}`;
  checks.report(invariant, undefined, message);
}

/** Checks that the node has applied every entry that was ever committed. */
function checkCommitted({ world, checks }: LivenessOptions, id: NodeId): void {
  const { appliedIndex } = partsOf(world.node(id)).replication.applier;
  if (appliedIndex >= checks.log.lastIndex) return;
  checks.report(
    'durability',
    id,
    `all members have applied entries up to ${appliedIndex}, but entry ${checks.log.lastIndex} was committed earlier`,
    { appliedIndex, decided: checks.log.lastIndex },
  );
}

/**
 * Waits until all members are running, healthy and at the same applied index, and returns them. Returns
 * undefined on a timeout or violation.
 */
async function convergedMembers(
  { world, keeper, checks, budget }: LivenessOptions,
  withinMs: number,
): Promise<SimNode[] | undefined> {
  let members: SimNode[] = [];
  const settled = await waitUntil(
    world,
    () => {
      if (keeper.replacing || budget.forgotten.length > 0) return false;
      const leader = world.leader();
      if (leader === undefined) return false;
      const { configuration, commit } = partsOf(leader).replication.raft.status();
      if (configuration.votersOutgoing.length > 0) return false;
      // A learner whose add request lost its response has no machine.
      const nodes = configuration.members.map(({ id }) => world.nodes.get(id));
      const missing = configuration.voters.some((id) => world.nodes.get(id)?.isUp !== true);
      if (missing || nodes.some((node) => node !== undefined && !node.isUp && !keeper.isGone(node.id)))
        return false;
      members = nodes.filter((node) => node?.isUp === true) as SimNode[];
      return members.every((member) => {
        const { applier, health } = partsOf(member).replication;
        return applier.appliedIndex === commit && health.policy.expectsRoom;
      });
    },
    withinMs,
  );
  if (!settled || checks.violations.length > 0) return undefined;
  for (const member of members)
    checks.state.sumAt(
      member.id,
      partsOf(member).replication.applier.appliedIndex,
      checks.monitor(member.id)!.stateSum(),
    );
  return members;
}

/** @internal */
export function partsOf(node: SimNode): NonNullable<SimNode['node']>['parts'] {
  if (node.node === undefined) throw new Error(`${node.lane} does not run`);
  return node.node.parts;
}

/** @internal */
export async function waitUntil(world: World, test: () => boolean, withinMs = RECOVER_MS): Promise<boolean> {
  const deadlineMs = world.nowMs + withinMs;
  while (!test()) {
    if (world.nowMs >= deadlineMs) return false;
    await world.sleep(POLL_MS);
  }
  return true;
}

/**
 * Summarizes every node's status in one line, for diagnosing a stall.
 * @internal
 */
export function statusOf(world: World): string {
  const lines = [...world.nodes.values()].map((node) => {
    if (node.node === undefined || !node.isUp) return `${node.lane} is ${node.state}`;
    const { role, term, leader, commitIndex, appliedIndex, health } = node.node.service.status();
    const paused = node.isPaused ? ', paused' : '';
    return `${node.lane} is ${role} in term ${term} of leader ${leader}, commit ${commitIndex}, applied ${appliedIndex}, ${health}${paused}`;
  });
  return lines.join('; ');
}

/** @internal */
export function describeError(error: unknown): string {
  return error instanceof KvError ? `${error.code} ${error.message}` : String(error);
}
