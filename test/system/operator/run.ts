/**
 * A careless operator, played from a seed against the real nodes, clients, archivers and repair tools.
 *
 * Invariants:
 * - Every restore that succeeds gives a state which that history had at that moment (restores.ts).
 * - No two members answer differently, and no client is moved to another history (site.ts).
 * - A sound cluster serves, and a backup heals: refusing everything does not pass.
 * - The same seed gives the same run.
 */
import { messageOf } from '../../../src/foundation/errors.ts';
import * as archive from './archive_steps.ts';
import * as cluster from './cluster_steps.ts';
import { Violation } from './ledger.ts';
import { Operator } from './operator.ts';
import { Stage } from './stage.ts';

const STEPS = 6;
const MAX_VIRTUAL_MS = 1_200_000;

export interface OperatorRun {
  readonly failure: { readonly invariant: string; readonly message: string } | undefined;
  readonly steps: readonly string[];
  readonly counts: ReadonlyMap<string, number>;
  /** Equal for equal runs. */
  readonly hash: string;
  /** The logs of nodes and archivers between the steps. Empty without `verbose`. */
  readonly log: readonly string[];
}

export interface OperatorOptions {
  /** Records the logs. */
  readonly verbose?: boolean;
  /** The name of a step to take half of the time. */
  readonly favourite?: string | undefined;
}

async function play(operator: Operator, { favourite }: OperatorOptions): Promise<void> {
  const favoured = [...cluster.STEPS, ...archive.STEPS].find(({ name }) => name === favourite);
  if (favourite !== undefined && favoured === undefined) throw new Error(`there is no step ${favourite}`);
  const { random } = operator.stage;
  const [site] = operator.sites;
  operator.place.startArchiver(site);
  await cluster.found(operator, site);
  await site.traffic(4);
  if (random.chance(0.6)) await cluster.takeCopies(operator, site);
  if (random.chance(0.5)) await cluster.grow(operator, site);
  for (let left = STEPS; left > 0; left--) {
    const drawn = random.pick(random.chance(0.6) ? cluster.STEPS : archive.STEPS);
    await (favoured !== undefined && left % 2 === 0 ? favoured : drawn)(operator, site);
    await site.traffic(random.int(0, 4));
    if (random.chance(0.3)) await archive.tryRestores(operator);
  }
  await site.expectAnswers(site.members, 'a member of a sound cluster');
  await archive.expectHealed(operator, site);
  await archive.expectGreenIsRestorable(operator);
  await archive.tryRestores(operator);
  await archive.tryRestores(operator);
}

export async function runOperator(seed: number, options: OperatorOptions = {}): Promise<OperatorRun> {
  const stage = new Stage(seed, options.verbose === true);
  let failure: OperatorRun['failure'];
  try {
    await stage.scheduler.drive(() => play(new Operator(stage), options), { deadlineMs: MAX_VIRTUAL_MS });
  } catch (error) {
    const stack = error instanceof Error ? error.stack : undefined;
    failure =
      error instanceof Violation
        ? { invariant: error.invariant, message: error.message }
        : { invariant: 'no-crash', message: stack ?? messageOf(error) };
  }
  const { steps, counts, trace } = stage;
  const { hash } = trace;
  for (const cleanUp of stage.cleanups) cleanUp();
  const log = trace.events
    .filter(({ kind }) => ['note', 'fault', 'role', 'start', 'crash'].includes(kind))
    .map(({ atMs, lane, label }) => `${(atMs / 1_000).toFixed(3).padStart(8)} s  ${lane}: ${label}`);
  return { failure, steps, counts, hash, log };
}
