/**
 * Runs each test file in its own process and prints the totals. Runs two files at a time, or more while the
 * CPUs are idle.
 *
 *     node build/test/run.js [--quick] [--full] [--coverage] [--jobs N] [WORD ...]
 *
 * `--quick` skips `*.slow.test.js`. `--full` gives open-ended tests their full time budget (budget.ts). WORDs
 * select the files whose path contains one of them. uvu has no timeouts, so the runner kills a file that
 * exceeds its time limit and counts one failure. Without `--quick`, it installs the servers that the files
 * need (binaries.ts).
 *
 * Slow tests run real processes and timers concurrently, so a machine stall can fail them. The runner retries
 * each failed slow file once, in isolation and with the same seeds, so that a real bug fails again. It prints
 * both outputs, and `retried: N` above the totals. The last line is `N passed, N failed`, plus `, N skipped`
 * if any were skipped.
 */
import { spawn } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { declaredBinaries, installMissing, skippedLine } from './binaries.ts';
import { idleShare, processorTimes } from './idle_time.ts';

const runnerFolder = dirname(fileURLToPath(import.meta.url));
const projectRoot = join(runnerFolder, '..', '..');
/** An alternative folder of compiled tests without sources. The runner's own test sets it. */
const rootOverride = process.env['KVORUM_TEST_ROOT'];
const testRoot = rootOverride ?? runnerFolder;
const FIXED_SEED = new URL('./fixed_seed.js', import.meta.url).href;
const QUICK_LIMIT_MS = 60_000;
const SLOW_LIMIT_MS = 600_000;
const LINE_COVERAGE_PERCENT = 95;
/**
 * Slow tests that run without coverage. They exercise code that other tests cover, and measuring would make
 * them 50% slower.
 */
const NO_COVERAGE =
  /^(storage\/trees|raft|differential|foreign|docs|package|releases|drill|deploy|chaos|operator|threads|kv|end_to_end|sim\/check|node\/.*(crash|repair|disk|room)).*\.slow\.test\.js$/;
/** The runner starts an extra file when the CPU idle ratio between two samples exceeds this value. */
const MIN_IDLE_RATIO = 0.3;
const CPU_SAMPLE_INTERVAL_MS = 3_000;
const MAX_EXTRA_JOBS = 2;

interface Options {
  quick: boolean;
  full: boolean;
  coverage: boolean;
  jobs: number;
  words: string[];
}
interface FileResult {
  file: string;
  passed: number;
  failed: number;
  skipped: number;
  seconds: number;
  output: string;
}

function parseArguments(args: string[]): Options {
  const options: Options = {
    quick: false,
    full: false,
    coverage: false,
    jobs: Math.min(2, availableParallelism()),
    words: [],
  };
  for (let i = 0; i < args.length; i++) {
    const arg = args[i]!;
    if (arg === '--quick') options.quick = true;
    else if (arg === '--full') options.full = true;
    else if (arg === '--coverage') options.coverage = true;
    else if (arg === '--jobs') options.jobs = jobs(args[++i]);
    else if (arg.startsWith('--')) throw new Error(`unknown option ${arg}`);
    else options.words.push(arg);
  }
  return options;
}

function jobs(text: string | undefined): number {
  const count = Number(text);
  if (!Number.isInteger(count) || count < 1)
    throw new Error(`--jobs is ${text}, allowed: a whole number from 1`);
  return count;
}

function findFiles(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true, recursive: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith('.test.js'))
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((file) => existsSync(sourceOf(file)))
    .sort((a, b) => Number(isSlow(b)) - Number(isSlow(a)) || (a < b ? -1 : 1));
}

/** Slow files run first, so that a long one does not delay the end of the run. */
function isSlow(file: string): boolean {
  return file.endsWith('.slow.test.js');
}

/**
 * Returns the source path of a compiled test. The runner ignores tests whose source is missing, as after a
 * rename or branch switch.
 */
function sourceOf(file: string): string {
  if (rootOverride !== undefined) return file;
  return join(projectRoot, 'test', relative(testRoot, file).replace(/\.js$/, '.ts'));
}

/** Installs the servers that the files need, if permitted. Prints those that remain unavailable. */
function installBinaries(files: readonly string[]): void {
  const names = files.flatMap((file) => declaredBinaries(readFileSync(sourceOf(file), 'utf8')));
  const missing = installMissing([...new Set(names)]);
  if (missing.length > 0) console.log(skippedLine(missing));
}

