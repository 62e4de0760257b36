/**
 * Encodes a node's priority, disk waits and disk space, and the leader's view of member health, in the
 * `metrics` of the node status. Nodes and clients of every release pass these through unchanged.
 *
 *     leader_priority                          the node's own `membership.priority`
 *     disk_wait_seconds                        how long the node has been waiting for its disk
 *     disk_longest_wait_seconds                its longest recent wait or flush
 *     disk_room_bytes                          the space for logging and flushing unapplied entries
 *     disk_usable_bytes                        the largest tree that would fit in place of the store
 *     write_delay_seconds                      what its disk and processor add to a write
 *     member_silent_seconds{member="3"}        time since the last response; absent if responsive
 *     member_replaced_in_seconds{member="3"}   time until replacement; absent if none is scheduled
 *     member_spare{member="4"}                 1 for a learner that can replace a voter
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

/** The default of `membership.priority`. */
export const DEFAULT_PRIORITY = 1;

const SILENT_METRIC = 'member_silent_seconds';
const REPLACED_IN_METRIC = 'member_replaced_in_seconds';
const SPARE_METRIC = 'member_spare';
const PRIORITY_METRIC = 'leader_priority';

/** A member's health as seen by the leader. */
export interface MemberHealth {
  readonly id: number;
  readonly silentMs?: number | undefined;
  readonly replacedInMs?: number | undefined;
  readonly isSpare?: boolean | undefined;
}

type Metrics = Readonly<Record<string, number>>;

export const priorityMetrics = (priority: number): Metrics => ({ [PRIORITY_METRIC]: priority });

export const priorityOf = ({ metrics }: Pick<NodeStatus, 'metrics'>): number =>
  metrics[PRIORITY_METRIC] ?? DEFAULT_PRIORITY;

export const DISK_WAIT_METRIC = 'disk_wait_seconds';
const LONGEST_DISK_WAIT_METRIC = 'disk_longest_wait_seconds';
const DELAY_METRIC = 'write_delay_seconds';

export const paceMetrics = (pace: Record<'waitMs' | 'longestWaitMs' | 'mostDelayMs', number>): Metrics => ({
  [DISK_WAIT_METRIC]: Math.round(pace.waitMs) / 1_000,
  [LONGEST_DISK_WAIT_METRIC]: Math.round(pace.longestWaitMs) / 1_000,
  [DELAY_METRIC]: Math.round(pace.mostDelayMs) / 1_000,
});

export function paceOf({
  metrics,
}: Pick<NodeStatus, 'metrics'>): Record<'longestWaitMs' | 'mostDelayMs', number> {
  const ms = (name: string): number => (metrics[name] ?? Number.POSITIVE_INFINITY) * 1_000;
  return { longestWaitMs: ms(LONGEST_DISK_WAIT_METRIC), mostDelayMs: ms(DELAY_METRIC) };
}

const ROOM_METRIC = 'disk_room_bytes';
const USABLE_METRIC = 'disk_usable_bytes';

/** Empty until the disk has been measured. */
export const spaceMetrics = (roomBytes: number | undefined, usableBytes: number | undefined): Metrics =>
  roomBytes === undefined || usableBytes === undefined
    ? {}
    : { [ROOM_METRIC]: Math.floor(roomBytes), [USABLE_METRIC]: Math.floor(usableBytes) };

/** A node that reports no space sets no limit. */
export const spaceOf = ({
  metrics,
}: Pick<NodeStatus, 'metrics'>): Record<'roomBytes' | 'usableBytes', number> => ({
  roomBytes: metrics[ROOM_METRIC] ?? Number.POSITIVE_INFINITY,
  usableBytes: metrics[USABLE_METRIC] ?? Number.POSITIVE_INFINITY,
});

const memberMetricName = (name: string, id: number): string => `${name}{member="${id}"}`;

export function memberHealthMetrics(conditions: readonly MemberHealth[]): Metrics {
  const metrics: Record<string, number> = {};
  for (const { id, silentMs, replacedInMs, isSpare } of conditions) {
    if (silentMs !== undefined) metrics[memberMetricName(SILENT_METRIC, id)] = silentMs / 1_000;
    if (replacedInMs !== undefined) metrics[memberMetricName(REPLACED_IN_METRIC, id)] = replacedInMs / 1_000;
    if (isSpare === true) metrics[memberMetricName(SPARE_METRIC, id)] = 1;
  }
  return metrics;
}

/** Reads a member's health from the status of the highest-term leader in `nodes`. */
export function memberHealthOf(nodes: readonly NodeStatus[], id: number): MemberHealth {
  const leader = nodes
    .filter(({ role }) => role === 'leader')
    .toSorted((a, b) => b.term - a.term)
    .at(0);
  const readMetric = (name: string): number | undefined => leader?.metrics[memberMetricName(name, id)];
  const ms = (seconds: number | undefined): number | undefined =>
    seconds === undefined ? undefined : Math.round(seconds * 1_000);
  return {
    id,
    silentMs: ms(readMetric(SILENT_METRIC)),
    replacedInMs: ms(readMetric(REPLACED_IN_METRIC)),
    isSpare: readMetric(SPARE_METRIC) === undefined ? undefined : true,
  };
}
