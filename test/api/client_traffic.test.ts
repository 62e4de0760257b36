/**
 * Tests per-protocol connection and byte counters. The bytes of a closed connection stay in the total exactly
 * once.
 */
import * as assert from 'uvu/assert';
import { ClientTraffic } from '../../src/api/client_traffic.ts';
import type { ByteStream, ListenEvents } from '../../src/foundation/streams/byte_stream.ts';
import { StreamEvents } from '../../src/foundation/streams/byte_stream.ts';
import { test } from '../support/suite.ts';

class CountingStream extends StreamEvents implements ByteStream {
  readonly writableLength = 0;
  readonly destroyed = false;
  bytesRead = 0;
  bytesWritten = 0;
  write() {}
  end() {}
  pause() {}
  resume() {}
  destroy() {
    this.emit('close');
  }
}

test('sums the traffic bytes of open and closed client connections', async () => {
  const traffic = new ClientTraffic();
  let door: ListenEvents | undefined;
  const accepted: ByteStream[] = [];
  const failures: Error[] = [];
  const listen = traffic.wrapListen('nats', async (address, events) => {
    door = events;
    return { address, close: async () => undefined };
  });
  await listen('here', {
    accept: (stream) => accepted.push(stream),
    failed: (error) => failures.push(error),
  });
  const [first, second] = [new CountingStream(), new CountingStream()];
  door?.accept(first);
  door?.accept(second);
  door?.failed(new Error('the port is gone'));
  assert.equal([accepted, failures.length], [[first, second], 1]);
  const { nats, kvorum } = traffic.protocols;
  const shown = () => [nats.accepted, nats.open.size, nats.receivedBytes, nats.sentBytes];
  Object.assign(first, { bytesRead: 10, bytesWritten: 1 });
  Object.assign(second, { bytesRead: 20, bytesWritten: 2 });
  assert.equal(shown(), [2, 2, 30, 3]);
  for (let time = 0; time < 2; time++) first.destroy();
  assert.equal(shown(), [2, 1, 30, 3]);
  second.destroy();
  assert.equal(shown(), [2, 0, 30, 3]);
  assert.is(kvorum.accepted, 0);
});

test.run();
