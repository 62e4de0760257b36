/**
 * Exports a run's single-key calls as a JSON Lines history for the linearizability checker (`kvorum
 * check-history --model kv`).
 *
 * It covers only keys under r/ (see call_generator.ts), which receive only single-key calls, and omits reads
 * that are not linearizable. Lines are in chronological order.
 */

import type { OperationRecord } from '../history/events/observations.ts';
import type { HistoryEvent } from '../history/model/history.ts';
import type { JournalLine } from './recorder.ts';

type RegisterOp = Pick<HistoryEvent, 'f' | 'key' | 'value'>;

/** Returns the history events of all register calls. */
export function registerEvents(journal: readonly JournalLine[]): HistoryEvent[] {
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

/** Returns the register events as JSON Lines. */
export function registerLines(journal: readonly JournalLine[]): string {
  return registerEvents(journal)
    .map((event) => `${JSON.stringify(event)}\n`)
    .join('');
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
