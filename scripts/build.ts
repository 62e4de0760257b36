/**
 * `npm run build [TARGET...]`: runs the steps whose files have changed. It checks no types: `npm run types`
 * does. All paths in scripts/ are relative to the project's root.
 */
import { withBuildLock } from './build_lock.ts';
import { bcryptThread, command, entryPoints, storageThreads } from './bundles.ts';
import { consoleAssets } from './console.ts';
import { PRODUCT_FOLDERS, removeStaleOutputs, sourceFolders, stripTypes } from './modules.ts';
import { notices } from './notices.ts';
import { declarations, packageTypes } from './package_types.ts';
import { announce } from './progress.ts';
import { runIfChanged, type Step } from './step.ts';
import { debugWasm, wasm } from './wasm.ts';

interface Target {
  readonly folders: readonly string[];
  /** Each stage reads the outputs of the stages before it. The steps of a stage run in parallel. */
  readonly stages: readonly (readonly Step[])[];
}

const TARGETS = new Map<string, Target>([
  // What users install.
  [
    'package',
    {
      folders: PRODUCT_FOLDERS,
      stages: [
        [declarations, wasm, consoleAssets, bcryptThread],
        [storageThreads, packageTypes],
        [entryPoints, command],
        [notices],
      ],
    },
  ],
  // Every source as a module of its own, which is all that most tests need.
  ['modules', { folders: sourceFolders(), stages: [[wasm, consoleAssets, bcryptThread], [debugWasm]] }],
]);

async function buildTarget(name: string): Promise<void> {
  const target = TARGETS.get(name);
  if (target === undefined)
    throw new Error(
      `unknown build target ${JSON.stringify(name)}, allowed: ${[...TARGETS.keys()].join(', ')}`,
    );
  await stripTypes(target.folders);
  for (const steps of target.stages) {
    const results = await Promise.allSettled(steps.map((step) => runIfChanged(step, announce)));
    const failures = results.filter((result) => result.status === 'rejected');
    if (failures.length > 0) throw new Error(failures.map(({ reason }) => String(reason)).join('\n'));
  }
}

async function buildAll(): Promise<void> {
  removeStaleOutputs();
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : TARGETS.keys())
    await buildTarget(name);
}

try {
  await withBuildLock(buildAll, announce);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exit(1);
}
