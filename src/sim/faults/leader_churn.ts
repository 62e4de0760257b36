/**
 * Isolates each successive leader for a while, so that uncommitted entries pile up across several terms (Raft
 * paper, figure 8).
 *
 * Invariant: at most one node is isolated at a time, and none after the fault ends.
 */
import type { NodeId } from '../../raft/types.ts';
import type { World } from '../world.ts';
import type { FaultStep } from './fault_plan.ts';
import type { LinkEffects } from './link_effects.ts';

/** Starts the churn and returns a function that ends it. */
export function beginLeaderChurn(
  world: World,
  links: LinkEffects,
  step: Extract<FaultStep, { kind: 'leaderChurn' }>,
): () => void {
  let isolated: NodeId | undefined;
  let ended = false;
  const toggleIsolation = (): void => {
    if (ended) return;
    const leader = isolated === undefined ? world.leader() : undefined;
    isolated = leader?.id;
    if (leader !== undefined)
      world.trace.add('fault', leader.lane, 'cut off', step.id, undefined, 0, 'the leader is cut off');
    links.refresh();
    world.ports.timers.after(leader === undefined ? step.gapMs : step.cutMs, toggleIsolation);
  };
  links.begin(step.id, (from, to) => (from === isolated || to === isolated ? { blocked: true } : undefined));
  toggleIsolation();
  return () => {
    ended = true;
    links.end(step.id);
  };
}
