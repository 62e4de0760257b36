/**
 * What a leader tells about the members, and a node about itself, among the `metrics` of its status: nodes and clients of every release pass those on as they are.
 *
 *     leader_priority                          the node's own `membership.priority`
 *     member_silent_seconds{member="3"}        how long a member has not answered; none for those that answer
 *     member_replaced_in_seconds{member="3"}   when it is due to be replaced; none where nobody is replaced
 *     member_spare{member="4"}                 1: a learner that could take its place
 */
import type { NodeStatus } from '../wire/messages/messages.ts';

/** The default of `membership.priority`, and what nodes of earlier releases have, which tell none. */
export const USUAL_PRIORITY = 1;

const SILENT = 'member_silent_seconds';
const REPLACED_IN = 'member_replaced_in_seconds';
const SPARE = 'member_spare';
const PRIORITY = 'leader_priority';

/** How the leader finds a member. */
export interface MemberCondition {
  readonly id: number;
  readonly silentMs?: number | undefined;
  readonly replacedInMs?: number | undefined;
  readonly isSpare?: boolean | undefined;
}

type Metrics = Readonly<Record<string, number>>;

export const priorityMetrics = (priority: number): Metrics => ({ [PRIORITY]: priority });

export const priorityOf = ({ metrics }: Pick<NodeStatus, 'metrics'>): number =>
  metrics[PRIORITY] ?? USUAL_PRIORITY;

const nameFor = (name: string, id: number): string => `${name}{member="${id}"}`;

export function conditionMetrics(conditions: readonly MemberCondition[]): Metrics {
  const metrics: Record<string, number> = {};
  for (const { id, silentMs, replacedInMs, isSpare } of conditions) {
    if (silentMs !== undefined) metrics[nameFor(SILENT, id)] = silentMs / 1_000;
    if (replacedInMs !== undefined) metrics[nameFor(REPLACED_IN, id)] = replacedInMs / 1_000;
    if (isSpare === true) metrics[nameFor(SPARE, id)] = 1;
  }
  return metrics;
}

/** What the leader among these nodes tells of a member. */
export function conditionOf(nodes: readonly NodeStatus[], id: number): MemberCondition {
  const leader = nodes
    .filter(({ role }) => role === 'leader')
    .toSorted((a, b) => b.term - a.term)
    .at(0);
  const told = (name: string): number | undefined => leader?.metrics[nameFor(name, id)];
  const ms = (seconds: number | undefined): number | undefined =>
    seconds === undefined ? undefined : Math.round(seconds * 1_000);
  return {
    id,
    silentMs: ms(told(SILENT)),
    replacedInMs: ms(told(REPLACED_IN)),
    isSpare: told(SPARE) === undefined ? undefined : true,
  };
}
