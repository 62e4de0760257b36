/**
 * A minimal reference model of etcd transactions, written from etcd's documentation. The checkers compare the
 * store's responses with it.
 *
 * It shares no code with the store (src/kv) and has no bytes, pages or indexes. The state is a sorted list of
 * entries, a range is a filter over it, and writes modify a copy. Values are tokens (load/values.ts) that
 * sort like the bytes they represent.
 *
 * Rules:
 * - All comparisons, including nested ones, see the state before the transaction.
 * - A range comparison must hold for every key. A range without keys behaves like a missing key, which fails
 *   every value comparison and has 0 in all other fields.
 * - Operations run in order. A range without a revision sees the transaction's earlier writes.
 * - All writes share one revision.
 * - A put must not overlap another write that could execute together with it.
 */

export interface ModelRange {
  readonly type: 'range';
  readonly key: string;
  /** The exclusive end of the range, or undefined for a single key. */
  readonly end: string | undefined;
  /** The revision to read, or 0 for the latest. */
  readonly revision: number;
  /** The maximum number of entries, or 0 for no limit. */
  readonly limit: number;
  readonly sortTarget: 'key' | 'version' | 'createRevision' | 'modRevision' | 'value';
  readonly sortOrder: 'none' | 'ascend' | 'descend';
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** Whether the count includes all keys in the range, ignoring the filters and the limit. */
  readonly counted: boolean;
  readonly minModRevision: number;
  readonly maxModRevision: number;
  readonly minCreateRevision: number;
  readonly maxCreateRevision: number;
}
export type ModelTxnStep =
  | {
      readonly type: 'put';
      readonly key: string;
      readonly value: string;
      /** The lease id, or '0' for none. */
      readonly lease: string;
      readonly prevKv: boolean;
    }
  | {
      readonly type: 'delete';
      readonly key: string;
      readonly end: string | undefined;
      readonly prevKv: boolean;
    }
  | ModelRange
  | ({ readonly type: 'txn' } & ModelTxn);
export interface ModelCompare {
  readonly target: 'value' | 'version' | 'createRevision' | 'modRevision' | 'lease';
  readonly relation: '=' | '!=' | '>' | '<';
  readonly key: string;
  readonly end: string | undefined;
  /** A value token, a number or a lease id, depending on `target`. */
  readonly operand: string | number;
}
export interface ModelTxn {
  readonly compares: readonly ModelCompare[];
  readonly success: readonly ModelTxnStep[];
  readonly failure: readonly ModelTxnStep[];
}

export interface Entry {
  readonly key: string;
  /** Empty for a keys-only read. */
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: string;
}
export type ModelStepResult =
  | { readonly type: 'put'; readonly previous: Entry | undefined }
  | { readonly type: 'delete'; readonly deleted: number; readonly previous: readonly Entry[] }
  | {
      readonly type: 'range';
      readonly entries: readonly Entry[];
      readonly more: boolean;
      readonly count: number;
    }
  | ({ readonly type: 'txn' } & ModelTxnResult);
export interface ModelTxnResult {
  readonly succeeded: boolean;
  readonly results: readonly ModelStepResult[];
}

/**
 * Returns the live entries in [start, end) at a revision, sorted by key, or undefined if that state is
 * unknown.
 */
export type StateAt = (revision: number, start: string, end: string | undefined) => Entry[] | undefined;

export interface Write {
  readonly type: 'put' | 'delete';
  readonly key: string;
  readonly value: string;
  readonly lease: string;
}
interface ExecutedTxn {
  readonly answer: ModelTxnResult;
  /** The last write to each key. */
  readonly writes: readonly Write[];
}

/** Thrown when the transaction reads state that the history does not cover. */
class UnknownStateError extends Error {}

/**
 * Executes a transaction on the state at revision `before`. Its writes get revision `before` + 1. Returns
 * undefined if the required state is unknown.
 * REQUIRES: `hasWriteConflict` returns false, and no range reads a revision above `before`.
 */
export function executeTxn(txn: ModelTxn, before: number, stateAt: StateAt): ExecutedTxn | undefined {
  try {
    const run = new TxnExecution(before, stateAt);
    const answer = run.txn(txn);
    return { answer, writes: [...run.writes.values()] };
  } catch (error) {
    if (error instanceof UnknownStateError) return undefined;
    throw error;
  }
}

class TxnExecution {
  readonly writes = new Map<string, Write>();
  readonly #before: number;
  readonly #stateAt: StateAt;

  constructor(before: number, stateAt: StateAt) {
    this.#before = before;
    this.#stateAt = stateAt;
  }

