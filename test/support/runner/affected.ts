/** Chooses the tests that an edit can affect, by the import graph. */
import { execFileSync } from 'node:child_process';
import { readSources, resolveImport, type SourceFile } from '../../system/rules/source_file.ts';
import { projectRoot, type TestFile } from './test_files.ts';

/** The sum of recorded durations. Two jobs need half of it, which leaves time for the build. */
const BUDGET_SECONDS = 60;
/** A path in a string, as of a script that a test starts or a page that it reads. */
const QUOTED_PATH = /'([\w./-]+\.[a-z]+)'/g;
/** Loads the compiled AssemblyScript. */
const WASM_LOADER = 'src/storage/wasm_module.ts';

/** Returns the paths of the files that a source needs at run time. Some may not exist. */
function dependenciesOf({ path, text, imports }: SourceFile): string[] {
  const imported = imports.filter(({ typeOnly }) => !typeOnly).map(({ specifier }) => specifier);
  const named = [...text.matchAll(QUOTED_PATH)]
    .map(([, name]) => name!)
    .filter((name) => !imports.some(({ specifier }) => specifier === name))
    .map((name) => name.replace(/^build\//, '').replace(/\.js$/, '.ts'));
  return [...imported, ...named].map((name) => resolveImport(path, name) ?? name);
}

/** Maps each affected path to the least number of imports between it and a changed file. */
export function distancesFrom(
  changed: readonly string[],
  sources: readonly SourceFile[],
): Map<string, number> {
  const users = new Map<string, string[]>();
  for (const source of sources) {
    for (const dependency of dependenciesOf(source))
      users.set(dependency, [...(users.get(dependency) ?? []), source.path]);
  }
  const distances = new Map(changed.map((path) => [path.startsWith('assembly/') ? WASM_LOADER : path, 0]));
  // A breadth-first search: the loop also visits the entries that it adds.
  for (const [path, distance] of distances)
    for (const user of users.get(path) ?? []) if (!distances.has(user)) distances.set(user, distance + 1);
  return distances;
}

/**
 * Returns the affected files, and those among them to run: every edited test, then the nearest and shortest
 * that fit the budget. Most tests import the whole server, so running all affected ones would take minutes.
 */
export function chooseAffected(
  files: readonly TestFile[],
  distances: ReadonlyMap<string, number>,
): { affected: TestFile[]; chosen: TestFile[] } {
  const distanceOf = ({ name }: TestFile): number =>
    distances.get(`test/${name.replace(/\.js$/, '.ts')}`) ?? Number.POSITIVE_INFINITY;
  const affected = files.filter((file) => Number.isFinite(distanceOf(file)));
  const chosen = new Set<TestFile>();
  let seconds = 0;
  for (const file of affected.toSorted((a, b) => distanceOf(a) - distanceOf(b) || a.seconds - b.seconds)) {
    const fits = file.seconds <= BUDGET_SECONDS / 2 && seconds + file.seconds <= BUDGET_SECONDS;
    if (!fits && distanceOf(file) > 0) continue;
    chosen.add(file);
    seconds += file.seconds;
  }
  return { affected, chosen: affected.filter((file) => chosen.has(file)) };
}

/** Chooses tests for the differences between the working tree and `revision`, and prints how many. */
export function testsOfChanges(files: readonly TestFile[], revision: string): TestFile[] {
  const git = (command: string, ...args: string[]): string[] =>
    execFileSync('git', [command, '-z', ...args], { cwd: projectRoot, encoding: 'utf8' }).split('\0');
  const changed = [
    ...git('diff', '--name-only', '--no-renames', '--end-of-options', revision),
    ...git('ls-files', '--others', '--exclude-standard'),
  ].filter((path) => path !== '');
  const sources = readSources(['src', 'transports', 'test', 'bench']);
  const { affected, chosen } = chooseAffected(files, distancesFrom(changed, sources));
  console.log(
    `${changed.length} files differ from ${revision}, and ${affected.length} test files depend on them`,
  );
  if (chosen.length < affected.length)
    console.log(`only the nearest ${chosen.length} fit in a minute: npm test -- --all runs the others`);
  return chosen;
}
