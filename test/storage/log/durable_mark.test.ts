/** The durable mark on the real disk. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { DurableMark } from '../../../src/storage/log/segments/durable_mark.ts';
import { test } from '../../support/suite.ts';

test("reads the newest record of the log's synced position from either of its two slots", async () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-mark-'));
  const read = () => DurableMark.read(new NodeDisk(), join(directory, 'log'));
  try {
    for (const position of [100, 200, 300, 400]) {
      const written = { position, segment: 'first.log', offset: position };
      await (await read()).write(written);
      assert.equal((await read()).place, written);
    }
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test.run();
