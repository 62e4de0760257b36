/** Tests that the budget fits containers of other sizes than that of loads.slow.test.ts. */
// needs: nats-server
// last: it keeps two cores busy
import * as assert from 'uvu/assert';
import { test } from '../../../support/suite.ts';
import { clusterOptions, LimitedCluster } from './limited_cluster.ts';
import type { Load } from './load.ts';
import { runRound } from './round.ts';

const NAMES = ['write:write:put', 'get', 'scan:pages', 'watch:events'];
/**
 * Beside 128 readers of 8 MB, a small node takes about one such put a second, and a refused one queues again.
 * So the 64 writers alone are a minute's work, and a round lasts longer than that while the memory grows.
 */
const LARGEST = { bytes: 8e6, queueMs: 300_000 };

for (const limitMib of [384, 2048]) {
  for (const { bytes, ...patience } of [LARGEST, { bytes: 1e5 }, { bytes: 100 }]) {
    test(`stays below ${limitMib} MiB when 256 callers use values of ${bytes} bytes`, async () => {
      const options = clusterOptions(1, limitMib);
      if (options === undefined) return;
      const cluster = new LimitedCluster(options);
      const loads = NAMES.map(
        (name): Load => ({ name, api: 'binary', bytes, connections: 16, callers: 4, stalls: false }),
      );
      try {
        await cluster.start();
        assert.equal((await runRound(cluster, { loads, isSecured: false, ...patience }, 15)).problems, []);
      } finally {
        await cluster.stop();
      }
    });
  }
}

test.run();
