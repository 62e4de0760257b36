/**
 * `npm run gate`: counts what an operation costs in this version and in the commit that reference.json names,
 * and fails if this version costs more. See USAGE, and docs/internals/benchmarking.md for the method.
 *
 * - Each count is the lowest of nine windows of equal work, after a warm-up. The others include code that V8
 *   has deoptimized.
 *   A snapshot and an export have three, which are far longer.
 * - V8 optimizes early and skips its middle tier, so that the windows run the code of a long-lived process.
 * - The three nodes and their client share one process, and are counted together.
 * - The gate fails if it does not find a planted loss: an embedded put with a tenth more work.
 * - A miss in a fragmented block cache may take 1.25 times the instructions of one without fragments. The
 *   reference has no part in that, so a fault that both versions share still fails.
 * - The group `disk` needs no valgrind, but a git revision to compare with, not a release.
 * - If a shallow clone lacks the reference, the gate compares with HEAD, and so finds no committed loss.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/foundation/errors.ts';
import { PREVIOUS_RELEASE, unpackProgram } from '../../test/releases/kept_program.ts';
import { findBinary, installMissing } from '../../test/support/binaries.ts';
import { buildRevision, ROOT } from '../harness/compare.ts';
import { cleanUpAtExit } from '../harness/processes.ts';
import { countGroup } from './callgrind.ts';
import {
  type AcceptedCost,
  type Cases,
  findLosses,
  findWrittenLosses,
  judgeFragmentation,
  type Loss,
  lowerOf,
  referenceSchema,
} from './judge.ts';
import { CACHE, COUNTS, type Counts, GROUPS, type Group, PLANTED, WRITTEN } from './protocol.ts';

const REFERENCE_FILE = join(ROOT, 'bench', 'gate', 'reference.json');
const LIBRARY = join('build', 'esm', 'index.js');
const WRITTEN_BYTES = fileURLToPath(new URL('./written_bytes.js', import.meta.url));
const WRITTEN_TIMEOUT_MS = 300_000;
const GROUP_NAMES: readonly string[] = [...GROUPS, CACHE.group, WRITTEN.group];
/** Beyond this gain, a later loss of a tenth could hide in it. */
const NOTABLE_GAIN = 0.95;

const USAGE = `usage: npm run gate -- [OPTIONS]

  --against REV    compare with a git revision, or the release ${PREVIOUS_RELEASE}, instead of the reference
  --only GROUP     one of ${GROUP_NAMES.join(', ')}
  --of REV         with --only cache: judge a git revision instead of this version
  --move           if the gate passes, make HEAD the reference
  --build-only     build the version to compare with, and count nothing
  --install        install valgrind if it is missing (as root on Debian)`;

const git = (...args: string[]): string => execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' }).trim();

/** A shallow clone may lack the reference. The gate can then check only itself, and says so. */
function available(commit: string): string {
  if (commit === PREVIOUS_RELEASE || git('rev-parse', '--is-shallow-repository') !== 'true') return commit;
  if (git('rev-list', '--all').includes(commit)) return commit;
  console.log(
    `this shallow clone lacks the reference ${commit}: comparing with HEAD, which finds no loss in it`,
  );
  return 'HEAD';
}

async function libraryOf(version: string): Promise<string> {
  return version === PREVIOUS_RELEASE
    ? unpackProgram(version).index
    : join(await buildRevision(version), LIBRARY);
}

/** One version's counts. A group that is counted again keeps the lower of each. */
class Version {
  readonly cases = new Map<string, Counts>();
  readonly #library: Promise<string>;

  constructor(library: Promise<string>) {
    this.#library = library;
  }

