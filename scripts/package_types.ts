/**
 * Builds build/types/: the declarations that the package's entry points reach. Those of zod are among them,
 * because zod is bundled and so is not installed.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { posix } from 'node:path';
import { ENTRIES } from './bundles.ts';
import { PRODUCT_FOLDERS, sourcesIn } from './modules.ts';
import { filesBelow, type Step } from './step.ts';

const FOLDER = 'build/types';
const PROJECT = 'scripts/tsconfig.declarations.json';
const ZOD = 'node_modules/zod/index.d.ts';
const COMMENT_OR_IMPORT = /\/\*[\s\S]*?\*\/|^\s*\/\/.*|(\bfrom |\bimport\()["']([\w@./-]+)["']/gm;

const copyOf = (file: string): string => file.replace(/^(build|node_modules)\//, `${FOLDER}/`);

/** Writes NAME.d.ts beside each module that the entry points import. */
export const declarations: Step = {
  name: 'declarations',
  activity: 'writing the type declarations',
  inputs: () => [
    'scripts/package_types.ts',
    PROJECT,
    'tsconfig.json',
    'package-lock.json',
    ...sourcesIn(PRODUCT_FOLDERS),
  ],
  outputs: () =>
    PRODUCT_FOLDERS.flatMap((folder) => filesBelow(`build/${folder}`)).filter((path) =>
      path.endsWith('.d.ts'),
    ),
  async run() {
    const args = ['node_modules/typescript/bin/tsc', '-p', PROJECT, '--singleThreaded'];
    const [code, signal] = await once(spawn(process.execPath, args, { stdio: 'inherit' }), 'close');
    if (code !== 0) throw new Error(`tsc failed: ${signal ?? `exit code ${code}`}`);
    return [];
  },
};

export const packageTypes: Step = {
  name: 'package_types',
  inputs: () => ['scripts/package_types.ts', 'scripts/bundles.ts'],
  outputs: () => filesBelow(FOLDER),
  async run() {
    rmSync(FOLDER, { recursive: true, force: true });
    const reached = new Set([...ENTRIES, 'sim'].map((entry) => `build/src/${entry}.d.ts`));
    for (const file of reached) {
      const folder = posix.dirname(copyOf(file));
      const follow = (match: string, keyword?: string, specifier?: string): string => {
        if (specifier?.startsWith('.'))
          reached.add(posix.join(posix.dirname(file), specifier.replace(/\.[jt]s$/, '.d.ts')));
        if (specifier !== 'zod') return match;
        reached.add(ZOD);
        return `${keyword}'${posix.relative(folder, copyOf(ZOD)).replace(/\.d\.ts$/, '.js')}'`;
      };
      mkdirSync(folder, { recursive: true });
      writeFileSync(copyOf(file), readFileSync(file, 'utf8').replace(COMMENT_OR_IMPORT, follow));
    }
    return [...reached];
  },
};
