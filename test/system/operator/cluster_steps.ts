/** What the operator does to the machines of a cluster. Each step leaves a sound cluster behind. */

import { KvError } from '../../../src/foundation/errors.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { DEFAULT_BUMP_REVISION } from '../../../src/node/offline/raised_revision.ts';
import { recoverDirectory } from '../../../src/node/offline/recover.ts';
import { restoreDirectory } from '../../../src/node/offline/restore.ts';
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import { saveSnapshot } from '../../../src/storage/snapshot/portable_file.ts';
import { copyDirectory } from '../../sim/harness/faults/disk_damage.ts';
import { drawSettings } from '../../sim/harness/faults/draw_fault_plan.ts';
import { type Answer, Client } from './client.ts';
import { type State, Violation } from './ledger.ts';
import { configWith, DEFAULT_CONFIG, type Machine } from './machine.ts';
import type { Operator } from './operator.ts';
import { describePoint } from './restores.ts';
import type { Copy, Position, Site } from './site.ts';
import { attempt } from './stage.ts';

const HOUR_MS = 3_600_000;
/** A read at a time may lack the writes of the second before it (docs/guide/data_model.md). */
const READ_LAG_MS = 1_000;
export const CLOCK_OFFSETS_MS = [5_000, -5_000, HOUR_MS, -HOUR_MS, 72 * HOUR_MS];

const names = (machines: readonly Machine[]): string => machines.map(({ name }) => name).join(', ');

async function stopAll(machines: readonly Machine[]): Promise<void> {
  await Promise.all(machines.map((machine) => machine.stop()));
}

/** Starts the machines in a random order, with pauses. */
async function startAll({ stage }: Operator, machines: readonly Machine[]): Promise<void> {
  for (const machine of stage.random.shuffled(machines)) {
    await machine.start();
    await stage.sleep(stage.random.pick([1, 1, 300]));
  }
}

/** Founds a cluster on empty machines. The second time, the operator uses the same command lines. */
export async function found(operator: Operator, site: Site): Promise<void> {
  const { stage } = operator;
  const { machines } = site;
  const [first] = machines;
  const how = operator.bootstrapOf(site);
  stage.note(`found ${site.name} ${how}`);
  stage.count(site.members.length === 0 ? `found ${how}` : 'found again');
  for (const machine of machines) await machine.wipe();
  const founders = how === 'by a list of three' ? machines : [first];
  const members = founders.map((machine, at) => machine.listedAs(at + 1));
  for (const machine of founders)
    machine.flags = how === 'alone' ? { kind: 'alone' } : { kind: 'list', members };
  if (founders.length === 3 && stage.random.chance(0.4)) {
    stage.note('  with membership.bootstrapWithMajority, which the operator never unsets');
    for (const { sim } of founders) sim.config = configWith({ membership: { bootstrapWithMajority: true } });
  }
  site.begin(founders, [stage.ledger.empty]);
  await startAll(operator, founders);
  await stage.sleep(stage.random.pick([1, 1, 2_000]));
  await site.mend(founders, founders.length);
}

export async function grow({ stage }: Operator, site: Site): Promise<void> {
  if (site.members.length === 3) return;
  stage.note(`grow ${site.name} to three`);
  stage.count('grow');
  await site.mend(site.members, 3);
}

