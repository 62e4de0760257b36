/** Tests a stream over the bus whose peer closes while this end waits for it to read. */
import * as assert from 'uvu/assert';
import { BusStream } from '../../../src/foundation/nats/bus_stream.ts';
import { BusWindow } from '../../../src/foundation/nats/bus_window.ts';
import { DATA, RESET } from '../../../src/foundation/nats/packet.ts';
import { test } from '../../support/suite.ts';
import { testPorts } from '../../support/virtual_time.ts';
import { turns } from '../../support/waiting.ts';

test('drains its output, so that a reader that has paused for it reads on and closes', async () => {
  const stream = new BusStream({
    ...{ id: 1, remoteAddress: undefined, timers: testPorts.timers, windowBytes: 100 },
    busWindow: new BusWindow({ flush: async () => undefined }, 1e6),
    ...{ maxPacketBytes: () => 1_000, send: () => undefined, onClosed: () => undefined },
  });
  const events: string[] = [];
  stream.on('data', () => events.push('data'));
  stream.on('close', () => events.push('close'));
  stream.on('drain', () => stream.resume());
  stream.opened(10);
  assert.not(stream.write(new Uint8Array(5_000)));
  stream.pause();
  stream.receive({ kind: DATA, at: 0, bytes: Uint8Array.of(1) });
  stream.receive({ kind: RESET, reason: '' });
  await turns(2);
  assert.equal(events, ['data', 'close']);
});

test.run();
