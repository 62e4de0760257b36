/** What the operator does to the archivers and to the place of the backups. */
import { KvError } from '../../../src/foundation/errors.ts';
import { CLOCK_OFFSETS_MS, STEPS as CLUSTER_STEPS, found, rollBack, type Step } from './cluster_steps.ts';
import { Violation } from './ledger.ts';
import type { Operator } from './operator.ts';
import type { Place, RunningArchiver } from './place.ts';
import type { Site } from './site.ts';

/** Covers a takeover of the lease, the archiver's check of its objects, and a new snapshot. */
const HEAL_MS = 60_000;
const HEAL_RETRY_MS = 3_000;
const MAX_BURSTS = 8;

function anyArchiver({ place, stage }: Operator, site: Site): RunningArchiver {
  return place.archivers.length === 0 ? place.startArchiver(site) : stage.random.pick(place.archivers);
}

async function killArchiver(operator: Operator, site: Site): Promise<void> {
  const { stage, place } = operator;
  const { random } = stage;
  const running = anyArchiver(operator, site);
  const writing = site.traffic(random.int(1, 8));
  await stage.sleep(random.between(0, 500));
  const isGraceful = random.chance(0.25);
  stage.note(`${isGraceful ? 'stop' : 'kill'} ${running.process.lane}`);
  stage.count('kill the archiver');
  if (isGraceful) running.stopping.abort();
  else place.kill(running);
  await writing;
  if (random.chance(0.3)) return;
  const offsetMs = random.chance(0.2) ? random.pick(CLOCK_OFFSETS_MS) : 0;
  if (offsetMs !== 0) stage.note(`  the next archiver's clock is off by ${offsetMs} ms`);
  place.startArchiver(running.site, offsetMs);
}

/** Pauses an archiver past its lease, perhaps over another step. Another one may take over meanwhile. */
async function pauseArchiver(operator: Operator, site: Site): Promise<void> {
  const { stage, place } = operator;
  const { random } = stage;
  const { process } = anyArchiver(operator, site);
  const writing = site.traffic(random.int(2, 8));
  await stage.sleep(random.between(0, 500));
  stage.note(`pause ${process.lane}`);
  stage.count('pause the archiver');
  process.pause();
  if (place.archivers.length < 3 && random.chance(0.6)) place.startArchiver(site);
  await writing;
  if (random.chance(0.4)) await random.pick(CLUSTER_STEPS)(operator, site);
  else await stage.sleep(3_000);
  stage.note(`resume ${process.lane}`);
  process.resume();
  await site.traffic(2);
}

/**
 * Rolls back or founds again while no archiver runs, and writes on until the log has passed the archive's
 * end. The next archiver then finds an entry at every index that it knows.
 */
async function rewindUnseen(operator: Operator, site: Site): Promise<void> {
  const { stage, place } = operator;
  await stage.sleep(1_200);
  stage.note('kill all archivers');
  stage.count('rewind while no archiver runs');
  for (const running of place.archivers) place.kill(running);
  const lastIndex = (): number => site.members[0]!.sim.node?.service.status().appliedIndex ?? 0;
  const archivedIndex = lastIndex();
  await (site.copies.length > 0 && stage.random.chance(0.7) ? rollBack : found)(operator, site);
  for (let left = MAX_BURSTS; left > 0 && lastIndex() <= archivedIndex; left--) await site.traffic(4);
  await expectHealed(operator, site);
}

/** Archives this site to the place that the other site uses, beside or instead of its archivers. */
async function sharePlace(operator: Operator, site: Site): Promise<void> {
  const { stage, place } = operator;
  const [, other] = operator.sites;
  if (other.members.length === 0) await found(operator, other);
  stage.note(`archive ${other.name} to the same place`);
  stage.count('two clusters on one place');
  const earlier = place.archivers;
  place.archivers = [...earlier];
  place.startArchiver(other);
  await other.traffic(2);
  const isKilled = stage.random.chance(0.5);
  for (const running of earlier) {
    stage.note(`  ${isKilled ? 'kill' : 'pause'} ${running.process.lane}`);
    if (isKilled) place.kill(running);
    else running.process.pause();
  }
  await stage.sleep(3_500);
  await other.traffic(3);
  for (const { process } of earlier) process.resume();
  await site.traffic(3);
}

