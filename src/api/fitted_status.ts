/**
 * Fits statuses into one message by leaving metrics out, so that a new metric never makes a status fail.
 *
 * Invariant: the nodes of one response lose the same metrics, and no more than needed.
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

/** Groups of mere figures, newest last. They go first, because clients derive states from other metrics. */
const FIGURES = ['storage_', 'memory_'];

const rankOf = (name: string): number => FIGURES.findIndex((prefix) => name.startsWith(prefix));

export function fitStatuses<Status extends Pick<NodeStatus, 'metrics'>>(
  statuses: readonly Status[],
  fits: (statuses: readonly Status[]) => boolean,
): readonly Status[] {
  if (fits(statuses)) return statuses;
  const names = [...new Set(statuses.flatMap(({ metrics }) => Object.keys(metrics)))];
  names.sort((a, b) => rankOf(a) - rankOf(b));
  const withFirst = (count: number): Status[] => {
    const kept = new Set(names.slice(0, count));
    return statuses.map((status) => ({
      ...status,
      metrics: Object.fromEntries(Object.entries(status.metrics).filter(([name]) => kept.has(name))),
    }));
  };
  let [count, tooMany] = [0, names.length];
  while (count + 1 < tooMany) {
    const middle = (count + tooMany) >> 1;
    if (fits(withFirst(middle))) count = middle;
    else tooMany = middle;
  }
  return withFirst(count);
}

export const fitStatus = <Status extends Pick<NodeStatus, 'metrics'>>(
  status: Status,
  fits: (status: Status) => boolean,
): Status => fitStatuses([status], (all) => all.every(fits))[0]!;
