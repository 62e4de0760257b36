/**
 * Runs every checker over the history that the clients of a run recorded.
 *
 * The result depends only on the input and the order of the checkers. A run counts as correct if it passes
 * these checks and violates no invariant.
 */
import { isError } from '../../../src/foundation/errors.ts';
import { checkHistory } from '../../../src/sim/history/linearizability.ts';
import type { HistoryEvent } from '../../../src/sim/history/model/history.ts';
import type { ClockSetting } from '../../../src/sim/world.ts';
import { ClockBounds } from './events/clock_bounds.ts';
import { EventHistory } from './events/event_history.ts';
import type { OperationRecord, Violation } from './events/observations.ts';
import { checkCompactions } from './guarantees/compaction_check.ts';
import { checkContention } from './guarantees/contention_check.ts';
import { checkCounters } from './guarantees/counter_check.ts';
import {
  checkStoreTime,
  checkTtlPeriods,
  type Disturbance,
  keyTtlPeriods,
} from './guarantees/lease_check.ts';
import { LeaseHistory } from './guarantees/lease_history.ts';
import { checkMaintenance, timesWithoutExpiry } from './guarantees/maintenance_check.ts';
import { checkNested } from './guarantees/nested_check.ts';
import { checkPermissions } from './guarantees/permission_check.ts';
import { checkReadLevels } from './guarantees/read_level_check.ts';
import { checkReplicas } from './guarantees/replica_check.ts';
import { checkRevisions } from './guarantees/revision_check.ts';
import { checkSessions } from './guarantees/session_check.ts';
import { checkWatches } from './guarantees/watch_check.ts';
import type { JournalLine, Recorder } from './load/recorder.ts';

interface JudgeOptions {
  /** Open watches must have received all events up to this revision. 0 disables the check. */
  readonly mustReach: number;
  readonly nodes: readonly (string | number)[];
  /** The nodes' wall clock settings, as store time in milliseconds against the recorder's clock. */
  readonly clocks: readonly ClockSetting[];
  /** Two election timeouts plus the interval of the leader's expiry check. */
  readonly graceMs: number;
  /** Whether the cluster may have had only one voter. */
  readonly hadSoleVoter?: boolean;
  /** Node start times, on the recorder's clock. */
  readonly starts?: readonly number[] | undefined;
  /** Periods in which a node's process was paused, on the recorder's clock. */
  readonly pauses?: readonly Disturbance[];
  /** Periods in which faults may have made the cluster unavailable. */
  readonly disturbances: readonly Disturbance[];
  /**
   * Minimum number of revisions that nodes retain. Undefined means no automatic compaction. If omitted,
   * defaults to 0 (retention is not checked).
   */
  readonly keptRevisions?: number | undefined;
  /** Step limit for the linearizability search. */
  readonly maxSteps?: number | undefined;
}

/** Returns the violations found in a run, or an empty array if it passes. */
export function judge(recorder: Recorder, options: JudgeOptions): readonly Violation[] {
  const { operations, watchers } = recorder;
  const { rights, contention, maintenance, replicas } = recorder;
  const history = new EventHistory({ operations, watchers });
  const leases = new LeaseHistory(operations, watchers, history);
  const clocks = {
    clocks: new ClockBounds(options.nodes, options.clocks),
    hadSoleVoter: options.hadSoleVoter,
    graceMs: options.graceMs,
    disturbances:
      maintenance === undefined
        ? options.disturbances
        : [...options.disturbances, ...timesWithoutExpiry(maintenance)],
    starts: options.starts ?? [],
  };
  const retainedRevisions = 'keptRevisions' in options ? options.keptRevisions : 0;
  const clientOf = (watcher: string): string => watcher.slice(0, watcher.indexOf('/'));
  const maybeRefused = (name: string): boolean => rights?.userOf.has(clientOf(name)) === true;
  const usesReplica = (client: string): boolean => replicas?.processOf.has(client) === true;
  const isInProcess = (name: string): boolean => usesReplica(clientOf(name));
  return [
    ...unexpectedErrorViolations(recorder),
    ...history.violations,
    ...checkRevisions(operations, watchers, history),
    ...checkReadLevels(operations, history),
    ...checkSessions(operations, history),
    ...checkWatches(watchers, history, { mustReach: options.mustReach, maybeRefused, isInProcess }),
    ...checkStoreTime(history),
    ...checkTtlPeriods(keyTtlPeriods(operations, watchers, history), clocks),
    ...leases.violations(clocks.clocks.alwaysAccurate, options.pauses),
    ...checkTtlPeriods(leases.ttlPeriods(), clocks),
    ...checkNested(operations, history).violations,
    ...checkCompactions(operations, history, retainedRevisions, usesReplica, recorder.reclaims),
    ...(rights === undefined ? [] : checkPermissions(operations, watchers, history, rights).violations),
    ...(contention === undefined
      ? []
      : checkContention(operations, watchers, history, contention, clocks.clocks.alwaysAccurate).violations),
    ...(maintenance === undefined ? [] : checkMaintenance(operations, maintenance)),
    ...checkCounters(recorder.increments),
    ...(recorder.applications?.violations() ?? []),
    ...(replicas === undefined ? [] : checkReplicas(operations, watchers, replicas)),
    ...checkLinearizability(recorder, options.maxSteps),
  ];
}