  async count(groups: readonly Group[]): Promise<void> {
    for (const group of groups)
      for (const [name, counts] of await countGroup(await this.#library, group))
        this.cases.set(name, lowerOf(counts, this.cases.get(name)));
  }

  /** Without the planted case. */
  get real(): Cases {
    return new Map([...this.cases].filter(([name]) => name !== PLANTED));
  }
}

function printTable(before: Cases, now: Cases): void {
  const line = (name: string, cells: readonly string[]): void =>
    console.log(name.padEnd(24) + cells.map((cell) => cell.padStart(17)).join(''));
  line('for one operation', COUNTS);
  for (const [name, counts] of now) {
    const cells = COUNTS.map((count) => {
      const [old, value] = [before.get(name)![count], counts[count]];
      const ratio = old < 0.01 ? '' : `${(value / old).toFixed(2)}x`;
      return `${value.toFixed(value < 100 ? 2 : 0)} ${ratio.padStart(5)}`;
    });
    line(name, cells);
  }
}

/** Returns the problems of the gate itself: it must find a tenth more instructions in a put. */
function checkPlantedLoss({ cases }: Version): string[] {
  const [put, planted] = [cases.get('put'), cases.get(PLANTED)];
  if (put === undefined || planted === undefined) return [];
  const losses = findLosses(new Map([['put', put]]), new Map([['put', planted]]));
  const found = losses.find(({ count }) => count === 'instructions');
  if (found === undefined) return ['the gate has not found its planted loss'];
  console.log(`found the planted loss: a put takes ${found.ratio.toFixed(2)} times the instructions`);
  return [];
}

interface Outcome {
  readonly passed: number;
  readonly failed: number;
  readonly hasGain: boolean;
}
const NOT_COUNTED: Outcome = { passed: 0, failed: 0, hasGain: false };

const describeLoss = (loss: Loss): string =>
  `${loss.case} takes ${loss.ratio.toFixed(2)} times the ${loss.count}`;

async function countWrittenBytes(against: string, accepted: readonly AcceptedCost[]): Promise<Outcome> {
  if (against === PREVIOUS_RELEASE) {
    console.log(`${WRITTEN.case} is left out: it needs a git revision, because a release is only a bundle`);
    return NOT_COUNTED;
  }
  const count = (root: string): number =>
    Number(
      execFileSync(process.execPath, [WRITTEN_BYTES, root], {
        encoding: 'utf8',
        timeout: WRITTEN_TIMEOUT_MS,
      }),
    );
  const [before, now] = [count(await buildRevision(against)), count(ROOT)];
  console.log(
    `${WRITTEN.case}: ${now.toFixed(2)} bytes written for each byte put, ${(now / before).toFixed(2)}x`,
  );
  const losses = findWrittenLosses(before, now, accepted);
  for (const loss of losses) console.log(`failed: ${describeLoss(loss)}`);
  return { passed: 1 - losses.length, failed: losses.length, hasGain: now < NOTABLE_GAIN * before };
}

async function countFullCache(revision: string | undefined): Promise<Outcome> {
  const checkout = revision === undefined ? ROOT : await buildRevision(revision);
  const { instructions, ratio, passes } = judgeFragmentation(await countGroup(checkout, CACHE.group));
  const cost = `${instructions.toFixed(0)} instructions, ${ratio.toFixed(2)} times those without fragments`;
  console.log(`${passes ? '' : 'failed: '}${CACHE.fragmented} takes ${cost}`);
  return { passed: Number(passes), failed: Number(!passes), hasGain: false };
}

async function countCalls(
  against: string,
  groups: readonly Group[],
  accepted: readonly AcceptedCost[],
): Promise<Outcome> {
  const before = new Version(libraryOf(against));
  const now = new Version(Promise.resolve(join(ROOT, LIBRARY)));
  await Promise.all([before.count(groups), now.count(groups)]);
  const losses = () => findLosses(before.real, now.real, accepted);
  // The threads of three nodes take turns differently in each run.
  if (losses().some((loss) => loss.case.startsWith('three nodes'))) {
    console.log('counting the three nodes again');
    await Promise.all([before.count(['cluster']), now.count(['cluster'])]);
  }
  console.log(`This version's counts, and their ratios to those of ${against}:`);
  printTable(before.real, now.real);
  const problems = [...losses().map(describeLoss), ...checkPlantedLoss(now)];
  for (const problem of problems) console.log(`failed: ${problem}`);
  const hasGain = [...now.real].some(
    ([name, { instructions }]) => instructions < NOTABLE_GAIN * before.cases.get(name)!.instructions,
  );
  const failed = Math.min(now.cases.size, problems.length);
  return { passed: now.cases.size - failed, failed, hasGain };
}

async function main(): Promise<boolean> {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const;
  const options = {
    against: text,
    only: text,
    of: text,
    move: flag,
    install: flag,
    'build-only': flag,
    help: flag,
  };
  const { values } = parseArgs({ options });
  const groups = GROUPS.filter((group) => group === (values.only ?? group));
  const countsBytes = (values.only ?? WRITTEN.group) === WRITTEN.group;
  const countsCache = (values.only ?? CACHE.group) === CACHE.group;
  if (values.of !== undefined && values.only !== CACHE.group) throw new Error('--of needs --only cache');
  if (groups.length === 0 && !countsBytes && !countsCache)
    throw new Error(`--only is ${values.only}, allowed: ${GROUP_NAMES.join(', ')}`);
  if (values.move && (values.against ?? values.only) !== undefined)
    throw new Error('--move needs the whole gate: remove --against and --only');
  if (values.help) {
    console.log(USAGE);
    return true;
  }
  if (values.move && git('status', '--porcelain') !== '')
    throw new Error('--move needs all changes committed');
  cleanUpAtExit();
  const reference = referenceSchema.parse(JSON.parse(readFileSync(REFERENCE_FILE, 'utf8')));
  const accepted = values.against === undefined ? reference.accepted : [];
  const against = values.against ?? available(reference.commit);
  if (values['build-only']) {
    console.log(`built ${await libraryOf(against)}`);
    return true;
  }
  if (
    (groups.length > 0 || countsCache) &&
    (values.install ? installMissing(['valgrind']).length > 0 : findBinary('valgrind') === undefined)
  )
    throw new Error('valgrind is not installed: run with --install, or apt-get install valgrind');
  const calls = groups.length > 0 ? await countCalls(against, groups, accepted) : NOT_COUNTED;
  const cache = countsCache ? await countFullCache(values.of) : NOT_COUNTED;
  const bytes = countsBytes ? await countWrittenBytes(against, accepted) : NOT_COUNTED;
  const passed = calls.passed + cache.passed + bytes.passed;
  const failed = calls.failed + cache.failed + bytes.failed;
  const hasGain = calls.hasGain || bytes.hasGain;
  if (failed === 0 && values.move) {
    const moved = { commit: git('rev-parse', 'HEAD'), accepted: [] };
    writeFileSync(REFERENCE_FILE, `${JSON.stringify(moved, undefined, 2)}\n`);
    console.log(`the reference is now ${moved.commit}: commit reference.json`);
  } else if (failed === 0 && hasGain && values.against === undefined)
    console.log('this version is faster than the reference: keep the gain with `npm run gate -- --move`');
  console.log(`${passed} passed, ${failed} failed`);
  return failed === 0;
}

await main().then(
  (passes) => process.exit(passes ? 0 : 1),
  (error: unknown) => {
    console.error(`gate: ${messageOf(error)}`);
    process.exit(1);
  },
);
