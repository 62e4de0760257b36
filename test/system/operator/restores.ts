/** Runs `kvorum restore --from` and `kvorum backup verify`, and judges what they return. */
import { ArchiveReader } from '../../../src/backup/archive/archive_reader.ts';
import { verifyArchive } from '../../../src/backup/archive_health.ts';
import { readArchivedPast } from '../../../src/backup/archived_past.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { DEFAULT_BUMP_REVISION } from '../../../src/node/offline/raised_revision.ts';
import type { NewDirectoryOptions } from '../../../src/node/offline/restore.ts';
import { type PointInTimeRestoreResult, restoreToPointInTime } from '../../../src/node/offline/restore.ts';
import type { Member } from '../../../src/raft/types.ts';
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import { Client } from './client.ts';
import { type History, type State, Violation } from './ledger.ts';
import { DEFAULT_CONFIG, Machine } from './machine.ts';
import type { Generation, Place } from './place.ts';
import type { Site } from './site.ts';
import { attempt, type Stage } from './stage.ts';

/** The store's clock follows the leader's with a message delay, and slews after a change of leader. */
const TOLERANCE_MS = 50;
/** Clocks that differ by less count as equal (docs/operations/maintenance.md). */
const SKEW_MS = 2_000;

/** Without `timeMs` and `revision`: the newest state. */
export interface Point {
  readonly timeMs?: number;
  readonly revision?: number;
  readonly generation?: string;
}

export interface Restored extends PointInTimeRestoreResult {
  readonly state: State;
}

export function describePoint({ timeMs, revision, generation }: Point): string {
  const time = timeMs === undefined ? 'the newest state' : `${(timeMs - SIM_EPOCH_MS) / 1_000} s`;
  const moment = revision === undefined ? time : `revision ${revision}`;
  return generation === undefined ? moment : `${moment} of generation ${generation}`;
}

export class Restores {
  readonly #stage: Stage;
  readonly #place: Place;
  readonly #sites: readonly Site[];
  readonly #spare: Machine;

  constructor(stage: Stage, place: Place, sites: readonly Site[]) {
    this.#stage = stage;
    this.#place = place;
    this.#sites = sites;
    this.#spare = new Machine(stage, 'the restored store');
  }

