/**
 * The runner preloads this module into fast-check tests, so that every run generates the same inputs.
 * KVORUM_SEED=N selects another seed.
 */
import * as fc from 'fast-check';
import { firstSeed } from '../budget.ts';

fc.configureGlobal({ ...fc.readConfigureGlobal(), seed: firstSeed() });
