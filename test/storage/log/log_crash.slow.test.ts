/**
 * Tests log recovery after a power loss at every disk operation. Acknowledged entries must survive, term and
 * vote must never regress, and an uncorrupted log must always open.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import type { Entry, HardState } from '../../../src/raft/types.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES, type LossRule } from '../../../src/storage/disk/memory_disk_nodes.ts';
import type { SegmentedLog } from '../../../src/storage/log/segmented_log.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { entries, LOG_PATH, openLog, settle, VirtualPorts } from './log_fixture.ts';

/**
 * Tracks acknowledged and submitted writes. The recovered log must contain all acknowledged writes, and only
 * submitted ones.
 */
class DurabilityOracle {
  hardState: HardState = { term: 0, vote: 0, commit: 0 };
  submittedHardState: HardState = this.hardState;
  /** Acknowledged entries by index, and all submitted entries by `index:term`. */
  acknowledged = new Map<number, Entry>();
  submitted = new Map<string, Entry>();
  /** The log's first index is at most `start + 1`. An unacknowledged reset may or may not survive a crash. */
  start = 0;
  pendingReset: number | undefined;
  completedReset = 0;
  /** An unacknowledged append may have replaced the entries from this index on. */
  uncertainFrom = Number.POSITIVE_INFINITY;

  async append(log: SegmentedLog, hardState: HardState | undefined, added: Entry[]): Promise<void> {
    if (hardState !== undefined) this.submittedHardState = hardState;
    for (const each of added) this.submitted.set(`${each.index}:${each.term}`, each);
    const first = added[0]?.index ?? Number.POSITIVE_INFINITY;
    this.uncertainFrom = Math.min(this.uncertainFrom, first);
    const hard = this.submittedHardState;
    await log.append(hardState, added, true);
    this.hardState = hard;
    for (const index of [...this.acknowledged.keys()]) if (index >= first) this.acknowledged.delete(index);
    for (const each of added) this.acknowledged.set(each.index, each);
    this.uncertainFrom = Number.POSITIVE_INFINITY;
  }

  check(log: SegmentedLog, context: string): void {
    const { term, vote } = log.hardState;
    const ok =
      (term === this.hardState.term && vote === this.hardState.vote) ||
      (term === this.submittedHardState.term && vote === this.submittedHardState.vote);
    assert.ok(ok, `${context}: term ${term} vote ${vote}, acknowledged ${JSON.stringify(this.hardState)}`);
    const first = log.firstIndex();
    const last = log.lastIndex();
    if (this.pendingReset !== undefined && first === this.pendingReset + 1) {
      // The reset became durable although it was not acknowledged.
      this.start = this.pendingReset;
      this.completedReset = this.pendingReset;
      this.pendingReset = undefined;
      this.acknowledged.clear();
    }
    assert.ok(
      first - 1 <= this.start || first - 1 === this.completedReset,
      `${context}: starts at ${first}, cut at ${this.start}`,
    );
    const all = last >= first ? log.entries(first, last + 1, 1e9) : [];
    for (const each of all) {
      const known = this.submitted.get(`${each.index}:${each.term}`);
      assert.ok(known !== undefined, `${context}: entry ${each.index}:${each.term} was never written`);
      assert.is(Buffer.compare(known.data, each.data), 0, `${context}: entry ${each.index} has other bytes`);
    }
    for (const [index, each] of this.acknowledged) {
      if (index < first || index >= this.uncertainFrom) continue;
      assert.ok(index <= last, `${context}: acknowledged entry ${index} is gone, last is ${last}`);
      assert.is(log.term(index), each.term, `${context}: acknowledged entry ${index} has another term`);
    }
  }
}

/**
 * Runs appends, suffix and prefix truncations, segment rolls, an idle mark and a reset. Stops early if the
 * disk crashes.
 */
async function workload(disk: MemoryDisk, witness: DurabilityOracle, seed: number): Promise<void> {
  const ports = new VirtualPorts(seed);
  const log = await openLog(disk, { ports, segmentSizeBytes: 1024, preallocateBytes: 512 });
  let term = Math.max(1, log.hardState.term + 1);
  await witness.append(log, { term, vote: 1, commit: 0 }, []);
  let next = log.lastIndex() + 1;
  for (let round = 0; round < 6; round++) {
    await witness.append(log, undefined, entries(next, next + 2, term, 40));
    // Two concurrent appends share a sync, and either may be torn.
    const uneven = [entries(next + 3, next + 4, term, 9), entries(next + 5, next + 5, term, 300)];
    await Promise.all(uneven.map((added) => witness.append(log, undefined, added)));
    term++;
    await witness.append(log, { term, vote: round, commit: 0 }, entries(next + 4, next + 4, term, 33));
    next += 5;
    if (round === 2 || round === 4) {
      witness.start = Math.max(witness.start, next - 3);
      await log.cut(next - 3);
    }
    if (round === 3) await ports.advance(3000);
  }
  witness.pendingReset = next + 10;
  await log.reset(next + 10, term);
  witness.completedReset = next + 10;
  witness.start = next + 10;
  witness.acknowledged.clear();
  witness.pendingReset = undefined;
  next += 11;
  await witness.append(log, undefined, entries(next, next + 9, term, 100));
  await log.close();
}

