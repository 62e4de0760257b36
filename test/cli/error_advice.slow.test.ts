/** Tests that the remedy under an error belongs to the problem, and not only to its code. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { damagedObject, generationOf, logFolder } from '../../src/backup/archive/archive_format.ts';
import { s3Error } from '../../src/backup/targets/s3_responses.ts';
import { adviceFor } from '../../src/cli/terminal/error_guide.ts';
import { KvError } from '../../src/errors.ts';
import { RESTORE_DIRECTORY } from '../../src/node/directory/node_storage.ts';
import { kvorum, temporaryDirectory } from '../end_to_end/processes.ts';
import { test } from '../suite.ts';

const root = temporaryDirectory();
const PORTS = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];

test('gives no advice on nodes or disks when a path is wrong or a restore was interrupted', async () => {
  writeFileSync(`${root}/file`, '');
  symlinkSync('gone', `${root}/link`);
  mkdirSync(`${root}/cut/${RESTORE_DIRECTORY}`, { recursive: true });
  for (const [args, lastLine] of [
    [['backup', 'verify', '--to', `${root}/nope`], 'Check the place of the archive'],
    [['serve', '--data', `${root}/file`, ...PORTS], 'Check the path'],
    [['restore', `${root}/file`, '--data', `${root}/link`], 'Check the path'],
    [['serve', '--data', `${root}/cut`, ...PORTS], 'run "kvorum restore" again'],
  ] as const)
    assert.match((await kvorum(args)).stderr.trim().split('\n').at(-1)!, lastLine);
});

test('gives advice on the archive when the archive failed, and on the node otherwise', () => {
  const object = `${logFolder(generationOf(1, '7').name)}x.log`;
  assert.match(adviceFor(damagedObject(object, 'the checksum is wrong'))!, 'backup verify');
  assert.match(adviceFor(s3Error('get', 403, '', 'here'))!, 'place of the archive');
  assert.match(adviceFor(new KvError('CORRUPT', 'data/log/1: the checksum is wrong'))!, 'kvorum check');
});

test.run();
