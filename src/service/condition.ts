/**
 * A node's condition, and its spelling in the node's status. Probes, metrics, peers and the command all read
 * it with `conditionOf`. src/node/condition/ decides what the condition is.
 *
 * `health` names only the gravest trouble, so `metrics` lists each one.
 *
 *     condition{PART="STATE"}     1 for each part that is not in its first state
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

/** The parts of a condition, each with its healthy state first (docs/operations/monitoring.md). */
export const STATES = {
  life: ['running', 'stopping', 'removed', 'failed'],
  data: ['whole', 'damaged', 'repairing', 'missing'],
  space: ['ample', 'tight', 'reclaiming', 'full'],
  /** What has last found no room on the disk. */
  refused: ['nothing', 'write', 'snapshot'],
  pace: ['prompt', 'slow', 'stalled'],
  lag: ['current', 'behind', 'stuck'],
  candidacy: ['eligible', 'aside'],
} as const;

type Part = keyof typeof STATES;
export type Condition = { readonly [P in Part]: (typeof STATES)[P][number] };

export const PARTS = Object.keys(STATES) as Part[];
export const HEALTHY = Object.fromEntries(PARTS.map((part) => [part, STATES[part][0]])) as Condition;

export const isDamaged = ({ data }: Condition): boolean => data === 'damaged' || data === 'repairing';
export const lacksSpace = ({ space, refused }: Condition): boolean =>
  space === 'full' || refused !== 'nothing';

/**
 * Returns the `health` of the status: `ok`, or the gravest trouble.
 * @param failureCode The code of the error that has stopped the node.
 */
export function healthOf(condition: Condition, failureCode = 'INTERNAL'): string {
  const { life, data, space, refused, pace, lag } = condition;
  if (life === 'failed') return failureCode;
  if (life === 'removed') return 'REMOVED';
  if (isDamaged(condition)) return 'CORRUPT';
  if (space === 'full' || refused === 'write') return 'NO_SPACE';
  if (pace === 'stalled') return 'DISK_STALLED';
  if (refused === 'snapshot') return 'NO_SPACE';
  if (data === 'missing') return 'UNAVAILABLE';
  if (pace === 'slow') return 'SLOW';
  return lag === 'current' ? 'ok' : 'BEHIND';
}

export const isHealthy = (condition: Condition): boolean => healthOf(condition) === 'ok';

const metricOf = (part: Part, state: string): string => `condition{${part}="${state}"}`;

export function conditionMetrics(condition: Condition): Record<string, number> {
  const names = PARTS.filter((part) => condition[part] !== HEALTHY[part]).map((part) =>
    metricOf(part, condition[part]),
  );
  return Object.fromEntries(names.map((name) => [name, 1]));
}

export function conditionOf({ metrics }: Pick<NodeStatus, 'metrics'>): Condition {
  const listed = PARTS.flatMap((part) =>
    STATES[part].filter((state) => metricOf(part, state) in metrics).map((state) => [part, state]),
  );
  return { ...HEALTHY, ...Object.fromEntries(listed) };
}
