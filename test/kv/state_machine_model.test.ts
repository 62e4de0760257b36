/**
 * Compares the state machine with a simple model that stores a full copy of the data for each revision.
 * Random histories must produce the same results and data. The expiry index must list exactly the keys that
 * expire.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { allExpiryRows, parseExpiryRow } from '../../src/kv/expiry.ts';
import type {
  Command,
  CommandResult,
  Compare,
  IncrementOp,
  Operation,
  PutOp,
  RangeOp,
  TouchOp,
  TxnBody,
  TxnOp,
} from '../../src/kv/model/command.ts';
import { keyOfLeaseRow, leaseRows } from '../../src/kv/model/lease_rows.ts';
import { decodeCommand, encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeState, encodeState } from '../../src/wire/state_codec.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { key, keyName, NO_ID, Store, type summarizeRecord } from './commands.ts';
import { anyCommand, NAMES } from './random_commands.ts';

interface Item {
  readonly name: string;
  readonly value: string;
  readonly create: number;
  readonly mod: number;
  readonly version: number;
  readonly lease: bigint;
  readonly expiresAtMs: number;
}
/** Intermediate state of a command while its operations run. */
interface CommandState {
  items: Item[];
  wrote: boolean;
  readonly next: number;
}

class Model {
  revision = 1;
  compacted = 0;
  timeMs = 0;
  /** The store as of each revision. */
  readonly history = new Map<number, readonly Item[]>([[1, []]]);

  get items(): readonly Item[] {
    return this.history.get(this.revision)!;
  }

  /** Applies a command and returns its revision and results as text, in the format of `formatResult`. */
  apply(sent: Command, timeMs: number): string {
    const command = withFinalKeys(sent, this.revision + 1);
    this.timeMs = Math.max(this.timeMs, timeMs);
    if (command.type === 'compact') {
      if (command.revision > this.revision) return 'failed FUTURE_REVISION';
      if (command.revision === 0 && this.compacted === 0) return `done ${this.revision}`;
      if (command.revision <= this.compacted) return 'failed COMPACTED';
      this.compacted = command.revision;
      return `done ${this.revision}`;
    }
    if (command.type === 'expire') {
      const names = command.keys.map(keyName);
      const kept = this.items.filter(
        (item) => !(names.includes(item.name) && item.expiresAtMs > 0 && item.expiresAtMs <= this.timeMs),
      );
      if (kept.length < this.items.length) this.history.set(++this.revision, kept);
      return `done ${this.revision}`;
    }
    const next = this.revision + 1;
    const state: CommandState = { items: [...this.items], wrote: false, next };
    let formatResult: string;
    if (command.type === 'write') {
      const refusal = this.refusal([command.operation], true);
      if (refusal !== undefined) return refusal;
      formatResult = this.one(command.operation, state);
    } else if (command.type === 'txn') {
      if (hasWriteConflict(command.success) || hasWriteConflict(command.failure))
        return 'failed DUPLICATE_KEY';
      const chosen: boolean[] = [];
      const refusals: string[] = [];
      const path = this.path(command, chosen, refusals);
      const puts = path.filter((operation) => operation.type === 'put' || operation.type === 'increment');
      const refusal = refusals[0] ?? this.refusal(puts) ?? this.refusal(path);
      if (refusal !== undefined) return refusal;
      formatResult = this.txn(command, state, chosen);
    } else {
      throw new Error(command.type);
    }
    if (state.wrote) this.history.set(++this.revision, state.items);
    return `${formatResult} now ${this.revision}`;
  }

  /**
   * Returns all operations that will run. Appends each transaction's branch choice to `chosen`, and the
   * errors of comparisons to `refusals`, in order.
   */
  private path(txn: TxnBody, chosen: boolean[], refusals: string[]): Operation[] {
    const succeeded = txn.compares.every((one) => {
      const refusal = one.target === 'unchangedSince' ? this.revisionRefusal(one.number) : undefined;
      if (refusal !== undefined) refusals.push(refusal);
      return refusal === undefined && this.holds(one);
    });
    chosen.push(succeeded);
    return (succeeded ? txn.success : txn.failure).flatMap((operation) =>
      operation.type === 'txn' ? this.path(operation, chosen, refusals) : [operation],
    );
  }

