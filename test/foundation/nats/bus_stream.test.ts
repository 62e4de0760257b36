/** Tests that byte streams over a message bus close with the same semantics as sockets. */
import * as assert from 'uvu/assert';
import type { BusStream } from '../../../src/foundation/nats/bus_stream.ts';
import { BusStreams } from '../../../src/foundation/nats/bus_streams.ts';
import { BrokerLab } from '../../sim/broker_lab.ts';
import { test } from '../../support/suite.ts';

const WINDOW_BYTES = 1000;

interface StreamPair {
  readonly lab: BrokerLab;
  readonly near: BusStream;
  readonly far: BusStream;
  /** Returns the data that the far end received. `told` lists the events that each end emitted. */
  readonly got: () => string;
  readonly told: { readonly near: string[]; readonly far: string[] };
  /** Returns the number of streams that the two sides still track. */
  readonly held: () => number;
}

function listen(stream: BusStream, told: string[], chunks: Uint8Array[]): void {
  stream.on('data', (chunk) => chunks.push(chunk));
  stream.on('error', (error) => told.push(error.message));
  stream.on('end', () => told.push('end'));
  stream.on('close', () => told.push('close'));
}

const scenario = (name: string, body: (ends: StreamPair) => Promise<void>): void =>
  test(name, async () => {
    const lab = new BrokerLab(1);
    const broker = lab.broker({ maxPayloadBytes: 100, maxPendingBytes: 1024 * 1024 });
    const told = { near: [] as string[], far: [] as string[] };
    const chunks: Uint8Array[] = [];
    let far: BusStream | undefined;
    const accept = (stream: BusStream): void => {
      far = stream;
      listen(stream, told.far, chunks);
    };
    const [dialer, listener] = ['near', 'far'].map((lane) => {
      const process = lab.process(lane);
      const bus = broker.bus(process);
      const streams = new BusStreams(bus, process.ports, WINDOW_BYTES);
      bus.subscribe(lane, (message) => streams.receive(message, lane, lane === 'far' ? accept : undefined));
      return streams;
    });
    await lab.scheduler.drive(async () => {
      await lab.sleep(5);
      const near = dialer!.dial({ to: 'far', from: 'near' });
      listen(near, told.near, []);
      await lab.sleep(5);
      const got = (): string => Buffer.concat(chunks).toString();
      await body({ lab, near, far: far!, got, told, held: () => dialer!.size + listener!.size });
    });
  });

const TEXT = 'a line of the text\n'.repeat(40);

scenario(
  'closes both ends of a NATS byte stream when one side ends it',
  async ({ lab, near, got, told, held }) => {
    near.write(Buffer.from(TEXT));
    near.end();
    await lab.sleep(5);
    assert.is(got(), TEXT);
    assert.equal(told, { near: ['end', 'close'], far: ['end', 'close'] });
    assert.is(held(), 0);
  },
);

scenario(
  'delivers all data sent before a NATS byte stream ended to a late reader',
  async ({ lab, near, far, got, told, held }) => {
    far.pause();
    near.write(Buffer.from(TEXT));
    near.end(() => near.destroy());
    await lab.sleep(5);
    assert.equal(told, { near: ['close'], far: [] });
    far.write(Buffer.from('nobody takes this'));
    await lab.sleep(5);
    far.resume();
    await lab.sleep(5);
    assert.is(got(), TEXT);
    assert.equal(told.far, ['end', 'close']);
    assert.is(held(), 0);
  },
);

test.run();