/** Damages or removes one object, most often one of the newest. */
async function harmObject(operator: Operator, site: Site, how: 'damage' | 'remove'): Promise<void> {
  const { stage, place } = operator;
  const { random } = stage;
  const kind = random.pick(['.log', '.log', '.snapshot', '.part', '']);
  const names = [...place.objects.keys()].filter((name) => name.endsWith(kind));
  if (names.length === 0) return;
  const name = random.chance(0.6) ? names.at(-1)! : random.pick(names);
  const object = place.objects.get(name)!;
  stage.note(`${how} ${name}`);
  stage.count(`${how} an object`);
  if (how === 'remove') place.objects.delete(name);
  else if (object.bytes.length > 0) {
    const at = random.int(0, object.bytes.length - 1);
    if (random.chance(0.3)) object.bytes = object.bytes.slice(0, at);
    else object.bytes[at]! ^= 1 << random.int(0, 7);
    object.isDamaged = true;
  }
  await tryRestores(operator);
  if (random.chance(0.5)) await site.traffic(2);
  if (random.chance(0.5)) await expectHealed(operator, site);
}

export async function tryRestores(operator: Operator): Promise<void> {
  for (let left = 3; left > 0; left--) await operator.restores.check(operator.drawPoint());
}

/** Leaves the site's archiver alone with a quiet cluster. The newest state must then become restorable. */
export async function expectHealed({ stage, place, restores }: Operator, site: Site): Promise<void> {
  stage.note(`wait for the backup of ${site.name}`);
  for (const running of place.archivers) if (running.site !== site) place.kill(running);
  const { tip } = site.history;
  let nextTryMs = 0;
  const isRestorable = async (): Promise<boolean> => {
    if (place.archivers.length === 0) place.startArchiver(site);
    const generation = place.archivers.map(({ archiver }) => archiver.progress?.generation).find(Boolean);
    if (generation === undefined || !place.generations.get(generation)?.marks.has(tip!.write!.id))
      return false;
    if (stage.nowMs < nextTryMs) return false;
    nextTryMs = stage.nowMs + HEAL_RETRY_MS;
    const restored = await restores.check({ generation });
    return !(restored instanceof KvError) && restored.state === tip;
  };
  if (!(await stage.until(isRestorable, HEAL_MS, 1_000)))
    throw new Violation('archive-heals', `${tip} can't be restored after ${HEAL_MS} ms of archiving`);
  stage.count('the newest write is restored');
  expectOneHistoryEach(place);
}

/** If `verify` finds no problem, each generation with a snapshot can be restored. */
export async function expectGreenIsRestorable({ stage, place, restores }: Operator): Promise<void> {
  for (const { process } of place.archivers) process.pause();
  const isGreen = await restores.isGreen();
  stage.note(`verify: ${isGreen ? 'no problem' : 'fails'}`);
  stage.count(isGreen ? 'verify passes' : 'verify fails');
  for (const { name, objects } of isGreen ? place.generations.values() : []) {
    if (![...objects].some((object) => object.endsWith('.snapshot') && place.objects.has(object))) continue;
    const restored = await restores.check({ generation: name });
    if (restored instanceof KvError)
      throw new Violation('green-restores', `verify finds no problem, but ${name}: ${restored.message}`);
  }
  for (const { process } of place.archivers) process.resume();
}

function expectOneHistoryEach(place: Place): void {
  for (const generation of place.generations.values()) {
    const states = place.intactStates(generation).sort((one, other) => other.revision - one.revision);
    const stray = states.find((state) => !states[0]!.follows(state));
    if (stray !== undefined)
      throw new Violation(
        'one-history',
        `generation ${generation.name} holds ${states[0]} and, of another history, ${stray}`,
      );
  }
}

const damageObject: Step = (operator, site) => harmObject(operator, site, 'damage');
const removeObject: Step = (operator, site) => harmObject(operator, site, 'remove');

export const STEPS: readonly Step[] = [
  killArchiver,
  pauseArchiver,
  sharePlace,
  rewindUnseen,
  damageObject,
  removeObject,
  expectHealed,
];