  /** The options of the restore command on a machine. It knows nothing of the old nodes' settings. */
  directoryOn(machine: Machine, members: readonly Member[] = [machine.listedAs(1)]): NewDirectoryOptions {
    const { id } = members.find(({ clientAddress }) => clientAddress === machine.address)!;
    return {
      ...{ disk: machine.disk, path: machine.sim.path, config: DEFAULT_CONFIG, nodeId: id, members },
      ...{ ports: this.#stage.process.ports, bumpRevision: DEFAULT_BUMP_REVISION },
    };
  }

  async restore(options: NewDirectoryOptions, point: Point): Promise<PointInTimeRestoreResult> {
    const { process } = this.#stage;
    const archive = { target: this.#place.target(process), ports: process.ports };
    return (await readArchivedPast(archive, point, (past) => restoreToPointInTime(options, past))).result;
  }

  /** Restores to a spare machine, starts the store, and judges it. A refusal is never wrong here. */
  async check(point: Point): Promise<Restored | KvError> {
    const stage = this.#stage;
    const kind =
      point.revision !== undefined ? 'a revision' : point.timeMs !== undefined ? 'a time' : 'the newest';
    // An archiver may write and prune meanwhile, so the demands are those of the start.
    const known = this.#place.highestRevision();
    const generations = [...this.#place.generations.values()].filter(
      ({ name }) => point.generation === undefined || name === point.generation,
    );
    const snapshots = this.#newestSnapshots(generations);
    const unrelated = await this.#unrelatedPair(point);
    const result = await this.#restoreToSpare(point);
    if (result instanceof KvError) {
      stage.note(
        `  restore of ${describePoint(point)} refused: ${result.code} ${result.message.split('\n')[0]}`,
      );
      stage.count(unrelated === undefined ? 'restore refused' : 'restore refuses to choose');
      return result;
    }
    const restored = { ...result, state: await this.#serve(known) };
    const what = `the restore of ${describePoint(point)} gives ${restored.state}`;
    stage.note(`  ${what}`);
    if (unrelated !== undefined)
      throw new Violation('restore-chooses', `${what}, but ${unrelated} are unrelated`);
    this.#judge(point, restored, what);
    const missed = kind === 'the newest' && snapshots.find((state) => !restored.state.follows(state));
    if (missed) throw new Violation('restore-moment', `${what}, but an intact snapshot has ${missed}`);
    stage.count(`restore to ${kind} ${point.generation === undefined ? 'without' : 'with'} a generation`);
    return restored;
  }

  /** Whether `verify` finds objects and no problem. */
  async isGreen(): Promise<boolean> {
    const run = async (): Promise<boolean> => {
      const problems: (string | undefined)[] = [];
      const reader = new ArchiveReader(this.#place.target(this.#stage.process));
      for await (const { problem } of verifyArchive(reader, false)) problems.push(problem);
      return problems.length > 0 && problems.every((problem) => problem === undefined);
    };
    return (await attempt(run())) === true;
  }

  /**
   * Whether one of the histories had `state` when the time was `timeMs`.
   *
   * Excluded: while a machine's clock is wrong, no program can know the true time, so what that clock showed
   * counts as well. From then on the store's clock may also keep an offset that is too small to tell from the
   * ordinary skew between machines.
   */
  hadAt(histories: readonly History[], state: State, timeMs: number, lagMs = 0): boolean {
    const trueMs = timeMs - SIM_EPOCH_MS;
    return histories.some((history) => {
      const { wrongClocks } = this.#sites.find(({ name }) => name === history.site)!;
      const shown = wrongClocks.flatMap(({ fromMs, toMs, offsetMs }) =>
        fromMs <= trueMs - offsetMs && trueMs - offsetMs <= toMs ? trueMs - offsetMs : [],
      );
      const maySkew = wrongClocks.some(({ fromMs }) => fromMs - SKEW_MS <= trueMs);
      const slackMs = maySkew ? SKEW_MS : TOLERANCE_MS;
      return [trueMs, ...shown].some((atMs) => history.had(state, atMs - lagMs - slackMs, atMs + slackMs));
    });
  }

  #judge(point: Point, { state, pastRevision }: Restored, what: string): void {
    const { generations } = this.#place;
    const chosen = [...generations.values()].filter(
      ({ name, marks }) =>
        (point.generation === undefined || name === point.generation) &&
        (state.write === undefined || marks.has(state.write.id)),
    );
    const histories = this.#stage.ledger.histories.filter(
      (history) => chosen.some(({ sites }) => sites.has(history.site)) && history.had(state, 0, Infinity),
    );
    if (histories.length === 0)
      throw new Violation('never-existed', `${what}, which no archived history had`);
    const hasRevision = (revision: number): boolean =>
      revision === state.revision ||
      (state.write === undefined && revision <= 1) ||
      histories.some(({ start }) => start?.revision === revision && start.state === state);
    if (!hasRevision(pastRevision) || pastRevision !== (point.revision ?? pastRevision))
      throw new Violation('restore-moment', `${what}, and calls it revision ${pastRevision}`);
    if (point.timeMs !== undefined && !this.hadAt(histories, state, point.timeMs))
      throw new Violation('restore-moment', `${what}, which no history had then`);
  }

  /** The intact snapshots of the newest generation that has any. */
  #newestSnapshots(generations: readonly Generation[]): State[] {
    const sorted = generations.toSorted((one, other) => (one.name < other.name ? -1 : 1));
    return sorted.map((one) => this.#place.intactSnapshots(one)).findLast(({ length }) => length > 0) ?? [];
  }

  /** Names two generations that share no write and can both be restored to the point. */
  async #unrelatedPair(point: Point): Promise<string | undefined> {
    if (point.generation !== undefined) return undefined;
    const founded = [...this.#place.generations.values()].flatMap(({ name, marks }) => {
      const first = this.#place.statesOf(marks)[0]?.path[0];
      return first === undefined ? [] : { name, first };
    });
    if (new Set(founded.map(({ first }) => first)).size < 2) return undefined;
    const restorable = new Map<State, string>();
    for (const { name, first } of founded) {
      if (restorable.has(first)) continue;
      if (!((await this.#restoreToSpare({ ...point, generation: name })) instanceof KvError))
        restorable.set(first, name);
      if (restorable.size > 1) return [...restorable.values()].join(' and ');
    }
    return undefined;
  }

  async #restoreToSpare(point: Point): Promise<PointInTimeRestoreResult | KvError> {
    await this.#spare.wipe();
    return attempt(this.restore(this.directoryOn(this.#spare), point));
  }

  /** Starts the restored store and returns its state. Its revisions and fences must lie above `known`. */
  async #serve(known: number): Promise<State> {
    const spare = this.#spare;
    await spare.start();
    const state = await Client.at(this.#stage, spare, async (client) => {
      const answer = await client.read();
      if (answer instanceof KvError)
        throw new Violation('goes-on', `the restored store does not serve: ${answer.message}`);
      const store = await client.store();
      const { revision } = await store.put('after', 'the restore');
      const { fence } = await store.lock('lock');
      if (Math.min(revision, fence) > known) return answer.state;
      const found = `revision ${revision} and fence ${fence}`;
      throw new Violation(
        'revisions-rise',
        `the restored store gives ${found}, but the archive has ${known}`,
      );
    });
    spare.sim.crash('process');
    return state;
  }
}
