/**
 * Runs the test files and prints the totals. Runs two processes at a time, or more while the CPUs are idle.
 * USAGE lists the options.
 *
 * Slow tests run real processes and timers, so a machine stall can fail them. The runner retries each failed
 * slow file once, in isolation and with the same seeds, so that a deterministic bug fails again. A file that
 * then passes counts as passed, but its first output stays visible and a `flaky:` line above the totals names
 * it. More than MAX_FLAKY_FILES of them fail the run. A file that guards the core is never retried.
 *
 * The last line is `N passed, N failed`, plus `, N skipped` if any were skipped.
 */
import { spawnSync } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { parseArgs } from 'node:util';
import { messageOf } from '../../../src/foundation/errors.ts';
import { declaredBinaries, installMissing, ROCKSDB_MODULES, searchPath } from '../binaries.ts';
import { testsOfChanges } from './affected.ts';
import { clearCoverage, coverageVariables, LINE_COVERAGE_PERCENT, reportCoverage } from './coverage.ts';
import { idleShare, processorTimes } from './idle_time.ts';
import {
  findTestFiles,
  groupIntoProcesses,
  isInCoreRun,
  isInDefaultRun,
  LONG_FILES,
  mayRetry,
  needsRocksDb,
  projectRoot,
  recordSeconds,
  type TestFile,
} from './test_files.ts';
import { hasBudget, usesPackage } from './test_needs.ts';
import { type FileResult, runInOneProcess, stopTestProcesses } from './test_process.ts';

const USAGE = `usage: npm test -- [OPTIONS] [WORD...]

Without options: the quick files that take under 3 s and need no other program, and three real nodes.

  WORD               only the files whose path contains one of the words, slow and long files included
  --quick            every file but *.slow.test.ts
  --core             what .ci/run adds to a run without options: crashes, conformance, old data, installing
  --all              every file but the long ones
  --full             every file, and random tests with their full time budget
  --long             what --full adds to --all, without the emulated platforms
  --changed          only the files nearest to the uncommitted edits, as many as fit in a minute
  --since REV        with --changed: the edits since a git revision (HEAD)
  --install          install the programs that the tests need (apt-get as root, micromamba)
  --install-only     install them, and run no test
  --no-build         take the package in build/ as it is
  --no-skips         fail if a test is skipped
  --allow-skip TEXT  with --no-skips: allow the skips whose line contains the text
  --coverage         measure line coverage, and fail below ${LINE_COVERAGE_PERCENT} % (which takes --all)
  --record           store the durations of the files that pass in test/support/runner/seconds.json
  --jobs N           processes at a time (2)`;
const HOW_TO_RUN_THE_REST =
  'more tests: `npm test -- --all` (20 to 40 minutes, needs other programs) or `npm test -- --full` (hours)';

/** The limits only end a file that hangs, so they leave room for a slow and busy machine. */
const QUICK_LIMIT_MS = 180_000;
const SLOW_LIMIT_MS = 600_000;
const LONG_LIMIT_MS = 1_500_000;
/** The runner starts an extra process when the CPU idle ratio between two samples exceeds this value. */
const MIN_IDLE_RATIO = 0.3;
const CPU_SAMPLE_INTERVAL_MS = 3_000;
const MAX_EXTRA_JOBS = 2;
/** One stall of the machine can fail the two files that are running. */
const MAX_FLAKY_FILES = 2;

const flag = { type: 'boolean', default: false } as const;
const OPTIONS = {
  quick: flag,
  core: flag,
  all: flag,
  full: flag,
  long: flag,
  changed: flag,
  since: { type: 'string', default: 'HEAD' },
  install: flag,
  'install-only': flag,
  'no-build': flag,
  'no-skips': flag,
  'allow-skip': { type: 'string' },
  coverage: flag,
  record: flag,
  help: flag,
  jobs: { type: 'string', default: String(Math.min(2, availableParallelism())) },
} as const;
const { values: options, positionals: words } = orUsage(() =>
  parseArgs({ allowPositionals: true, options: OPTIONS }),
);

const isDefaultRun =
  words.length === 0 &&
  !(options.quick || options.core || options.all || options.full || options.long || options.changed);

/** Ends the process with the usage if `read` finds fault with the command line. */
function orUsage<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    console.error(`${messageOf(error)}\n\n${USAGE}`);
    process.exit(2);
  }
}

