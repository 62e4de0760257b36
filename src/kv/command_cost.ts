/**
 * Lists the stored data that a command makes a node hold: the values that it reads, rewrites or returns, and
 * the keys that it deletes. A command of a few bytes may hold megabytes, so the node looks up these sizes
 * before it logs the command (node/calls/write_costs.ts).
 */

import type { Command } from './model/command.ts';
import { type Step, someStep } from './model/steps.ts';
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

export function dataUsesOf(command: Command): readonly DataUse[] {
  const uses: DataUse[] = [];
  const add = (use: DataUse | undefined): unknown => use && uses.push(use);
  someStep(
    command,
    (step) => add(useOf(step)),
    ({ target, key, end }) => target === 'value' && add(newest(key, end, false, false)),
  );
  return uses;
}

function useOf(operation: Step): DataUse | undefined {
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