  txn({ compares, success, failure }: ModelTxn): ModelTxnResult {
    const succeeded = compares.every((compare) => this.#holds(compare));
    return { succeeded, results: (succeeded ? success : failure).map((step) => this.#step(step)) };
  }

  #step(step: ModelTxnStep): ModelStepResult {
    if (step.type === 'txn') return { type: 'txn', ...this.txn(step) };
    if (step.type === 'range') {
      const entries =
        step.revision === 0
          ? this.#currentEntries(step.key, step.end)
          : this.#entriesAt(step.revision, step.key, step.end);
      return { type: 'range', ...applyRangeOptions(step, entries) };
    }
    const found = this.#currentEntries(step.key, step.type === 'put' ? undefined : step.end);
    const previous = step.prevKv ? found : [];
    if (step.type === 'put') {
      const { key, value, lease } = step;
      this.writes.set(key, { type: 'put', key, value, lease });
      return { type: 'put', previous: previous[0] };
    }
    for (const { key } of found) this.writes.set(key, { type: 'delete', key, value: '', lease: '0' });
    return { type: 'delete', deleted: found.length, previous };
  }

  #holds({ target, relation, key, end, operand }: ModelCompare): boolean {
    const entries = this.#entriesAt(this.#before, key, end);
    if (entries.length === 0) {
      if (target === 'value') return false;
      // Lease ids also compare numerically.
      return relationHolds(relation, Number(BigInt(0) - BigInt(operand)));
    }
    return entries.every((entry) => {
      if (target === 'value')
        return relationHolds(relation, compareStrings(toSortKey(entry.value), toSortKey(String(operand))));
      return relationHolds(relation, Number(BigInt(entry[target]) - BigInt(operand)));
    });
  }

  #entriesAt(revision: number, start: string, end: string | undefined): Entry[] {
    const entries = this.#stateAt(revision, start, end);
    if (entries === undefined) throw new UnknownStateError();
    return entries;
  }

  /** Returns a range's entries, including this transaction's writes so far. */
  #currentEntries(start: string, end: string | undefined): Entry[] {
    const known = new Map(this.#entriesAt(this.#before, start, end).map((entry) => [entry.key, entry]));
    const modRevision = this.#before + 1;
    for (const { type, key, value, lease } of this.writes.values()) {
      if (end === undefined ? key !== start : key < start || key >= end) continue;
      const old = known.get(key);
      known.delete(key);
      if (type === 'delete') continue;
      const [createRevision, version] =
        old === undefined ? [modRevision, 1] : [old.createRevision, old.version + 1];
      known.set(key, { key, value, lease, createRevision, modRevision, version });
    }
    return [...known.values()].sort((a, b) => compareStrings(a.key, b.key));
  }
}

/** Applies a range request's filters, sort order and limit to the entries. */
function applyRangeOptions(
  request: ModelRange,
  entries: readonly Entry[],
): { entries: readonly Entry[]; more: boolean; count: number } {
  const { limit, sortTarget, sortOrder, keysOnly, countOnly, counted } = request;
  if (countOnly) return { entries: [], more: false, count: entries.length };
  const filters = [
    request.minModRevision,
    request.maxModRevision,
    request.minCreateRevision,
    request.maxCreateRevision,
  ];
  let result = [...entries];
  // Without a sort order or filter, the limit applies first. One extra entry is kept to compute `more`.
  if (limit > 0 && sortOrder === 'none' && filters.every((bound) => bound === 0))
    result = result.slice(0, limit + 1);
  result = result.filter(
    ({ modRevision, createRevision }) =>
      modRevision >= request.minModRevision &&
      (request.maxModRevision === 0 || modRevision <= request.maxModRevision) &&
      createRevision >= request.minCreateRevision &&
      (request.maxCreateRevision === 0 || createRevision <= request.maxCreateRevision),
  );
  const sign = sortOrder === 'descend' ? -1 : 1;
  result.sort((a, b) => {
    const by =
      sortTarget === 'key'
        ? compareStrings(a.key, b.key)
        : sortTarget === 'value'
          ? compareStrings(toSortKey(a.value), toSortKey(b.value))
          : a[sortTarget] - b[sortTarget];
    return by === 0 ? compareStrings(a.key, b.key) : sign * by;
  });
  const more = limit > 0 && result.length > limit;
  if (more) result = result.slice(0, limit);
  if (keysOnly) result = result.map((entry) => ({ ...entry, value: '' }));
  return { entries: result, more, count: counted ? entries.length : result.length };
}

/**
 * Returns whether a put overlaps another write that could execute together with it. The store must reject
 * such a transaction.
 */
export function hasWriteConflict({ success, failure }: ModelTxn): boolean {
  return stepsConflict(success) || stepsConflict(failure);
}

interface Span {
  readonly start: string;
  readonly end: string;
  readonly isPut: boolean;
}

function stepsConflict(steps: readonly ModelTxnStep[]): boolean {
  if (steps.some((step) => step.type === 'txn' && hasWriteConflict(step))) return true;
  const spans = steps.map(spansOf);
  return spans.some((own, at) =>
    spans.slice(at + 1).some((others) => own.some((a) => others.some((b) => spansConflict(a, b)))),
  );
}

function spansOf(step: ModelTxnStep): Span[] {
  if (step.type === 'range') return [];
  if (step.type === 'txn') return [...step.success, ...step.failure].flatMap(spansOf);
  const end = (step.type === 'delete' ? step.end : undefined) ?? `${step.key}\0`;
  return [{ start: step.key, end, isPut: step.type === 'put' }];
}

function spansConflict(a: Span, b: Span): boolean {
  return (a.isPut || b.isPut) && a.start < b.end && b.start < a.end;
}

/** Appends the colon that follows a token in the real value, so that both sort alike. */
function toSortKey(token: string): string {
  return `${token}:`;
}

function compareStrings(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

function relationHolds(relation: ModelCompare['relation'], difference: number): boolean {
  if (relation === '=') return difference === 0;
  if (relation === '!=') return difference !== 0;
  return relation === '>' ? difference > 0 : difference < 0;
}
