/**
 * Checks alarms and quotas from the clients' view. Every rejection needs an alarm or quota that may have been
 * active, and no put, touch or grant may succeed while an alarm is certainly active.
 *
 * A change takes effect between its invocation and its response, or at any later time if its outcome is
 * unknown. session_check.ts verifies that rejected writes have no effect. invariants/quota_rules.ts verifies
 * limits and usage counts on the nodes.
 */

import {
  type Change,
  type OperationRecord,
  type Step,
  type Violation,
  Violations,
} from '../events/observations.ts';
import type { Disturbance } from './lease_check.ts';

const EXPIRY_RESUME_MS = 2_000;

export interface MaintenanceChange extends Change {
  /** The target of the change: an alarm type or a quota prefix. */
  readonly about: { readonly alarm: 'nospace' | 'corrupt' } | { readonly prefix: string };
  readonly to: 'on' | 'off';
}

export interface MaintenanceRecord {
  /** In invocation order. A change to an alarm starts only after the previous change to it has settled. */
  readonly changes: readonly MaintenanceChange[];
}

export function checkMaintenance(
  operations: readonly OperationRecord[],
  { changes }: MaintenanceRecord,
): readonly Violation[] {
  const violations = new Violations('maintenance');
  const alarms = { nospace: alarmIntervals(changes, 'nospace'), corrupt: alarmIntervals(changes, 'corrupt') };
  for (const operation of operations) {
    const { id, kind, outcome, errorCode, invokedMs, settledMs } = operation;
    const details = { operation: id, kind, invokedMs, settledMs };
    const steps = [...operation.steps, ...operation.elseSteps];
    if (outcome === 'ok') {
      for (const [type, times] of Object.entries(alarms)) {
        const grows = steps.some(growsStore);
        if (!grows) continue;
        const alarm = times.find(
          ({ surelyFromMs, surelyToMs }) => surelyFromMs < invokedMs && settledMs < surelyToMs,
        );
        if (alarm !== undefined)
          violations.add(`${kind} ${id} was carried out while the alarm ${type} was raised`, details);
      }
    } else if (errorCode === 'ALARM_NO_SPACE' || errorCode === 'ALARM_CORRUPT') {
      const times = errorCode === 'ALARM_CORRUPT' ? alarms.corrupt : alarms.nospace;
      if (!times.some(({ mayFromMs, mayToMs }) => mayFromMs <= settledMs && mayToMs >= invokedMs))
        violations.add(`${kind} ${id} was refused with ${errorCode}, and there was no such alarm`, details);
    } else if (
      errorCode === 'QUOTA_EXCEEDED' &&
      !steps.some((step) => mayBeLimited(step, settledMs, changes))
    )
      violations.add(`${kind} ${id} was refused with QUOTA_EXCEEDED, but no quota covers its keys`, details);
  }
  return violations.list;
}

/**
 * Returns the intervals in which expiry may be suspended: while the CORRUPT alarm may be active, and shortly
 * after.
 */
export function timesWithoutExpiry({ changes }: MaintenanceRecord): Disturbance[] {
  return alarmIntervals(changes, 'corrupt').map(({ mayFromMs, mayToMs }) => ({
    fromMs: mayFromMs,
    toMs: mayToMs + EXPIRY_RESUME_MS,
  }));
}

interface AlarmInterval {
  readonly mayFromMs: number;
  readonly mayToMs: number;
  readonly surelyFromMs: number;
  readonly surelyToMs: number;
}

function alarmIntervals(changes: readonly MaintenanceChange[], type: 'nospace' | 'corrupt'): AlarmInterval[] {
  const alarmChanges = changes.filter(({ about }) => 'alarm' in about && about.alarm === type);
  return alarmChanges.flatMap(({ to, outcome, invokedMs, settledMs }, at): AlarmInterval[] => {
    if (to === 'off' || outcome === 'fail') return [];
    const later = alarmChanges
      .slice(at + 1)
      .filter((change) => change.to === 'off' && change.outcome !== 'fail');
    // An earlier clear with an unknown outcome may still take effect.
    const hasPendingClear = alarmChanges
      .slice(0, at)
      .some((change) => change.to === 'off' && change.outcome === 'info');
    const cleared = later.find((change) => change.outcome === 'ok' && outcome === 'ok');
    return [
      {
        mayFromMs: invokedMs,
        mayToMs: cleared?.settledMs ?? Number.POSITIVE_INFINITY,
        surelyFromMs: outcome === 'ok' && !hasPendingClear ? settledMs : Number.POSITIVE_INFINITY,
        surelyToMs: later[0]?.invokedMs ?? Number.POSITIVE_INFINITY,
      },
    ];
  });
}

function growsStore({ type }: Step): boolean {
  return type === 'put' || type === 'touch' || type === 'grant';
}

function mayBeLimited(step: Step, byMs: number, changes: readonly MaintenanceChange[]): boolean {
  return (
    step.type === 'put' &&
    changes.some(
      ({ about, to, outcome, invokedMs }) =>
        'prefix' in about &&
        to === 'on' &&
        outcome !== 'fail' &&
        invokedMs <= byMs &&
        step.key.startsWith(about.prefix),
    )
  );
}
