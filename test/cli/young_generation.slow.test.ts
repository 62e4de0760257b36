/** Tests that `kvorum serve` bounds its young generation by replacing its process, and when it does not. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { semiSpaceFlag } from '../../src/cli/young_generation.ts';
import { killAll, killOnExit, MAIN, temporaryDirectory } from '../support/processes.ts';
import { skip } from '../support/skip.ts';
import { test } from '../support/suite.ts';

test.after(killAll);

/** Starts a node from a shell, and returns the flags of its Node.js. */
async function flagsOf(nodeOptions: string, more = '', runner = ''): Promise<string[]> {
  const serve = `serve --data "$2" --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 --etcd-listen none ${more}`;
  const child = spawn(
    'bash',
    ['-c', `exec ${runner} "$0" "$1" ${serve}`, process.execPath, MAIN, temporaryDirectory()],
    {
      env: { ...process.env, NODE_OPTIONS: nodeOptions, NODE_V8_COVERAGE: undefined },
      stdio: ['ignore', 'pipe', 'pipe'],
    },
  );
  killOnExit(child.pid!);
  let errors = '';
  child.stderr.on('data', (text) => (errors += text));
  const [line] = await Promise.race([once(child.stdout, 'data'), once(child, 'close').then(() => [errors])]);
  assert.is(JSON.parse(String(line)).pid, child.pid);
  const words = readFileSync(`/proc/${child.pid}/cmdline`, 'utf8').split('\0');
  child.kill();
  assert.equal(await once(child, 'close'), [0, null]);
  assert.not.match(errors, 'ExperimentalWarning');
  return words.slice(1, words.indexOf(MAIN));
}

test('gives each half of the young generation 1 MiB for 256 MiB of memory, and at most 8', () => {
  const sizes = [100, 512, 65_536].map((mib) => semiSpaceFlag(mib * 2 ** 20).split('=')[1]);
  assert.equal(sizes, ['1', '2', '8']);
});

test('keeps its process ID, an own size, and a configuration from a pipe', async () => {
  if (process.platform !== 'linux') return skip('it reads /proc');
  assert.match((await flagsOf('')).join(), /^--max-semi-space-size=\d$/);
  assert.equal(await flagsOf('--max-semi-space-size=32'), []);
  assert.equal(await flagsOf('', `--config <(echo '{}')`), []);
});

test('keeps a lock that it has inherited, on its directory or on another file', async () => {
  if (process.platform !== 'linux') return skip('it reads /proc');
  for (const path of ['"$2"', `${temporaryDirectory()}/other`])
    assert.equal(await flagsOf('', '', `flock --no-fork ${path}`), []);
});

test.run();
