/** Tests that a node ends on SIGTERM although all threads of its pool are blocked, as on a hung disk. */
// waits: the node gives its disk ten seconds
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { freePort } from '../../support/free_ports.ts';
import { Command, killAll, temporaryDirectory } from '../../support/processes.ts';
import { skip } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually, until } from '../../support/waiting.ts';

test.after(killAll);

test('ends after SIGTERM when its disk does not answer', async () => {
  if (process.platform === 'win32') skip('Windows has no SIGTERM');
  const directory = temporaryDirectory();
  const [pipe, preload] = [join(directory, 'pipe'), join(directory, 'block.cjs')];
  execFileSync('mkfifo', [pipe]);
  // Opening a pipe that has no writer blocks the thread.
  const block = `require('fs').open(${JSON.stringify(pipe)}, 'r', () => {})`;
  writeFileSync(preload, `process.on('SIGTERM', () => ${block});`);
  const address = `127.0.0.1:${await freePort()}`;
  const { child, ended } = new Command(
    ['serve', '--data', join(directory, 'data'), '--listen', address, '--peer-listen', '127.0.0.1:0'],
    {
      nodeFlags: ['--require', preload],
      env: { UV_THREADPOOL_SIZE: '1', UV_USE_IO_URING: '0', KVORUM_SERVER_ETCD_LISTEN: 'none' },
    },
  );
  await eventually('a ready node', async () => (await fetch(`http://${address}/readyz`)).ok || undefined);
  child.kill('SIGTERM');
  await until(() => child.signalCode !== null || child.exitCode !== null, 'the node to end', 30_000);
  assert.match((await ended).stderr, 'the disk does not answer');
});

test.run();