async function runUntilCrash(disk: MemoryDisk, witness: DurabilityOracle, seed: number): Promise<void> {
  try {
    await workload(disk, witness, seed);
  } catch (error) {
    assert.instance(error, KvError);
    if (error instanceof KvError) assert.is(error.code, 'STORAGE_FAILED', error.message);
    assert.ok(disk.down, `failed without a crash: ${String(error)}`);
  }
  await settle();
}

async function countOperations(refusals = 0): Promise<number> {
  const disk = new MemoryDisk();
  if (refusals > 0) disk.holdFiles(refusals, () => nextTurn());
  await workload(disk, new DurabilityOracle(), 1);
  return disk.operations;
}

async function crashAtEveryOperation(rule: LossRule, refusals = 0): Promise<void> {
  const total = await countOperations(refusals);
  assert.ok(total > 100);
  for (let at = 1; at <= total; at++) {
    const context = `${rule}, crash at operation ${at} of ${total}`;
    const random = seeded(at);
    const disk = new MemoryDisk();
    if (refusals > 0) disk.holdFiles(refusals, () => nextTurn());
    const witness = new DurabilityOracle();
    disk.crashAt(at);
    await runUntilCrash(disk, witness, 1);
    disk.crash(rule, random);
    const log = await openLog(disk).catch((error: unknown) => {
      throw new Error(`${context}: ${String(error)}`);
    });
    witness.check(log, context);
    // The recovered entries must be durable, and the log must accept further appends.
    const last = log.lastIndex();
    const term = log.hardState.term + 1;
    disk.crash('all', random);
    const second = await openLog(disk);
    assert.is(second.lastIndex(), last, `${context}: recovery gave out what was not durable`);
    await second.append({ term, vote: 2, commit: 0 }, entries(last + 1, last + 30, term, 50), true);
    disk.crash('all', random);
    const third = await openLog(disk);
    assert.is(third.lastIndex(), last + 30, context);
    assert.is(third.hardState.term, term, context);
    witness.submittedHardState = third.hardState;
    for (const each of entries(last + 1, last + 30, term, 50))
      witness.submitted.set(`${each.index}:${term}`, each);
    witness.check(third, context);
    await third.close();
  }
}

for (const rule of LOSS_RULES) {
  test(`keeps acknowledged log entries after a crash at any disk operation (loss rule '${rule}')`, () =>
    crashAtEveryOperation(rule));
}

/** Crashes `run` at each of its operations under each loss rule, and checks the recovered log. */
async function crashThroughout(
  run: (disk: MemoryDisk, witness: DurabilityOracle) => Promise<void>,
  operations: number,
  options: Parameters<typeof openLog>[1],
): Promise<void> {
  for (let at = 1; at <= operations; at++) {
    for (const rule of LOSS_RULES) {
      const disk = new MemoryDisk();
      const witness = new DurabilityOracle();
      disk.crashAt(at);
      await run(disk, witness).catch((error: unknown) => assert.instance(error, KvError));
      await settle();
      disk.crash(rule, seeded(at));
      const log = await openLog(disk, options).catch((error: unknown) => {
        throw new Error(`${rule} at ${at}: ${String(error)}`);
      });
      witness.check(log, `${rule} at ${at}`);
      assert.ok((await disk.list(LOG_PATH)).every((name) => name.endsWith('.log')));
    }
  }
}

test('keeps acknowledged entries after any crash when appends outgrow the preallocated space', async () => {
  const options = { segmentSizeBytes: 40_000, preallocateBytes: 512 };
  const run = async (disk: MemoryDisk, witness: DurabilityOracle): Promise<void> => {
    const log = await openLog(disk, options);
    for (let i = 0; i < 24; i++) {
      const hardState = { term: i + 1, vote: 1, commit: 0 };
      await witness.append(log, hardState, entries(2 * i + 1, 2 * i + 2, i + 1, 1500));
    }
    await log.close();
  };
  const clean = new MemoryDisk();
  await run(clean, new DurabilityOracle());
  // Zero-filling ahead of every append would cost a write and a sync per KB, or 8 operations per append.
  const closeRecords = 1;
  assert.ok(clean.operations <= 24 * 5 + closeRecords, `${clean.operations} operations`);
  await crashThroughout(run, clean.operations, options);
});

