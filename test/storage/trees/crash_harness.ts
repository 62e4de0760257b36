/**
 * Crashes a tree's workload at every disk operation and checks the recovered state.
 *
 * The workload runs once, and the disk is forked before each operation. Each fork represents a power cut at
 * that operation and works with any loss rule. For I/O failures, which the tree must survive, the workload
 * runs again for each operation.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { DiskError } from '../../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES, type LossRule } from '../../../src/storage/disk/memory_disk_nodes.ts';
import { seeded } from '../../support/seeded.ts';
import type { RecordModel } from '../record_model.ts';
import type { Progress, Workload } from './crash_workload.ts';
import { flushRecords } from './flush_runs.ts';
import { HarnessPorts } from './harness_ports.ts';
import { writeRandom } from './random_records.ts';
import { assertContent, ReadChecker, stateAt } from './tree_checks.ts';
import { type OpenTree, TREE_PATH, type TreeOptions, type TreeSubject } from './tree_subject.ts';

export interface CrashPoint {
  /** The number of the operation that the crash prevents. */
  readonly at: number;
  readonly operation: string;
  readonly disk: MemoryDisk;
  readonly progress: Progress;
}

/** One in this many recoveries is followed by more writes. */
const CONTINUE_EVERY = 3;
const NO_PROGRESS: Progress = { acknowledged: 0, begun: 0, compactions: [] };

export async function freshDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/data');
  await disk.syncDirectory('/');
  return disk;
}

/** One incarnation of a tree. Ending it also stops its timers. */
class Incarnation {
  readonly ports = new HarnessPorts();
  opened: OpenTree | undefined;

  async open(subject: TreeSubject, disk: MemoryDisk, options: TreeOptions): Promise<OpenTree> {
    this.opened = await subject.open(disk, TREE_PATH, this.ports, options);
    return this.opened;
  }

  async end(): Promise<void> {
    await this.opened?.tree.close();
    this.ports.stop();
  }
}

/**
 * Runs the workload and returns a crash point for every disk operation, including those of open and close.
 */
export async function recordCrashPoints(
  subject: TreeSubject,
  options: TreeOptions,
  workload: Workload,
): Promise<CrashPoint[]> {
  const disk = await freshDisk();
  disk.holdFiles(2, () => nextTurn());
  const cuts: CrashPoint[] = [];
  let progress = NO_PROGRESS;
  disk.observer = {
    operation: (operation, path) =>
      cuts.push({
        at: cuts.length + 1,
        operation: `${operation} ${path}`,
        disk: disk.fork(),
        progress,
      }),
  };
  const life = new Incarnation();
  const opened = await life.open(subject, disk, options);
  await workload.run(subject, opened, (now) => {
    progress = now;
  });
  await life.end();
  return cuts;
}

export interface CrashSetup {
  readonly subject: TreeSubject;
  readonly options: TreeOptions;
  readonly workload: Workload;
}

/**
 * Simulates a power cut at a crash point and checks that all acknowledged data survives. `again` is the
 * number of second power cuts, spread over the recovery's operations. Returns the number of recoveries.
 */
export async function checkCrashPoint(
  trial: CrashSetup,
  cut: CrashPoint,
  rule: LossRule,
  seed: number,
  again: number,
): Promise<number> {
  const random = seeded(seed);
  const disk = cut.disk.fork();
  disk.crash(rule, random);
  try {
    const forks = await recover(trial, disk, cut.progress, seed, again > 0);
    const second = spreadOrder(forks.length).slice(0, again);
    for (const [i, at] of second.entries()) {
      const fork = forks[at - 1]!;
      fork.crash(LOSS_RULES[(seed + i) % LOSS_RULES.length]!, random);
      await recover(trial, fork, cut.progress, seed + i, false);
    }
    return 1 + second.length;
  } catch (error) {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    throw new Error(
      `${trial.subject.name}: power cut at operation ${cut.at} (${cut.operation}), rule ${rule}, seed ${seed}, acknowledged ${cut.progress.acknowledged}, begun ${cut.progress.begun}: ${text}`,
    );
  }
}

/**
 * Opens and checks the tree after a crash, and sometimes continues writing. If `forking` is true, returns a
 * fork of the disk from before each operation of the open.
 */
async function recover(
  trial: CrashSetup,
  disk: MemoryDisk,
  progress: Progress,
  seed: number,
  forking: boolean,
): Promise<MemoryDisk[]> {
  const { subject, options, workload } = trial;
  const forks: MemoryDisk[] = [];
  if (forking) disk.observer = { operation: () => forks.push(disk.fork()) };
  const life = new Incarnation();
  const opened = await life.open(subject, disk, options);
  const { tree } = opened;
  const index = tree.durable?.index ?? 0;
  assert.ok(
    index >= progress.acknowledged && index <= progress.begun,
    `durable is ${index}; acknowledged was ${progress.acknowledged}, begun ${progress.begun}`,
  );
  if (index > 0) assert.equal(tree.durable, stateAt(index));
  const model = workload.history.modelAt(index);
  const compactRevision = workload.compactRevision(progress, index);
  await assertContent(tree, model, compactRevision, 'after the crash');
  await opened.settled();
  disk.observer = undefined;
  assert.equal(await subject.strays(disk, TREE_PATH), [], 'files left behind');
  if (seed % CONTINUE_EVERY !== 0) {
    await life.end();
    assert.equal(await subject.check(disk, TREE_PATH), [], 'the offline checker');
    return forks;
  }
  await continueAfterRecovery(trial, disk, life, opened, model, compactRevision, index, seed);
  return forks;
}

