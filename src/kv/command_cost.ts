/**
 * Lists the stored data that a command makes a node hold: the values that it reads, rewrites or returns, and
 * the keys that it deletes. A command of a few bytes may hold megabytes, so the node looks up these sizes
 * before it logs the command (node/calls/write_costs.ts).
 *
 * Invariant: the list covers both branches, because earlier writes may change which one runs.
 */
import type { Command, Operation, TxnBody } from './model/command.ts';
import { needsFullScan, needsNoValues } from './ranges/range_collector.ts';

/** One key, or the range up to `end`. */
export interface DataUse {
  readonly key: Uint8Array;
  readonly end: Uint8Array | undefined;
  /** 0 means the newest. */
  readonly revision: number;
  /** Whether the values are needed, or only the keys. */
  readonly hasValues: boolean;
  readonly isWritten: boolean;
  readonly isReturned: boolean;
  /** The most records that are returned. 0 means all. */
  readonly limit: number;
  /** Set if the records up to the limit are the first or the last by key. */
  readonly order?: 'ascend' | 'descend' | undefined;
}

const NO_USES: readonly DataUse[] = [];

export function dataUsesOf(command: Command): readonly DataUse[] {
  if (command.type === 'asUser') return dataUsesOf(command.command);
  if (command.type === 'txn') return addTxn(command, []);
  if (command.type !== 'write') return NO_USES;
  const use = useOf(command.operation);
  return use === undefined ? NO_USES : [use];
}

function addTxn({ compares, success, failure }: TxnBody, uses: DataUse[]): DataUse[] {
  for (const { target, key, end } of compares)
    if (target === 'value') uses.push(newest(key, end, false, false));
  for (const branch of [success, failure]) {
    for (const operation of branch) {
      if (operation.type === 'txn') addTxn(operation, uses);
      else {
        const use = useOf(operation);
        if (use !== undefined) uses.push(use);
      }
    }
  }
  return uses;
}

function useOf(operation: Exclude<Operation, TxnBody>): DataUse | undefined {
  const { key } = operation;
  switch (operation.type) {
    case 'put': {
      const { ignoreValue, prevKv } = operation;
      return ignoreValue || prevKv ? newest(key, undefined, ignoreValue, prevKv) : undefined;
    }
    case 'touch':
      return newest(key, undefined, true, false);
    case 'increment':
      return newest(key, undefined, false, false);
    case 'delete': {
      const { end, prevKv } = operation;
      if (end === undefined) return prevKv ? newest(key, end, false, true) : undefined;
      return { ...newest(key, end, true, prevKv), hasValues: prevKv };
    }
    case 'range': {
      const { end, revision, limit, countOnly, sortTarget, sortOrder } = operation;
      const hasValues = !needsNoValues(operation);
      if (countOnly || (end === undefined && !hasValues)) return undefined;
      const isByKey = !needsFullScan(operation);
      const isReverse = sortTarget === 'key' && sortOrder === 'descend';
      const order = isByKey ? (isReverse ? 'descend' : 'ascend') : undefined;
      return { key, end, revision, hasValues, isWritten: false, isReturned: true, limit, order };
    }
  }
}

function newest(
  key: Uint8Array,
  end: Uint8Array | undefined,
  isWritten: boolean,
  isReturned: boolean,
): DataUse {
  return { key, end, revision: 0, hasValues: true, isWritten, isReturned, limit: 0 };
}

/** Calls `visit` for each put of a command, in all branches. */
export function forEachPut(command: Command, visit: (key: Uint8Array, valueBytes: number) => void): void {
  const visitOne = (one: Operation): void => {
    if (one.type === 'put') visit(one.key, one.value.length);
    if (one.type !== 'txn') return;
    for (const operation of one.success) visitOne(operation);
    for (const operation of one.failure) visitOne(operation);
  };
  if (command.type === 'asUser') forEachPut(command.command, visit);
  else if (command.type === 'write') visitOne(command.operation);
  else if (command.type === 'txn') visitOne(command);
}