test('loses no entry and revives no stale one after any crash when log segments are recycled', async () => {
  const options = { segmentSizeBytes: 12_000, preallocateBytes: 512 };
  const run = async (disk: MemoryDisk, witness: DurabilityOracle): Promise<void> => {
    const log = await openLog(disk, options);
    for (let i = 1; i <= 44; i++) {
      // Equal sizes put stale records exactly where recovery expects the next one.
      await witness.append(log, { term: i, vote: 1, commit: 0 }, entries(i, i, i, 2000));
      if (i % 4 !== 0) continue;
      witness.start = i - 2;
      await log.cut(i - 2);
    }
    await log.close();
  };
  const clean = new MemoryDisk();
  await run(clean, new DurabilityOracle());
  assert.ok(clean.counts.get('rename')! >= 10, 'five segments were recycled');
  await crashThroughout(run, clean.operations, options);
});

test('recovers the log when the recovery itself crashes at any point', async () => {
  const total = await countOperations();
  const random = seeded(7);
  for (let run = 0; run < 250; run++) {
    const disk = new MemoryDisk();
    const witness = new DurabilityOracle();
    disk.crashAt(1 + Math.floor(random() * total));
    await runUntilCrash(disk, witness, 1);
    const rules: string[] = [];
    for (let again = 0; again < 3; again++) {
      const rule = LOSS_RULES[Math.floor(random() * LOSS_RULES.length)]!;
      rules.push(rule);
      disk.crash(rule, random);
      disk.crashAt(1 + Math.floor(random() * 12));
      const log = await openLog(disk).catch((error: unknown) => {
        if (!disk.down) throw new Error(`run ${run} ${rules.join()}: ${String(error)}`);
        return undefined;
      });
      if (log !== undefined) witness.check(log, `run ${run} ${rules.join()}`);
    }
    disk.crash('random', random);
    witness.check(await openLog(disk), `run ${run} ${rules.join()} at last`);
  }
});

test('opens a valid log after a power cut with durability "os"', async () => {
  for (let seed = 1; seed <= 150; seed++) {
    const random = seeded(seed);
    const disk = new MemoryDisk();
    const log = await openLog(disk, { durability: 'os', segmentSizeBytes: 1024, preallocateBytes: 512 });
    for (let i = 1; i <= 40; i++) {
      await log.append({ term: i, vote: 1, commit: 0 }, entries(i, i, i, 20 + i), true);
      if (random() < 0.3) await settle();
    }
    disk.crash('random', random);
    const again = await openLog(disk).catch((error: unknown) => {
      throw new Error(`seed ${seed}: ${String(error)}`);
    });
    for (let i = 1; i <= again.lastIndex(); i++) assert.is(again.term(i), i);
  }
});

/**
 * A disk that ignores directory syncs, so a crash loses created or renamed files. It shows that these tests
 * detect a missing directory fsync.
 */
class NoDirectorySyncDisk extends MemoryDisk {
  override async syncDirectory(): Promise<void> {
    this.operations++;
  }
}

test('the log crash test detects a missing directory fsync', async () => {
  const disk = new NoDirectorySyncDisk();
  const witness = new DurabilityOracle();
  const log = await openLog(disk);
  await witness.append(log, { term: 1, vote: 1, commit: 0 }, entries(1, 5, 1));
  disk.crash('all', () => 0);
  const again = await openLog(disk);
  let noticed = '';
  try {
    witness.check(again, 'forgetful');
  } catch (error) {
    noticed = String(error);
  }
  assert.match(noticed, /forgetful: term 0/);
});

test('syncs the name of the first log file before acknowledging any append', async () => {
  const disk = new MemoryDisk();
  const log = await openLog(disk);
  await log.append({ term: 1, vote: 1, commit: 0 }, [], true);
  disk.crash('all', () => 0);
  assert.ok(await disk.exists(LOG_PATH));
  assert.is((await openLog(disk)).hardState.term, 1);
});

test('recovers from a crash at every operation when renames and removals are refused at first', () =>
  crashAtEveryOperation(LOSS_RULES.at(-1)!, 2));

test.run();
