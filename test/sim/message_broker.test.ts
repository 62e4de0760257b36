/** Tests that the simulated message broker routes and drops messages like a NATS server. */
import * as assert from 'uvu/assert';
import { type Bus, type BusMessage, isNoResponders } from '../../src/foundation/nats/bus.ts';
import { test } from '../support/suite.ts';
import { BrokerLab } from './broker_lab.ts';

const KIB = 1024;

class Lab extends BrokerLab {
  readonly main = this.broker({ maxPayloadBytes: 4 * KIB, maxPendingBytes: 16 * KIB });
}

const scenario = (name: string, body: (lab: Lab) => Promise<void>): void =>
  test(name, async () => {
    const lab = new Lab(1);
    await lab.scheduler.drive(() => body(lab), { deadlineMs: 60_000 });
  });

/** Subscribes to a subject and collects its messages as text. */
function listen(bus: Bus, subject: string, queue?: string): string[] {
  const got: string[] = [];
  bus.subscribe(subject, ({ data }) => got.push(Buffer.from(data).toString()), queue);
  return got;
}

const publishText = (bus: Bus, subject: string, text: string): void =>
  bus.publish(subject, Buffer.from(text));
const numbers = (count: number): string[] => Array.from({ length: count }, (_, i) => String(i));

scenario(
  'the simulated broker matches subject wildcards for one token or all remaining tokens',
  async (lab) => {
    const bus = lab.main.bus(lab.process('a'));
    const got = {
      exact: listen(bus, 'x.y'),
      one: listen(bus, 'x.*'),
      middle: listen(bus, '*.y.z'),
      rest: listen(bus, 'x.>'),
    };
    await lab.sleep(5);
    for (const subject of ['x', 'x.y', 'x.z', 'x.y.z', 'w.y.z']) publishText(bus, subject, subject);
    await lab.sleep(5);
    assert.equal(got, {
      exact: ['x.y'],
      one: ['x.y', 'x.z'],
      middle: ['x.y.z', 'w.y.z'],
      rest: ['x.y', 'x.z', 'x.y.z'],
    });
  },
);

scenario(
  'the simulated broker delivers in order to each subscriber and one member per queue group',
  async (lab) => {
    const [a, b, c, sender] = ['a', 'b', 'c', 'd'].map((lane) => lab.main.bus(lab.process(lane)));
    const workers = [listen(a!, 'work', 'group'), listen(b!, 'work', 'group')];
    const alone = listen(c!, 'work');
    await lab.sleep(5);
    for (const text of numbers(40)) publishText(sender!, 'work', text);
    await lab.sleep(5);
    assert.equal(alone, numbers(40));
    assert.ok(workers.every((got) => got.length > 5));
    assert.equal(
      workers.flat().sort((x, y) => Number(x) - Number(y)),
      numbers(40),
    );
  },
);

scenario('the simulated broker sends no-responders only to a client subscribed to the reply', async (lab) => {
  const asks = lab.main.bus(lab.process('a'));
  const other = lab.main.bus(lab.process('b'));
  const got: BusMessage[] = [];
  asks.subscribe('inbox.*', (message) => got.push(message));
  await lab.sleep(5);
  other.publish('nobody', Buffer.from('?'), { reply: 'inbox.1' });
  asks.publish('nobody', Buffer.from('?'));
  await lab.sleep(5);
  assert.equal(got, []);
  asks.publish('nobody', Buffer.from('?'), { reply: 'inbox.2' });
  await lab.sleep(5);
  assert.equal(
    got.map((message) => [message.subject, isNoResponders(message)]),
    [['inbox.2', true]],
  );
});

