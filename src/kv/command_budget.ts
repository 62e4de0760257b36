/**
 * The budget of a command: what applying it may cost beyond its own size.
 *
 * A write at the default limits takes under a second on a slow core. What counts:
 * - Values below `storage.minSeparatedBytes`, even for `keysOnly`, `countOnly` and comparisons, because they
 *   are stored with their keys. Exempt writes take time for those too, and for the values that a watch asks
 *   for with `prevKv`.
 * - Deleted keys, and overwritten values that share a block with a needed one, until a compaction removes
 *   them from disk. So 40,000 records of 100 bytes, each saved 60 times, cost about 300 MiB. Blocks of only
 *   overwritten values, and remembered runs of deleted keys, are skipped free of charge.
 * - A range up to its `limit`, and a comparison up to the page in which it fails. With RocksDB, all of it.
 * - 32 keys for each range, and the blocks that it reads, so thousands of narrow ranges can exceed a limit.
 *
 * The leader reads everything that the command may read, in every branch, and charges it here before it logs
 * the command (node/calls/preflight.ts). Apply charges nothing. Every member therefore gives a logged entry
 * the same outcome, whatever its release, its caches or its compactions.
 *
 * What a command keeps is bounded where it is kept: in key_writer.ts for watchers, and in sessions.ts for
 * retries.
 */

import { KvError } from '../foundation/errors.ts';
import type { ReadMeter } from '../foundation/record.ts';
import type { Command, Operation, PlainCommand, RangeOp, TxnBody } from './model/command.ts';
import { EMPTY_BYTES } from './model/limits.ts';
import { type Step, someStep } from './model/steps.ts';
import { needsFullScan, needsNoValues } from './ranges/range_collector.ts';
import { type KeyValue, PutSizeIndex } from './ranges/txn_ranges.ts';
import { findWriteConflict } from './transactions.ts';

interface BudgetLimits {
  readonly maxVisitedKeys: number;
  readonly maxReadBytes: number;
  readonly maxDeleteRangeKeys: number;
}

export class CommandBudget implements ReadMeter {
  keys = 0;
  bytes = 0;
  readonly maxKeys: number;
  readonly maxBytes: number;

  /** @param isExempt See `onlyReplaces`. */
  constructor(limits: BudgetLimits, isExempt: boolean) {
    // A command may read and delete `maxDeleteRangeKeys` each, and a key may be in a memtable and a table.
    const maxKeys = Math.max(limits.maxVisitedKeys, 4 * limits.maxDeleteRangeKeys);
    this.maxKeys = isExempt ? Number.POSITIVE_INFINITY : maxKeys;
    this.maxBytes = isExempt ? Number.POSITIVE_INFINITY : limits.maxReadBytes;
  }

  get isExceeded(): boolean {
    return this.keys > this.maxKeys || this.bytes > this.maxBytes;
  }

  /** @throws KvError REQUEST_TOO_LARGE */
  charge(keys: number, bytes: number): void {
    this.keys += keys;
    this.bytes += bytes;
    if (!this.isExceeded) return;
    const [what, setting, limit] =
      this.keys > this.maxKeys
        ? [`visit more than ${this.maxKeys} keys, including deleted ones`, 'maxVisitedKeys', this.maxKeys]
        : [
            `read more than ${this.maxBytes} bytes, including old versions and skipped values`,
            'maxReadBytes',
            this.maxBytes,
          ];
    const message = `the write would ${what}: split it, narrow its ranges, or raise limits.${setting}`;
    throw new KvError('REQUEST_TOO_LARGE', message, { details: { limit } });
  }
}

/** What a command reads in all its branches, as far as the command itself shows. */
export interface CommandShape {
  /** Operations and compares of one key. */
  keys: number;
  ranges: number;
  /** Whether a range stops at its limit, so that an earlier delete makes it read further. */
  hasLimitedRange: boolean;
  /** Whether a read of one key has a limit. See `withWholeGets`. */
  hasLimitedGet: boolean;
  /** Whether a key is read at an old revision. */
  hasPastGet: boolean;
}

