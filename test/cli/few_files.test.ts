/** Tests the command under a limit on open files that is too low to load it. */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';

test('starts, or names the limit on open files as the reason why it cannot', () => {
  if (skipUnlessLinux('ulimit')) return;
  const main = fileURLToPath(new URL('../../esm/cli/main.js', import.meta.url));
  const args = ['-c', 'ulimit -n 40; exec "$0" "$@"', process.execPath, main, 'serve', '--help'];
  // The process would have no descriptor left for its coverage file, and would print that too.
  const env = { ...process.env, NODE_V8_COVERAGE: '' };
  const { status, stderr } = spawnSync('sh', args, { encoding: 'utf8', env });
  // Newer versions of Node.js open one module at a time.
  if (status === 0) return assert.is(stderr, '');
  assert.equal([status, /^kvorum: the limit on open files is too low .*\n$/.test(stderr)], [1, true], stderr);
});

test.run();