function nodeFlags(file: string): string[] {
  const flags = ['--enable-source-maps', '--expose-gc'];
  if (readFileSync(sourceOf(file), 'utf8').includes("'fast-check'")) flags.push('--import', FIXED_SEED);
  return flags;
}

function runFile(file: string, env: NodeJS.ProcessEnv): Promise<FileResult> {
  const limitMs = isSlow(file) ? SLOW_LIMIT_MS : QUICK_LIMIT_MS;
  const started = Date.now();
  return new Promise((resolve) => {
    // Use a separate process group, so that killing a stuck test also kills its children.
    const child = spawn(process.execPath, [...nodeFlags(file), file], {
      cwd: projectRoot,
      env,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const chunks: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => chunks.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => chunks.push(chunk));
    let timedOut = false;
    const timer = setTimeout(() => {
      timedOut = true;
      killGroup(child.pid);
    }, limitMs);
    child.on('close', (code, signal) => {
      clearTimeout(timer);
      killGroup(child.pid);
      const output = Buffer.concat(chunks).toString();
      const total = count(output, 'Total');
      const passed = count(output, 'Passed');
      // A file that cannot run here prints a `skipped:` line. Any other file without tests counts as failed.
      const wholeSkipped = code === 0 && total === 0 && /^skipped: /m.test(output);
      const skipped = wholeSkipped ? 1 : count(output, 'Skipped');
      const finished = code === 0 && (total > 0 || wholeSkipped);
      const failed = finished ? total - passed : Math.max(1, total - passed);
      const ending = timedOut
        ? `\nkilled: took longer than ${limitMs / 1000} s\n`
        : finished
          ? ''
          : `\nended with ${signal ?? `exit code ${code}`} after ${total} tests\n`;
      const seconds = (Date.now() - started) / 1000;
      resolve({ file: relative(testRoot, file), passed, failed, skipped, seconds, output: output + ending });
    });
  });
}

/** Sums uvu's summary lines such as `Total: 3`, which it prints once per process. */
function count(output: string, name: string): number {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: uvu may colour its totals
  const plain = output.replace(/\u001b\[[0-9;]*m/g, '');
  let sum = 0;
  for (const match of plain.matchAll(new RegExp(`^\\s*${name}:\\s+(\\d+)`, 'gm'))) sum += Number(match[1]);
  return sum;
}

function killGroup(pid: number | undefined): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, 'SIGKILL');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
  }
}

/**
 * A `// waits: why` comment marks a mostly idle test. One such test at a time runs in addition to the regular
 * jobs.
 */
function isMostlyIdle(file: string): boolean {
  return /^\/\/ waits: /m.test(readFileSync(sourceOf(file), 'utf8'));
}

async function runAll(files: readonly string[], jobs: number, env: NodeJS.ProcessEnv): Promise<FileResult[]> {
  const waiting = jobs > 1 ? files.filter(isMostlyIdle) : [];
  const working = files.filter((file) => !waiting.includes(file));
  const results: FileResult[] = [];
  /** Runs the next queued file. Returns false if all queues are empty. */
  const runNext = async (...queues: string[][]): Promise<boolean> => {
    const file = queues.find((queue) => queue.length > 0)?.shift();
    if (file === undefined) return false;
    const isMeasured = !NO_COVERAGE.test(relative(testRoot, file));
    const result = await runFile(file, isMeasured ? env : { ...env, NODE_V8_COVERAGE: undefined });
    results.push(result);
    report(result);
    return true;
  };
  const runAllOf = async (...queues: string[][]): Promise<void> => {
    while (await runNext(...queues));
  };
  const more = new Set<Promise<unknown>>();
  let seen = processorTimes();
  const looking = setInterval(() => {
    const now = processorTimes();
    const hasTime = idleShare(seen, now) > MIN_IDLE_RATIO;
    seen = now;
    if (jobs === 1 || !hasTime || more.size === MAX_EXTRA_JOBS) return;
    const running = runNext(working, waiting).finally(() => more.delete(running));
    more.add(running);
  }, CPU_SAMPLE_INTERVAL_MS);
  await Promise.all([runAllOf(waiting), ...Array.from({ length: jobs }, () => runAllOf(working, waiting))]);
  clearInterval(looking);
  await Promise.all(more);
  return results;
}

