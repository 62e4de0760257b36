/**
 * The steps of a write: its operations and compares, in all branches and nested transactions. Whatever asks
 * what a command may read or write goes through this one walk, because earlier writes may change which branch
 * runs.
 */
import type { Command, Compare, Operation, PutOp, TxnBody } from './command.ts';

export type Step = Exclude<Operation, TxnBody>;
/** Returns true to end the walk. */
type Visitor<T> = (one: T) => unknown;

/** Visits the steps in order. Returns whether a visitor has ended the walk. */
export function someStep(command: Command, onStep: Visitor<Step>, onCompare?: Visitor<Compare>): boolean {
  if (command.type === 'asUser') return someStep(command.command, onStep, onCompare);
  if (command.type === 'write') return onStep(command.operation) === true;
  return command.type === 'txn' && someIn(command, onStep, onCompare);
}

/** Each transaction is walked several times, so this allocates no closure. */
function someIn(txn: TxnBody, onStep: Visitor<Step>, onCompare: Visitor<Compare> | undefined): boolean {
  for (const one of txn.compares) if (onCompare?.(one) === true) return true;
  for (let at = 0, { success, failure } = txn; at < success.length + failure.length; at++) {
    const one = at < success.length ? success[at]! : failure[at - success.length]!;
    if (one.type === 'txn' ? someIn(one, onStep, onCompare) : onStep(one) === true) return true;
  }
  return false;
}

/** A put that neither keeps nor returns anything of the old record. */
export function plainPut(key: Uint8Array, value: Uint8Array, ttlMs = 0, lease = 0n): PutOp {
  return { type: 'put', key, value, ttlMs, lease, prevKv: false, ignoreValue: false, ignoreLease: false };
}
