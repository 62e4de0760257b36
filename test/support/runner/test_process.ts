/**
 * Runs test files in one child process (host.ts) and reads each file's result from its output. uvu has no
 * timeouts, so this module kills a process whose current file exceeds its time limit.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { resolve as resolvePath } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { stripVTControlCharacters } from 'node:util';
import { projectRoot, type TestFile } from './test_files.ts';

const HOST = fileURLToPath(new URL('./host.js', import.meta.url));
const FIXED_SEED = new URL('./fixed_seed.js', import.meta.url).href;
const NEXT_FILE_LINE = '=== next test file';

export interface FileResult {
  readonly file: TestFile;
  readonly passed: number;
  readonly failed: number;
  /** One line for each skip (skip.ts). */
  readonly skips: readonly string[];
  readonly seconds: number;
  readonly output: string;
}

export interface ProcessOptions {
  readonly env: NodeJS.ProcessEnv;
  limitMs(file: TestFile): number;
  onResult(result: FileResult): void;
}

/** Windows has no process groups. There, the children of a Node process end with it. */
const HAS_GROUPS = process.platform !== 'win32';
const running = new Set<ChildProcess>();

function killGroup(child: ChildProcess, signal: NodeJS.Signals = 'SIGKILL'): void {
  try {
    if (HAS_GROUPS) process.kill(-child.pid!, signal);
    else child.kill(signal);
  } catch (error) {
    // The group is gone. macOS answers EPERM while it holds only zombies.
    if (!['ESRCH', 'EPERM'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error;
  }
}

/** Asks the running tests to clean up and exit. A signal to the runner does not reach their groups. */
export function stopTestProcesses(): void {
  for (const child of running) killGroup(child, 'SIGTERM');
}

/**
 * Runs the files in order, until the process ends. Resolves to the files that did not start, which need a new
 * process.
 */
export function runInOneProcess(files: readonly TestFile[], options: ProcessOptions): Promise<TestFile[]> {
  // A young generation that starts large saves about a tenth of the processor time.
  const flags = ['--expose-gc', '--min-semi-space-size=32', '--max-semi-space-size=32'];
  if (files.some(({ source }) => source.includes("'fast-check'"))) flags.push('--import', FIXED_SEED);
  // Use a separate process group, so that killing a stuck test also kills its children.
  const child = spawn(
    process.execPath,
    [...flags, HOST, ...files.map(({ path }) => pathToFileURL(path).href)],
    {
      cwd: projectRoot,
      env: options.env,
      detached: HAS_GROUPS,
      stdio: ['ignore', 'pipe', 'pipe'],
    },
  );
  running.add(child);
  let index = 0;
  let output = '';
  let startedMs = performance.now();
  let timedOut = false;
  const startTimer = (): NodeJS.Timeout =>
    setTimeout(() => {
      timedOut = true;
      killGroup(child);
    }, options.limitMs(files[index]!));
  let timer = startTimer();
  const finishFile = (problem: string | undefined): void => {
    clearTimeout(timer);
    const result = resultOf(files[index]!, output, (performance.now() - startedMs) / 1000, problem);
    const earlier = files.slice(0, index).map(({ name }) => name);
    const note = result.failed > 0 && index > 0 ? `in one process after: ${earlier.join(' ')}\n` : '';
    options.onResult({ ...result, output: result.output + note });
    index++;
    output = '';
    startedMs = performance.now();
  };
  createInterface(child.stderr).on('line', (line) => (output += `${line}\n`));
  createInterface(child.stdout).on('line', (line) => {
    if (line !== NEXT_FILE_LINE || timedOut || index === files.length - 1) output += `${line}\n`;
    else {
      finishFile(undefined);
      timer = startTimer();
    }
  });
  return new Promise((resolve) => {
    child.on('close', (code, signal) => {
      killGroup(child);
      running.delete(child);
      if (timedOut) finishFile(`killed: took longer than ${options.limitMs(files[index]!) / 1000} s`);
      else finishFile(code === 0 ? undefined : `ended with ${signal ?? `exit code ${code}`}`);
      resolve(files.slice(index));
    });
  });
}

/** `problem` says how the process ended, unless it was with exit code 0. */
function resultOf(file: TestFile, printed: string, seconds: number, problem: string | undefined): FileResult {
  const output = stripVTControlCharacters(printed);
  const total = sumOf(output, 'Total');
  const completed = sumOf(output, 'Passed');
  const skips = output.match(/(?<=^[•✘ ]*skipped: ).*/gm) ?? [];
  // uvu counts a test that skipped itself as passed. The line of such a test starts with its quoted title.
  const passed = Math.max(0, completed - skips.filter((line) => line.startsWith('"')).length);
  // A file without tests must say why.
  const failure = problem ?? (total === 0 && skips.length === 0 ? 'ended' : undefined);
  const failed = Math.max(failure === undefined ? 0 : 1, total - completed);
  if (failed === 0) return { file, passed, failed, skips, seconds, output };
  const ending = failure === undefined ? '' : `${failure} after ${total} tests\n`;
  return { file, passed, failed, skips, seconds, output: withSourcePositions(output) + ending };
}

/** Sums uvu's summary lines such as `Total: 3`. */
function sumOf(output: string, name: string): number {
  let sum = 0;
  for (const match of output.matchAll(new RegExp(`^ *${name}: +(\\d+)`, 'gm'))) sum += Number(match[1]);
  return sum;
}

/**
 * Maps positions in compiled files to their sources. `--enable-source-maps` would cost every process half a
 * second, and only failures need it.
 */
function withSourcePositions(output: string): string {
  const position = /((?:file:\/\/(?:\/[A-Z]:)?)?\/[^\s():]+\.js):(\d+):(\d+)/g;
  return output.replace(position, (whole: string, place: string, line: string, column: string) => {
    const path = place.startsWith('file:') ? fileURLToPath(place) : place;
    if (!existsSync(`${path}.map`)) return whole;
    const map = new SourceMap(JSON.parse(readFileSync(`${path}.map`, 'utf8')));
    const entry = map.findEntry(Number(line) - 1, Number(column) - 1);
    if (!('originalSource' in entry)) return whole;
    return `${resolvePath(path, '..', entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  });
}
