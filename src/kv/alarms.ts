/**
 * The replicated table of cluster alarms, and the commands that each alarm blocks.
 *
 * NOSPACE rejects commands that could grow the store. CORRUPT rejects commands that change keys or drop
 * history, because diverged nodes would drift further apart. Reads are always allowed.
 *
 * Invariants:
 * - Alarms are unique and sorted by (type, member).
 * - There are at most `MAX_ALARMS`.
 */

import { compareKeys } from '../foundation/record.ts';
import type { Alarm, AlarmType, Command, Operation, Refusal } from './model/command.ts';
import { LEVEL_KEY } from './model/keyspace.ts';
import { type Step, someStep } from './model/steps.ts';
import { onlyReads } from './write_effects.ts';

/** Affects the replicated state, so it must be equal on all nodes. */
export const MAX_ALARMS = 1_000;

export class AlarmTable {
  private alarms: Alarm[] = [];
  private corrupt = false;
  private noSpace: Refusal | undefined;

  get list(): readonly Alarm[] {
    return this.alarms;
  }

  has(type: AlarmType): boolean {
    return this.alarms.some((alarm) => alarm.type === type);
  }

  /** Raises an alarm and returns the stored entry, or undefined if the table is full. */
  raise(alarm: Alarm): Alarm | undefined {
    const existing = this.alarms.find((other) => isSame(other, alarm));
    // A manually raised alarm stays manual, so that the node cannot clear it automatically.
    if (existing !== undefined && (alarm.byNode || !existing.byNode)) return existing;
    if (existing === undefined && this.alarms.length >= MAX_ALARMS) return undefined;
    this.set([...this.alarms.filter((other) => !isSame(other, alarm)), alarm]);
    return alarm;
  }

  /**
   * Clears an alarm and returns the removed entry, if any. A `byNode` request clears only an alarm that a
   * node raised.
   */
  clear(alarm: Alarm): Alarm | undefined {
    const existing = this.alarms.find((other) => isSame(other, alarm));
    if (existing === undefined || (alarm.byNode && !existing.byNode)) return undefined;
    this.set(this.alarms.filter((other) => other !== existing));
    return existing;
  }

  /** Returns a refusal if an active alarm blocks the command, otherwise undefined. */
  refusalFor(command: Command): Refusal | undefined {
    if (this.alarms.length === 0) return undefined;
    if (this.corrupt && changesKeys(command)) return CORRUPT;
    return this.noSpace === undefined || cannotGrowStore(command) ? undefined : this.noSpace;
  }

  restore(alarms: readonly Alarm[]): void {
    this.set([...alarms]);
  }

  private set(alarms: Alarm[]): void {
    this.alarms = alarms.sort(compareAlarms);
    this.corrupt = this.has('corrupt');
    const full = alarms.filter(({ type }) => type === 'nospace');
    this.noSpace = full.some(({ byNode }) => !byNode) ? NO_SPACE : full.length > 0 ? DISK_FULL : undefined;
  }
}

/** Orders alarms by type, then by member. */
export function compareAlarms(a: Alarm, b: Alarm): number {
  if (a.type !== b.type) return a.type === 'nospace' ? -1 : 1;
  return a.member - b.member;
}

function isSame(a: Alarm, b: Alarm): boolean {
  return a.type === b.type && a.member === b.member;
}

const CORRUPT: Refusal = {
  code: 'ALARM_CORRUPT',
  message:
    "the alarm CORRUPT is active: the nodes' data differs, and writes are rejected until it is cleared",
};
const NO_SPACE: Refusal = {
  code: 'ALARM_NO_SPACE',
  message: 'the alarm NOSPACE is active: only deletes and compaction are accepted until it is cleared',
};
const DISK_FULL: Refusal = {
  code: 'NO_SPACE',
  message: "a node's disk is full: only deletes and compaction are accepted until space is freed",
};

/** Whether a command cannot make the store larger, or only by what is needed to work off a queue. */
export function cannotGrowStore(command: Command): boolean {
  switch (command.type) {
    case 'write':
      return !mayGrow(command.operation) || enablesExemptTxns(command.operation);
    case 'txn':
      return command.isExempt ?? !someStep(command, mayGrow);
    case 'leaseGrant':
    case 'import':
      return false;
    case 'asUser':
      return cannotGrowStore(command.command);
    default:
      return true;
  }
}

export function changesKeys(command: Command): boolean {
  switch (command.type) {
    case 'write':
    case 'expire':
    case 'compact':
    case 'leaseGrant':
    case 'leaseRevoke':
    case 'leaseExpire':
    case 'import':
      return true;
    case 'txn':
      return !onlyReads(command);
    case 'asUser':
      return changesKeys(command.command);
    default:
      return false;
  }
}

/** Earlier releases refuse their own levels under NOSPACE, and replay must do the same. */
function enablesExemptTxns(operation: Operation): boolean {
  return operation.type === 'put' && compareKeys(operation.key, LEVEL_KEY) === 0 && operation.value[0]! >= 3;
}

const mayGrow = ({ type }: Step): boolean => type !== 'delete' && type !== 'range';
