/**
 * Tests the disk reserve in isolation on an in-memory disk. A crash at any point while the reserve is created
 * must not cause writes to be rejected when space is available.
 */

import * as assert from 'uvu/assert';
import { DiskReserve, type DiskReserveOptions } from '../../src/node/directory/disk_reserve.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { SpaceGate } from '../../src/storage/engine/write_throttle.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;
const PATH = 'data';
const RESERVE = `${PATH}/reserve`;

interface Fixture {
  readonly diskReserve: DiskReserve;
  /** Each change of `isExhausted`. */
  readonly changes: boolean[];
  readonly warnings: string[];
}

function createReserve(
  disk: MemoryDisk,
  full: { is: boolean } = { is: false },
  dataBytes = 64 * MIB,
  some: Partial<DiskReserveOptions> = {},
): Fixture {
  const changes: boolean[] = [];
  const warnings: string[] = [];
  let nowMs = 0;
  const diskReserve = new DiskReserve({
    disk,
    path: PATH,
    maxBytes: 6 * MIB,
    dataBytes: () => dataBytes,
    neededBytes: () => 5 * MIB,
    compactionTempBytes: () => 0,
    applier: { appliedBytes: 0 },
    gate: new SpaceGate(),
    isFull: () => full.is,
    isBusy: () => false,
    nowMs: () => (nowMs += 1_000),
    onExhausted: (isExhausted) => changes.push(isExhausted),
    warn: (message) => warnings.push(message),
    ...some,
  });
  return { diskReserve, changes, warnings };
}

async function runRounds({ diskReserve }: Pick<Fixture, 'diskReserve'>, count: number): Promise<void> {
  for (let round = 0; round < count; round++) {
    diskReserve.run();
    await diskReserve.idle();
  }
}

async function newDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk({ capacityBytes: 100 * MIB });
  await disk.makeDirectory(PATH);
  await disk.syncDirectory('');
  return disk;
}

async function names(disk: MemoryDisk): Promise<string[]> {
  return disk.list(PATH);
}

for (const rule of ['killed', ...LOSS_RULES] as const) {
  test(`accepts writes after a crash at any point of creating the disk reserve file (${rule})`, async () => {
    let ended = 0;
    for (let at = 1; ; at++) {
      const disk = await newDisk();
      disk.crashAt(at);
      await runRounds(createReserve(disk), 2);
      if (!disk.down) break;
      ended++;
      const left = rule === 'killed' ? disk.fork() : disk;
      if (rule !== 'killed') left.crash(rule, () => 0.5);
      const next = createReserve(left);
      await runRounds(next, 3);
      assert.equal(next.changes, [], `ended at operation ${at}: no write is refused`);
      assert.equal(next.warnings, []);
      assert.equal(await names(left), ['reserve'], `ended at operation ${at}`);
      assert.is((await left.readFile(RESERVE)).length, 6 * MIB);
    }
    assert.ok(ended >= 5, `${ended} points`);
  });
}

test('rejects writes after the disk reserve is spent only until there is space to refill it', async () => {
  const disk = await newDisk();
  const full = { is: false };
  const first = createReserve(disk, full);
  await runRounds(first, 2);
  full.is = true;
  disk.capacityBytes = 6 * MIB;
  await runRounds(first, 3);
  assert.equal(first.changes, [true]);
  assert.is((await disk.readFile(RESERVE)).length, 0);
  const second = createReserve(disk.fork());
  await runRounds(second, 2);
  assert.equal(second.changes, [true], 'it is remembered over a restart');
  disk.capacityBytes = 100 * MIB;
  const third = createReserve(disk);
  await runRounds(third, 3);
  assert.equal(third.changes, [], 'there was room again when it started');
  assert.is((await disk.readFile(RESERVE)).length, 6 * MIB);
});

