/** Tests an embedded store under a debugger, and in a folder that lacks sockets and syncs. */
import { spawnSync } from 'node:child_process';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { open, stringCodec } from '../../src/index.ts';
import { kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const ODD_FOLDER = `--import=${new URL('./odd_folder.js', import.meta.url)}`;
const newPath = (): string => `${temporaryDirectory()}/data`;

for (const shared of [false, true])
  test(`completes a put when a breakpoint outlasts its timeout, shared: ${shared}`, async () => {
    const config = { node: { requestTimeoutMs: 1_000 } };
    await using store = await open({ path: newPath(), shared, config, codec: stringCodec });
    // The thread stops before the write is proposed, and while it is synced.
    for (const turns of [0, 1, 2]) {
      const written = store.put('a', `${turns}`);
      for (let turn = 0; turn < turns; turn++) await nextTurn();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_200);
      await written;
      assert.is(await store.get('a'), `${turns}`);
    }
  });

function program(path: string, code: string, env = {}) {
  const source = `import { open, stringCodec } from '${new URL('../../src/index.js', import.meta.url)}';
    const openShared = () => open({ path: ${JSON.stringify(path)}, shared: true, codec: stringCodec });
    const store = await openShared();
    ${code}`;
  const options = { encoding: 'utf8', env: { ...process.env, ...env } } as const;
  return spawnSync(process.execPath, [ODD_FOLDER, '--input-type=module', '-e', source], options);
}

if (process.platform !== 'win32') {
  test('warns once and goes on when a folder holds no socket and cannot be synced', async () => {
    const path = newPath();
    const first = program(
      path,
      `await store.put('a', '1');
      await openShared().catch((error) => console.log(error.code, error.message));`,
    );
    assert.is(first.status, 0, first.stderr);
    assert.is(first.stderr.match(/KVORUM_NO_SOCKET/g)?.length, 1, first.stderr);
    assert.is(first.stderr.match(/KVORUM_NO_DIRECTORY_SYNC/g)?.length, 1, first.stderr);
    assert.match(first.stdout, /^LOCKED .* holds no socket/);
    const env = { NODE_OPTIONS: ODD_FOLDER };
    for (const [args, expected] of [
      [['put', 'b', '2'], /./],
      [['scan'], /a\s+1\s+b\s+2/],
    ] as const) {
      const { status, stdout, stderr } = await kvorum(['--data', path, ...args], { env });
      assert.is(status, 0, stderr);
      assert.match(stdout, expected);
    }
    assert.is(program(path, `console.log(await store.get('b'))`).stdout, '2\n');
  });

  test('does not open when the sync of a directory fails, or the disk has no room for the socket', () => {
    for (const env of [{ SYNC_ERROR: 'EIO' }, { LISTEN_ERROR: 'ENOSPC' }])
      assert.match(program(newPath(), '', env).stderr, /STORAGE_FAILED/);
  });
}

test.run();