scenario(
  'the simulated broker delivers headers, and rejects an oversized message at the sender',
  async (lab) => {
    const bus = lab.main.bus(lab.process('a'));
    const got: (string | undefined)[] = [];
    bus.subscribe('x', ({ headers }) => got.push(headers?.get('kind')));
    await lab.sleep(5);
    bus.publish('x', new Uint8Array(bus.maxPayloadBytes), { headers: { kind: 'large' } });
    await lab.sleep(5);
    assert.equal(got, ['large']);
    assert.throws(() => bus.publish('x', new Uint8Array(bus.maxPayloadBytes + 1)), /allowed: 4096/);
  },
);

scenario(
  'a simulated broker restart loses messages published meanwhile, but no subscription',
  async (lab) => {
    const [a, b] = ['a', 'b'].map((lane) => lab.main.bus(lab.process(lane)));
    const got = listen(b!, 'x');
    const changes: boolean[] = [];
    a!.onChange((connected) => changes.push(connected));
    await lab.sleep(5);
    lab.main.stop();
    publishText(a!, 'x', 'nobody knows yet');
    await lab.sleep(500);
    assert.is(a!.connected, false);
    assert.ok(a!.problem);
    publishText(a!, 'x', 'lost');
    lab.main.start();
    await lab.sleep(500);
    publishText(a!, 'x', 'after');
    await lab.sleep(5);
    assert.equal(got, ['after']);
    assert.equal(changes, [true, false, true]);
  },
);

scenario(
  'a short partition from the simulated broker delays messages, and a long one drops them',
  async (lab) => {
    const [a, b] = ['a', 'b'].map((lane) => lab.main.bus(lab.process(lane)));
    const got = listen(b!, 'x');
    await lab.sleep(5);
    lab.main.setAccess('b', { blocked: true });
    for (const text of numbers(10)) publishText(a!, 'x', text);
    await lab.sleep(1_000);
    assert.equal(got, []);
    lab.main.setAccess('b', {});
    publishText(a!, 'x', '10');
    await lab.sleep(5);
    assert.equal(got, numbers(11));
    lab.main.setAccess('b', { blocked: true });
    publishText(a!, 'x', 'lost');
    await lab.sleep(7_000);
    assert.is(b!.connected, false);
    lab.main.setAccess('b', {});
    await lab.sleep(500);
    publishText(a!, 'x', 'after');
    await lab.sleep(5);
    assert.equal(got, [...numbers(11), 'after']);
  },
);

scenario('the simulated broker disconnects a slow consumer, which then reconnects', async (lab) => {
  const reader = lab.process('b');
  const [a, b] = [lab.process('a'), reader].map((process) => lab.main.bus(process));
  const got: number[] = [];
  b!.subscribe('x', ({ data }) => got.push(data.length));
  await lab.sleep(5);
  reader.pause();
  for (let i = 0; i < 10; i++) a!.publish('x', new Uint8Array(2 * KIB));
  await lab.sleep(5);
  reader.resume();
  await lab.sleep(5);
  assert.ok(got.length <= 8, 'what was above the bound is lost');
  assert.is(b!.connected, false);
  await lab.sleep(500);
  a!.publish('x', new Uint8Array(1));
  await lab.sleep(5);
  assert.is(got.at(-1), 1);
});

scenario(
  'the simulated broker drops subscriptions at once on a kill, and later on a power failure',
  async (lab) => {
    const asks = lab.main.bus(lab.process('a'));
    let refusals = 0;
    asks.subscribe('inbox', (message) => {
      if (isNoResponders(message)) refusals++;
    });
    const ask = async (): Promise<number> => {
      refusals = 0;
      asks.publish('x', Buffer.from('?'), { reply: 'inbox' });
      await lab.sleep(5);
      return refusals;
    };
    for (const isDark of [false, true]) {
      const process = lab.process('b');
      listen(lab.main.bus(process), 'x');
      await lab.sleep(5);
      assert.is(await ask(), 0);
      process.kill();
      lab.main.processEnded(process, isDark);
      await lab.sleep(5);
      assert.is(await ask(), isDark ? 0 : 1);
      await lab.sleep(10_000);
      assert.is(await ask(), 1);
    }
  },
);

test.run();
