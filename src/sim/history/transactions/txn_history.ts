/**
 * Parses the transactions of a history. Each is an atomic list of reads (`["r", key, value]`), writes (`["w",
 * key, value]`) and appends (`["append", key, value]`).
 *
 * A key that any transaction appends to is a list, initially empty or null. Any other key is a register,
 * initially null. A transaction sees its own earlier writes.
 */
import { historyError, type Operation } from '../model/history.ts';
import { canonical, isList, isObject, type JsonValue } from '../model/json_value.ts';
import { type Model, TXN } from '../model/models.ts';

export interface MicroOp {
  readonly kind: 'r' | 'w' | 'append';
  /** The canonical text of the key. */
  readonly key: string;
  /** Undefined for a read with an unknown result. */
  readonly value: JsonValue | undefined;
}

export interface Txn {
  readonly operation: Operation;
  readonly micros: readonly MicroOp[];
  readonly writes: boolean;
}

/** @throws KvError INVALID_ARGUMENT when operations are not transactions */
export function transactionsOf(operations: readonly Operation[]): Txn[] {
  const txns = operations.map(txnOf);
  const lists = new Set<string>();
  const registers = new Set<string>();
  for (const { micros } of txns)
    for (const { kind, key } of micros) if (kind !== 'r') (kind === 'append' ? lists : registers).add(key);
  for (const { micros, operation } of txns)
    for (const { kind, key, value } of micros) {
      if (kind === 'w' && lists.has(key))
        throw historyError(
          operation.invokeLine,
          `key ${key} is written here and appended to elsewhere: a key must be either a register or a list`,
        );
      if (kind === 'r' && lists.has(key) && value !== undefined && value !== null && !isList(value))
        throw historyError(
          operation.returnLine,
          `key ${key} is appended to, so a read of it must return a list, got ${canonical(value)}`,
        );
    }
  return txns;
}

function txnOf(operation: Operation): Txn {
  if (operation.f !== TXN)
    throw historyError(operation.invokeLine, `\`${operation.f}\` is not an operation of the model txn`);
  const invoked =
    operation.input === undefined ? undefined : parseMicroOps(operation.input, operation.invokeLine);
  const completed =
    operation.outcome !== 'ok' || operation.output === undefined || operation.output === null
      ? undefined
      : parseMicroOps(operation.output, operation.returnLine);
  if (invoked !== undefined && completed !== undefined) assertSame(invoked, completed, operation);
  const micros =
    completed ?? invoked?.map((micro) => (micro.kind === 'r' ? { ...micro, value: undefined } : micro));
  if (micros === undefined)
    throw historyError(operation.invokeLine, 'a txn needs a `value`: its list of reads and writes');
  if (operation.outcome === 'ok' && micros.some(({ kind, value }) => kind === 'r' && value === undefined))
    throw historyError(operation.returnLine, 'an `ok` txn needs a `value` with the results of its reads');
  return { operation, micros, writes: micros.some(({ kind }) => kind !== 'r') };
}

function parseMicroOps(value: JsonValue, line: number | undefined): MicroOp[] {
  const formatError = (what: string) =>
    historyError(line, `a txn is a list like [["r",1,null],["w",2,3],["append",4,5]], and has ${what}`);
  if (!isList(value)) throw formatError(canonical(value));
  return value.map((micro) => {
    if (!isList(micro) || micro.length < 2 || micro.length > 3) throw formatError(canonical(micro));
    const [kind, key, what] = micro;
    if (kind !== 'r' && kind !== 'w' && kind !== 'append') throw formatError(canonical(micro));
    if (typeof key !== 'string' && typeof key !== 'number')
      throw formatError(`the key ${canonical(key ?? null)}`);
    if (kind !== 'r' && what === undefined) throw formatError(`no value in ${canonical(micro)}`);
    return { kind, key: canonical(key), value: what === undefined ? null : what };
  });
}

function assertSame(invoked: readonly MicroOp[], completed: readonly MicroOp[], operation: Operation): void {
  const shape = ({ kind, key, value }: MicroOp): string =>
    kind === 'r' ? `r ${key}` : `${kind} ${key} ${canonical(value ?? null)}`;
  if (invoked.map(shape).join() !== completed.map(shape).join())
    throw historyError(
      operation.returnLine,
      `this txn completes with different reads and writes than it was invoked with on line ${operation.invokeLine}`,
    );
}

/** Returns a model in which each transaction is one step. Its state holds all non-null keys. */
export function txnModel(txns: readonly Txn[]): Model {
  const byOperation = new Map(txns.map((txn) => [txn.operation, txn]));
  const txnFor = (operation: Operation): Txn => byOperation.get(operation) ?? txnOf(operation);
  return {
    name: TXN,
    init: {},
    isRead: (operation) => !txnFor(operation).writes,
    step: (state, operation) => (isObject(state) ? stepTxn(state, txnFor(operation).micros) : undefined),
    describe: ({ input, output }) => {
      const value = output ?? input ?? [];
      return isList(value) ? value.map(formatMicroOp).join(' ') : canonical(value);
    },
  };
}

/** Formats a read, write or append for display. */
export function formatMicroOp(micro: JsonValue): string {
  if (!isList(micro)) return canonical(micro);
  const [kind, key, value = null] = micro;
  return `${kind} ${key}${kind === 'r' ? '=' : ' '}${canonical(value)}`;
}

function stepTxn(
  state: Readonly<Record<string, JsonValue>>,
  micros: readonly MicroOp[],
): Readonly<Record<string, JsonValue>> | undefined {
  const after: Record<string, JsonValue> = { ...state };
  for (const { kind, key, value } of micros) {
    const stored = after[key] ?? null;
    if (kind === 'w') {
      if (value === null || value === undefined) delete after[key];
      else after[key] = value;
    } else if (kind === 'append') after[key] = [...(isList(stored) ? stored : []), value ?? null];
    else if (value !== undefined && !sameRead(stored, value)) return undefined;
  }
  return after;
}

/** Compares a read result with the stored value. An empty list matches a missing key. */
function sameRead(stored: JsonValue, read: JsonValue): boolean {
  return canonical(stored) === canonical(read) || (stored === null && isList(read) && read.length === 0);
}

/** Names a transaction's process and line for a report. */
export function describePosition(operation: Operation): string {
  const { returnLine } = operation;
  return `process ${operation.process}${returnLine === undefined ? '' : `, line ${returnLine}`}`;
}
