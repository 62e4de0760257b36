/** Replication over a link that carries its messages in order, at a limited rate. A tick stands for 50 ms. */
import * as assert from 'uvu/assert';
import type { Message } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf } from './cluster.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const TICKS_PER_S = 20;
const ELECTION_TICKS = 16;
const SNAPSHOT_BYTES = 4 * MIB;
const DEFAULTS = {
  electionTicks: ELECTION_TICKS,
  maxAppendBytes: MIB,
  maxInflightBytes: 16 * MIB,
  maxUncommittedBytes: 64 * MIB,
  snapshotChunkBytes: 512 * KIB,
};

function bytesOf(message: Message): number {
  if (message.type === 'snapshotChunkRequest') return 64 + message.data.length;
  return message.type === 'appendRequest'
    ? message.entries.reduce((sum, { data }) => sum + data.length, 64)
    : 16;
}

/** Node 1 leads, and node 3 is down behind the link. */
class SlowLink {
  readonly cluster = new Cluster(configurationOf([1, 2, 3]), { raft: DEFAULTS });
  readonly leader = this.cluster.elect(1);
  readonly follower = this.cluster.node(3);
  ticks = 0;
  carriedBytes = 0;
  /** The longest time that a heartbeat has waited for the messages before it. */
  heartbeatWaitTicks = 0;
  loses: (message: Message) => boolean = () => false;
  readonly #bytesPerTick: number;
  readonly #delayTicks: number;
  #busyUntil = 0;
  readonly #queue: { message: Message; due: number }[] = [];

  constructor(mbits: number, delayTicks = 0) {
    this.#bytesPerTick = (mbits * 125_000) / TICKS_PER_S;
    this.#delayTicks = delayTicks;
    this.follower.crash();
  }

  needSnapshot(): this {
    this.leader.propose('a', 'b');
    this.cluster.run(2);
    this.leader.takeSnapshot(0, SNAPSHOT_BYTES);
    this.follower.restart();
    return this;
  }

  needEntries(bytes: number): this {
    for (let i = 0; i < bytes; i += 16 * KIB) this.leader.propose('x'.repeat(16 * KIB));
    this.cluster.run(2);
    this.follower.restart();
    return this;
  }

  tick(): void {
    this.ticks++;
    while (this.#queue[0] !== undefined && this.#queue[0].due <= this.ticks) {
      const { message } = this.#queue.shift()!;
      if (!this.loses(message)) this.cluster.deliverOne(message);
    }
    if (this.#busyUntil > this.ticks) this.follower.raft.receivingFrom(1);
    this.cluster.run(1, (message) => {
      if (message.to !== 3 || message.from !== 1) return !this.loses(message);
      const start = Math.max(this.#busyUntil, this.ticks);
      if (message.type === 'heartbeatRequest')
        this.heartbeatWaitTicks = Math.max(this.heartbeatWaitTicks, start - this.ticks);
      this.carriedBytes += bytesOf(message);
      this.#busyUntil = start + bytesOf(message) / this.#bytesPerTick;
      this.#queue.push({ message, due: this.#busyUntil + this.#delayTicks });
      return false;
    });
  }

  /** Runs until the follower is level, and asserts that the link has carried `bytes` about once. */
  assertCarriesOnce(bytes: number, extraTicks = 0): void {
    const maxTicks = (1.5 * bytes) / this.#bytesPerTick + 2 * TICKS_PER_S + extraTicks;
    const isLevel = (): boolean => this.follower.machine.index === this.leader.machine.index;
    while (!isLevel() && this.ticks < maxTicks) this.tick();
    const outcome = `${(this.carriedBytes / bytes).toFixed(2)} times the data in ${this.ticks} ticks`;
    assert.ok(isLevel(), `not level after ${outcome}`);
    assert.ok(this.carriedBytes < 1.2 * bytes, outcome);
  }
}

for (const mbits of [0.5, 4, 20]) {
  test(`carries a snapshot once when the link has ${mbits} Mbit/s`, () => {
    new SlowLink(mbits).needSnapshot().assertCarriesOnce(SNAPSHOT_BYTES);
  });

  test(`carries entries once when the link has ${mbits} Mbit/s`, () => {
    new SlowLink(mbits).needEntries(2 * MIB).assertCarriesOnce(2 * MIB);
  });
}

test('keeps no heartbeat behind a chunk for an election timeout when the link is slow', () => {
  const link = new SlowLink(0.5).needSnapshot();
  for (let i = 0; i < 400; i++) link.tick();
  assert.ok(link.carriedBytes > MIB);
  assert.ok(link.heartbeatWaitTicks < ELECTION_TICKS, `${link.heartbeatWaitTicks} ticks`);
});

test('sends large chunks once when the link is fast but long', () => {
  new SlowLink(100, 12).needSnapshot().assertCarriesOnce(SNAPSHOT_BYTES, 250);
});

for (const type of ['snapshotChunkRequest', 'snapshotChunkResponse']) {
  test(`goes on within two seconds when a ${type} is lost`, () => {
    const link = new SlowLink(4).needSnapshot();
    let count = 0;
    link.loses = (message) => message.type === type && ++count % 10 === 0;
    link.assertCarriesOnce(SNAPSHOT_BYTES, 4 * TICKS_PER_S);
    assert.ok(count >= 20);
  });
}

test('leaves the link free for a repair when the follower drops all entries', () => {
  const link = new SlowLink(20).needEntries(4 * MIB);
  link.loses = (message) =>
    message.type === 'appendRequest' && message.to === 3 && message.entries.length > 0;
  for (let i = 0; i < 100; i++) link.tick();
  link.heartbeatWaitTicks = 0;
  for (let i = 0; i < 100; i++) link.tick();
  assert.ok(link.heartbeatWaitTicks < 2, `${link.heartbeatWaitTicks} ticks`);
  link.loses = () => false;
  link.carriedBytes = 0;
  link.assertCarriesOnce(4 * MIB, link.ticks);
});

test.run();