  private refusal(operations: readonly Operation[], byItself = false): string | undefined {
    for (const operation of operations) {
      // A put outside a transaction reports a missing lease before a missing key.
      if (byItself && operation.type === 'put' && operation.lease === 6n) return 'failed LEASE_NOT_FOUND';
      const isSkipped = operation.type === 'put' && operation.ifMissing;
      if (isSkipped && this.items.some((item) => item.name === keyName(operation.key))) continue;
      if (operation.type === 'put' && (operation.ignoreValue || operation.ignoreLease)) {
        if (!this.items.some((item) => item.name === keyName(operation.key))) return 'failed KEY_NOT_FOUND';
      }
      if (operation.type === 'put' && operation.lease === 6n) return 'failed LEASE_NOT_FOUND';
      if (operation.type === 'increment') {
        const old = this.unexpired(this.items.find((item) => item.name === keyName(operation.key)));
        if (old !== undefined && !/^-?\d+$/.test(old.value)) return 'failed INVALID_ARGUMENT';
      }
      if (operation.type !== 'range' || operation.revision === 0) continue;
      const refusal = this.revisionRefusal(operation.revision);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }

  private revisionRefusal(revision: number): string | undefined {
    if (revision < this.compacted) return 'failed COMPACTED';
    return revision > this.revision ? 'failed FUTURE_REVISION' : undefined;
  }

  private txn(txn: TxnBody, state: CommandState, chosen: boolean[]): string {
    const succeeded = chosen.shift()!;
    const answers = (succeeded ? txn.success : txn.failure).map((operation) =>
      operation.type === 'txn' ? `(${this.txn(operation, state, chosen)})` : this.one(operation, state),
    );
    return `${succeeded} ${answers.join('; ')}`;
  }

  private one(operation: Exclude<Operation, TxnOp>, state: CommandState): string {
    const inRange = (item: Item) => holds(operation, item.name);
    const found = state.items.filter(inRange);
    const seen = () => (state.wrote ? state.next : this.revision);
    switch (operation.type) {
      case 'touch':
        if (found.length > 0) this.write(operation, state, found[0]);
        return `touch ${found.length} at ${seen()}`;
      case 'increment':
        return `sum ${this.write(operation, state, found[0])} at ${seen()}`;
      case 'put':
        if (operation.ifMissing && found.length > 0) return `put  at ${seen()}`;
        this.write(operation, state, found[0]);
        return `put ${operation.prevKv ? found.map(formatItem) : ''} at ${seen()}`;
      case 'delete':
        if (found.length > 0) state.wrote = true;
        state.items = state.items.filter((item) => !inRange(item));
        return `delete ${found.length} ${operation.prevKv ? found.map(formatItem) : ''} at ${seen()}`;
      case 'range': {
        const source = operation.revision === 0 ? state.items : this.history.get(operation.revision)!;
        return `${evaluateRange(operation, source.filter(inRange))} at ${seen()}`;
      }
    }
  }

  private unexpired(item: Item | undefined): Item | undefined {
    return item?.expiresAtMs === 0 || (item?.expiresAtMs ?? 0) > this.timeMs ? item : undefined;
  }

  /** Returns the result of an increment. */
  private write(
    operation: PutOp | TouchOp | IncrementOp,
    state: CommandState,
    old: Item | undefined,
  ): string {
    state.wrote = true;
    const put = operation.type === 'put' ? operation : undefined;
    const current = this.unexpired(old);
    const { by = 0, bounds } = operation.type === 'increment' ? operation : {};
    const count = Number(current?.value ?? bounds?.start ?? 0);
    const counter = operation.type === 'increment' && {
      value: String(count + by < (bounds?.min ?? -Infinity) ? count : count + by),
      lease: current?.lease ?? 0n,
    };
    const keptLease = put?.keepLease ? (current?.lease ?? 0n) : 0n;
    const { value, lease } = counter || {
      value: put === undefined || put.ignoreValue ? old!.value : text(put.value),
      lease: put === undefined || put.ignoreLease ? old!.lease : put.lease || keptLease,
    };
    const kept = operation.type !== 'touch' && operation.keepTtl ? current?.expiresAtMs : undefined;
    const item: Item = {
      name: keyName(operation.key),
      value,
      create: old?.create ?? state.next,
      mod: state.next,
      version: (old?.version ?? 0) + 1,
      lease,
      expiresAtMs: kept ?? (operation.ttlMs === 0 ? 0 : this.timeMs + operation.ttlMs),
    };
    state.items = state.items.filter((other) => other.name !== item.name).concat(item);
    state.items.sort((a, b) => (a.name < b.name ? -1 : 1));
    return `${count + by} until ${bounds && item.expiresAtMs}`;
  }

  private holds(one: Compare): boolean {
    const isCompared = ({ name }: Item): boolean => isInRange(one.key, one.end, name);
    const items = this.items.filter(isCompared);
    if (one.target === 'unchangedSince')
      return (
        `${this.history.get(one.number)!.filter(isCompared).map(formatItem)}` === `${items.map(formatItem)}`
      );
    return items.length === 0
      ? matchesCompare(one, undefined)
      : items.every((item) => matchesCompare(one, item));
  }
}

/** Spells out the key of every put that appends its revision. */
function withFinalKeys<T extends Command | Operation>(one: T, revision: number): T {
  if (one.type === 'write') return { ...one, operation: withFinalKeys(one.operation, revision) };
  if (one.type === 'put' && one.appendRevision) {
    const digits = `${10 ** 6 + revision}`.slice(1).padStart(16, '0');
    return { ...one, key: key(keyName(one.key) + digits + Buffer.from(one.afterRevision ?? [])) };
  }
  if (one.type !== 'txn') return one;
  const [success, failure] = [one.success, one.failure].map((branch) =>
    branch.map((operation) => withFinalKeys(operation, revision)),
  );
  return { ...one, success, failure };
}

function putNames(operation: Operation): string[] {
  if (operation.type === 'txn') return [...operation.success, ...operation.failure].flatMap(putNames);
  return operation.type === 'put' ? [keyName(operation.key)] : [];
}

function matchesCompare(one: Compare, item: Item | undefined): boolean {
  if (one.target === 'unchangedSince') throw new Error('unchangedSince compares whole ranges');
  if (one.target === 'value' && item === undefined) return false;
  const left = {
    value: item?.value ?? '',
    version: item?.version ?? 0,
    createRevision: item?.create ?? 0,
    modRevision: item?.mod ?? 0,
    lease: item?.lease ?? 0n,
  }[one.target];
  const right = { value: text(one.value), lease: one.lease, number: one.number }[
    one.target === 'value' || one.target === 'lease' ? one.target : 'number'
  ];
  if (one.result === '=') return left === right;
  if (one.result === '!=') return left !== right;
  return one.result === '<' ? left < right : left > right;
}

/**
 * Evaluates a range as etcd does. Without a sort order or filter, the limit applies before sorting. Otherwise
 * the order is filter, sort, limit.
 */
function evaluateRange(operation: RangeOp, all: readonly Item[]): string {
  const {
    limit,
    sortTarget,
    sortOrder,
    minModRevision,
    maxModRevision,
    minCreateRevision,
    maxCreateRevision,
  } = operation;
  const filters = minModRevision || maxModRevision || minCreateRevision || maxCreateRevision;
  let items = all.filter(
    ({ mod, create }) =>
      mod >= minModRevision &&
      mod <= (maxModRevision || 1e9) &&
      create >= minCreateRevision &&
      create <= (maxCreateRevision || 1e9),
  );
  if (limit > 0 && sortOrder === 'none' && !filters) items = items.slice(0, limit + 1);
  const by = ({ name, version, create, mod, value }: Item) =>
    ({ key: name, version, createRevision: create, modRevision: mod, value })[sortTarget];
  const sign = sortOrder === 'descend' ? -1 : 1;
  items.sort((a, b) => (by(a) === by(b) ? 0 : by(a) < by(b) ? -sign : sign));
  const shownItems = limit === 0 ? items : items.slice(0, limit);
  const lines = operation.countOnly
    ? []
    : shownItems.map((item) => formatItem(operation.keysOnly ? { ...item, value: '' } : item));
  const count = operation.counted || operation.countOnly ? all.length : lines.length;
  return `range ${lines} ${!operation.countOnly && shownItems.length < items.length} of ${count}`;
}

function holds(operation: Exclude<Operation, TxnOp>, name: string): boolean {
  const end = operation.type === 'delete' || operation.type === 'range' ? operation.end : undefined;
  return isInRange(operation.key, end, name);
}
function isInRange(startKey: Uint8Array, endKey: Uint8Array | undefined, name: string): boolean {
  const start = keyName(startKey);
  return endKey === undefined ? name === start : start <= name && name < keyName(endKey);
}
/**
 * Detects write conflicts by brute force: checks every key against every pair of operations that can run
 * together.
 */
function hasWriteConflict(operations: readonly Operation[]): boolean {
  if (
    operations.some(
      (one) => one.type === 'txn' && (hasWriteConflict(one.success) || hasWriteConflict(one.failure)),
    )
  )
    return true;
  return [...NAMES, ...operations.flatMap(putNames)].some((name) => {
    const writes = operations.map((operation) => kindsOfWrite(operation, name));
    return writes.some((a, at) =>
      writes.slice(at + 1).some((b) => a.size > 0 && b.size > 0 && (a.has('put') || b.has('put'))),
    );
  });
}
/** Returns the kinds of write that an operation may perform on a key. */
function kindsOfWrite(operation: Operation, name: string): Set<'put' | 'delete'> {
  if (operation.type === 'txn') {
    const all = [...operation.success, ...operation.failure];
    return new Set(all.flatMap((one) => [...kindsOfWrite(one, name)]));
  }
  if (operation.type === 'range' || !holds(operation, name)) return new Set();
  return new Set([operation.type === 'delete' ? 'delete' : 'put']);
}
function formatItem(item: Item): string {
  return `${item.name}=${item.value}@${item.create}/${item.mod}/${item.version}`;
}
function formatRecord(record: Parameters<typeof summarizeRecord>[0]): string {
  const r = record!;
  return `${keyName(r.key)}=${text(r.value)}@${r.createRevision}/${r.modRevision}/${r.version}`;
}
function formatResult(result: CommandResult, revision: number): string {
  switch (result.type) {
    case 'failed':
      return `failed ${result.code}`;
    case 'done':
      return `done ${result.revision}`;
    case 'txn':
      assert.is(result.revision, revision);
      return `${formatOpResult(result)} now ${revision}`;
    default:
      return `${formatOpResult(result)} now ${revision}`;
  }
}
function formatOpResult(result: CommandResult): string {
  const at = `at ${result.revision}`;
  if (result.type === 'put') return `put ${result.previous ? [formatRecord(result.previous)] : ''} ${at}`;
  if (result.type === 'increment') return `sum ${result.value} until ${result.expiresAtMs} ${at}`;
  if (result.type === 'touch') return `touch ${result.found ? 1 : 0} ${at}`;
  if (result.type === 'delete') return `delete ${result.deleted} ${result.previous.map(formatRecord)} ${at}`;
  if (result.type === 'range')
    return `range ${result.records.map(formatRecord)} ${result.more} of ${result.count} ${at}`;
  if (result.type !== 'txn') throw new Error(result.type);
  const parts = result.results.map((one) =>
    one.type === 'txn' ? `(${formatOpResult(one)})` : formatOpResult(one),
  );
  return `${result.succeeded} ${parts.join('; ')}`;
}

/** Keys and range ends are single letters, so any overlap of two ranges includes one of those keys. */
const step = fc.record({ command: anyCommand, waitMs: fc.constantFrom(0, 0, 3, 30, -5) });

/** A store with leases 7 and 8. */
function withLeases(): Store {
  const store = new Store(HIGH_LIMITS);
  for (const lease of [7n, 8n]) store.run({ type: 'leaseGrant', id: NO_ID, lease, ttlMs: 1e9 });
  return store;
}
/** Limits high enough that no command reaches them. */
const HIGH_LIMITS = {
  maxDeleteRangeKeys: 10_000,
  maxTxnOperations: 10_000,
  maxTxnDepth: 8,
  maxCommandBytes: 1e6,
};

test('matches a model in results, data and expiry index under random command histories', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const store = withLeases();
      const model = new Model();
      model.timeMs = store.timeMs;
      for (const { command, waitMs } of steps) {
        store.timeMs += waitMs;
        const expected = model.apply(command, store.timeMs);
        assert.is(formatResult(store.run(command), store.machine.revision), expected);
        assert.is(store.machine.revision, model.revision);
      }
      assert.equal(store.all().map(formatRecord), model.items.map(formatItem));
      const rows = store.engine.range(allExpiryRows(), store.machine.revision, false, 1e9);
      const indexed = rows
        .map((row) => parseExpiryRow(row.key)!)
        .map((row) => `${row.expiresAtMs} ${keyName(row.key)}`);
      for (const lease of [7n, 8n]) {
        const attached = store.engine.range(leaseRows(lease), store.machine.revision, false, 1e9);
        const names = model.items.filter((item) => item.lease === lease).map((item) => item.name);
        assert.equal(
          attached.map((row) => keyName(keyOfLeaseRow(row.key)!)),
          names,
        );
        assert.is(store.machine.leases.get(lease)?.keys, names.length);
      }
      const expiring = model.items.filter((item) => item.expiresAtMs > 0);
      assert.equal(indexed.sort(), expiring.map((item) => `${item.expiresAtMs} ${item.name}`).sort());
    }),
    { numRuns: 400 },
  );
});

test('keeps members identical across command encoding, a state restore and listeners', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), fc.nat(40), (steps, restoreAt) => {
      const one = withLeases();
      const other = withLeases();
      other.machine.writer.onEvents = () => {};
      other.machine.writer.eventsWithPrevious = true;
      steps.forEach(({ command, waitMs }, at) => {
        one.timeMs += waitMs;
        other.timeMs += waitMs;
        if (at === restoreAt) other.machine.restore(decodeState(encodeState(other.machine.captureState())));
        assert.equal(other.run(decodeCommand(encodeCommand(command))), one.run(command));
      });
      assert.equal(other.engine.dump(), one.engine.dump());
      assert.equal(encodeState(other.machine.captureState()), encodeState(one.machine.captureState()));
    }),
    { numRuns: 150 },
  );
});

test.run();
