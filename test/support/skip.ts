/**
 * The one way to leave out a test that this machine cannot run. The runner counts each line that `skip`
 * prints as a skip, lists it above the totals, and fails on it under `--no-skips`.
 *
 * macOS has no /proc, no /dev/full, and only one loopback address. To run the quick tests on Linux with one
 * loopback address and as the user `nobody`, who needs access to the clone and `node`, run this as root:
 *
 *     install -d -o nobody build/mutants   # the only part of the clone that they write to
 *     unshare --net sh -c 'ip link set lo up && ip address del 127.0.0.1/8 dev lo &&
 *       ip address add 127.0.0.1/32 dev lo && HOME=/nonexistent setpriv --reuid nobody --regid nogroup \
 *       --clear-groups node build/test/support/runner/main.js --quick'
 */
import { once } from 'node:events';
import { createServer } from 'node:net';

/** The reasons that the running test has given. Undefined outside a test. */
let reasons: Set<string> | undefined;

/**
 * Reports what this machine lacks, and how to get it. Inside a test, the test counts as skipped unless it
 * fails; the caller returns, or goes on with the checks that are possible. Outside a test, it counts as one
 * skip for the tests that the caller does not define.
 */
export function skip(reason: string): void {
  const line = reason.replaceAll('\n', ' ');
  if (reasons === undefined) console.log(`skipped: ${line}`);
  else reasons.add(line);
}

/** Returns true, after a `skip`, on any system but Linux. `feature` names what the test needs of it. */
export function skipUnlessLinux(feature: string): boolean {
  if (process.platform !== 'linux') skip(`needs ${feature}: run it on Linux`);
  return process.platform !== 'linux';
}

/** Returns true, after a `skip`, on Windows. `feature` names what the test needs and Windows lacks. */
export function skipOnWindows(feature: string): boolean {
  if (process.platform === 'win32') skip(`needs ${feature}, which Windows lacks`);
  return process.platform === 'win32';
}

/** Returns true, after a `skip`, where 127.0.0.1 is the only loopback address, as on macOS. */
export async function skipUnlessLoopbackRange(): Promise<boolean> {
  const server = createServer().listen(0, '127.0.0.2');
  try {
    await once(server, 'listening');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EADDRNOTAVAIL') throw error;
    skip('needs loopback addresses other than 127.0.0.1: run it on Linux');
    return true;
  }
  await once(server.close(), 'close');
  return false;
}

/** Runs the body of a test, and prints one line for all its calls of `skip`. */
export async function reportingSkips(title: string, body: () => unknown): Promise<void> {
  const given = new Set<string>();
  reasons = given;
  try {
    await body();
  } finally {
    reasons = undefined;
  }
  if (given.size > 0) console.log(`\nskipped: ${JSON.stringify(title)}: ${[...given].join('; ')}`);
}
