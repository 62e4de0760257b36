/**
 * The test files: which exist, which run when, how long each takes, and which share a process.
 *
 * A comment at the start of a line changes how a file runs:
 * - `// alone: REASON` gives a quick file a process of its own.
 * - `// last: REASON` runs a file after all others have ended.
 * - `// waits: REASON` marks a slow file that is mostly idle, so that it runs beside others.
 * - `// needs: PROGRAM` names a program to install. Only a file that needs level-rocksdb can load it.
 *
 * The longest files start first, by the durations that `--record` saves in seconds.json, or else by an
 * estimate. A file that runs many `kvorum` commands calls `reuseCommandProcess()`, to load the program once.
 */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { declaredBinaries } from '../binaries.ts';

export const projectRoot = fileURLToPath(new URL('../../../..', import.meta.url));

/** The slow files that a plain `npm test` runs. Each starts three real nodes, and needs no other program. */
export const CLUSTER_FILES: readonly string[] = ['system/end_to_end/paused_leader.slow.test.js'];

/**
 * What guards the core, and so runs in a plain `.ci/run` after `npm test`. An entry is a file, or a folder
 * without its long files.
 */
export const CORE_FILES: readonly string[] = [
  // Crashes and damage.
  'system/end_to_end/',
  'storage/log/',
  'storage/trees/',
  'storage/tables/tree_crash.slow.test.js',
  'node/crash_points.slow.test.js',
  'node/install_crash.slow.test.js',
  'embedded/processes/faults.slow.test.js',
  'backup/archive_damage.slow.test.js',
  // Conformance.
  'raft/',
  'transports/',
  'storage/tables_tree.slow.test.js',
  'api/conformance/',
  'api/etcd/differential/',
  'system/rules/',
  // Old data, and the upgrade.
  'releases/opens.slow.test.js',
  'releases/back.slow.test.js',
  'releases/refusal.slow.test.js',
  'releases/rolling.slow.test.js',
  'storage/rocksdb/rocksdb_conversion.slow.test.js',
  // Installing.
  'system/package/install.slow.test.js',
];

/** The tests of the storage, Raft and the state machine guard the core, whichever run selects them. */
const CORE_FOLDERS: readonly string[] = ['storage/', 'raft/', 'kv/'];

/** Files that take long and seldom break. They run under `--full`, or when a word selects them. */
export const LONG_FILES: readonly string[] = [
  // Installations, walk-throughs of the manual, other runtimes and other people's systems.
  'api/etcd/etcdctl_members.slow.test.js',
  'api/etcd/etcdctl_users.slow.test.js',
  'console/panels_at_scale.slow.test.js',
  'system/deploy/pods.slow.test.js',
  'system/deploy/upgrades.slow.test.js',
  'transfer/other_tools.slow.test.js',
  'releases/examples.slow.test.js',
  'system/docs/commands.slow.test.js',
  'system/docs/disasters.slow.test.js',
  'system/docs/readme.slow.test.js',
  'system/docs/security.slow.test.js',
  'system/drill/drill.slow.test.js',
  'api/etcd/other_clients/together.slow.test.js',
  'system/bad_input/loads/limits.slow.test.js',
  'system/monitoring/real_metrics.slow.test.js',
  'transfer/etcd/kubernetes.slow.test.js',
  'system/package/next.slow.test.js',
  'system/package/projects.slow.test.js',
  'system/package/runtimes.slow.test.js',
  'system/platforms/arm.slow.test.js',
  'system/platforms/moving.slow.test.js',
  'system/platforms/windows.slow.test.js',
  // Long random runs.
  'system/chaos/chaos.slow.test.js',
  'system/operator/operator.slow.test.js',
  'system/months/full.slow.test.js',
  'raft/schedules.slow.test.js',
  'sim/check/speed.slow.test.js',
  'sim/member_replacement.slow.test.js',
  'storage/trees/byte_flip.slow.test.js',
  'storage/trees/crash_every_operation.slow.test.js',
  'storage/trees/metamorphic.slow.test.js',
  'embedded/threads/readers_stress.slow.test.js',
  // A minute of load, or hundreds of megabytes.
  'console/million.slow.test.js',
  'api/etcd/etcdctl_leader_death.slow.test.js',
  'api/etcd/long_ranges.slow.test.js',
  'node/slow_disk.slow.test.js',
  'releases/rolling_tokens.slow.test.js',
  'server/memory_limit.slow.test.js',
];

