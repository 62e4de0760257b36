/**
 * Converts a round's operations to JSON Lines histories for `kvorum check-history`: single-key operations
 * (`--model kv`) and transactions (`--model txn`). Each invocation and completion is one line, in time order.
 *
 * A client with concurrent calls counts as several processes. A process is not reused after an operation with
 * an unknown outcome.
 */
import { type OperationRecord, takenSteps } from '../../sim/harness/events/observations.ts';

interface Line {
  readonly process: number;
  readonly type: 'invoke' | 'ok' | 'fail' | 'info';
  readonly f: 'get' | 'put' | 'delete' | 'cas' | 'txn';
  readonly key?: string;
  readonly revision?: number;
  readonly value?: unknown;
  readonly succeeded?: boolean | undefined;
  readonly time: number;
}

/**
 * Returns whether an operation belongs in the single-key history. Non-linearizable and historical reads are
 * excluded because they need not see the current value.
 */
export function isSingleKey({ kind, steps, level, atRevision }: OperationRecord): boolean {
  if (kind === 'get') return level === 'linearizable' && atRevision === 0;
  if (kind === 'put' || kind === 'delete')
    return steps.every((step) => step.type !== 'put' || step.ttlMs === 0);
  return false;
}

/**
 * Recognizes a register compare-and-set: one comparison of a key's value or absence, and one put of the same
 * key.
 */
export function casOf(
  operation: OperationRecord,
): { key: string; from: string | null; to: string } | undefined {
  const { kind, compares, steps } = operation;
  const [compare, step] = [compares[0], steps[0]];
  if (kind !== 'txn' || compares.length !== 1 || steps.length !== 1 || step?.type !== 'put') return undefined;
  if (compare?.key !== step.key) return undefined;
  if ('exists' in compare && !compare.exists) return { key: step.key, from: null, to: step.value };
  if ('value' in compare) return { key: step.key, from: compare.value, to: step.value };
  return undefined;
}

/**
 * Returns the history lines for the keys that `wanted` accepts.
 * REQUIRES: every operation on those keys can be expressed in a single-key history.
 */
export function historyLines(
  operations: readonly OperationRecord[],
  wanted: (key: string) => boolean,
): string[] {
  return linesOf(operations, (operation) => {
    const told = toSingleKeyOp(operation);
    if (told === undefined || !wanted(told.key)) return undefined;
    const { result, succeeded, ...asked } = told;
    const answer = asked.f === 'get' ? { value: result } : {};
    const compared = asked.f === 'cas' ? { succeeded } : {};
    return { asked, answered: { f: asked.f, key: asked.key, ...answer, ...compared } };
  });
}

type MicroOp = readonly ['r' | 'w', string, string | null];

/**
 * Returns history lines for the transactions and batches on keys that `wanted` accepts, as register reads and
 * writes.
 */
export function transactionLines(
  operations: readonly OperationRecord[],
  wanted: (key: string) => boolean,
): string[] {
  return linesOf(operations, (operation) => {
    const steps = takenSteps(operation);
    if (operation.kind !== 'txn' && operation.kind !== 'batch') return undefined;
    const micros = (answered: boolean): MicroOp[] =>
      steps.flatMap((step, at): MicroOp[] => {
        const result = operation.results[at];
        if (step.type === 'put') return [['w', step.key, step.value]];
        if (step.type !== 'get') return [];
        return [['r', step.key, answered && result?.type === 'get' ? (result.entry?.value ?? null) : null]];
      });
    if (steps.length === 0 || !micros(false).every(([, key]) => wanted(key))) return undefined;
    const { revision } = operation;
    return {
      asked: { f: 'txn', value: micros(false) },
      answered: { f: 'txn', value: micros(true), revision },
    };
  });
}

type SingleKeyOp = Omit<Line, 'process' | 'type' | 'time'>;

function linesOf(
  operations: readonly OperationRecord[],
  tell: (
    operation: OperationRecord,
  ) => { readonly asked: SingleKeyOp; readonly answered: SingleKeyOp } | undefined,
): string[] {
  const lines: { readonly atMs: number; readonly order: number; readonly line: Line }[] = [];
  const beganMs = operations[0]?.invokedMs ?? 0;
  const micros = (ms: number): number => Math.round((ms - beganMs) * 1000);
  let process = 0;
  for (const operation of operations) {
    const told = tell(operation);
    if (told === undefined) continue;
    process++;
    const { invokedMs, settledMs, outcome: type } = operation;
    const add = (atMs: number, line: Omit<Line, 'process' | 'time'>): void =>
      void lines.push({ atMs, order: lines.length, line: { process, ...line, time: micros(atMs) } });
    add(invokedMs, { type: 'invoke', ...told.asked });
    if (type === 'ok') add(settledMs, { type, ...told.answered });
    else if (type === 'fail') add(settledMs, { type, f: told.asked.f });
  }
  lines.sort((a, b) => a.atMs - b.atMs || a.order - b.order);
  return lines.map(({ line }) => JSON.stringify(line));
}

function toSingleKeyOp(
  operation: OperationRecord,
): (Pick<Line, 'f' | 'value'> & { key: string; result?: string | null; succeeded?: boolean }) | undefined {
  const cas = casOf(operation);
  if (cas !== undefined)
    return { f: 'cas', key: cas.key, value: [cas.from, cas.to], succeeded: operation.succeeded };
  if (!isSingleKey(operation)) return undefined;
  const [step] = operation.steps;
  const [result] = operation.results;
  if (step?.type === 'get') {
    const value = result?.type === 'get' ? (result.entry?.value ?? null) : null;
    return { f: 'get', key: step.key, result: value };
  }
  if (step?.type === 'put') return { f: 'put', key: step.key, value: step.value };
  if (step?.type === 'delete') return { f: 'delete', key: step.key };
  return undefined;
}
