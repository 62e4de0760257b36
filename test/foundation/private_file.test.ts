/**
 * Tests that a private key that other users can read or modify is rejected, with a command to fix its
 * permissions. Secrets mounted by Kubernetes are accepted.
 */

import { chmodSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { checkPrivateFile, privateFileProblem } from '../../src/foundation/process/private_file.ts';
import { failureOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { skipOnWindows } from '../support/skip.ts';
import { test } from '../support/suite.ts';

const CURRENT_USER = { uid: 1000, gids: [1000, 2000] };
const USER_OWNED = { uid: 1000, gid: 1000 };
const MOUNTED_SECRET = { uid: 0, gid: 2000 };
const ROOT_OWNED = { uid: 0, gid: 0 };

const rejectionFor = (path: string): Promise<KvError> =>
  failureOf(Promise.resolve().then(() => checkPrivateFile(path)));

test('accepts a secret file readable only by its owner, or by our group when root owns it', () => {
  const problem = (mode: number, file: typeof USER_OWNED): string =>
    privateFileProblem('/k', { mode: 0o100000 | mode, ...file }, CURRENT_USER) ?? '';
  for (const mode of [0o400, 0o600, 0o700]) assert.is(problem(mode, USER_OWNED), '');
  for (const mode of [0o400, 0o440, 0o640]) assert.is(problem(mode, MOUNTED_SECRET), '');
  for (const mode of [0o640, 0o620, 0o604, 0o602, 0o644, 0o666])
    assert.match(problem(mode, USER_OWNED), 'chmod 600 /k');
  for (const mode of [0o660, 0o644, 0o444]) assert.match(problem(mode, MOUNTED_SECRET), 'chmod 640 /k');
  // Root owns the file, and this process is not in the file's group.
  assert.match(problem(0o640, ROOT_OWNED), '(mode 0640): run chown 1000 /k && chmod 600 /k');
});

if (!skipOnWindows('file modes')) {
  test('checks secret file permissions through symlinks, and quotes the path in the suggested fix', async () => {
    const directory = temporaryDirectory();
    const file = join(directory, 'key of mine.pem');
    const link = join(directory, 'link.pem');
    writeFileSync(file, 'key', { mode: 0o600 });
    symlinkSync(file, link);
    checkPrivateFile(link);
    chmodSync(file, 0o644);
    const refusal = await rejectionFor(file);
    assert.is(refusal.code, 'CONFIG_INVALID');
    assert.match(refusal.message, `chmod 600 '${file}'`);
    assert.match((await rejectionFor(link)).message, 'mode 0644');
    assert.match((await rejectionFor(join(directory, 'none'))).message, "can't be read");
  });
}

test.run();
