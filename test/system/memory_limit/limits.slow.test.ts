/** Tests that the budget fits containers of other sizes than that of loads.slow.test.ts. */
// needs: nats-server
// last: it keeps two cores busy
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { clusterOptions, LimitedCluster } from './limited_cluster.ts';
import type { Load } from './load.ts';
import { runRound } from './round.ts';

const NAMES = ['write:write:put', 'get', 'scan:pages', 'watch:events'];

for (const limitMib of [384, 2048]) {
  for (const bytes of [8e6, 1e5, 100]) {
    test(`stays below ${limitMib} MiB when 256 callers use values of ${bytes} bytes`, async () => {
      const options = clusterOptions(1, limitMib);
      if (options === undefined) return;
      const cluster = new LimitedCluster(options);
      const loads = NAMES.map(
        (name): Load => ({ name, api: 'binary', bytes, connections: 16, callers: 4, stalls: false }),
      );
      try {
        await cluster.start();
        assert.equal((await runRound(cluster, { loads, isSecured: false }, 15)).problems, []);
      } finally {
        await cluster.stop();
      }
    });
  }
}

test.run();
