/** A short run of the fuzzer (fuzz.ts). */
// needs: nats-server
import * as assert from 'uvu/assert';
import { requireBinaries } from '../binaries.ts';
import { firstSeed, scaledBudget } from '../budget.ts';
import { killAll } from '../end_to_end/processes.ts';
import { test } from '../suite.ts';
import { fuzz, MAX_STALL_MS } from './fuzz.ts';
import { PROTOCOLS } from './protocols.ts';

const binaries = requireBinaries(['nats-server']);
const REQUESTS = scaledBudget(2_400);

if (binaries !== undefined) {
  test.after(killAll);
  test('lives, answers its probe and releases everything when every protocol gets fuzzed requests', async () => {
    const goesOn = (number: number): boolean => number < REQUESTS;
    // With one connection, the probe waits for one request at a time, however busy the machine is.
    const report = await fuzz({
      natsBinary: binaries['nats-server'],
      seed: firstSeed(),
      connections: 1,
      goesOn,
    });
    assert.equal(Object.keys(report.requests).sort(), Object.keys(PROTOCOLS).sort());
    assert.ok(
      report.floods > 5 && report.succeeded > REQUESTS / 20 && report.probes > 10,
      JSON.stringify(report),
    );
    // Other tests slow the node down. `npm run fuzz` holds it to the bound itself.
    assert.ok(report.busiestMs < 3 * MAX_STALL_MS, `the node worked ${report.busiestMs} ms during one probe`);
  });
}

test.run();