function report({ file, passed, failed, skipped, seconds, output }: FileResult): void {
  const mark = failed > 0 ? 'FAIL' : 'ok  ';
  const left = skipped > 0 ? `, ${skipped} skipped` : '';
  console.log(`${mark} ${file}  ${passed} passed${left}  ${seconds.toFixed(1)} s`);
  if (failed > 0) console.log(output);
  else for (const line of output.split('\n')) if (line.startsWith('skipped: ')) console.log(`     ${line}`);
}

/**
 * Retries each failed slow file once, sequentially. Returns the number of retries and the updated results.
 */
async function retryFailed(
  results: readonly FileResult[],
  env: NodeJS.ProcessEnv,
): Promise<{ readonly retried: number; readonly results: FileResult[] }> {
  const again = results.filter((result) => result.failed > 0 && isSlow(result.file)).map(({ file }) => file);
  if (again.length === 0) return { retried: 0, results: [...results] };
  console.log(`once more, alone: ${again.join(', ')}`);
  const second = await runAll(
    again.map((file) => join(testRoot, file)),
    1,
    env,
  );
  const kept = results.filter(({ file }) => !again.includes(file));
  return { retried: again.length, results: [...kept, ...second] };
}

/** Returns the built files whose sources contain only types, and so have no code to cover. */
function filesWithoutCode(folder: string): string[] {
  return readdirSync(join(projectRoot, folder), { withFileTypes: true, recursive: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith('.js'))
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((file) => {
      const code = readFileSync(file, 'utf8').replace(/\/\*[\s\S]*?\*\/|^\s*\/\/.*$/gm, '');
      return code.replace('export {};', '').trim() === '';
    })
    .map((file) => relative(projectRoot, file));
}

/**
 * Reports line coverage of the TypeScript sources in src/ and transports/. Files that no test loaded count as
 * uncovered. Returns c8's exit code, which is non-zero below the threshold.
 */
function reportCoverage(directory: string): Promise<number> {
  const folders = ['build/src', 'build/transports'];
  const args = [join(projectRoot, 'node_modules/c8/bin/c8.js'), 'report', '--temp-directory', directory];
  args.push('--reporter=text', '--reporter=text-summary', '--merge-async', '--all');
  for (const folder of folders) args.push(`--include=${folder}/**/*.js`);
  for (const file of folders.flatMap(filesWithoutCode)) args.push(`--exclude=${file}`);
  args.push('--check-coverage', `--lines=${LINE_COVERAGE_PERCENT}`);
  args.push('--branches=0', '--functions=0', '--statements=0');
  return new Promise((resolve) => {
    spawn(process.execPath, args, { cwd: projectRoot, stdio: 'inherit' }).on('close', (code) =>
      resolve(code ?? 1),
    );
  });
}

async function main(): Promise<void> {
  const options = parseArguments(process.argv.slice(2));
  let files = findFiles(testRoot);
  if (options.quick) files = files.filter((file) => !isSlow(file));
  if (options.words.length > 0) {
    files = files.filter((file) => options.words.some((word) => relative(testRoot, file).includes(word)));
  }
  if (!options.quick) installBinaries(files);
  const env: NodeJS.ProcessEnv = { ...process.env, FORCE_COLOR: '0' };
  if (options.full) env['KVORUM_FULL'] = '1';
  const coverageDirectory = join(projectRoot, 'coverage', 'raw');
  if (options.coverage) {
    rmSync(coverageDirectory, { recursive: true, force: true });
    mkdirSync(coverageDirectory, { recursive: true });
    env['NODE_V8_COVERAGE'] = coverageDirectory;
    // Commands that run without coverage use the bundled CLI, which starts faster.
    env['KVORUM_TEST_PACKED'] = '1';
  }
  const { results, retried } = await retryFailed(await runAll(files, options.jobs, env), env);
  let coverageCode = 0;
  if (options.coverage) coverageCode = await reportCoverage(coverageDirectory);
  const sum = (pick: (result: FileResult) => number): number =>
    results.reduce((total, r) => total + pick(r), 0);
  const failed = sum((r) => r.failed);
  const skipped = sum((r) => r.skipped);
  for (const result of results) if (result.failed > 0) console.log(`failed: ${result.file}`);
  if (results.length === 0) console.log('no test file matches');
  if (coverageCode !== 0) console.log(`failed: line coverage is below ${LINE_COVERAGE_PERCENT} %`);
  if (retried > 0) console.log(`retried: ${retried}`);
  console.log(`${sum((r) => r.passed)} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`);
  process.exitCode = failed > 0 || coverageCode !== 0 || results.length === 0 ? 1 : 0;
}

await main();
