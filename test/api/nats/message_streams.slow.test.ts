/** Tests how NATS streams stay open or end as virtual time advances. */
import * as assert from 'uvu/assert';
import type { MessageStream } from '../../../src/api/nats/message_streams.ts';
import { MessageStreams } from '../../../src/api/nats/message_streams.ts';
import { ResponseOutput } from '../../../src/api/nats/responses.ts';
import { ResponseBudget } from '../../../src/api/response_budget.ts';
import type { KvError } from '../../../src/foundation/errors.ts';
import type { BusMessage, BusSubscription } from '../../../src/foundation/nats/bus.ts';
import { subjectsOf } from '../../../src/foundation/nats/subjects.ts';
import { MemoryBus } from '../../foundation/nats/memory_bus.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';

const INBOX = 'inbox';
const MIB = 1024 * 1024;

class StreamFixture {
  readonly time = new TestTime();
  readonly bus = new MemoryBus();
  readonly streams: MessageStreams;
  readonly output: ResponseOutput;
  readonly received: BusMessage[] = [];
  readonly ended: unknown[] = [];
  readonly client: BusSubscription;
  abandoned = 0;
  acknowledges = true;

  constructor() {
    const { bus } = this;
    const ports = this.time.ports();
    const budget = new ResponseBudget({ limitBytes: 64 * MIB, ports });
    const [spaceAgain, stalled] = [() => this.streams.onDrain(), () => undefined];
    this.output = new ResponseOutput({ bus, budget, maxBytes: MIB, onDrain: spaceAgain, onStuck: stalled });
    this.streams = new MessageStreams({ bus, subjects: subjectsOf('main'), nodeId: 1, ports, maxStreams: 2 });
    this.client = bus.subscribe(INBOX, (message) => {
      this.received.push(message);
      if (this.acknowledges && message.reply !== undefined) bus.publish(message.reply, new Uint8Array(0));
    });
  }

  open(): MessageStream {
    const stream = this.streams.open(INBOX, this.output, (error) => void this.ended.push(error));
    stream.setSource({
      acknowledged: () => undefined,
      stop: (error) => stream.end(error),
      abandon: () => void this.abandoned++,
    });
    return stream;
  }

  states(): (string | undefined)[] {
    return this.received.map(({ headers }) => headers?.get('Kvorum-Stream'));
  }
}

test('sends heartbeats on an idle NATS stream, and keeps it open while the client responds', async () => {
  const lab = new StreamFixture();
  const stream = lab.open();
  stream.send(Uint8Array.of(1));
  await lab.time.advance(120_000);
  assert.ok(lab.received.length >= 15, `${lab.received.length} messages in two minutes`);
  assert.equal(new Set(lab.states().slice(1)), new Set(['heartbeat']));
  assert.equal(
    lab.received.map(({ headers }) => Number(headers?.get('Kvorum-Sequence'))),
    lab.received.map((_, at) => at + 1),
  );
  assert.not(stream.isClosed);
  lab.streams.close();
  assert.is(lab.states().at(-1), 'end');
  assert.is(lab.received.at(-1)!.headers!.get('Kvorum-Code'), 'UNAVAILABLE');
  assert.is(lab.time.timers, 0);
});

test('ends a NATS stream with an error when the client does not respond for 30 seconds', async () => {
  const lab = new StreamFixture();
  lab.acknowledges = false;
  const stream = lab.open();
  stream.send(Uint8Array.of(1));
  await lab.time.advance(29_000);
  assert.not(stream.isClosed);
  await lab.time.advance(4_000);
  assert.ok(stream.isClosed);
  assert.is((lab.ended[0] as KvError).code, 'TIMEOUT');
  assert.is(lab.states().at(-1), 'end');
});

test("ends a NATS stream immediately when the client's inbox has no subscriber", async () => {
  const lab = new StreamFixture();
  const stream = lab.open();
  stream.send(Uint8Array.of(1));
  lab.client.close();
  stream.send(Uint8Array.of(2));
  assert.ok(stream.isClosed);
  assert.is(lab.abandoned, 1);
  const other = lab.open();
  await lab.time.advance(8_000);
  assert.ok(other.isClosed, 'a heartbeat shows it where nothing happens');
});

test('ends streams when the NATS connection drops, because messages may have been lost', async () => {
  const lab = new StreamFixture();
  const stream = lab.open();
  lab.bus.connected = false;
  stream.send(Uint8Array.of(1));
  lab.bus.connected = true;
  const later = lab.open();
  stream.send(Uint8Array.of(2));
  await lab.time.advance(3_000);
  assert.equal(lab.received, [], 'the client may not be back yet');
  await lab.time.advance(2_000);
  assert.ok(stream.isClosed);
  assert.not(later.isClosed);
  const end = lab.received.find(({ headers }) => headers?.get('Kvorum-Stream') === 'end');
  assert.is(end!.headers!.get('Kvorum-Code'), 'UNAVAILABLE');
});

test('limits the number of NATS streams, and frees a slot when one ends', () => {
  const lab = new StreamFixture();
  const first = lab.open();
  lab.open();
  assert.throws(
    () => lab.open(),
    (error: KvError) => error.code === 'OVERLOADED',
  );
  first.end();
  lab.open();
});

test.run();
