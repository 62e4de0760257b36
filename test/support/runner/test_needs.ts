/** Finds out what tests need, from their sources and those of the helpers that they reach. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { projectRoot } from './test_files.ts';

/** The ways in which code reaches the bundles or the declarations. A false match costs only time. */
const NAMES_THE_PACKAGE = [
  /[/'](esm|commonjs)[/']|build\/types|\}\.d\.ts|THIRD_PARTY_NOTICES|\bPACKED_MAIN\b/,
  /(from |import\(|require\()'kvorum['/]|node_modules\W+kvorum|'pack'/,
];
/** Marks a helper that falls back to the modules when the package is not built. */
const HAS_FALLBACK = "process.env['KVORUM_TEST_PACKED']";
/** An import, or the path of a program that a test starts, unless it belongs to the product. */
const RELATIVE_MODULE = /'(?!(?:\.\.\/)+src\/)(\.[\w./-]+)\.[jt]s'/g;

function reaches(names: readonly string[], matches: (source: string) => boolean): boolean {
  const reached = new Set(names.map((name) => join(projectRoot, 'test', name.replace(/\.js$/, '.ts'))));
  for (const path of reached) {
    if (!existsSync(path)) continue;
    const source = readFileSync(path, 'utf8');
    if (matches(source)) return true;
    for (const [, name] of source.matchAll(RELATIVE_MODULE)) reached.add(join(dirname(path), `${name}.ts`));
  }
  return false;
}

/** Whether one of the named test files needs the package. Most need only the modules. */
export const usesPackage = (names: readonly string[]): boolean =>
  reaches(
    names,
    (source) => NAMES_THE_PACKAGE.some((one) => one.test(source)) && !source.includes(HAS_FALLBACK),
  );

/** Matches the users of budget.ts, but not that module, which many tests import only for their seed. */
const READS_BUDGET = /^import [^;]*\b(timeBudgetMs|scaledBudget)\b|KVORUM_FULL(?!.*BUDGET_DIVISOR)/m;

/** Whether the named test file does more under `--full`. */
export const hasBudget = (name: string): boolean => reaches([name], (source) => READS_BUDGET.test(source));
