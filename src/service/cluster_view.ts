/** Computes what `kvorum top` and the console show from two consecutive samples of the cluster's status. */

import type { MemberInfo, NodeStatus } from '../wire/messages/messages.ts';
import {
  type ActivityKind,
  activityCount,
  activityLatencyMs,
  type Quantile,
  type TimedKind,
} from './call_activity.ts';
import { alarmText, conditionTexts } from './member_conditions.ts';
import { memberHealthOf } from './member_metrics.ts';
import { importNotes, shownHealthOf } from './unfinished_import.ts';

export interface ClusterSample {
  /** The nodes that responded. */
  readonly nodes: readonly NodeStatus[];
  /** The last known members. Only a leader reports their roles and progress. */
  readonly members: readonly (Pick<MemberInfo, 'id' | 'clientAddress'> & Partial<MemberInfo>)[];
}

/** One member's row. Unknown values are undefined. */
export interface TopNode {
  readonly id: number;
  readonly role: 'leader' | 'voter' | 'learner' | 'spare';
  readonly isUp: boolean;
  readonly health: string;
  /** The number of committed entries that the member has not yet applied. */
  readonly lag?: number | undefined;
  readonly writesPerSecond?: number | undefined;
  readonly readsPerSecond?: number | undefined;
  readonly watchEventsPerSecond?: number | undefined;
  readonly failuresPerSecond?: number | undefined;
  readonly writeP50Ms?: number | undefined;
  readonly writeP99Ms?: number | undefined;
  readonly readP50Ms?: number | undefined;
  readonly readP99Ms?: number | undefined;
  readonly dataBytes?: number | undefined;
  readonly memoryBytes?: number | undefined;
  readonly version?: string | undefined;
  readonly clients: string;
}

export interface TopView {
  readonly clusterId: string;
  /** The leader's id, or 0 if there is none. */
  readonly leader: number;
  readonly term: number;
  readonly revision: number;
  readonly nodes: readonly TopNode[];
  /** Warnings about alarms, an unfinished import and dead members. */
  readonly notes: readonly string[];
}

export function viewOf(before: ClusterSample | undefined, now: ClusterSample, nowMs: number): TopView {
  const { nodes, members } = now;
  const leader = nodes.filter(({ role }) => role === 'leader').toSorted((a, b) => b.term - a.term)[0];
  const ids = new Set([...members, ...nodes].map(({ id }) => id));
  const alarms = new Set(nodes.flatMap((node) => node.alarms.map(alarmText)));
  const dead = [...conditionTexts(members, nodes, nowMs)].filter(
    ([id]) => !memberHealthOf(nodes, id).isSpare,
  );
  return {
    clusterId: nodes[0]?.clusterId ?? '',
    leader: leader?.id ?? 0,
    term: Math.max(0, ...nodes.map(({ term }) => term)),
    revision: Math.max(0, ...nodes.map(({ revision }) => revision)),
    nodes: [...ids].toSorted((a, b) => a - b).map((id) => nodeOf(id, before, now, leader)),
    notes: [...alarms, ...importNotes(nodes), ...dead.map(([id, text]) => `node ${id}: ${text}`)],
  };
}

function nodeOf(
  id: number,
  before: ClusterSample | undefined,
  { nodes, members }: ClusterSample,
  leader: NodeStatus | undefined,
): TopNode {
  const member = members.find((one) => one.id === id);
  const status = nodes.find((one) => one.id === id);
  const learner = memberHealthOf(nodes, id).isSpare === true ? 'spare' : 'learner';
  if (status === undefined) {
    const behind =
      leader === undefined || member?.matchIndex === undefined
        ? undefined
        : Math.max(0, leader.commitIndex - member.matchIndex);
    const role = member?.role === 'learner' ? 'learner' : 'voter';
    return { id, role, isUp: false, health: 'down', lag: behind, clients: member?.clientAddress ?? '' };
  }
  const last = before?.nodes.find((one) => one.id === id);
  const rate = (kind: ActivityKind): number | undefined => rateOf(last, status, kind);
  const time = (kind: TimedKind, quantile: Quantile): number | undefined =>
    activityLatencyMs(status, kind, quantile);
  return {
    id,
    role: status === leader ? 'leader' : status.role === 'learner' ? learner : 'voter',
    isUp: true,
    health: shownHealthOf(status),
    lag: leader === undefined ? undefined : Math.max(0, leader.commitIndex - status.appliedIndex),
    writesPerSecond: rate('writes'),
    readsPerSecond: rate('reads'),
    watchEventsPerSecond: rate('watchEvents'),
    failuresPerSecond: rate('failures'),
    writeP50Ms: time('writes', 0.5),
    writeP99Ms: time('writes', 0.99),
    readP50Ms: time('reads', 0.5),
    readP99Ms: time('reads', 0.99),
    dataBytes: status.dataBytes,
    memoryBytes: status.rssBytes,
    version: status.version,
    clients: member?.clientAddress ?? status.endpoints.join(','),
  };
}

/**
 * Computes a per-second rate using the node's own uptime. Returns undefined if the node restarted or does not
 * report the counter.
 */
function rateOf(before: NodeStatus | undefined, now: NodeStatus, kind: ActivityKind): number | undefined {
  const counted = activityCount(now, kind);
  const countedBefore = before === undefined ? undefined : activityCount(before, kind);
  if (before === undefined || counted === undefined || countedBefore === undefined) return undefined;
  const elapsedMs = now.uptimeMs - before.uptimeMs;
  if (elapsedMs <= 0 || counted < countedBefore || now.pid !== before.pid) return undefined;
  return Math.round(((counted - countedBefore) * 10_000) / elapsedMs) / 10;
}