test('shrinks the reserved disk space when the store shrinks', async () => {
  const disk = await newDisk();
  const data = { bytes: 64 * MIB };
  const life = createReserve(disk, { is: false }, 0, { dataBytes: () => data.bytes });
  await runRounds(life, 2);
  assert.is((await disk.readFile(RESERVE)).length, 6 * MIB);
  data.bytes = 16 * MIB;
  await runRounds(life, 1);
  assert.is((await disk.readFile(RESERVE)).length, 2 * MIB);
  data.bytes = 0;
  await runRounds(life, 1);
  assert.equal(await names(disk), []);
  assert.equal(life.changes, []);
});

test('leaves no partial disk reserve file when writing it fails', async () => {
  const disk = await newDisk();
  const life = createReserve(disk);
  disk.failSync(1);
  await runRounds(life, 1);
  assert.is(life.warnings.length, 1);
  assert.equal(await names(disk), []);
  await runRounds(life, 2);
  assert.equal(await names(disk), ['reserve']);
  assert.equal(life.changes, []);
});

test('rejects growing writes while space remains for compaction, and resumes when more is free', async () => {
  const disk = await newDisk();
  const life = createReserve(disk, { is: false }, 0);
  disk.capacityBytes = 5.5 * MIB;
  await runRounds(life, 1);
  assert.equal(life.changes, []);
  assert.is(life.diskReserve.spareBytes, 0.5 * MIB);
  disk.capacityBytes = 5 * MIB;
  await runRounds(life, 1);
  assert.ok(life.diskReserve.isReclaiming);
  await runRounds(life, 1);
  assert.equal(life.changes, [true]);
  disk.capacityBytes = 6 * MIB;
  await runRounds(life, 1);
  assert.equal(life.changes, [true], 'not to and fro');
  disk.capacityBytes = 6.5 * MIB;
  await runRounds(life, 1);
  assert.equal(life.changes, [true, false]);
  assert.equal(await names(disk), []);
});

test('keeps reclaiming disk space in a busy store until ten seconds free nothing', async () => {
  const disk = await newDisk();
  const life = createReserve(disk, { is: false }, 0, { isBusy: () => true });
  disk.capacityBytes = 2 * MIB;
  await runRounds(life, 8);
  disk.capacityBytes = 4 * MIB;
  await runRounds(life, 10);
  assert.equal([life.diskReserve.isReclaiming, life.changes], [true, []]);
  await runRounds(life, 1);
  assert.equal([life.diskReserve.isReclaiming, life.changes], [false, [true]]);
});

test('rechecks free disk space by the bytes written, and holds writes when the check is late', async () => {
  const disk = await newDisk();
  const written = { appliedBytes: 0 };
  const gate = new SpaceGate();
  const diskReserve = createReserve(disk, { is: false }, 0, {
    gate,
    applier: written,
  }).diskReserve;
  assert.is(diskReserve.released, false);
  await diskReserve.idle();
  assert.is(diskReserve.spareBytes, 95 * MIB);
  disk.capacityBytes = 3 * MIB;
  written.appliedBytes = 10 * MIB;
  assert.is(diskReserve.released, false);
  await diskReserve.idle();
  assert.is(diskReserve.released, false, 'not looked at yet');
  written.appliedBytes = 12 * MIB;
  assert.is(diskReserve.released, false);
  assert.is(gate.held, undefined);
  await diskReserve.idle();
  assert.is(diskReserve.released, true);
});

test('holds writes for a new disk space check when they exceed the last measured space', async () => {
  const written = { appliedBytes: 0 };
  const gate = new SpaceGate();
  const { diskReserve } = createReserve(await newDisk(), { is: false }, 0, {
    gate,
    applier: written,
  });
  await runRounds({ diskReserve }, 1);
  written.appliedBytes = 50 * MIB;
  assert.is(diskReserve.released, false);
  assert.ok(gate.held !== undefined);
  await gate.held;
  assert.is(gate.held, undefined);
});

test.run();
