/** Tests how a restore fills its directory, with a crash or a disk error at each of its operations. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { restoreDirectory } from '../../src/node/offline/restore.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { saveSnapshot } from '../../src/storage/snapshot/portable_file.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureIfAny, rejects } from '../support/outcomes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { diskUntilCrash } from './disk_of_this_life.ts';
import { startSingleNode } from './single_node.ts';

const config = parseConfig({ storage: { memtableSizeBytes: 1 << 20, preallocateBytes: 4096 } });
const members = [{ id: 1, peerAddress: 'lone:0', clientAddress: 'lone:0' }];

function restore(disk: MemoryDisk, file = '/backup'): Promise<unknown> {
  const options = { ports: realPorts(), config, members, nodeId: 1, bumpRevision: 10 };
  return restoreDirectory({ ...options, disk: diskUntilCrash(disk), file, path: 'node' });
}

/** Returns a disk with a snapshot, and a directory that is empty like a new file system. */
async function preparedDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const { store } = await startSingleNode(new MemoryDisk());
  await store.put('key', 'value');
  await saveSnapshot(disk, { path: '/backup', directory: '/', ...(await store.snapshot()) });
  await store.close();
  await disk.makeDirectory('node/lost+found');
  for (const directory of ['/', 'node']) await disk.syncDirectory(directory);
  return disk;
}
const prepared = preparedDisk();

async function valueIn(disk: MemoryDisk): Promise<string | undefined> {
  const { store } = await startSingleNode(disk);
  try {
    return text(await store.get('key'));
  } finally {
    await store.close();
  }
}

test('creates a store in a directory that holds only lost+found, and keeps that folder', async () => {
  const disk = (await prepared).fork();
  await restore(disk);
  assert.ok(await disk.exists('node/lost+found'));
  assert.equal(await disk.list('/'), ['backup', 'node']);
  assert.is(await valueIn(disk), 'value');
});

test('refuses to create a store in a non-empty directory and names the file in it', async () => {
  const disk = (await prepared).fork();
  await (await disk.open('node/notes.txt', 'create')).close();
  assert.match((await rejects(restore(disk), 'INVALID_ARGUMENT')).message, 'notes.txt');
  assert.equal(await disk.list('node'), ['lost+found', 'notes.txt']);
});

test('leaves no partial store and allows a retry when the power fails while creating one', async () => {
  const outcomes = new Set<string>();
  for (let operation = 1; !outcomes.has('done'); operation++) {
    for (const rule of [operation % 2 === 0 ? 'all' : 'none', 'random'] as const) {
      const disk = (await prepared).fork();
      disk.crashAt(operation);
      if ((await codeOf(restore(disk))) === 'fine') outcomes.add('done');
      disk.crash(rule, seeded(operation));
      const where = `operation ${operation}, ${rule}`;
      if (await disk.exists('node/node.json')) outcomes.add('whole');
      else if (await disk.exists('node/log/restoring')) {
        assert.match((await rejects(valueIn(disk), 'CORRUPT')).message, 'restore', where);
        await rejects(restore(disk, '/missing'), 'NOT_FOUND');
        await rejects(valueIn(disk), 'CORRUPT');
        await restore(disk);
        outcomes.add('refused');
      } else {
        assert.ok(operation <= 3, `${where}: only the creation of the first directory may be lost`);
        await restore(disk);
      }
      assert.is(await valueIn(disk), 'value', where);
      assert.not(await disk.exists('node/log/restoring'), where);
    }
  }
  assert.equal([...outcomes].sort(), ['done', 'refused', 'whole']);
});

test('leaves the directory empty when any disk operation fails while creating a store', async () => {
  let failures = 0;
  for (let operation = 1, isDone = false; !isDone; operation++) {
    const disk = (await prepared).fork();
    disk.failAt(operation);
    const failure = await failureIfAny(restore(disk));
    isDone = disk.operations < operation;
    if (failure === undefined) continue;
    assert.equal(await disk.list('node'), ['lost+found'], `operation ${operation}`);
    failures++;
  }
  assert.ok(failures > 20);
});

test.run();