function parseJobs(text: string): number {
  const count = Number(text);
  if (!Number.isInteger(count) || count < 1)
    throw new Error(`--jobs is ${text}, allowed: a whole number from 1`);
  return count;
}

/** A word may also be the path of a test's source. */
const matches = ({ name }: TestFile, word: string): boolean =>
  word !== '' && name.includes(word.replace(/^(\.\/)?(build\/)?test\/(?=.)/, '').replace(/\.ts$/, '.js'));

function selectFiles(): TestFile[] {
  const files = findTestFiles()
    .filter(({ slow }) => !(slow && options.quick))
    .filter((file) => words.length === 0 || words.some((word) => matches(file, word)));
  const unmatched = words.find((word) => !files.some((file) => matches(file, word)));
  if (unmatched !== undefined) throw new Error(`no test file matches ${JSON.stringify(unmatched)}`);
  if (options.changed) return testsOfChanges(files, options.since);
  if (isDefaultRun) return files.filter(isInDefaultRun);
  if (options.core) return files.filter(isInCoreRun);
  const long = files.filter(({ name }) => LONG_FILES.includes(name));
  if (options.long)
    return files.filter(
      (file) => (long.includes(file) || hasBudget(file.name)) && !file.name.startsWith('system/platforms/'),
    );
  if (words.length > 0 || long.length === 0) return files;
  if (options.full) {
    console.log(`${files.length} files, ${long.length} long ones among them`);
    return files;
  }
  console.log(`${files.length - long.length} files; ${long.length} long ones run only with --full`);
  return files.filter((file) => !long.includes(file));
}

function environmentOf(file: TestFile): NodeJS.ProcessEnv {
  return {
    ...process.env,
    PATH: searchPath(),
    FORCE_COLOR: '0',
    // Node parses this whole file at each start. Only these files download anything.
    ...(!LONG_FILES.includes(file.name) &&
      !file.name.startsWith('system/package/') && { NODE_EXTRA_CA_CERTS: undefined }),
    ...((options.full || options.long) && { KVORUM_FULL: '1' }),
    NODE_PATH: needsRocksDb(file) ? ROCKSDB_MODULES : undefined,
    ...(options.coverage && coverageVariables(file)),
  };
}

function limitMsOf({ name, slow }: TestFile): number {
  if (!slow) return QUICK_LIMIT_MS;
  return options.full || options.long || LONG_FILES.includes(name) ? LONG_LIMIT_MS : SLOW_LIMIT_MS;
}

/**
 * A `// waits: why` comment marks a mostly idle slow test. One such test at a time runs in addition to the
 * regular jobs.
 */
function isMostlyIdle([file]: readonly TestFile[]): boolean {
  return file!.slow && /^\/\/ waits: /m.test(file!.source);
}

async function runAll(files: readonly TestFile[], jobs: number): Promise<FileResult[]> {
  const groups = groupIntoProcesses(files, jobs);
  const waiting = jobs > 1 ? groups.filter(isMostlyIdle) : [];
  const working = groups.filter((group) => !waiting.includes(group));
  const results: FileResult[] = [];
  /** Runs the next queued group. Returns false if all queues are empty. */
  const runNext = async (...queues: TestFile[][][]): Promise<boolean> => {
    let left = queues.find((queue) => queue.length > 0)?.shift();
    if (left === undefined) return false;
    while (left.length > 0) {
      left = await runInOneProcess(left, {
        env: environmentOf(left[0]!),
        limitMs: limitMsOf,
        onResult: (result) => {
          results.push(result);
          report(result);
        },
      });
    }
    return true;
  };
  const runAllOf = async (...queues: TestFile[][][]): Promise<void> => {
    while (await runNext(...queues));
  };
  const extraJobs = new Set<Promise<unknown>>();
  let seen = processorTimes();
  const sampler = setInterval(() => {
    const now = processorTimes();
    const isIdle = idleShare(seen, now) > MIN_IDLE_RATIO;
    seen = now;
    if (jobs === 1 || !isIdle || extraJobs.size === MAX_EXTRA_JOBS) return;
    const running = runNext(working, waiting).finally(() => extraJobs.delete(running));
    extraJobs.add(running);
  }, CPU_SAMPLE_INTERVAL_MS);
  await Promise.all([runAllOf(waiting), ...Array.from({ length: jobs }, () => runAllOf(working, waiting))]);
  clearInterval(sampler);
  await Promise.all(extraJobs);
  return results;
}

