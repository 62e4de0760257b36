/**
 * `--compare REV`: measures the working tree and a git revision in alternating rounds.
 *
 * Each version runs its own benchmark, one round at a time, except in `PORTABLE_GROUPS`. Builds of revisions
 * stay in build/revisions/.
 */
import { execFile } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { resultSchema } from '../cases/engine/protocol.ts';
import { median } from './latency.ts';
import { type PairedRatio, pairedRatio } from './paired_ratio.ts';
import type { BenchResult } from './result.ts';

export const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const COMMIT_LENGTH = 40;
/** Smaller differences get no verdict, however certain they are. */
const MIN_CHANGE = 1.05;
/** This version's benchmark measures both builds in these groups, so the revision need not have the case. */
const PORTABLE_GROUPS = ['steady', 'aged', 'breadth', 'embedded'];

type Medians = readonly [before: number, now: number];

export interface Comparison extends PairedRatio {
  readonly case: string;
  /** Median operations per second. */
  readonly before: number;
  readonly now: number;
  /** Undefined if the case does not report the figure. */
  readonly cpuMs: Medians | undefined;
  readonly rssMb: Medians | undefined;
  /** `faster` or `slower` only if the ratio's interval excludes 1. */
  readonly verdict: 'faster' | 'slower' | 'within the noise';
}

async function runCommand(cwd: string, command: string, ...args: string[]): Promise<string> {
  return (await promisify(execFile)(command, args, { cwd })).stdout.trim();
}

/** Returns the directory that holds the built revision. */
export async function buildRevision(revision: string): Promise<string> {
  const commit = await runCommand(
    ROOT,
    'git',
    'rev-parse',
    '--verify',
    '--end-of-options',
    `${revision}^{commit}`,
  ).catch((cause: unknown) => {
    throw new Error(
      `${revision} is no commit of this repository; a shallow clone needs git fetch --unshallow`,
      { cause },
    );
  });
  const directory = join(ROOT, 'build', 'revisions', commit);
  const marker = join(directory, 'built');
  if (existsSync(marker)) return directory;
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const archive = join(directory, 'sources.tar');
  await runCommand(ROOT, 'git', 'archive', '--output', archive, commit);
  // A second configuration below the root would stop the linter.
  await runCommand(directory, 'tar', '--exclude=biome.json', '-xf', archive);
  rmSync(archive);
  const readLockfile = (root: string): string => readFileSync(join(root, 'package-lock.json'), 'utf8');
  if (readLockfile(directory) === readLockfile(ROOT))
    symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
  else await runCommand(directory, 'npm', 'ci', '--ignore-scripts');
  await runCommand(directory, 'npm', 'run', 'build');
  writeFileSync(marker, '');
  return directory;
}

/**
 * Copies this version's build beside the revisions. Run from the project's root, the same code measured up to
 * a tenth slower than from there.
 */
function copyWorkingBuild(): string {
  const directory = join(ROOT, 'build', 'revisions', 'working'.padEnd(COMMIT_LENGTH, '_'));
  rmSync(directory, { recursive: true, force: true });
  const built = readdirSync(join(ROOT, 'build')).filter((name) => name !== 'revisions');
  for (const path of ['package.json', 'bench', ...built.map((name) => join('build', name))])
    cpSync(join(ROOT, path), join(directory, path), { recursive: true });
  // The benchmarks read the data and the program that the tests keep.
  for (const name of ['node_modules', 'test']) symlinkSync(join(ROOT, name), join(directory, name));
  return directory;
}

async function measureRound(root: string, args: readonly string[]): Promise<BenchResult[]> {
  const printed = await runCommand(
    root,
    process.execPath,
    'build/bench/main.js',
    ...args,
    '--json',
    '--rounds',
    '1',
  );
  // Older revisions also print their verdicts as JSON.
  return printed
    .split('\n')
    .filter((line) => line !== '')
    .flatMap((line) => resultSchema.safeParse(JSON.parse(line)).data ?? []);
}

/** Compares Kvorum's rates, one row for each round. Omits cases that some rounds of a version lack. */
export function compareRounds(before: readonly BenchResult[], now: readonly BenchResult[]): Comparison[] {
  const figuresOf = (
    rows: readonly BenchResult[],
    name: string,
    figure: 'opsPerSecond' | 'cpuMs' | 'rssMb',
  ): number[] =>
    rows.flatMap((row) => (row.peer === 'kvorum' && row.case === name ? (row[figure] ?? []) : []));
  return [...new Set(now.map((row) => row.case))].flatMap((name): Comparison[] => {
    const [old, current] = [figuresOf(before, name, 'opsPerSecond'), figuresOf(now, name, 'opsPerSecond')];
    if (old.length === 0 || old.length !== current.length) return [];
    const paired = pairedRatio(current, old);
    const mediansOf = (figure: 'cpuMs' | 'rssMb'): Medians | undefined => {
      const medians = [
        median(figuresOf(before, name, figure)),
        median(figuresOf(now, name, figure)),
      ] as const;
      return medians.some(Number.isNaN) ? undefined : medians;
    };
    const costs = { cpuMs: mediansOf('cpuMs'), rssMb: mediansOf('rssMb') };
    return [
      { case: name, before: median(old), now: median(current), ...costs, ...paired, verdict: judge(paired) },
    ];
  });
}

function judge({ ratio, low, high }: PairedRatio): Comparison['verdict'] {
  if (low > 1 && ratio > MIN_CHANGE) return 'faster';
  return high < 1 && ratio < 1 / MIN_CHANGE ? 'slower' : 'within the noise';
}

/** `args` holds the options that both versions run with. */
export async function compareWith(
  revision: string,
  groups: readonly string[],
  args: readonly string[],
  rounds: number,
): Promise<Comparison[]> {
  const before = { root: await buildRevision(revision), rows: [] as BenchResult[] };
  const now = { root: copyWorkingBuild(), rows: [] as BenchResult[] };
  for (let round = 0; round < rounds; round++) {
    for (const { root, rows } of round % 2 === 0 ? [before, now] : [now, before])
      for (const group of groups) {
        const measured = PORTABLE_GROUPS.includes(group)
          ? measureRound(now.root, [group, ...args, '--system', 'kvorum', '--checkout', root])
          : measureRound(root, [group, ...args]);
        rows.push(...(await measured));
      }
  }
  const comparisons = compareRounds(before.rows, now.rows);
  if (comparisons.length === 0)
    throw new Error(`no case with a rate is common to this version and ${revision}`);
  return comparisons;
}
