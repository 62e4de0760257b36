/**
 * Maintenance commands and their results: alarms and quotas (quota_command.ts). Compaction is in command.ts.
 * The encoding is in wire/commands/maintenance_codec.ts.
 *
 * Invariant: like all commands, their effect depends only on the state and the command.
 */
import type { QuotaCommand, QuotaCountedCommand } from './quota_command.ts';

/** `nospace` rejects commands that could grow the store. `corrupt` rejects all changes to keys. */
export type AlarmType = 'nospace' | 'corrupt';

export interface Alarm {
  readonly type: AlarmType;
  /** ID of the affected member, or 0 if the alarm is not specific to one. */
  readonly member: number;
  /**
   * True if a node raised the alarm automatically and will clear it once the cause is gone. Other alarms must
   * be cleared manually.
   */
  readonly byNode: boolean;
}

/** Raises or clears an alarm. Both actions are idempotent. */
export interface AlarmCommand {
  readonly type: 'alarm';
  readonly action: 'raise' | 'clear';
  readonly alarm: Alarm;
}

/** Holds the alarm that was raised, already active or cleared. Empty if there was nothing to clear. */
export interface AlarmsResult {
  readonly type: 'alarms';
  readonly revision: number;
  readonly alarms: readonly Alarm[];
}

export type MaintenanceCommand = AlarmCommand | QuotaCommand | QuotaCountedCommand;
export type MaintenanceResult = AlarmsResult;
