/** Tests how responses over NATS are charged to the response budget. */
import * as assert from 'uvu/assert';
import { ResponseOutput } from '../../../src/api/nats/responses.ts';
import { ResponseBudget } from '../../../src/api/response_budget.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { test } from '../../support/suite.ts';

test('leaves no NATS response buffered when one is published during a flush', async () => {
  const budget = new ResponseBudget({ limitBytes: 2 ** 26, ports: realPorts() });
  const bus = { publish() {}, flush: () => Promise.resolve() };
  await new Promise<void>((onDrain) => {
    const output = new ResponseOutput({
      bus: bus as never,
      budget,
      maxBytes: 2 ** 24,
      onDrain,
      onStuck() {},
    });
    output.publish('large', new Uint8Array(2 ** 22), {});
    assert.is(budget.heldBytes, 2 ** 22);
    output.publish('small', new Uint8Array(10), {});
  });
  assert.is(budget.heldBytes, 0);
});

test.run();
