/** A small simulated cluster into which a test injects faults directly. */

import * as assert from 'uvu/assert';
import { World } from '../../src/sim/world.ts';
import type { FaultStep } from './harness/faults/fault_plan.ts';
import { Hazards } from './harness/faults/hazards.ts';
import { throughBroker } from './harness/machines/bus_network.ts';
import type { BrokerLimits } from './harness/machines/message_broker.ts';

/** A fault step without its id and start time. */
export type FaultSpec = FaultStep extends infer Step
  ? Step extends FaultStep
    ? Omit<Step, 'id' | 'atMs'>
    : never
  : never;

export interface Scene {
  readonly world: World;
  readonly hazards: Hazards;
  /** Returns the notes and faults recorded in the timeline so far. */
  told(): string;
  begin(...steps: FaultSpec[]): Promise<void>;
}

/** Runs `play` on a simulated cluster of `nodes` nodes. Every invariant must hold throughout. */
export async function scene(
  nodes: number,
  play: (scene: Scene) => Promise<void>,
  broker?: BrokerLimits,
): Promise<void> {
  const world = new World({ seed: 5, nodes, network: broker && throughBroker(broker), record: true });
  const hazards = new Hazards(world);
  let id = 0;
  await world.run(async () => {
    await hazards.start({ version: 1, steps: [] });
    await play({
      world,
      hazards,
      told: () =>
        world.trace.events
          .filter(({ kind }) => kind !== 'disk')
          .map(({ label }) => label)
          .join('\n'),
      begin: async (...steps) => {
        hazards.faults.start({
          version: 1,
          steps: steps.map((step) => ({ ...step, id: id++, atMs: 0 }) as FaultStep),
        });
        await world.sleep(5);
      },
    });
  });
  assert.equal(hazards.checks.violations, []);
  world.close();
}