/** Copies the members' directories: while they are stopped, or one after the other during writes. */
export async function takeCopies(operator: Operator, site: Site): Promise<void> {
  const { stage } = operator;
  const isLive = stage.random.chance(0.5);
  const how = isLive ? 'live' : 'stopped';
  stage.note(`copy ${names(site.members)}, ${how}`);
  stage.count(`copy ${how}`);
  // A follower holds an acknowledged write only after the next heartbeat.
  await site.expectAnswers(site.members, 'a member of a sound cluster');
  const { position, members } = site;
  const takenMs = stage.nowMs;
  const writing = isLive ? site.traffic(3) : stopAll(members);
  if (!isLive) await writing;
  for (const machine of members) {
    const earlier = machine.disk.fork({ instant: true });
    await stage.sleep(stage.random.between(0, 100));
    const disk = machine.disk.fork({ instant: true });
    // Unlike a volume snapshot, `cp -r` reads one folder later than another.
    if (isLive && stage.random.chance(0.3)) {
      const folder = `${machine.sim.path}/${stage.random.pick(['log', 'tree'])}`;
      await disk.removeTree(folder);
      await copyDirectory(earlier, disk, folder);
    }
    site.copies.push({ ...position, machine, disk, takenMs, isSoleVoter: members.length === 1 });
  }
  await writing;
  await startAll(operator, members);
  await site.expectAnswers(members, 'which was only copied');
  // A client that connects now knows a term that a stopped copy lacks.
  await site.renewResident(stage.random.chance(0.7));
}

/** Wipes or rolls back one, two or all members, and starts them with the command lines that they have. */
async function harm(operator: Operator, site: Site, how: 'wipe' | 'roll back'): Promise<void> {
  const { stage } = operator;
  const { random } = stage;
  const { members, position } = site;
  if (how === 'roll back' && site.copies.length === 0) return takeCopies(operator, site);
  const takenMs = how === 'wipe' ? undefined : random.pick(site.copies).takenMs;
  const copyOf = (machine: Machine): Copy | undefined => {
    const own = site.copies.filter((copy) => copy.machine === machine && takenMs !== undefined);
    const ofThatDay = own.find((copy) => copy.takenMs === takenMs);
    return own.length > 0 && random.chance(0.15) ? random.pick(own) : ofThatDay;
  };
  const isSoleCopy = site.copies.find((copy) => copy.takenMs === takenMs && copy.isSoleVoter);
  const favourite = isSoleCopy?.machine ?? (random.chance(0.4) ? site.machines[0] : undefined);
  const order = random
    .shuffled(members)
    .sort((one, other) => Number(other === favourite) - Number(one === favourite));
  const harmed = order.slice(0, members.length === 1 ? 1 : random.pick([1, 1, 2, 3]));
  const intact = members.filter((machine) => !harmed.includes(machine));
  const lagging = intact.length === 2 && random.chance(0.25) ? intact[0] : undefined;
  const positions: Position[] = [];
  if (lagging !== undefined) {
    stage.note(`stop ${lagging.name}, which misses writes`);
    await lagging.stop();
    await site.traffic(2);
    positions.push(position);
  }
  const stopped = intact.filter((machine) => machine === lagging || random.chance(0.4));
  stage.note(`${how} ${names(harmed)}${stopped.length > 0 ? `, while ${names(stopped)} is down` : ''}`);
  stage.count(`${how} ${intact.length === 0 ? 'all' : harmed.length === 1 ? 'one' : 'several'}`);
  const before = site.history;
  await stopAll([...harmed, ...stopped]);

  const sharing = [...intact];
  const origins = [...before.floors, ...positions.map(({ state }) => state)];
  const impostors: Machine[] = [];
  const emptied: Machine[] = [];
  for (const machine of harmed) {
    const copy = copyOf(machine);
    const { flags } = machine;
    await machine.wipe();
    const origin = copy?.state ?? stage.ledger.empty;
    if (copy === undefined) stage.note(`  ${machine.name} is empty, with the flags: ${flags.kind}`);
    else {
      stage.note(`  ${machine.name} gets its copy of ${(copy.takenMs / 1_000).toFixed(3)} s: ${origin}`);
      await copyDirectory(copy.disk, machine.disk, machine.sim.path);
      await machine.disk.syncDirectory('');
      positions.push(copy);
    }
    if (copy === undefined && flags.kind === 'join') continue;
    if (copy?.isSoleVoter ?? (flags.kind !== 'list' || flags.members.length === 1)) {
      site.begin([machine], [origin]);
      // An old store of another cluster is a cluster of its own, which clients tell by its id.
      if (copy === undefined || copy.clusterId === position.clusterId) impostors.push(machine);
      if (copy === undefined) emptied.push(machine);
    } else {
      sharing.push(machine);
      origins.push(origin);
    }
  }
  // Raft keeps its promise only while a majority has every acknowledged write.
  const hasMajority = intact.length === 2 && lagging === undefined;
  if (hasMajority) for (const machine of sharing) machine.history = before;
  else site.begin(sharing, origins);
  for (const one of positions) site.excuseResidentFor(one);

  await startAll(operator, harmed);
  if (stopped.length < intact.length) expectNoStart(operator, emptied);
  const early = stopped.filter(() => random.chance(0.5));
  await startAll(operator, early);
  let answers = await site.observe();
  if (early.length < stopped.length || random.chance(0.3)) {
    stage.note('  start all that are down');
    await startAll(operator, members);
    answers = await site.observe();
  }
  if (hasMajority) await site.expectAnswers(intact, 'which the operator did not touch');
  if (hasMajority || answers.filter(({ machine }) => sharing.includes(machine)).length === 2)
    for (const impostor of impostors) await site.expectStop(impostor);
  await carryOn(operator, site, await site.askEach());
}

