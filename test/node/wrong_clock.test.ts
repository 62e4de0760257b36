/** Tests that a read at a wall-clock time is right or rejected when a node's clock is or was wrong. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { clockStatusOf } from '../../src/wire/messages/clock_status.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const HOUR_MS = 3_600_000;
const SPEEDUP = 20;
/** More than one round of the clock check. */
const ROUND_MS = 60;

async function withLab(count: number, use: (lab: ClusterLab) => Promise<void>): Promise<void> {
  await using lab = await ClusterLab.start(count, {}, new Map(), SPEEDUP);
  await use(lab);
}

async function restart(lab: ClusterLab, wallOffsetMs: number, downMs = 0): Promise<Store> {
  await lab.stopNode(1);
  blockFor(downMs);
  await lab.startNode(1, wallOffsetMs);
  const { store, node } = await lab.leader();
  await node.whenApplied(5_000);
  return store;
}

/** Writes `value` and returns its revision and a true time at which it was current. */
async function write(store: Store, value: string): Promise<{ revision: number; atTimeMs: number }> {
  const { revision } = await store.put('key', value);
  blockFor(100);
  return { revision, atTimeMs: testPorts.clock.wallMs() };
}

const read = async (store: Store, { atTimeMs }: { atTimeMs: number }): Promise<string | undefined> =>
  text(await store.get('key', { atTimeMs }));

test('rejects reads by time, and shows the offset and revisions, after a start with a fast clock', () =>
  withLab(1, async (lab) => {
    const old = await write(lab.node(1).store, 'old');
    await write(await restart(lab, 2 * HOUR_MS, 2_000), 'during');
    const store = await restart(lab, 0);
    const good = await write(store, 'good');
    const error = await failureOf(read(store, good));
    assert.is(error.code, 'INVALID_ARGUMENT');
    assert.match(error.message, 'the store clock is 2 h ahead');
    assert.match(error.message, `revision ${old.revision} if the store clock was correct at that time`);
    assert.match(error.message, `revision ${good.revision} if it had the current offset`);
    assert.is(await codeOf(store.count({ atTimeMs: good.atTimeMs })), 'INVALID_ARGUMENT');
    const clock = clockStatusOf(lab.node(1).node.service.status());
    assert.ok(clock?.isOff === true && Math.abs(clock.offsetMs - 2 * HOUR_MS) < 1_000);
  }));

test('rejects only reads at earlier times when a long downtime has absorbed the clock offset', () =>
  withLab(1, async (lab) => {
    await write(await restart(lab, 2 * HOUR_MS), 'during');
    const misdated = await write(await restart(lab, 0), 'misdated');
    let store = await restart(lab, 0, 3 * HOUR_MS);
    await sleep(ROUND_MS);
    const later = await write(store, 'later');
    store = await restart(lab, 0);
    assert.is(await codeOf(read(store, misdated)), 'INVALID_ARGUMENT');
    assert.is(await read(store, later), 'later');
  }));

test('rejects reads at times from a run with a slow clock, also after a restart', () =>
  withLab(3, async (lab) => {
    const restartAll = async (wallOffsetMs: number, downMs: number): Promise<Store> => {
      for (const id of [1, 2, 3]) await lab.stopNode(id);
      blockFor(downMs);
      for (const id of [1, 2, 3]) await lab.startNode(id, wallOffsetMs);
      return (await lab.leader()).store;
    };
    let store = await restartAll(-2 * HOUR_MS, 3 * HOUR_MS);
    const good = await write(store, 'good');
    for (const { ports } of lab.nodes.values()) ports.wallOffsetMs = 0;
    await write(store, 'bad');
    assert.is(await codeOf(read(store, good)), 'INVALID_ARGUMENT');
    store = await restartAll(0, 0);
    const clock = () => clockStatusOf(lab.node(1).node.service.status());
    await until(() => clock()?.isOff === false, 'the store clock to catch up');
    assert.is(await codeOf(read(store, good)), 'INVALID_ARGUMENT');
  }));

test('rejects reads at earlier times when the cluster clock has slewed to a stepped wall clock', () =>
  withLab(1, async (lab) => {
    const { store, ports, node } = lab.node(1);
    const before = await write(store, 'before');
    ports.wallOffsetMs = -3_000;
    for (let round = 0; round < 8; round++) {
      await sleep(ROUND_MS);
      blockFor(40_000);
    }
    assert.is(clockStatusOf(node.service.status())?.isOff, false);
    assert.is(await codeOf(read(store, before)), 'INVALID_ARGUMENT');
  }));

test('rejects reads by time only on the member with a wrong clock, until it is corrected', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    const good = await write(leader.store, 'good');
    follower.ports.wallOffsetMs = -HOUR_MS;
    await sleep(ROUND_MS);
    assert.is(await read(leader.store, good), 'good');
    assert.is(await codeOf(read(follower.store, good)), 'INVALID_ARGUMENT');
    follower.ports.wallOffsetMs = 0;
    assert.is(await read(follower.store, good), 'good');
  }));

test('rejects reads at earlier times when the record of a wrong clock is corrupt', () =>
  withLab(1, async (lab) => {
    const before = await write(lab.node(1).store, 'before');
    const file = await lab.disks.get(1)!.open('node-1/clock.json', 'create');
    await file.close();
    assert.is(await codeOf(read(await restart(lab, 0, 1_000), before)), 'INVALID_ARGUMENT');
  }));

test.run();
