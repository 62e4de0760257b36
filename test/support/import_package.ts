/** Loads the package in a child process, which must not get the signal handlers of processes.ts. */

/** Prefers the bundle, whose start costs half as much, unless it may be stale or coverage is measured. */
export function importPackage(): Promise<typeof import('../../src/index.ts')> {
  const isPacked = process.env['KVORUM_TEST_PACKED'] === '1' && !process.env['NODE_V8_COVERAGE'];
  return import(new URL(isPacked ? '../../esm/index.js' : '../../src/index.js', import.meta.url).href);
}
