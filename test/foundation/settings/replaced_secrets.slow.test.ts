/** Programs that run for long use a secret's file as it is now, not as it was at their start. */
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { withStore } from '../../../src/cli/endpoints.ts';
import { HeadVerifier } from '../../../src/security/audit/chain.ts';
import { INTERNAL_IDENTITY } from '../../../src/service/identity.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { privatePem, publicPem, writePrivateFile } from '../../security/jwt/jwt_lab.ts';
import { codeOf } from '../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';

test('a command logs in with the new content of --password-file after a password change', async () => {
  await using node = await startTestServer();
  const { auth } = node.server.service;
  const passwordFile = writePrivateFile(temporaryDirectory(), 'password', 'first\n');
  const changeTo = (password: string): Promise<void> =>
    auth.change({ type: 'userChangePassword', user: 'root', password }, { identity: INTERNAL_IDENTITY });
  await auth.change({ type: 'userAdd', user: 'root', password: 'first' });
  await auth.change({ type: 'userGrantRole', user: 'root', role: 'root' });
  await auth.change({ type: 'enable' });
  await withStore({ endpoints: node.tcp, user: 'root', passwordFile, timeout: '20s' }, async (store) => {
    writeFileSync(passwordFile, 'second\n');
    await changeTo('second');
    assert.is(await codeOf(store.get('key')), 'fine');
    // This time the file follows only after the old password was rejected.
    await changeTo('third');
    assert.is(await codeOf(store.get('key')), 'UNAUTHENTICATED');
    writeFileSync(passwordFile, 'third\n');
    assert.is(await codeOf(store.get('key')), 'fine');
  });
});

test('signs the audit log with a rotated key, and keeps the last key when the file is invalid', async () => {
  const [first, second] = [generateKeyPairSync('ed25519'), generateKeyPairSync('ed25519')];
  for (const [replacement, expected, warnings] of [
    [privatePem(second), second, 0],
    ['no key', first, 1],
  ] as const) {
    const [directory, logger] = [join(temporaryDirectory(), 'audit'), new RecordedLogger()];
    const signKeyFile = writePrivateFile(temporaryDirectory(), 'key.pem', privatePem(first));
    const node = await startTestServer({ audit: { directory, signKeyFile } }, logger);
    writeFileSync(signKeyFile, replacement);
    await node.stop();
    const file = readdirSync(directory).find((name) => name.startsWith('audit-'))!;
    const last = JSON.parse(readFileSync(join(directory, file), 'utf8').trimEnd().split('\n').at(-1)!);
    assert.is(last.key, new HeadVerifier(publicPem(expected), 'test').keyName);
    assert.is(logger.messagesAt('warn').filter((message) => /signKeyFile/.test(message)).length, warnings);
  }
});

if (process.platform !== 'win32')
  test('caches a secret read from a pipe, which can be read only once', () => {
    const program = `
      const { readSecretFile } = await import('${new URL('../../../src/foundation/process/private_file.js', import.meta.url)}');
      console.log(readSecretFile('/dev/stdin'), readSecretFile('/dev/stdin'));`;
    const script = 'echo secret | "$0" --input-type=module -e "$1"';
    assert.is(
      execFileSync('sh', ['-c', script, process.execPath, program], { encoding: 'utf8' }),
      'secret secret\n',
    );
  });

test.after(killAll);
test.run();
