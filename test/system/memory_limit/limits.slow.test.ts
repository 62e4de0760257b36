/** Tests that `kvorum serve` stays within a container's memory. limit_run.ts runs other combinations. */
// last: it keeps two cores busy
import * as assert from 'uvu/assert';
import { skip, skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { describeCell, KINDS, runCell } from './limit_cell.ts';
import { canShowLimit } from './limited_node.ts';

const LOAD = {
  binary: process.execPath,
  seconds: 15,
  callers: 256,
  kinds: KINDS,
  clients: 16,
  members: 1,
  rest: false,
};

for (const limitMib of [384, 512, 2048]) {
  for (const valueBytes of [8e6, 1e5, 100]) {
    test(`stays below ${limitMib} MiB when 256 callers use values of ${valueBytes} bytes`, async () => {
      if (skipUnlessLinux('control groups')) return;
      if (!canShowLimit()) return skip('needs the right to create a mount namespace: run as root');
      const cell = { ...LOAD, limitMib, valueBytes };
      const result = await runCell(cell);
      assert.equal(result.problems, [], describeCell(cell, result));
    });
  }
}

test.run();
