/** Measures line coverage of the TypeScript sources in src/ and transports/, with V8's counters and c8. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { Profiler } from 'node:inspector';
import { join, relative } from 'node:path';
import { pathToFileURL } from 'node:url';
import { projectRoot, type TestFile } from './test_files.ts';

export const LINE_COVERAGE_PERCENT = 95;
const FOLDERS = ['build/src', 'build/transports'];
const RAW_DIRECTORY = join(projectRoot, 'coverage', 'raw');
/** c8 holds one file in memory at a time. */
const MODULES_PER_FILE = 2_000;
/**
 * Slow tests that run without coverage. They exercise code that other tests cover, and measuring would make
 * them 50% slower.
 */
const NO_COVERAGE: readonly RegExp[] = [
  // Other people's programs and suites, the manual and the package.
  /^(releases|console|system\/(docs|package|drill|deploy|examples))\//,
  /^(api\/etcd\/(differential|other_clients)\/|security\/all_features\.)/,
  /^layers\/adapters\/.*_suite\./,
  /^api\/etcd\/(etcdctl|clients_of_cluster|real_node)\./,
  // Random runs, crashes and load.
  /^(raft|kv|embedded\/threads|storage\/trees|sim\/check)\//,
  /^system\/(chaos|operator|months|end_to_end|bad_input\/(fuzz|largest))\//,
  /^embedded\/(processes\/faults|replica\/processes)\./,
  /^(api\/large_responses|transfer\/round_trip)\./,
  /^node\/.*(crash|repair|disk|room|space|account|small_store|large_)/,
  /^storage\/(log|tables)\/.*_crash\./,
];

export function clearCoverage(): void {
  rmSync(RAW_DIRECTORY, { recursive: true, force: true });
  mkdirSync(RAW_DIRECTORY, { recursive: true });
}

/** Returns the environment variables of a test process in a run with coverage. */
export function coverageVariables({ name, slow }: TestFile): NodeJS.ProcessEnv {
  const isMeasured = !slow || !NO_COVERAGE.some((pattern) => pattern.test(name));
  return { NODE_V8_COVERAGE: isMeasured ? RAW_DIRECTORY : undefined };
}

/** Returns the counters that a process wrote, or none if it was killed while it wrote them. */
function readCounters(path: string): Profiler.ScriptCoverage[] {
  const bytes = readFileSync(path);
  // Two thirds of the file are copies of the source maps, which c8 also finds beside the compiled files.
  const end = bytes.indexOf(',"source-map-cache":');
  try {
    return JSON.parse(end < 0 ? bytes.toString() : `${bytes.toString('utf8', 0, end)}}`).result;
  } catch (error) {
    if (error instanceof SyntaxError) return [];
    throw error;
  }
}

/**
 * Replaces the raw files by a few that hold each distinct coverage of a module once. Most processes cover
 * most modules in the same way, and c8 would merge every copy.
 */
function dropDuplicates(): void {
  const prefixes = FOLDERS.map((folder) => `${pathToFileURL(join(projectRoot, folder)).href}/`);
  const distinct = new Set<string>();
  for (const name of readdirSync(RAW_DIRECTORY)) {
    for (const { url, functions } of readCounters(join(RAW_DIRECTORY, name))) {
      if (!prefixes.some((prefix) => url.startsWith(prefix))) continue;
      for (const { ranges } of functions) for (const range of ranges) range.count = Math.min(range.count, 1);
      distinct.add(JSON.stringify({ scriptId: '0', url, functions }));
    }
  }
  clearCoverage();
  const modules = [...distinct];
  for (let at = 0; at < modules.length; at += MODULES_PER_FILE) {
    const some = modules.slice(at, at + MODULES_PER_FILE);
    writeFileSync(join(RAW_DIRECTORY, `distinct-${at}.json`), `{"result":[${some.join(',')}]}`);
  }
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

/** Prints the coverage and returns whether it suffices. Files that no test loaded count as uncovered. */
export function reportCoverage(): boolean {
  dropDuplicates();
  const args = [join(projectRoot, 'node_modules/c8/bin/c8.js'), 'report', '--temp-directory', RAW_DIRECTORY];
  args.push('--reporter=text', '--reporter=text-summary', '--merge-async', '--all');
  for (const folder of FOLDERS) args.push(`--include=${folder}/**/*.js`);
  for (const file of FOLDERS.flatMap(filesWithoutCode)) args.push(`--exclude=${file}`);
  args.push('--check-coverage', `--lines=${LINE_COVERAGE_PERCENT}`);
  args.push('--branches=0', '--functions=0', '--statements=0');
  return spawnSync(process.execPath, args, { cwd: projectRoot, stdio: 'inherit' }).status === 0;
}
