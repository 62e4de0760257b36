/** A short run of the fuzzer (fuzz.ts). */
// needs: nats-server
import * as assert from 'uvu/assert';
import { KvError } from '../../../../src/foundation/errors.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { encodeError } from '../../../../src/wire/error_codec.ts';
import { frame } from '../../../api/raw_client.ts';
import { requireBinaries } from '../../../support/binaries.ts';
import { firstSeed } from '../../../support/budget.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { HAS_PROCESSOR_TIME } from '../busy_time.ts';
import { fuzz, MAX_STALL_MS } from './fuzz.ts';
import { errorsAsJson, PROTOCOLS } from './protocols.ts';

const binaries = requireBinaries(['nats-server']);
const REQUESTS = process.env['KVORUM_FULL'] === '1' ? 2_400 : 400;
const MIN_FLOODS = 6;

test('the fuzzer detects an INTERNAL error response, and ignores the same text in stored data', () => {
  const error = frame(OPCODE.ERROR, 2, (out) => encodeError(out, new KvError('INTERNAL', 'broken')));
  const data = frame(OPCODE.RESULT, 3, (out) => void out.raw(error));
  const received = Buffer.concat([data, frame(OPCODE.STREAM_END, 3, () => {}), error, error.slice(0, 12)]);
  assert.is(errorsAsJson(received.toString('latin1')), '[{"code":"INTERNAL","message":"broken"}]');
});

if (binaries !== undefined) {
  test.after(killAll);
  test('stays responsive and leaks no resources when every protocol receives fuzzed requests', async () => {
    const goesOn = (number: number, floods: number): boolean =>
      number < (floods < MIN_FLOODS ? 4 * REQUESTS : REQUESTS);
    // With one connection, the probe waits for one request at a time, however busy the machine is.
    const report = await fuzz({
      natsBinary: binaries['nats-server'],
      seed: firstSeed(),
      connections: 1,
      goesOn,
    });
    assert.equal(Object.keys(report.requests).sort(), Object.keys(PROTOCOLS).sort());
    assert.ok(
      report.floods >= MIN_FLOODS && report.succeeded > REQUESTS / 20 && report.probes > 10,
      JSON.stringify(report),
    );
    // Other tests slow the node down. `npm run harness -- fuzz` holds it to the bound itself.
    if (HAS_PROCESSOR_TIME)
      assert.ok(
        report.busiestMs < 3 * MAX_STALL_MS,
        `the node worked ${report.busiestMs} ms during one probe`,
      );
  });
}

test.run();
