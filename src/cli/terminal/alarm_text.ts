/** Formats an alarm for display. */
import type { Alarm } from '../../kv/model/command.ts';

export function alarmText({ type, member }: Alarm): string {
  return `alarm ${type}${member === 0 ? '' : ` of node ${member}`}: see \`kvorum alarm --help\``;
}
