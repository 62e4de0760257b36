/** Finds out whether tests start the package, and builds it for them. Most tests need only the modules. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { projectRoot, type TestFile } from './test_files.ts';

/** The ways in which code reaches the bundles or the declarations. A false match costs only time. */
const NAMES_THE_PACKAGE =
  /[/'](esm|commonjs)[/']|(from |import\(|require\()'kvorum['/]|node_modules\W+kvorum|'pack'|\bPACKED_MAIN\b|\}\.d\.ts|build\/types/;
/** Marks a module that falls back to the modules when the package is not built. */
const HAS_FALLBACK = "process.env['KVORUM_TEST_PACKED']";
/** An import, or the path of a program that a test starts. The product itself never names the package. */
const RELATIVE_MODULE = /'(?!(?:\.\.\/)+src\/)(\.[\w./-]+)\.[jt]s'/g;

export function usesPackage(files: readonly Pick<TestFile, 'name'>[]): boolean {
  const reached = new Set(files.map(({ name }) => join(projectRoot, 'test', name.replace(/\.js$/, '.ts'))));
  for (const path of reached) {
    if (!existsSync(path)) continue;
    const text = readFileSync(path, 'utf8');
    if (NAMES_THE_PACKAGE.test(text) && !text.includes(HAS_FALLBACK)) return true;
    for (const [, name] of text.matchAll(RELATIVE_MODULE)) reached.add(join(dirname(path), `${name}.ts`));
  }
  return false;
}

/** Returns whether the build succeeded. */
export function buildPackage(): boolean {
  const args = [join(projectRoot, 'scripts', 'bootstrap.mjs'), 'package'];
  return spawnSync(process.execPath, args, { stdio: 'inherit' }).status === 0;
}
