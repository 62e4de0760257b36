/** Tests that the remedy under an error belongs to the problem, and not only to its code. */

import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { damagedObject, generationOf, logFolder } from '../../src/backup/archive/archive_format.ts';
import { s3Error } from '../../src/backup/targets/aws_http.ts';
import { adviceFor } from '../../src/cli/terminal/error_advice.ts';
import { KvError, listenFailed } from '../../src/foundation/errors.ts';
import { RESTORE_DIRECTORY } from '../../src/node/directory/node_storage.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const root = temporaryDirectory();
const PORTS = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];

test('gives no node or disk advice in an error about a wrong path or an interrupted restore', async () => {
  writeFileSync(`${root}/file`, '');
  symlinkSync('gone', `${root}/link`);
  mkdirSync(`${root}/cut/${RESTORE_DIRECTORY}`, { recursive: true });
  for (const [args, lastLine] of [
    [['backup', 'verify', '--to', `${root}/nope`], 'Check that the backup location'],
    [['serve', '--data', `${root}/file`, ...PORTS], 'Check the path'],
    [['restore', `${root}/file`, '--data', `${root}/link`], 'Check the path'],
    [['serve', '--data', `${root}/cut`, ...PORTS], 'run "kvorum restore" again'],
  ] as const)
    assert.match((await kvorum(args)).stderr.trim().split('\n').at(-1)!, lastLine);
});

test('blames another process for an address only if it is in use', () => {
  const advice = (code: string) =>
    adviceFor(listenFailed('192.0.2.1:7400', Object.assign(new Error(code), { code })), 'serve')!;
  assert.match(advice('EADDRINUSE'), 'Stop the process');
  assert.match(advice('EADDRNOTAVAIL'), 'no such address');
  assert.match(advice('ENOTFOUND'), 'no such address');
  assert.match(advice('EACCES'), '1024');
});

test('gives backup advice when the backup archive failed, and node advice otherwise', () => {
  const object = `${logFolder(generationOf(1, '7').name)}x.log`;
  assert.match(adviceFor(damagedObject(object, 'the checksum is wrong'), 'restore')!, 'backup verify');
  assert.match(adviceFor(s3Error('get', 403, '', 'here'), 'backup list')!, 'backup location');
  assert.match(
    adviceFor(new KvError('CORRUPT', 'data/log/1: the checksum is wrong'), 'serve')!,
    'kvorum check',
  );
});

test('bases the error advice on the last attempt when retries time out', () => {
  const cause = new KvError('UNAVAILABLE', 'the audit log cannot be written', {
    details: { reason: 'auditRequired' },
  });
  assert.match(adviceFor(new KvError('TIMEOUT', 'no answer', { cause }), 'put')!, 'audit directory');
  assert.match(adviceFor(new KvError('TIMEOUT', 'no answer'), 'put')!, '--timeout');
  assert.match(adviceFor(new KvError('TIMEOUT', 'no answer'), 'serve')!, '--join');
});

test('chooses the error advice by cause and command when one code has several causes', async () => {
  const one = await startTestServer();
  const store = one.embedded();
  writeFileSync(`${root}/snapshot`, 'x');
  mkdirSync(`${root}/node`);
  writeFileSync(`${root}/node/node.json`, '');
  const wrong: string[] = [];
  try {
    const held = await store.lock('nightly');
    await store.maintenance.compact((await store.put('a', '1')).revision);
    for (const [args, lastLine] of [
      [['lock', 'nightly', '--wait', '200ms', '--', 'true'], /^Another client holds it.*--wait/],
      [['compact', '1'], /\[COMPACTED\]$/],
      [['lease', 'revoke', '00000000000000aa'], /\[LEASE_NOT_FOUND\]$/],
      [['get', 'a', '--user', 'ann', '--password-file', `${root}/nope`], /^Check that the file exists/],
      [['restore', `${root}/snapshot`, '--data', `${root}/new`], /^Restore from another/],
      [['check', `${root}/node`], /^In a cluster/],
    ] as const) {
      const { stderr } = await kvorum(['--endpoints', one.tcp, ...args]);
      if (!lastLine.test(stderr.trim().split('\n').at(-1)!)) wrong.push(stderr);
    }
    await held.release();
  } finally {
    await store.close();
    await one.stop();
  }
  assert.equal(wrong, []);
});

test.after(killAll);

test.run();
