/** Tests that `release.json` remembers an older peer, so that a restart does not raise the feature level. */
import * as assert from 'uvu/assert';
import { recordRelease } from '../../src/node/directory/last_release.ts';
import { BASE_LEVEL, SUPPORTED_LEVEL } from '../../src/node/upgrade/features.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';

const FAULTS: Record<string, (disk: MemoryDisk) => void> = {
  'a failed write': (disk) => disk.failAt(1),
  'a full disk': (disk) => {
    disk.capacityBytes = 0;
  },
};

for (const [fault, cause] of Object.entries(FAULTS))
  test(`records an older peer at the next contact after ${fault}, and then writes no more`, async () => {
    const disk = new MemoryDisk();
    await disk.makeDirectory('/data');
    const record = await recordRelease(disk, '/data', true);
    const levelAfterRestart = async () => (await recordRelease(disk, '/data', false)).firstLevel;
    cause(disk);
    await Promise.allSettled([record.noteOlderPeer()]);
    assert.equal([record.firstLevel, await levelAfterRestart()], [BASE_LEVEL, SUPPORTED_LEVEL]);
    disk.capacityBytes = Number.POSITIVE_INFINITY;
    await Promise.all([record.noteOlderPeer(), record.noteOlderPeer()]);
    assert.is(await levelAfterRestart(), BASE_LEVEL);
    const { operations } = disk;
    await record.noteOlderPeer();
    assert.is(disk.operations, operations);
  });

test.run();
