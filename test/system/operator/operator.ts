/** What the operator has to work with: two sites, the place of the backups, and the restore command. */
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import { Place } from './place.ts';
import { type Point, Restores } from './restores.ts';
import { Site } from './site.ts';
import type { Stage } from './stage.ts';

const BOOTSTRAPS = ['by a list of three', 'by a list of one', 'alone'] as const;

export class Operator {
  readonly stage: Stage;
  readonly place: Place;
  readonly restores: Restores;
  /** The second site gets a cluster only when it is to share the place. */
  readonly sites: readonly [Site, Site];

  constructor(stage: Stage) {
    this.stage = stage;
    this.place = new Place(stage);
    this.sites = [new Site(stage, 'a'), new Site(stage, 'b')];
    this.restores = new Restores(stage, this.place, this.sites);
  }

  bootstrapOf(site: Site): (typeof BOOTSTRAPS)[number] {
    // The second cluster is a single node, which costs less.
    return this.stage.random.fork('founding').pick(site === this.sites[0] ? BOOTSTRAPS : BOOTSTRAPS.slice(1));
  }

  /** Draws a point to restore, mostly near a write that the archive has. */
  drawPoint(): Point {
    const { random, nowMs } = this.stage;
    const generations = [...this.place.generations.values()];
    if (generations.length === 0) return {};
    const { name, marks } = random.pick(generations);
    const chosen = random.chance(0.5) ? { generation: name } : {};
    const states = this.place.statesOf(marks);
    const roll = random.next();
    if (roll < 0.25 || states.length === 0) return chosen;
    const { revision, write } = random.pick(states.slice(-12));
    if (roll < 0.5) return { ...chosen, revision };
    const atMs =
      roll < 0.85 ? write!.calledMs + random.between(-200, 400) : random.between(-2_000, nowMs + 2_000);
    return { ...chosen, timeMs: SIM_EPOCH_MS + Math.floor(atMs) };
  }
}
