/** Tests the links with a bandwidth, and the disks and processes that are slow by a factor. */
import * as assert from 'uvu/assert';
import { Trace } from '../../src/sim/core/trace.ts';
import { Bottleneck } from '../../src/sim/machines/bottleneck.ts';
import { PeerNetwork } from '../../src/sim/machines/peer_network.ts';
import { SimDisk } from '../../src/sim/machines/sim_disk.ts';
import { MemoryTransport } from '../../transports/memory.ts';
import { test } from '../support/suite.ts';
import { BrokerLab } from './broker_lab.ts';

const scenario = (name: string, body: (lab: BrokerLab) => Promise<void>): void =>
  test(name, async () => {
    const lab = new BrokerLab(1);
    await lab.scheduler.drive(() => body(lab), { deadlineMs: 60_000 });
  });

const traceOf = ({ scheduler }: BrokerLab): Trace => new Trace(false, () => scheduler.nowMs);
/** Rounds away the latency of a link. */
const tensSince = (lab: BrokerLab, beganMs: number): number =>
  10 * Math.round((lab.scheduler.nowMs - beganMs) / 10);

scenario('a bottleneck passes a message at once when it has no limit', async (lab) => {
  let passed = false;
  const { pending } = lab.scheduler;
  new Bottleneck(lab.scheduler, () => undefined).send(1e9, () => (passed = true));
  assert.ok(passed);
  assert.is(lab.scheduler.pending, pending);
});

scenario('a bottleneck keeps the order, and drains at once when its limit is lifted', async (lab) => {
  let limit: number | undefined = 1_000;
  const bottleneck = new Bottleneck(lab.scheduler, () => limit);
  const passed: string[] = [];
  const send = (bytes: number): void =>
    bottleneck.send(bytes, () => passed.push(`${bytes} at ${lab.scheduler.nowMs}`));
  for (const bytes of [100, 0, 1e6]) send(bytes);
  await lab.sleep(120);
  limit = undefined;
  send(1);
  await lab.sleep(1_000);
  assert.equal(passed, ['100 at 100', '0 at 100', '1000000 at 150', '1 at 150']);
});

scenario('a bottleneck is free for new messages when it is cleared', async (lab) => {
  const bottleneck = new Bottleneck(lab.scheduler, () => 1_000);
  const passed: string[] = [];
  bottleneck.send(30, () => passed.push('dropped'));
  bottleneck.clear();
  bottleneck.send(40, () => passed.push(`at ${lab.scheduler.nowMs}`));
  await lab.sleep(1_000);
  assert.equal(passed, ['at 40']);
});

scenario('a small frame waits behind a large one when a direct link has a bandwidth', async (lab) => {
  const network = new PeerNetwork(lab.scheduler, traceOf(lab), lab.random);
  const sender = new MemoryTransport(network, 1, 'one', lab.process('node-1'));
  const receiver = new MemoryTransport(network, 2, 'two', lab.process('node-2'));
  const seen: string[] = [];
  const beganMs = 1_000;
  await sender.start({ frame: () => assert.unreachable() });
  await receiver.start({
    frame: ({ payload }) => seen.push(`${payload.length} at ${tensSince(lab, beganMs)}`),
    receiving: () => seen.push(`part at ${tensSince(lab, beganMs)}`),
  });
  sender.setPeer(2, 'two');
  await lab.sleep(beganMs);
  network.setLink(1, 2, { bytesPerSecond: 100_000 });
  for (const bytes of [12_000, 1_000]) sender.send(2, [new Uint8Array(bytes)]);
  assert.is(sender.stats().queuedBytes, 13_000);
  await lab.sleep(1_000);
  assert.equal(seen, ['part at 50', 'part at 100', '12000 at 120', '1000 at 130']);
  assert.is(sender.stats().queuedBytes, 0);
});

scenario('messages queue on one route only when that route of a broker has a bandwidth', async (lab) => {
  const broker = lab.broker({ maxPayloadBytes: 1e6, maxPendingBytes: 1e6 });
  const sender = broker.bus(lab.process('a'));
  const seen: string[] = [];
  const beganMs = 10;
  for (const lane of ['far', 'near'])
    broker.bus(lab.process(lane)).subscribe('x', () => seen.push(`${lane} at ${tensSince(lab, beganMs)}`));
  await lab.sleep(beganMs);
  broker.setRoute('a', 'far', { bytesPerSecond: 100_000 });
  for (const bytes of [12_000, 1_000]) sender.publish('x', new Uint8Array(bytes));
  await lab.sleep(1_000);
  assert.equal(seen, ['near at 0', 'near at 0', 'far at 120', 'far at 130']);
});

scenario('a sync takes that many times longer when a disk is slow by a factor', async (lab) => {
  const syncMs = async (slowness: number): Promise<number> => {
    const disk = new SimDisk({ lane: 'a', random: lab.random.fork('disk'), trace: traceOf(lab) });
    const file = await disk.view(lab.process('a')).open('file', 'create');
    disk.slowness = slowness;
    const beganMs = lab.scheduler.nowMs;
    await file.sync();
    return lab.scheduler.nowMs - beganMs;
  };
  assert.is(Math.round((await syncMs(700)) / (await syncMs(1))), 700);
});

scenario('a process runs its events in order, and only in its slices, while it is throttled', async (lab) => {
  const process = lab.process('a');
  const ran: string[] = [];
  const lift = process.throttle(100);
  for (const dueMs of [10, 20, 99.5, 101, 210])
    process.after(dueMs, () => ran.push(`${dueMs} at ${lab.scheduler.nowMs}`));
  await lab.sleep(250);
  lift();
  process.after(100, () => ran.push(`free at ${lab.scheduler.nowMs}`));
  await lab.sleep(200);
  assert.equal(ran, ['10 at 99', '20 at 99', '99.5 at 99.5', '101 at 199', '210 at 250', 'free at 350']);
});

scenario('a paused process stays paused when it is also throttled', async (lab) => {
  const process = lab.process('a');
  let ranMs = 0;
  process.throttle(10);
  process.pause();
  process.after(1, () => (ranMs = lab.scheduler.nowMs));
  await lab.sleep(105);
  process.resume();
  await lab.sleep(100);
  assert.is(ranMs, 109);
});

test.run();
