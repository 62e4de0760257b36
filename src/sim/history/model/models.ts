/**
 * Models, which define the semantics of a history's operations. Callers may also supply a custom model.
 *
 * A model is a sequential state machine with `init` and `step`. `step` returns the state after an operation,
 * or undefined if the recorded result is impossible in that state. The checker may apply or skip an operation
 * of unknown outcome (`outcome: 'info'`).
 *
 * Partitions are checked independently, so they must not share state. This is sound because linearizability
 * is local (Herlihy and Wing, 1990; as a pre-pass, Horn and Kroening's P-compositionality, 2015).
 *
 * A model whose state is a single value should implement `register`, which enables much faster
 * register-specific algorithms. `step` and `register` must agree.
 */
import { KvError } from '../../../foundation/errors.ts';
import { casInputOf, historyError, inputOf, type Operation } from './history.ts';
import { canonical, formatValue, type JsonValue } from './json_value.ts';

/** An operation on a single-value register, which is initially null. */
export type RegisterAction =
  | { readonly kind: 'read'; readonly value: JsonValue }
  /** A compare-and-set whose comparison failed. */
  | { readonly kind: 'differs'; readonly value: JsonValue }
  | { readonly kind: 'write'; readonly value: JsonValue }
  | { readonly kind: 'cas'; readonly from: JsonValue; readonly to: JsonValue };

/** The sequential specification against which `checkHistory` checks a history. */
export interface Model {
  readonly name: string;
  /** The initial state of each partition. */
  readonly init: JsonValue;
  /**
   * Returns the state after an `ok` or `info` operation, or undefined if the operation is impossible in
   * `state`. Must be pure. `operation.output` is undefined if unknown.
   */
  step(state: JsonValue, operation: Operation): JsonValue | undefined;
  /**
   * Returns the name of the independent partition that an operation accesses. By default there is one
   * partition.
   */
  partition?(operation: Operation): string;
  /** Whether the operation is read-only in every state. Speeds up the search. */
  isRead?(operation: Operation): boolean;
  /** Translates the operation into a register action. Only for models whose state is a single value. */
  register?(operation: Operation): RegisterAction;
  /** Throws a KvError (see `historyError`) if the model does not support the operation. */
  check?(operation: Operation): void;
  /** Returns the operation's label for the violation diagram. */
  describe?(operation: Operation): string;
}

const READS = new Set(['read', 'get']);
const WRITES = new Set(['write', 'put']);

function unsupportedOperationError(operation: Operation, model: string, allowed: readonly string[]): KvError {
  return historyError(
    operation.invokeLine,
    `\`${operation.f}\` is not an operation of the model ${model}, which has ${allowed.join(', ')}`,
  );
}

/** The value that an `ok` read returned. */
function readValue(operation: Operation): JsonValue {
  if (operation.output === undefined)
    throw historyError(
      operation.returnLine,
      `an \`ok\` ${operation.f} needs the \`value\` that it returned: null when there was none`,
    );
  return operation.output;
}

function registerAction(operation: Operation): RegisterAction {
  const { f } = operation;
  if (READS.has(f)) return { kind: 'read', value: readValue(operation) };
  if (WRITES.has(f)) return { kind: 'write', value: inputOf(operation) };
  if (f === 'delete') return { kind: 'write', value: null };
  const [from, to] = casInputOf(operation);
  return operation.succeeded === false ? { kind: 'differs', value: from } : { kind: 'cas', from, to };
}

/** Returns a register's value after an action, or undefined if the action is impossible. */
function stepRegister(state: JsonValue, action: RegisterAction): JsonValue | undefined {
  switch (action.kind) {
    case 'read':
      return canonical(state) === canonical(action.value) ? state : undefined;
    case 'differs':
      return canonical(state) === canonical(action.value) ? undefined : state;
    case 'write':
      return action.value;
    case 'cas':
      return canonical(state) === canonical(action.from) ? action.to : undefined;
  }
}

function isRegisterRead(operation: Operation): boolean {
  return READS.has(operation.f) || (operation.f === 'cas' && operation.succeeded === false);
}

function keyText(operation: Operation): string {
  return operation.key === undefined ? '' : JSON.stringify(operation.key);
}

function describeRegister(operation: Operation): string {
  const { f, outcome } = operation;
  const key = operation.key === undefined ? '' : `${operation.key} `;
  if (READS.has(f))
    return `${f} ${key}-> ${operation.output === undefined ? '?' : formatValue(operation.output)}`;
  if (f === 'delete') return `${f} ${key}`.trimEnd();
  if (f !== 'cas') return `${f} ${key}${formatValue(operation.input ?? null)}`;
  const [from, to] = casInputOf(operation);
  const end = operation.succeeded === false && outcome === 'ok' ? ': not so' : '';
  return `cas ${key}${formatValue(from)} to ${formatValue(to)}${end}`;
}

function registerModel(name: string, allowed: readonly string[], needsKey: boolean): Model {
  return {
    name,
    init: null,
    step: (state, operation) => stepRegister(state, registerAction(operation)),
    partition: keyText,
    isRead: isRegisterRead,
    register: registerAction,
    describe: describeRegister,
    check(operation) {
      if (!allowed.includes(operation.f)) throw unsupportedOperationError(operation, name, allowed);
      if (needsKey && operation.key === undefined)
        throw historyError(operation.invokeLine, `\`${operation.f}\` needs a \`key\` in the model ${name}`);
      if (operation.outcome === 'ok') registerAction(operation);
      else if (operation.f === 'cas') casInputOf(operation);
      else if (WRITES.has(operation.f)) inputOf(operation);
    },
  };
}

/** A single register, or one per key, with read and write. */
export const REGISTER = registerModel('register', ['read', 'write'], false);
/** A single register, or one per key, with read, write and cas. */
export const CAS_REGISTER = registerModel('cas-register', ['read', 'write', 'cas'], false);
/**
 * A key-value map with get, put, delete and cas. Read and write are aliases of get and put. A missing key
 * reads as null.
 */
export const KV = registerModel('kv', ['get', 'put', 'delete', 'cas', 'read', 'write'], true);

/** The models selectable with `--model`, except `txn`, which has its own checker. */
export const MODELS: Readonly<Record<string, Model>> = {
  register: REGISTER,
  'cas-register': CAS_REGISTER,
  kv: KV,
};
export const TXN = 'txn';
/** The names of the built-in models, for the `model` option of `checkHistory`. */
export const MODEL_NAMES: readonly string[] = [...Object.keys(MODELS), TXN];

/** Returns the name of the narrowest model that supports all the operations. */
export function detectModel(operations: readonly Operation[]): string {
  const names = new Set(operations.map(({ f }) => f));
  if (names.has(TXN)) return TXN;
  if (names.has('get') || names.has('put') || names.has('delete')) return KV.name;
  return names.has('cas') ? CAS_REGISTER.name : REGISTER.name;
}

/** @throws KvError INVALID_ARGUMENT for an unknown model name */
export function modelNamed(name: string): Model {
  const model = MODELS[name];
  if (model === undefined)
    throw new KvError('INVALID_ARGUMENT', `model ${name}, allowed: ${MODEL_NAMES.join(', ')}`);
  return model;
}