/** Flushes, compacts, reads, closes, verifies and reopens the recovered tree. */
async function continueAfterRecovery(
  trial: CrashSetup,
  disk: MemoryDisk,
  life: Incarnation,
  opened: OpenTree,
  before: RecordModel,
  compactedBefore: number,
  index: number,
  seed: number,
): Promise<void> {
  const { subject, options } = trial;
  const { tree } = opened;
  const random = seeded(seed);
  const model = before.copy();
  for (let i = 1; i <= 2; i++) {
    const records = writeRandom(model, random, 15, 'mixed');
    const from = i % 2 === 0 ? 'list' : 'memtable';
    await flushRecords(tree, records, stateAt(index + i), from, compactedBefore);
  }
  const compactRevision = Math.max(compactedBefore, model.revision - 3);
  tree.compact(compactRevision);
  await new ReadChecker(tree, [model], compactRevision, random).checkRandomReads(4);
  await tree.checkpoint();
  await opened.settled();
  await assertContent(tree, model, compactRevision, 'going on after the crash');
  await life.end();
  assert.equal(await subject.check(disk, TREE_PATH), [], 'the offline checker');
  const next = new Incarnation();
  const again = await next.open(subject, disk, options);
  assert.equal(again.tree.durable, stateAt(index + 2));
  await assertContent(again.tree, model, compactRevision, 'opened once more');
  await next.end();
}

export type Fault = 'EIO' | 'ENOSPC' | 'power';

/**
 * Injects a fault at disk operation `at`. 'EIO' fails only that operation, 'ENOSPC' makes the disk full from
 * then on, and 'power' fails it and all later ones.
 *
 * The tree must report a clear error, never return wrong data, and close. It must reopen with all
 * acknowledged data, both after a process restart and after a power cut.
 */
export async function checkFault(trial: CrashSetup, fault: Fault, at: number, seed: number): Promise<void> {
  const { subject, options, workload } = trial;
  const disk = await freshDisk();
  if (fault === 'EIO') disk.failAt(at);
  else if (fault === 'ENOSPC') disk.fillAt(at);
  else disk.crashAt(at);
  let progress = NO_PROGRESS;
  const life = new Incarnation();
  try {
    try {
      const opened = await life.open(subject, disk, options);
      await workload.run(subject, opened, (now) => {
        progress = now;
      });
    } catch (error) {
      assertExpectedError(error);
    }
    if (life.opened !== undefined) await assertReadsAfterFault(trial, life.opened, progress, fault);
    await life.end().catch(assertExpectedError);
    const restarted = disk.fork();
    restarted.makeSpace();
    restarted.crash('none', () => 0);
    await recover(trial, restarted, progress, seed, false);
    const rule = LOSS_RULES[seed % LOSS_RULES.length]!;
    const cut = disk.fork();
    cut.crash(rule, seeded(seed));
    cut.makeSpace();
    await recover(trial, cut, progress, seed, false);
  } catch (error) {
    life.ports.stop();
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    throw new Error(
      `${subject.name}: ${fault} at operation ${at}, seed ${seed}, acknowledged ${progress.acknowledged}, begun ${progress.begun}: ${text}`,
    );
  }
}

const EXPECTED_CODES = new Set(['NO_SPACE', 'IO', 'STORAGE_FAILED', 'CLOSED', 'UNAVAILABLE']);

function assertExpectedError(error: unknown): void {
  const isClear = (error instanceof KvError || error instanceof DiskError) && EXPECTED_CODES.has(error.code);
  // Accept a corruption error caused by a failed read, but not one caused by wrong bytes.
  const isUnreadable = error instanceof KvError && error.details['diskError'] !== undefined;
  if (!isClear && !isUnreadable) throw error;
}

/**
 * Asserts that after a fault the tree either reports a failure or returns correct data, as of the last
 * acknowledged flush or the one in flight.
 */
async function assertReadsAfterFault(
  trial: CrashSetup,
  { tree }: OpenTree,
  progress: Progress,
  fault: Fault,
): Promise<void> {
  const { workload } = trial;
  const problems: string[] = [];
  for (let index = progress.begun; index >= progress.acknowledged; index--) {
    const model = workload.history.modelAt(index);
    try {
      await assertContent(
        tree,
        model,
        workload.compactRevision(progress, index),
        `after the fault, as of ${index}`,
      );
      return;
    } catch (error) {
      if (fault === 'power' && error instanceof DiskError) return;
      if (error instanceof KvError || error instanceof DiskError) return assertExpectedError(error);
      problems.push(String(error));
    }
  }
  throw new Error(problems.join('\nnor\n'));
}

/** Returns the numbers 1 to `total`, ordered so that any prefix is spread over the whole range. */
export function spreadOrder(total: number): number[] {
  const place = (at: number): number => (at * 0.618034) % 1;
  return Array.from({ length: total }, (_, i) => i + 1).sort((a, b) => place(a) - place(b));
}