/** REQUIRES: a member has been running since before these machines started as new single nodes. */
function expectNoStart({ stage }: Operator, emptied: readonly Machine[]): void {
  for (const { name, sim } of emptied) {
    stage.count('emptied single node beside a running member');
    if (sim.endedBy === undefined || sim.isUp)
      throw new Violation('members-agree', `the emptied ${name} starts although a member dials it`);
  }
}

/** Keeps the history that most machines serve. If none is served, recovers, restores or founds again. */
async function carryOn(operator: Operator, site: Site, answers: readonly Answer[]): Promise<void> {
  const { random } = operator.stage;
  const machines = answers.map(({ machine }) => machine);
  const groups = machines.map(({ history }) => machines.filter((other) => other.history === history));
  const [serving] = groups.sort((one, other) => other.length - one.length);
  const size = random.chance(0.8) ? site.members.length : 1;
  if (serving !== undefined && (await canServeAlone(operator, site, serving)))
    return site.mend(serving, size);
  const survivors = site.machines.filter(({ history }) => history !== undefined);
  if (survivors.length > 0 && random.chance(0.6)) {
    await stopAll(site.machines);
    const survivor = random.pick(survivors);
    if (await recoverOn(operator, site, survivor, [operator.stage.ledger.empty]))
      return site.mend([survivor], size);
  }
  if (!(random.chance(0.7) && (await restoreSite(operator, site)))) await found(operator, site);
}

/** Stops the other machines, and returns whether these still answer. */
async function canServeAlone({ stage }: Operator, site: Site, serving: readonly Machine[]): Promise<boolean> {
  await stopAll(site.machines.filter((machine) => !serving.includes(machine)));
  return stage.until(async () => (await site.askEach()).length === serving.length, 3_000, 200);
}

/** Runs `kvorum recover` on a stopped machine, and starts it. Returns false if the command refuses. */
async function recoverOn({ stage }: Operator, site: Site, machine: Machine, floors: readonly State[]) {
  const result = await attempt(
    recoverDirectory({
      ...{ disk: machine.disk, path: machine.sim.path, ports: stage.process.ports, config: DEFAULT_CONFIG },
      ...{ bumpRevision: DEFAULT_BUMP_REVISION, confirm: async () => true },
    }),
  );
  stage.note(`recover ${machine.name}${result instanceof KvError ? ` refused: ${result.message}` : ''}`);
  if (result instanceof KvError) return false;
  stage.count('recover');
  site.begin([machine], floors);
  await startAnew(site, [machine]);
  return true;
}

