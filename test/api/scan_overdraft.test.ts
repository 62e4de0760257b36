/** Tests that scans advance, one value at a time, while slow readers hold all response memory. */
import * as assert from 'uvu/assert';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;

test('admits one scan at a time beyond the limit, and no other read', async () => {
  const budget = new ResponseBudget({ limitBytes: 16 * MIB, ports: realPorts() });
  const connect = () => budget.connect('10.0.0.1', () => undefined);
  const [slow, getter, first, second] = [connect(), connect(), connect(), connect()];
  slow.setOutput(16 * MIB);
  const holds = [getter.begin(), first.scans.begin(), second.scans.begin()];
  const admitted: number[] = [];
  const waits = Promise.allSettled(
    holds.map((hold, at) => hold.grow(8 * MIB, Number.POSITIVE_INFINITY)?.then(() => admitted.push(at))),
  );
  const assertAdmitted = async (...expected: number[]): Promise<void> => {
    await new Promise((resolve) => setImmediate(resolve));
    assert.equal(admitted, expected);
  };
  try {
    await assertAdmitted(1);
    holds[1]!.release();
    first.setOutput(8 * MIB);
    await assertAdmitted(1);
    first.setOutput(0);
    await assertAdmitted(1, 2);
  } finally {
    for (const connection of [slow, getter, first, second]) connection.close();
    await waits;
  }
});

test.run();
