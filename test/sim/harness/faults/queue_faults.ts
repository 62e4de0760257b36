/** The faults that a run with the part `schedules` adds to its plan. */
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { FaultKind, FaultPlan, FaultStep } from './fault_plan.ts';

const HOUR_MS = 3_600_000;

/**
 * Steps each node's wall clock both ways by hours, and pauses leaders.
 * @param kinds If set, no other kind is added.
 */
export function withQueueFaults(
  plan: FaultPlan,
  random: SeededRandom,
  options: {
    readonly nodes: number;
    readonly horizonMs: number;
    readonly kinds: readonly FaultKind[] | undefined;
  },
): FaultPlan {
  const { nodes, horizonMs, kinds } = options;
  const added: FaultStep[] = [];
  const firstId = Math.max(-1, ...plan.steps.map(({ id }) => id)) + 1;
  const common = (minMs: number, maxMs: number) => ({
    id: firstId + added.length,
    atMs: random.int(0, horizonMs),
    durationMs: random.int(minMs, maxMs),
  });
  for (let node = 1; node <= nodes; node++)
    for (const sign of [1, -1, random.pick([1, -1])]) {
      const offsetMs = sign * random.int(HOUR_MS, 5 * HOUR_MS);
      added.push({ kind: 'clockJump', ...common(500, 5_000), node, offsetMs });
    }
  for (let left = random.int(0, 3); left > 0; left--)
    added.push({ kind: 'pause', ...common(300, 4_000), node: 'leader' });
  const steps = [...plan.steps, ...added.filter(({ kind }) => kinds?.includes(kind) ?? true)];
  return { ...plan, steps: steps.sort((a, b) => a.atMs - b.atMs) };
}