function unexpectedErrorViolations({ strangeErrors }: Recorder): Violation[] {
  return strangeErrors.map(({ operation, error }) => ({
    check: 'errors',
    message: `${operation} ended with ${isError(error) ? `${error.name}: ${error.message}` : String(error)}`,
    details: isError(error) && error.stack !== undefined ? { stack: error.stack } : {},
  }));
}

/** An "undecided" verdict also fails, because the workload keeps its histories decidable. */
function checkLinearizability({ journal }: Recorder, maxSteps: number | undefined): Violation[] {
  const events = registerEvents(journal);
  if (events.length === 0) return [];
  const result = checkHistory(events, { model: 'kv', ...(maxSteps === undefined ? {} : { maxSteps }) });
  if (result.verdict === 'linearizable') return [];
  const details = { operations: result.operations, steps: result.steps };
  return [{ check: 'linearizability', message: `the register keys are ${result.verdict}`, details }];
}

type RegisterOp = Pick<HistoryEvent, 'f' | 'key' | 'value'>;

/**
 * Exports a run's single-key calls as a JSON Lines history for the linearizability checker (`kvorum
 * check-history --model kv`).
 *
 * It covers only keys under r/ (see call_generator.ts), which receive only single-key calls, and omits reads
 * that are not linearizable. Lines are in chronological order.
 *
 * Returns the history events of all register calls.
 */
function registerEvents(journal: readonly JournalLine[]): HistoryEvent[] {
  const events: HistoryEvent[] = [];
  for (const { operation, ends } of journal) {
    const shape = toRegisterOp(operation);
    if (shape === undefined) continue;
    const { client: process, outcome } = operation;
    if (!ends) events.push({ process, type: 'invoke', time: operation.invokedMs, ...shape });
    else if (outcome === 'ok') events.push(okEvent(operation, shape));
    else events.push({ process, type: outcome, time: operation.settledMs, f: shape.f, key: shape.key });
  }
  return events;
}

function toRegisterOp(operation: OperationRecord): RegisterOp | undefined {
  const [step] = operation.steps;
  if (step === undefined || !('key' in step) || !step.key.startsWith('r/')) return undefined;
  const { key } = step;
  switch (operation.kind) {
    case 'get':
      return operation.level === 'linearizable' && operation.atRevision === 0 ? { f: 'get', key } : undefined;
    case 'put':
      return step.type === 'put' ? { f: 'put', key, value: step.value } : undefined;
    case 'delete':
      return { f: 'delete', key };
    case 'txn': {
      const [compare] = operation.compares;
      if (step.type !== 'put' || compare === undefined) return undefined;
      return { f: 'cas', key, value: ['value' in compare ? compare.value : null, step.value] };
    }
    default:
      return undefined;
  }
}

function okEvent(operation: OperationRecord, { f, key, value }: RegisterOp): HistoryEvent {
  const { client: process, settledMs: time } = operation;
  const base = { process, type: 'ok', time, f, key } as const;
  if (f === 'cas') return { ...base, value, succeeded: operation.succeeded };
  const [result] = operation.results;
  if (f === 'get') return { ...base, value: result?.type === 'get' ? (result.entry?.value ?? null) : null };
  return f === 'put' ? { ...base, value } : base;
}