/** Returns undefined for a command that reads at most one key or one lease's keys. */
export function shapeOf(command: Command): CommandShape | undefined {
  if (txnOf(command) === undefined) return undefined;
  const shape = { keys: 0, ranges: 0, hasLimitedRange: false, hasLimitedGet: false, hasPastGet: false };
  someStep(
    command,
    (step) => addStep(step, shape),
    ({ end, target }) => (end === undefined && target !== 'unchangedSince' ? shape.keys++ : shape.ranges++),
  );
  return shape;
}

/**
 * Whether a command only overwrites and deletes, unconditionally, distinct keys and at most one range. It is
 * exempt from the budget: it reads each record once in that record's life, and may be the only way to free
 * disk space.
 */
export function onlyReplaces(command: Command, shape: CommandShape): boolean {
  const txn = txnOf(command);
  if (txn === undefined || shape.ranges > 1 || txn.compares.length + txn.failure.length > 0) return false;
  // A put that can fail would let the command be repeated without deleting anything.
  const replaces = (one: Operation): boolean =>
    one.type === 'put'
      ? !one.prevKv && !one.ignoreValue && !one.ignoreLease && one.lease === 0n
      : one.type === 'delete' && !one.prevKv;
  return txn.success.every(replaces) && findWriteConflict(txn.success) === 'disjoint';
}

/** Returns a range delete as a transaction, too. */
export function txnOf(command: Command): TxnBody | undefined {
  if (command.type === 'write') {
    const { operation } = command;
    if (operation.type !== 'delete' || operation.end === undefined) return undefined;
    return { compares: [], success: [operation], failure: [] };
  }
  if (command.type === 'asUser') return txnOf(command.command);
  return command.type === 'txn' ? command : undefined;
}

function addStep(operation: Step, shape: CommandShape): void {
  if (operation.type !== 'range' && operation.type !== 'delete') shape.keys++;
  else if (operation.end === undefined) {
    shape.keys++;
    if (operation.type === 'range' && operation.limit > 0) shape.hasLimitedGet = true;
    if (operation.type === 'range' && operation.revision > 0) shape.hasPastGet = true;
  } else {
    shape.ranges++;
    if (operation.type === 'range' && !needsFullScan(operation)) shape.hasLimitedRange = true;
  }
}

/**
 * Removes the limit from reads of one key. Apply cuts a read with a limit when the result is full, so that
 * the key would look missing. Without the limit, every release rejects the transaction instead.
 */
export function withWholeGets(command: Command): Command {
  const plain = (one: PlainCommand): PlainCommand => (one.type === 'txn' ? wholeGetsIn(one) : one);
  return command.type === 'asUser' ? { ...command, command: plain(command.command) } : plain(command);
}

function wholeGetsIn<T extends TxnBody>(txn: T): T {
  const whole = (operation: Operation): Operation => {
    if (operation.type === 'txn') return wholeGetsIn(operation);
    return operation.type === 'range' && operation.end === undefined ? { ...operation, limit: 0 } : operation;
  };
  return { ...txn, success: txn.success.map(whole), failure: txn.failure.map(whole) };
}

/**
 * Charges the command's ranges for the keys that the command itself writes, which the store does not hold
 * yet.
 * @throws KvError REQUEST_TOO_LARGE
 */
export function chargeOwnWrites(command: Command, budget: CommandBudget): void {
  const puts: KeyValue[] = [];
  const ranges: RangeOp[] = [];
  someStep(command, (step) => {
    if (step.type === 'put') puts.push(step);
    else if (step.type === 'increment') puts.push({ key: step.key, value: EMPTY_BYTES });
    else if (step.type === 'range' && step.end !== undefined) ranges.push(step);
  });
  if (puts.length === 0 || ranges.length === 0) return;
  const index = new PutSizeIndex(puts);
  for (const range of ranges) {
    const count = index.countInRange(range);
    if (needsFullScan(range)) budget.charge(count, needsNoValues(range) ? 0 : index.bytesInRange(range));
    else budget.charge(range.revision === 0 ? Math.min(count, range.limit + 1) : count, 0);
  }
}