/** Starts restored or recovered directories, and notes what their history begins with. */
async function startAnew(site: Site, machines: readonly Machine[]): Promise<void> {
  const history = machines[0]!.history!;
  for (const machine of machines) await machine.start();
  await site.expectAnswers(machines, 'which was restored or recovered');
  const answer = (await site.askEach()).find(({ machine }) => machine.history === history);
  if (answer !== undefined) history.start = answer;
}

/** Recovers one member of a sound cluster as if the others were lost. They may come back. */
async function recover(operator: Operator, site: Site): Promise<void> {
  const { stage } = operator;
  if (site.members.length === 1) return grow(operator, site);
  await site.expectAnswers(site.members, 'a member of a sound cluster');
  const survivor = stage.random.pick(site.members);
  const { floors } = site.history;
  await stopAll(site.members);
  if (!(await recoverOn(operator, site, survivor, floors)))
    throw new Violation('goes-on', `the sound ${survivor.name} can't be recovered`);
  if (stage.random.chance(0.5)) {
    stage.note('  the other members come back');
    await startAll(operator, site.members);
  }
  await site.observe();
  await carryOn(operator, site, await site.askEach());
}

/** Replaces the cluster by a restore from the archive. Returns false if the restore is refused. */
async function restoreSite(operator: Operator, site: Site): Promise<boolean> {
  const { stage, restores } = operator;
  const point = operator.drawPoint();
  const restored = await restores.check(point);
  // Two restores of an empty store share no write, by which the test would know that they are related.
  if (restored instanceof KvError || restored.state === stage.ledger.empty) return false;
  const machines = stage.random.chance(0.5) ? site.machines : [site.machines[0]];
  stage.note(`restore ${names(machines)} to ${describePoint(point)}`);
  await stopAll(site.machines);
  // The archive must not move between the restores of the founders.
  for (const { process } of operator.place.archivers) process.pause();
  const again = await restores.check(point);
  const members = machines.map((machine, at) => machine.listedAs(at + 1));
  for (const machine of again instanceof KvError ? [] : machines) {
    await machine.wipe();
    await restores.restore(restores.directoryOn(machine, members), point);
  }
  for (const { process } of operator.place.archivers) process.resume();
  if (again instanceof KvError) await found(operator, site);
  else await serveRestored(operator, site, machines, again.state);
  return true;
}

/** Saves a snapshot, writes on, and replaces the cluster by a restore of the snapshot. */
async function restoreSnapshot(operator: Operator, site: Site): Promise<void> {
  const { stage, restores } = operator;
  const machine = stage.random.pick(site.members);
  const { state } = site.position;
  const disk = machine.disk.fork({ instant: true });
  const file = `saved-${stage.serial()}.db`;
  stage.note(`save a snapshot of ${site.name}, and later restore it on ${machine.name}`);
  const client = new Client(stage, site.members);
  await saveSnapshot(disk, { ...(await (await client.store()).snapshot()), path: file, directory: '' });
  client.close();
  await site.traffic(2);
  await stopAll(site.machines);
  await machine.wipe();
  const saved = await machine.disk.open(file, 'create');
  await saved.write([await disk.readFile(file)], 0);
  await saved.close();
  await restoreDirectory({ ...restores.directoryOn(machine), file });
  await serveRestored(operator, site, [machine], state);
}

async function serveRestored(operator: Operator, site: Site, machines: readonly Machine[], state: State) {
  const history = site.begin(machines, [state]);
  operator.stage.count('replace a cluster by a restore');
  await startAnew(site, machines);
  if (history.tip !== state)
    throw new Violation('restore-moment', `${names(machines)} got ${history.tip} instead of ${state}`);
  await site.mend(machines, operator.stage.random.pick([1, 3]));
}

