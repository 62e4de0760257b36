/** Tests how storage unit sizes are scaled to small and large disks. */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { fitSizes, fitToDisk, largestUnitBytes } from '../../src/node/replication/fitted_sizes.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;
const config = parseConfig({});

test('keeps the configured storage sizes when the disk is large', async () => {
  assert.is(await fitToDisk(new MemoryDisk(), 'data', config), config);
  assert.is(await fitToDisk(new MemoryDisk({ capacityBytes: 2048 * MIB }), 'data', config), config);
});

test('shrinks the storage file sizes on a small disk, regardless of how full the store is', async () => {
  const disk = new MemoryDisk({ capacityBytes: 320 * MIB });
  const empty = await fitToDisk(disk, 'data/store', config);
  assert.is(largestUnitBytes(empty.storage), 10 * MIB);
  await disk.makeDirectory('data/store/tree/tables');
  const file = await disk.open('data/store/tree/tables/table', 'create');
  await file.write([new Uint8Array(200 * MIB)], 0);
  assert.equal(await fitToDisk(disk, 'data/store', config), empty);
});

test('keeps disk-adjusted storage sizes between a useful minimum and the configured value', () => {
  const small = {
    ...config.storage,
    memtableSizeBytes: 2 * MIB,
    segmentSizeBytes: 64 * 1024,
    preallocateBytes: 4096,
  };
  const fitted = fitSizes(small, 320 * MIB);
  assert.is(fitted.memtableSizeBytes, 2 * MIB);
  assert.is(fitted.segmentSizeBytes, 64 * 1024);
  assert.is(fitted.preallocateBytes, 4096);
  assert.is(fitSizes(config.storage, MIB).tableSizeBytes, MIB);
});

test.run();
