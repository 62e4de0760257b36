/**
 * The runner preloads this module into fast-check tests, so that every run generates the same inputs.
 * KVORUM_SEED=N selects another seed.
 */
import { isMainThread } from 'node:worker_threads';
import { firstSeed } from '../budget.ts';

// Worker threads inherit the preload, and would start slower for loading fast-check.
if (isMainThread) {
  const fc = await import('fast-check');
  fc.configureGlobal({ ...fc.readConfigureGlobal(), seed: firstSeed() });
}
