/** Tests where the command lets Node keep its compiled code. */
import { chmodSync, chownSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { Command, killAll, temporaryDirectory } from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';

const UNSET = ['XDG_CACHE_HOME', 'NODE_COMPILE_CACHE', 'NODE_DISABLE_COMPILE_CACHE', 'NODE_V8_COVERAGE'];

/** Runs a command, which must succeed in silence, and returns what the home then holds. */
async function homeAfterCommand(home: string, more: NodeJS.ProcessEnv = {}): Promise<string[]> {
  const env = { ...Object.fromEntries(UNSET.map((name) => [name, undefined])), HOME: home, ...more };
  const { status, stderr } = await new Command(['get', '--help'], { env }).ended;
  assert.equal([status, stderr], [0, '']);
  return readdirSync(home, { recursive: true, encoding: 'utf8' }).sort();
}

test("keeps compiled code in a private folder of the user's cache", async () => {
  if (skipUnlessLinux('modes of folders')) return;
  for (const caches of ['.cache', 'xdg']) {
    const home = temporaryDirectory();
    const paths = await homeAfterCommand(home, caches === 'xdg' ? { XDG_CACHE_HOME: `${home}/xdg` } : {});
    assert.ok(
      paths.some((path) => path.startsWith(`${caches}/kvorum/`) && statSync(`${home}/${path}`).isFile()),
    );
    assert.is(statSync(`${home}/${caches}/kvorum`).mode & 0o777, 0o700);
  }
});

test('keeps none when other users can write to the folder or replace it', async () => {
  if (skipUnlessLinux('modes of folders')) return;
  for (const shared of ['.cache', '.cache/kvorum']) {
    const home = temporaryDirectory();
    mkdirSync(`${home}/.cache/kvorum`, { recursive: true, mode: 0o700 });
    chmodSync(`${home}/${shared}`, 0o777);
    assert.equal(await homeAfterCommand(home), ['.cache', '.cache/kvorum']);
  }
});

test("creates nothing when the home is read-only or another user's, or the cache is disabled", async () => {
  if (skipUnlessLinux('modes of folders')) return;
  const [foreign, blocked] = [temporaryDirectory(), temporaryDirectory()];
  // No mode stops root, and only root can give a folder away.
  if (process.getuid!() === 0) chownSync(foreign, 1234, -1);
  else chmodSync(foreign, 0o500);
  assert.equal(await homeAfterCommand(foreign), []);
  writeFileSync(`${blocked}/.cache`, '', { mode: 0o600 });
  assert.equal(await homeAfterCommand(blocked), ['.cache']);
  assert.equal(await homeAfterCommand(temporaryDirectory(), { NODE_DISABLE_COMPILE_CACHE: '1' }), []);
});

test.after(killAll);
test.run();
