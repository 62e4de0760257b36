/**
 * Tests that a node removed from the cluster while offline learns of its removal from the first peer that it
 * dials.
 */

import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { FAST_RETRY_OPTIONS, tcpTransport } from './tcp_lab.ts';

test('rejects a connection from a removed member with the reason, and admits other nodes', async () => {
  const member = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 1, ports: realPorts() });
  const removed = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 2, ports: realPorts() });
  const joining = tcpTransport({ ...FAST_RETRY_OPTIONS, id: 3, ports: realPorts() });
  const told: string[] = [];
  const connected: string[] = [];
  const nothing = (): void => undefined;
  try {
    const address = await member.start({ frame: nothing, wasRemoved: (peer) => peer === 2 });
    for (const [name, transport] of Object.entries({ removed, joining })) {
      await transport.start({
        frame: nothing,
        connected: () => void connected.push(name),
        removed: (by) => void told.push(`${name} by ${by}`),
      });
      transport.setPeer(1, address);
    }
    await until(() => told.length > 0 && connected.length > 0, 'both to be answered');
    assert.equal(connected, ['joining']);
    assert.is(told[0], 'removed by 1');
    assert.is(removed.send(1, [new Uint8Array(1)]), false);
  } finally {
    await Promise.all([member.close(), removed.close(), joining.close()]);
  }
});

test.run();
