/**
 * Tests that the directory lock is exclusive across real processes. Some run in their own network and pid
 * namespaces, like containers. Covers both file locks and the socket fallback for systems without the `flock`
 * command.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { lockDirectory } from '../../../src/storage/disk/directory_lock.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import { skip } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';

const SCRIPT = fileURLToPath(new URL('./lock_process.js', import.meta.url));
const UNSHARE_COMMAND = ['unshare', '--net', '--pid', '--fork', '--kill-child=SIGKILL', '--mount-proc'];
const NO_FLOCK = { ...process.env, PATH: '/nonexistent' };
const canUnshare = spawnSync(UNSHARE_COMMAND[0]!, [...UNSHARE_COMMAND.slice(1), 'true']).status === 0;
const hasFlock = spawnSync('flock', ['--version']).error === undefined;

const roots: string[] = [];
const processes = new Set<ChildProcess>();
test.after(() => {
  for (const child of processes) child.kill('SIGKILL');
  for (const root of roots) fs.rmSync(root, { recursive: true, force: true });
});
function newRoot(name = ''): string {
  const root = fs.mkdtempSync(join(tmpdir(), `kvorum-lock-${name}`));
  roots.push(root);
  return root;
}

interface LockProcessOptions {
  readonly container?: boolean;
  readonly flock?: boolean;
  readonly platform?: NodeJS.Platform;
}

class LockProcess {
  readonly child: ChildProcess;
  readonly #lines: AsyncIterator<string>;

  private constructor(root: string, { container, flock, platform }: LockProcessOptions) {
    const command = [process.execPath, SCRIPT, root, ...(platform === undefined ? [] : [platform])];
    // Override PATH through `env`, so that `unshare` is still found on this test's PATH.
    const env = flock === false ? [`PATH=${NO_FLOCK.PATH}`] : [];
    const words = [...(container === true ? UNSHARE_COMMAND : []), 'env', ...env, ...command];
    this.child = spawn(words[0]!, words.slice(1), { stdio: ['pipe', 'pipe', 'inherit'] });
    processes.add(this.child);
    this.#lines = createInterface({ input: this.child.stdout! })[Symbol.asyncIterator]();
  }

  static async start(root: string, options: LockProcessOptions = {}): Promise<LockProcess> {
    const opener = new LockProcess(root, options);
    assert.is(await opener.#readLine(), 'ready');
    return opener;
  }

  async #readLine(): Promise<string> {
    const { value } = await this.#lines.next();
    return String(value);
  }

  send(word: 'lock' | 'release'): Promise<string> {
    this.child.stdin!.write(`${word}\n`);
    return this.#readLine();
  }

  async kill(): Promise<void> {
    this.child.kill('SIGKILL');
    await once(this.child, 'close');
    processes.delete(this.child);
  }
}

async function lockError(root: string): Promise<string> {
  try {
    await (await lockDirectory(root, `${root}/LOCK`)).release();
  } catch (error) {
    if (error instanceof DiskError && error.code === 'LOCKED') return error.message;
    throw error;
  }
  return 'not refused';
}

const LOCK_MECHANISMS = [
  { way: 'a locked file', flock: true },
  { way: 'a socket', flock: false },
];

for (const { way, flock } of LOCK_MECHANISMS) {
  test(`lets only one of two containers lock a shared data directory (using ${way})`, async () => {
    if (!canUnshare) return skip('needs namespaces: run it as root on Linux');
    if (flock && !hasFlock) return skip('needs flock: install util-linux');
    const root = newRoot();
    const [one, other] = await Promise.all(
      [1, 2].map(() => LockProcess.start(root, { container: true, flock })),
    );
    assert.is(await one!.send('lock'), 'locked');
    assert.match(await other!.send('lock'), /^LOCKED .* is in use by process 1\b/);
    assert.is(await one!.send('release'), 'released');
    assert.equal(fs.readdirSync(root), []);
    assert.is(await other!.send('lock'), 'locked');
    // The volume outlives a container that is killed.
    await other!.kill();
    assert.is(await one!.send('lock'), 'locked');
    await one!.kill();
    await (await lockDirectory(root, `${root}/LOCK`)).release();
    assert.equal(fs.readdirSync(root), []);
  });

  test(`gives a stale LOCK file to exactly one of several racing processes (using ${way})`, async () => {
    const root = newRoot();
    // Disable abstract sockets, as on macOS, so that only the mechanism under test picks the winner.
    const options = { flock, platform: 'darwin' as const };
    const openers = await Promise.all([1, 2, 3].map(() => LockProcess.start(root, options)));
    for (let round = 0; round < 15; round++) {
      fs.writeFileSync(`${root}/LOCK`, '{"pid":999999,"startTime":"5","bootId":"old"}\n');
      fs.mkdirSync(`${root}/LOCK.socket`, { recursive: true });
      fs.writeFileSync(`${root}/LOCK.socket/0123456789ab`, '');
      const answers = await Promise.all(openers.map((opener) => opener.send('lock')));
      const winners = openers.filter((_, index) => answers[index] === 'locked');
      assert.is(winners.length, 1, answers.join('\n'));
      assert.is(await winners[0]!.send('release'), 'released');
      assert.equal(fs.readdirSync(root), []);
    }
  });

  test(`keeps the data directory locked while its owner process is paused (using ${way})`, async () => {
    const root = newRoot();
    const [holder, other] = await Promise.all(
      [1, 2].map(() => LockProcess.start(root, { flock, platform: 'darwin' })),
    );
    assert.is(await holder!.send('lock'), 'locked');
    holder!.child.kill('SIGSTOP');
    assert.match(await other!.send('lock'), /^LOCKED/);
    await holder!.kill();
    assert.is(await other!.send('lock'), 'locked');
  });
}

test('keeps a second container out of the data directory when the LOCK file was removed', async () => {
  if (!canUnshare || !hasFlock) return skip('needs namespaces and flock: run it as root on Linux');
  const root = newRoot();
  const [one, other] = await Promise.all([1, 2].map(() => LockProcess.start(root, { container: true })));
  assert.is(await one!.send('lock'), 'locked');
  fs.rmSync(`${root}/LOCK`);
  assert.match(await other!.send('lock'), /^LOCKED/);
  assert.equal(fs.readdirSync(root), []);
});

test('excludes a second process when one locks the directory by flock and the other by socket', async () => {
  if (!canUnshare || !hasFlock) return skip('needs namespaces and flock: run it as root on Linux');
  const root = newRoot();
  const [able, unable] = await Promise.all(
    [true, false].map((flock) => LockProcess.start(root, { container: true, flock })),
  );
  assert.is(await unable!.send('lock'), 'locked');
  assert.match(await able!.send('lock'), /^LOCKED/);
  assert.is(await unable!.send('release'), 'released');
  assert.is(await able!.send('lock'), 'locked');
  assert.match(await unable!.send('lock'), /^LOCKED/);
});

test('refuses a directory that neither a file lock nor a socket can lock', async () => {
  if (process.platform !== 'linux') return skip('only Linux needs the flock command');
  const root = newRoot();
  fs.writeFileSync(`${root}/LOCK.socket`, 'in the way of the socket');
  const opener = await LockProcess.start(root, { flock: false });
  assert.match(await opener.send('lock'), /^IO .*cannot lock .*install the flock command/);
});

test('locks a data directory whose path exceeds the Unix socket path limit', async () => {
  for (const platform of ['linux', 'darwin'] as const) {
    const root = newRoot('x'.repeat(120));
    const openers = await Promise.all([1, 2].map(() => LockProcess.start(root, { flock: false, platform })));
    assert.is(await openers[0]!.send('lock'), 'locked');
    assert.match(await openers[1]!.send('lock'), /^LOCKED/);
    assert.is(await openers[0]!.send('release'), 'released');
    assert.equal(fs.readdirSync(root), []);
  }
});

test('takes over a LOCK file after a power loss even when its pid belongs to a live process', async () => {
  const root = newRoot();
  const stranger = spawn('sleep', ['1000']);
  processes.add(stranger);
  const opener = await LockProcess.start(root, { platform: 'darwin' });
  for (const pid of [999_999, stranger.pid, opener.child.pid]) {
    fs.writeFileSync(`${root}/LOCK`, `${JSON.stringify({ pid, startTime: '', bootId: '', lock: 'file' })}\n`);
    assert.is(await opener.send('lock'), 'locked');
    assert.is(await opener.send('release'), 'released');
  }
});

test('removes the files left by processes that were killed while locking the directory', async () => {
  const root = newRoot();
  const id = '0f8fad5b-d9cb-469f-a165-70867728950e';
  for (const name of [`LOCK.4711.${id}`, `LOCK.stale.${id}`]) fs.writeFileSync(`${root}/${name}`, '');
  fs.mkdirSync(`${root}/LOCK.0123456789ab`);
  const held = await lockDirectory(root, `${root}/LOCK`);
  assert.equal(fs.readdirSync(root), ['LOCK']);
  assert.match(await lockError(root), `process ${process.pid} (this one)`);
  await held.release();
  assert.equal(fs.readdirSync(root), []);
});

test("leaves the new owner's LOCK file alone when the old owner's directory was moved", async () => {
  const root = newRoot();
  const moved = `${root}-moved`;
  roots.push(moved);
  const first = await lockDirectory(root, `${root}/LOCK`);
  fs.renameSync(root, moved);
  fs.mkdirSync(root);
  const second = await lockDirectory(root, `${root}/LOCK`);
  await first.release();
  assert.ok(fs.existsSync(`${root}/LOCK`));
  await second.release();
  await (await lockDirectory(moved, `${moved}/LOCK`)).release();
});

test('locks a directory when the process runs under flock of that directory', () => {
  if (!hasFlock || process.platform !== 'linux')
    return skip('needs flock and /proc: run it on Linux with util-linux');
  const root = newRoot();
  const outputOf = (...command: string[]): string[] =>
    spawnSync('flock', [...command, process.execPath, SCRIPT, root], {
      input: 'lock\nlock\n',
      encoding: 'utf8',
    })
      .stdout.split('\n')
      .map((line) => line.split(' ')[0]!);
  assert.equal(outputOf(root), ['ready', 'locked', 'LOCKED', '']);
  // Without the descriptor, the lock is another process's.
  assert.equal(outputOf('--close', root), ['ready', 'LOCKED', 'LOCKED', '']);
});

test.run();
