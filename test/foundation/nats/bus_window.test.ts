/** Tests that the streams of one bus together publish no more than its server reads. */
import * as assert from 'uvu/assert';
import type { Bus } from '../../../src/foundation/nats/bus.ts';
import { BusStreams } from '../../../src/foundation/nats/bus_streams.ts';
import { DATA, decodePacket, streamIdOf } from '../../../src/foundation/nats/packet.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { test } from '../../support/suite.ts';
import { turns } from '../../support/waiting.ts';

const MIB = 1024 * 1024;

/** The server reads only in `read`. */
function streamsOfSlowServer(count: number) {
  const published = new Map<number, number>();
  const flushes: (() => void)[] = [];
  const bus = {
    connected: true,
    maxPayloadBytes: MIB,
    onChange: () => () => undefined,
    flush: () => new Promise<void>((resolve) => flushes.push(resolve)),
    publish(_subject: string, data: Uint8Array) {
      const [id, packet] = [streamIdOf(data), decodePacket(data)];
      if (packet.kind === DATA) published.set(id, (published.get(id) ?? 0) + packet.bytes.length);
    },
  } as unknown as Bus;
  const all = new BusStreams(bus, realPorts(), MIB);
  const streams = Array.from({ length: count }, () => all.dial({ to: 'far', from: 'near' }));
  for (const stream of streams) stream.opened(MIB);
  const read = async (): Promise<void> => {
    for (const resolve of flushes.splice(0)) resolve();
    await turns(1);
  };
  const totalBytes = (): number => [...published.values()].reduce((sum, bytes) => sum + bytes, 0);
  return { streams, published, read, totalBytes };
}

test('publishes the backlog of many streams only as fast as the server reads it, and all of it', async () => {
  const { streams, read, totalBytes } = streamsOfSlowServer(200);
  const value = new Uint8Array(MIB / 2);
  for (const stream of streams) stream.write(value);
  streams[100]!.destroy();
  for (let beforeBytes = 0; beforeBytes < 199 * value.length; await read()) {
    const newBytes = totalBytes() - beforeBytes;
    assert.ok(newBytes > 0 && newBytes <= 9 * MIB, `${newBytes} bytes between two reads`);
    beforeBytes += newBytes;
  }
  assert.is(totalBytes(), 199 * value.length);
});

test('lets each stream send a few small writes ahead of the backlog', async () => {
  const { streams, published, read } = streamsOfSlowServer(100);
  const small = streams.pop()!;
  for (const stream of streams) stream.write(new Uint8Array(MIB));
  for (let count = 0; count < 100; count++) small.write(new Uint8Array(100));
  assert.is(published.get(small.id), 4_000);
  await read();
  assert.is(published.get(small.id), 4_000, 'what has had to wait keeps its place');
  while (small.writableLength > 0) await read();
  assert.is(published.get(small.id), 10_000);
});

test.run();
