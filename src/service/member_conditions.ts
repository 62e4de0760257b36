/** Formats the leader's view of unresponsive and spare members, and alarms. */
import { formatDuration } from '../foundation/wording/durations.ts';
import type { Alarm } from '../kv/model/command.ts';
import type { MemberInfo, NodeStatus } from '../wire/messages/messages.ts';
import { type MemberHealth, memberHealthOf } from './member_metrics.ts';

/**
 * Returns text such as `dead since 2026-12-24T08:00:00Z, replaced in 3 min`, or an empty string for an
 * ordinary healthy member.
 */
export function conditionText(
  { silentMs, replacedInMs, isSpare }: MemberHealth,
  hasSpare: boolean,
  nowMs: number,
): string {
  if (isSpare === true) return 'spare';
  if (silentMs === undefined) return '';
  const since = `dead since ${new Date(nowMs - silentMs).toISOString().slice(0, 19)}Z`;
  if (replacedInMs === undefined) return since;
  const seconds = Math.ceil(replacedInMs / 1_000);
  if (!hasSpare) return `${since}, not replaced: there is no spare`;
  return `${since}, ${seconds === 0 ? 'due to be replaced' : `replaced in ${formatDuration(seconds * 1_000)}`}`;
}

/** Returns the condition texts by member id, omitting members with nothing to report. */
export function conditionTexts(
  members: readonly Pick<MemberInfo, 'id'>[],
  nodes: readonly NodeStatus[],
  nowMs: number,
): ReadonlyMap<number, string> {
  const conditions = members.map(({ id }) => memberHealthOf(nodes, id));
  const hasSpare = conditions.some(({ isSpare }) => isSpare);
  const texts = conditions.map((one) => [one.id, conditionText(one, hasSpare, nowMs)] as const);
  return new Map(texts.filter(([, text]) => text !== ''));
}

export function alarmText({ type, member }: Alarm): string {
  return `alarm ${type}${member === 0 ? '' : ` of node ${member}`}: see \`kvorum alarm --help\``;
}
