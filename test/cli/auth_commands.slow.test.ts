/** Tests `kvorum auth`, `user` and `role` as processes against one node, and the effect of `--user`. */
// needs: ps

import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  type ProcessResult,
  reuseCommandProcess,
  type ServedNode,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

reuseCommandProcess();

let node: ServedNode;

function run(args: string[], env: Record<string, string> = {}, input = ''): Promise<ProcessResult> {
  return kvorum(args, { input, env: { KVORUM_ENDPOINTS: node.endpoint, ...env } });
}

async function succeeds(args: string[], env: Record<string, string> = {}, input = ''): Promise<string> {
  const { status, stdout, stderr } = await run(args, env, input);
  assert.is(status, 0, `kvorum ${args.join(' ')}: ${stderr}`);
  return stdout;
}

async function assertRejected(args: string[], code: string, env: Record<string, string> = {}): Promise<void> {
  const { status, stderr } = await run(args, env);
  assert.is(status, 1, `kvorum ${args.join(' ')}`);
  assert.match(stderr, `[${code}]`);
}

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  node = await serve({ data: `${temporaryDirectory()}/node`, clientPort: clientPort!, peerPort: peerPort! });
});

test.after(async () => {
  await node.command.stop();
});

test('the CLI creates, shows, uses and deletes users and roles', async () => {
  await assertRejected(['auth', 'enable'], 'ROOT_USER_NOT_FOUND');
  await assertRejected(['user', 'add', 'root'], 'INVALID_ARGUMENT');
  await assertRejected(['user', 'add', 'root', '--password-stdin'], 'INVALID_ARGUMENT');
  await assertRejected(['user', 'add', 'root', '--password', ''], 'INVALID_ARGUMENT');
  await succeeds(['user', 'add', 'root', '--password-stdin'], {}, 'secret\nmore');
  await succeeds(['user', 'grant-role', 'root', 'root']);
  await succeeds(['user', 'add', 'ann', '--password', 'pa:ss']);
  await succeeds(['role', 'add', 'app']);
  await succeeds(['role', 'grant', 'app', 'readwrite', 'app/', '--prefix']);
  await succeeds(['role', 'grant', 'app', 'read', 'motd']);
  await succeeds(['role', 'grant', 'app', 'read', 'x', '--to', 'y']);
  await succeeds(['role', 'revoke', 'app', 'x', '--to', 'y']);
  await assertRejected(['role', 'grant', 'app', 'all', 'k'], 'INVALID_ARGUMENT');
  await succeeds(['user', 'grant-role', 'ann', 'app']);
  assert.match(await succeeds(['auth', 'status']), /^authentication is disabled/);
  await succeeds(['auth', 'enable']);

  const root = { KVORUM_USER: 'root', KVORUM_PASSWORD: 'secret' };
  await assertRejected(['put', 'app/1', 'one'], 'USER_EMPTY');
  await assertRejected(['put', 'app/1', 'one', '--user', 'ann'], 'INVALID_ARGUMENT');
  await assertRejected(['put', 'app/1', 'one', '--user', 'ann:wrong'], 'AUTH_FAILED');
  await succeeds(['put', 'app/1', 'one', '--user', 'ann:pa:ss']);
  await assertRejected(['put', 'motd', 'mine', '--user', 'ann:pa:ss'], 'PERMISSION_DENIED');
  await assertRejected(['member', 'remove', '9', '--user', 'ann:pa:ss'], 'PERMISSION_DENIED');
  await assertRejected(['user', 'list', '--user', 'ann:pa:ss'], 'PERMISSION_DENIED');
  assert.is(await succeeds(['user', 'get', 'ann', '--user', 'ann:pa:ss']), 'app\n');
  assert.is(await succeeds(['user', 'list'], root), 'ann\nroot\n');
  assert.equal(JSON.parse(await succeeds(['role', 'get', 'app', '--json'], root)), {
    name: 'app',
    grants: [
      { permission: 'readwrite', key: 'app/', end: 'app0' },
      { permission: 'read', key: 'motd' },
    ],
  });
  assert.match(await succeeds(['role', 'get', 'app'], root), /readwrite {3}app\/ to app0\nread {8}motd/);
  await assertRejected(['role', 'grant', 'app', '--action', 'members,backups'], 'INVALID_ARGUMENT', root);
  await assertRejected(
    ['role', 'grant', 'app', 'read', 'k', '--action', 'members'],
    'INVALID_ARGUMENT',
    root,
  );
  await assertRejected(['role', 'grant', 'app'], 'INVALID_ARGUMENT', root);
  await succeeds(['role', 'grant', 'app', '--action', 'members,backup'], root);
  await succeeds(['role', 'revoke', 'app', '--action', 'backup'], root);
  assert.match(await succeeds(['role', 'show', 'app'], root), /\nread {8}motd\nactions: members\n$/);
  assert.equal(JSON.parse(await succeeds(['role', 'show', 'app', '--json'], root)).actions, ['members']);
  await assertRejected(['member', 'remove', '9', '--user', 'ann:pa:ss'], 'MEMBER_NOT_FOUND');
  await succeeds(['user', 'revoke-role', 'ann', 'app'], root);
  await succeeds(['user', 'passwd', 'ann', '--no-password'], root);
  await succeeds(['user', 'delete', 'ann'], root);
  await succeeds(['role', 'delete', 'app'], root);
  assert.is(await succeeds(['role', 'list', '--json'], root), '{"roles":[]}\n');
  await succeeds(['auth', 'disable'], root);
});

test('reads a password from a file, and hides a command-line password from the process list', async () => {
  const root = { KVORUM_USER: 'root', KVORUM_PASSWORD: 'secret' };
  await succeeds(['auth', 'enable']);
  const file = `${temporaryDirectory()}/password`;
  writeFileSync(file, '\ufeffsecret\r\n');
  assert.is(await succeeds(['user', 'list', '--user', 'root', '--password-file', file]), 'root\n');
  assert.is(await succeeds(['user', 'list'], { KVORUM_USER: 'root', KVORUM_PASSWORD_FILE: file }), 'root\n');
  await assertRejected(['user', 'list', '--password-file', file], 'INVALID_ARGUMENT');
  await assertRejected(
    ['user', 'list', '--user', 'root:secret', '--password-file', file],
    'INVALID_ARGUMENT',
  );
  await assertRejected(['user', 'list', '--user', 'root', '--password-file', `${file}s`], 'CONFIG_INVALID');
  if (!skipUnlessLinux('/proc') && requireBinaries(['ps']) !== undefined) {
    const watch = new Command(['watch', 'a', '--user', 'root:secret'], {
      env: { KVORUM_ENDPOINTS: node.endpoint },
    });
    const seen = await eventually('ps to show no password', () => {
      const shown = execFileSync('ps', ['-o', 'args=', '-p', String(watch.pid)], { encoding: 'utf8' });
      return shown.includes('secret') ? undefined : shown;
    });
    assert.is(seen, 'kvorum watch a --user root:***\n');
    assert.not.match(readFileSync(`/proc/${watch.pid}/cmdline`, 'utf8'), 'secret');
    await watch.stop();
  }
  await succeeds(['auth', 'disable'], root);
});

test.after(killAll);

test.run();