function report({ file, passed, failed, skips, seconds, output }: FileResult): void {
  const mark = failed > 0 ? 'FAIL' : skips.length > 0 ? 'skip' : 'ok  ';
  const skipped = skips.length > 0 ? `, ${skips.length} skipped` : '';
  console.log(`${mark} ${file.name}  ${passed} passed${skipped}  ${seconds.toFixed(1)} s`);
  if (failed > 0) console.log(output);
}

/** Runs each failed file that may be retried once more, sequentially. */
async function retryFailed(results: readonly FileResult[]): Promise<FileResult[]> {
  const files = results.filter(({ file, failed }) => failed > 0 && mayRetry(file)).map(({ file }) => file);
  if (files.length === 0) return [];
  console.log(`once more, alone: ${files.map(({ name }) => name).join(', ')}`);
  return runAll(files, 1);
}

function isAllowedSkip(line: string): boolean {
  const allowed = options['allow-skip'];
  return !options['no-skips'] || (!!allowed && line.includes(allowed));
}

/** Returns whether the build succeeded. */
function buildPackage(): boolean {
  const args = ['scripts/bootstrap.mjs', 'package'];
  return spawnSync(process.execPath, args, { cwd: projectRoot, stdio: 'inherit' }).status === 0;
}

/** Returns whether the run passed. */
async function main(): Promise<boolean> {
  const jobs = orUsage(() => parseJobs(options.jobs));
  const files = orUsage(selectFiles);
  const programs = [...new Set(files.flatMap(({ source }) => declaredBinaries(source)))];
  if (options.install || options['install-only']) {
    const missing = installMissing(programs);
    console.log(`${programs.length - missing.length} of ${programs.length} programs are installed`);
    if (options['install-only']) return missing.length === 0;
  }
  if (usesPackage(files.map(({ name }) => name))) process.env['KVORUM_TEST_PACKED'] = '1';
  if (process.env['KVORUM_TEST_PACKED'] === '1' && !options['no-build'] && !buildPackage()) return false;
  if (options.coverage) clearCoverage();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      stopTestProcesses();
      process.kill(process.pid, signal);
    });
  }
  const last = files.filter(({ source }) => /^\/\/ last: /m.test(source));
  const others = files.filter((file) => !last.includes(file));
  const first = [...(await runAll(others, jobs)), ...(await runAll(last, 1))];
  const retries = await retryFailed(first);
  const results = first.map((result) => retries.find(({ file }) => file === result.file) ?? result);
  if (options.record) {
    const complete = results.filter(({ failed, skips }) => failed === 0 && skips.length === 0);
    recordSeconds(new Map(complete.map(({ file, seconds }) => [file.name, seconds])));
  }
  const isCovered = !options.coverage || reportCoverage();

  const skips = results.flatMap(({ file, skips }) => skips.map((line) => `${file.name}: ${line}`));
  const problems = results.filter(({ failed }) => failed > 0).map(({ file }) => file.name);
  if (files.length === 0 && !options.changed) problems.push('no test file matches');
  if (!isCovered) problems.push(`line coverage is below ${LINE_COVERAGE_PERCENT} %`);
  const forbidden = skips.filter((line) => !isAllowedSkip(line));
  if (forbidden.length > 0) problems.push(`--no-skips forbids ${forbidden.length} of the skips`);
  const flaky = retries.filter(({ failed }) => failed === 0);
  if (flaky.length > MAX_FLAKY_FILES)
    problems.push(`${flaky.length} files are flaky, allowed: ${MAX_FLAKY_FILES}`);
  for (const line of skips) console.log(`skipped: ${line}`);
  for (const { file } of flaky) console.log(`flaky: ${file.name}`);
  for (const problem of problems) console.log(`failed: ${problem}`);
  if (retries.length > 0) console.log(`retried: ${retries.length}`);
  if (isDefaultRun) console.log(HOW_TO_RUN_THE_REST);
  const sum = (name: 'passed' | 'failed'): number => results.reduce((total, one) => total + one[name], 0);
  const skipped = skips.length > 0 ? `, ${skips.length} skipped` : '';
  console.log(`${sum('passed')} passed, ${sum('failed')} failed${skipped}`);
  return problems.length === 0;
}

if (options.help) console.log(USAGE);
else process.exitCode = (await main()) ? 0 : 1;
