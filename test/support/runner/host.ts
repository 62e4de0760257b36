/**
 * Runs test files one after the other in this process, so that they load the product only once.
 *
 *     node host.js FILE...
 *
 * Invariants:
 * - A file starts only when its predecessor has passed and the event loop is empty, that is, when a process
 *   of its own would have exited. A failure, a hang or an open handle therefore stops at the file that caused
 *   it.
 * - Each file starts with the original environment variables. A helper with other state resets it at
 *   `beforeExit`.
 * - The line `=== next test file` separates the outputs of two files.
 */
const files = process.argv.splice(2);
const environment = { ...process.env };

function start(file: string): void {
  process.exitCode = undefined;
  // A file that fails to load ends the process as an unhandled rejection.
  void import(file);
}

process.on('beforeExit', () => {
  // uvu sets the exit code after the last test.
  const next = process.exitCode === 0 ? files.shift() : undefined;
  if (next === undefined) return;
  for (const name of Object.keys(process.env)) if (!(name in environment)) delete process.env[name];
  Object.assign(process.env, environment);
  // uvu keeps the suites that it has run, and would run them again.
  Object.assign(globalThis, { UVU_QUEUE: [[null]] });
  console.log('\n=== next test file');
  // The immediate revives the event loop. An import alone may settle without it.
  setImmediate(start, next);
});

start(files.shift()!);