/** Restarts some members with a wrong clock, and corrects it after a few writes. */
async function wrongClock(operator: Operator, site: Site): Promise<void> {
  const { stage } = operator;
  const { random } = stage;
  const offsetMs = random.pick(CLOCK_OFFSETS_MS);
  const wrong = random.chance(0.6) ? site.members : [random.pick(site.members)];
  const restarted = random.pick([site.members, site.members, wrong, []]);
  stage.note(`the clock of ${names(wrong)} is off by ${offsetMs} ms; restart [${names(restarted)}]`);
  stage.count('wrong clock');
  await stopAll(restarted);
  const period = { fromMs: stage.nowMs, toMs: Number.POSITIVE_INFINITY, offsetMs };
  site.wrongClocks.push(period);
  for (const { sim } of wrong) sim.clock.set({ offsetMs });
  await startAll(operator, restarted);
  await site.traffic(3);
  const again = random.pick([site.members, []]);
  stage.note(`  the clock is corrected; restart [${names(again)}]`);
  await stopAll(again);
  for (const { sim } of wrong) sim.clock.set({ offsetMs: 0 });
  period.toMs = stage.nowMs;
  await startAll(operator, again);
  await site.traffic(2);
  await stage.sleep(2_500);
  await site.traffic(3);
  await readThePast(operator, site);
  const timeMs = SIM_EPOCH_MS + Math.floor(stage.nowMs);
  await stage.sleep(1_500);
  const generation = [...operator.place.generations.keys()].at(-1);
  if (generation !== undefined) await operator.restores.check({ timeMs, generation });
}

/** Reads the running store at moments of its own history, as an undo does. */
async function readThePast({ stage, restores }: Operator, site: Site): Promise<void> {
  const { history } = site;
  const client = new Client(stage, site.members);
  for (let left = 4; left > 0; left--) {
    const atMs = Math.ceil(stage.random.between(Math.max(history.beganMs, stage.nowMs - 5_000), stage.nowMs));
    const answer = await client.read({ atTimeMs: SIM_EPOCH_MS + atMs });
    stage.count(answer instanceof KvError ? 'read at a time refused' : 'read at a time');
    if (
      !(answer instanceof KvError) &&
      !restores.hadAt([history], answer.state, SIM_EPOCH_MS + atMs, READ_LAG_MS)
    )
      throw new Violation(
        'read-moment',
        `a read at ${atMs / 1_000} s gives ${answer.state}, which was not then`,
      );
  }
  client.close();
}

/** Restarts some members with other settings. */
async function changeSettings(operator: Operator, site: Site): Promise<void> {
  const { stage } = operator;
  const { random } = stage;
  const machines = random.chance(0.5) ? site.members : [random.pick(site.members)];
  stage.note(`restart ${names(machines)} with other settings`);
  stage.count('other settings');
  await stopAll(machines);
  for (const { sim, name } of machines) {
    const { limits, storage, node } = drawSettings(random);
    const compression = random.pick(['none', 'lz4'] as const);
    // Most clients here end without closing their sessions, and would use up a small number of them.
    const { maxSessions: _, ...otherLimits } = limits ?? {};
    const membership = { bootstrapWithMajority: random.chance(0.5) };
    const settings: ConfigInput = {
      membership,
      limits: otherLimits,
      storage: { ...storage, compression },
      node: { ...node },
    };
    stage.note(`  ${name}: ${JSON.stringify(settings)}`);
    sim.config = configWith(settings);
  }
  await startAll(operator, machines);
  await site.traffic(5);
  await site.expectAnswers(site.members, 'which has only other settings');
}

export type Step = (operator: Operator, site: Site) => Promise<unknown>;

const wipe: Step = (operator, site) => harm(operator, site, 'wipe');
export const rollBack: Step = (operator, site) => harm(operator, site, 'roll back');

/** A step that is listed several times is drawn more often. */
export const STEPS: readonly Step[] = [
  ...[wipe, wipe, wipe, rollBack, rollBack, rollBack, rollBack, takeCopies, grow, grow, found, recover],
  ...[restoreSite, restoreSite, restoreSnapshot, wrongClock, wrongClock, changeSettings, changeSettings],
];
