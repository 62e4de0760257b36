/**
 * Tests the gauge of disk space and its reserve file on an in-memory disk. A crash at any point while the
 * reserve is created must not cause writes to be rejected when space is available.
 */

import { randomBytes } from 'node:crypto';
import { deflateSync } from 'node:zlib';
import * as assert from 'uvu/assert';
import { initialFacts } from '../../src/node/condition/facts.ts';
import { SpaceGauge, type SpaceGaugeOptions } from '../../src/node/directory/space_gauge.ts';
import { Health } from '../../src/node/replication/health.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { SpaceGate } from '../../src/storage/engine/write_throttle.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;
const PATH = 'data';
const RESERVE = `${PATH}/reserve`;

function createReserve(
  disk: MemoryDisk,
  full: { is: boolean } = { is: false },
  dataBytes = 64 * MIB,
  some: Partial<SpaceGaugeOptions> = {},
) {
  /** Whether the disk is full, at each change. */
  const changes: boolean[] = [];
  const warnings: string[] = [];
  let nowMs = 0;
  const configuration = { voters: [1], votersOutgoing: [], learners: [], members: [], lastId: 1 };
  const health = new Health(initialFacts({ priority: 1, electionTimeoutMs: 1_000, configuration }));
  health.onAssessed = (before) => {
    const isFull = health.condition.space === 'full';
    if (isFull !== (before.condition.space === 'full')) changes.push(isFull);
  };
  let alarm: { atBytes: number; call: () => void } | undefined;
  const applier = {
    appliedBytes: 0,
    whenApplied: (atBytes: number, call: () => void) => (alarm = { atBytes, call }),
  };
  const applyUpTo = (bytes: number): void => {
    applier.appliedBytes = bytes;
    const due = alarm;
    if (due === undefined || bytes < due.atBytes) return;
    alarm = undefined;
    due.call();
  };
  const gate = new SpaceGate();
  const gauge = new SpaceGauge({
    ...{ disk, path: PATH, health, applier, gate },
    ports: {
      clock: { monotonicMs: () => (nowMs += 1_000), wallMs: () => 0 },
      random: { next: Math.random, bytes: randomBytes },
    },
    maxBytes: 6 * MIB,
    isInstalling: () => false,
    dataBytes: () => dataBytes,
    unflushedBytes: () => 0,
    demand: () => ({ neededBytes: 5 * MIB, temporaryBytes: 0, hasFailedWrite: full.is, isFreeing: false }),
    warn: (message) => warnings.push(message),
    ...some,
  });
  return { gauge, health, gate, applyUpTo, changes, warnings };
}

async function runRounds({ gauge }: { gauge: SpaceGauge }, count: number): Promise<void> {
  for (let round = 0; round < count; round++) await gauge.run();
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
  assert.is((await disk.readFile(RESERVE)).length, MIB / 2);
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

test('fills the reserve with bytes that do not compress, and replaces the zeros of an older release', async () => {
  for (const hasZeros of [false, true]) {
    const disk = await newDisk();
    if (hasZeros) {
      const file = await disk.open(RESERVE, 'open');
      await file.write([new Uint8Array(6 * MIB)], 0);
      await file.close();
    }
    await runRounds(createReserve(disk), 2);
    const reserve = await disk.readFile(RESERVE);
    assert.is(reserve.length, 6 * MIB);
    assert.ok(deflateSync(reserve, { level: 1 }).length > reserve.length);
  }
});

test('makes the reserve again after somebody has removed it', async () => {
  const disk = await newDisk();
  const life = createReserve(disk);
  await runRounds(life, 2);
  await disk.remove(RESERVE);
  await runRounds(life, 32);
  assert.is((await disk.readFile(RESERVE)).length, 6 * MIB);
});

test('spends the reserve for a snapshot that does not fit, and makes it again after the install', async () => {
  const disk = await newDisk();
  let isInstalling = true;
  const life = createReserve(disk, { is: false }, 0, { isInstalling: () => isInstalling });
  life.health.note({ hasRefusedSnapshot: true });
  await runRounds(life, 1);
  assert.is((await disk.readFile(RESERVE)).length, 0);
  life.health.note({ hasRefusedSnapshot: false });
  await runRounds(life, 2);
  assert.equal(await names(disk), []);
  isInstalling = false;
  await runRounds(life, 1);
  assert.is((await disk.readFile(RESERVE)).length, MIB / 2);
});

test('rechecks free disk space by the bytes written', async () => {
  const disk = await newDisk();
  const { gauge, health, gate, applyUpTo } = createReserve(disk, { is: false }, 0);
  applyUpTo(1);
  await gauge.idle();
  assert.is(health.assessment.space.spareBytes, 95 * MIB);
  disk.capacityBytes = 3 * MIB;
  applyUpTo(10 * MIB);
  await gauge.idle();
  assert.is(health.policy.freesSpace, false, 'not looked at yet');
  applyUpTo(12 * MIB);
  assert.is(gate.held, undefined);
  await gauge.idle();
  assert.is(health.policy.freesSpace, true);
});

test('holds writes for a new disk space check when they exceed the last measured space', async () => {
  const life = createReserve(await newDisk(), { is: false }, 0);
  await runRounds(life, 1);
  life.applyUpTo(12 * MIB);
  assert.is(life.gate.held, undefined);
  life.applyUpTo(50 * MIB);
  assert.ok(life.gate.held !== undefined);
  await life.gate.held;
  assert.is(life.gate.held, undefined);
});

test.run();
