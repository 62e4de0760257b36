/**
 * Chooses between the product's modules and its bundles, whose start costs half as much. Importing this file
 * has no side effects, so child processes use it too.
 */
import { fileURLToPath } from 'node:url';

/** The runner sets this when the bundles are up to date. */
const IS_PACKED = process.env['KVORUM_TEST_PACKED'] === '1';
const IS_MEASURED = Boolean(process.env['NODE_V8_COVERAGE']);
const INDEX = new URL('../../src/index.js', import.meta.url).href;

/** The unbundled CLI entry point. */
export const MAIN = fileURLToPath(new URL('../../src/cli/main.js', import.meta.url));
/** The bundled CLI as shipped in the package. */
export const PACKED_MAIN = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));
/** The entry point for commands that are excluded from coverage. */
export const UNMEASURED_MAIN = IS_PACKED ? PACKED_MAIN : MAIN;
/** The entry point for commands that count whenever coverage is measured. */
export const MEASURABLE_MAIN = IS_MEASURED ? MAIN : UNMEASURED_MAIN;
/** The URL of the package's entry point, for programs that are excluded from coverage. */
export const UNMEASURED_INDEX = IS_PACKED ? new URL('../../esm/index.js', import.meta.url).href : INDEX;

/** Imports the package in a child process that counts whenever coverage is measured. */
export function importPackage(): Promise<typeof import('../../src/index.ts')> {
  return import(IS_MEASURED ? INDEX : UNMEASURED_INDEX);
}