/** The few quick files that take longer would double the time of a plain `npm test`. */
const DEFAULT_RUN_SECONDS = 3;
const FILES_PER_PROCESS = 30;
/** Estimates for files that have no recorded duration. */
const NEW_QUICK_SECONDS = 1;
const NEW_SLOW_SECONDS = 30;

/** An alternative folder of compiled tests, which are their own sources. The runner's own test sets it. */
const rootOverride = process.env['KVORUM_TEST_ROOT'];
const builtRoot = rootOverride ?? join(projectRoot, 'build', 'test');
const RECORD = join(rootOverride ?? join(projectRoot, 'test', 'support', 'runner'), 'seconds.json');

export interface TestFile {
  /** The compiled file's path below build/test/. */
  readonly name: string;
  readonly path: string;
  readonly sourcePath: string;
  readonly source: string;
  readonly slow: boolean;
  /** The recorded duration, or an estimate. */
  readonly seconds: number;
}

function readRecord(): Record<string, number> {
  return existsSync(RECORD) ? JSON.parse(readFileSync(RECORD, 'utf8')) : {};
}

/** Lists the compiled tests by name. Omits those whose source is gone, as after a rename. */
export function findTestFiles(): TestFile[] {
  const record = readRecord();
  return readdirSync(builtRoot, { withFileTypes: true, recursive: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith('.test.js'))
    .map((entry) => join(entry.parentPath, entry.name))
    .sort()
    .flatMap((path) => {
      const name = relative(builtRoot, path).replaceAll(sep, '/');
      const sourcePath = rootOverride ? path : join(projectRoot, 'test', name.replace(/\.js$/, '.ts'));
      if (!existsSync(sourcePath)) return [];
      const slow = name.endsWith('.slow.test.js');
      const seconds = record[name] ?? (slow ? NEW_SLOW_SECONDS : NEW_QUICK_SECONDS);
      return { name, path, sourcePath, source: readFileSync(sourcePath, 'utf8'), slow, seconds };
    });
}

export function isInDefaultRun({ name, slow, source, seconds }: TestFile): boolean {
  if (slow) return CLUSTER_FILES.includes(name);
  return seconds < DEFAULT_RUN_SECONDS && declaredBinaries(source).length === 0;
}

export const isInCoreRun = (file: TestFile): boolean =>
  CORE_FILES.some((entry) => file.name.startsWith(entry)) &&
  !LONG_FILES.includes(file.name) &&
  !isInDefaultRun(file);

/** A file that guards the core is never retried, because a race in a store looks just like flakiness. */
export const mayRetry = ({ name, slow }: TestFile): boolean =>
  slow && ![...CORE_FILES, ...CORE_FOLDERS].some((entry) => name.startsWith(entry));

export const needsRocksDb = ({ source }: TestFile): boolean =>
  declaredBinaries(source).includes('level-rocksdb');

/** Stores the measured durations. Keeps those of other files, as long as the files exist. */
export function recordSeconds(measured: ReadonlyMap<string, number>): void {
  const before = readRecord();
  const entries = findTestFiles().flatMap(({ name }) => {
    const seconds = measured.get(name) ?? before[name];
    return seconds === undefined ? [] : [[name, Math.ceil(seconds * 10) / 10]];
  });
  writeFileSync(RECORD, `${JSON.stringify(Object.fromEntries(entries), undefined, 2)}\n`);
}

export function totalSeconds(files: readonly TestFile[]): number {
  return files.reduce((total, { seconds }) => total + seconds, 0);
}

/**
 * Groups files into processes, longest first, so that no long one delays the end of the run. A slow file, or
 * one with an `// alone: why` comment, gets its own process. The others share one with their neighbours by
 * name, so the groups are the same on every machine.
 */
export function groupIntoProcesses(files: readonly TestFile[], jobs: number): TestFile[][] {
  const isAlone = (file: TestFile): boolean =>
    file.slow || needsRocksDb(file) || /^\/\/ alone: /m.test(file.source);
  const groups = files.filter(isAlone).map((file) => [file]);
  const sharing = files.filter((file) => !isAlone(file));
  // A small selection is still spread over the jobs.
  const size = Math.min(FILES_PER_PROCESS, Math.ceil(sharing.length / jobs));
  while (sharing.length > 0) groups.push(sharing.splice(0, size));
  return groups.sort((a, b) => totalSeconds(b) - totalSeconds(a));
}
