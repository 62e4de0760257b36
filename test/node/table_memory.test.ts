/** Tests what a node reports when a flush lacks memory instead of disk space. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';

useVirtualTime();

test('names the memory, and not the disk, when a flush runs out of memory', async () => {
  const disk = new MemoryDisk();
  const { store, node } = await startSingleNode(disk, {}, 'turn', { ports: testPorts });
  try {
    disk.observer = {
      operation(operation, path) {
        if (operation === 'create' && path.includes('/tree/'))
          throw new KvError('UNAVAILABLE', 'cannot allocate an index');
      },
    };
    const fill = async (): Promise<void> => {
      for (let n = 0; n < 100; n++) await store.put(`large/${n}`, new Uint8Array(200_000));
    };
    const { message } = await rejects(fill(), 'NO_SPACE');
    assert.match(message, /memory.*cannot allocate an index/);
    assert.not.match(message, 'disk');
    disk.observer = undefined;
    await until(() => node.service.status().health === 'ok');
    await store.put('a', 'b');
  } finally {
    disk.observer = undefined;
    await store.close();
  }
});

test.run();
