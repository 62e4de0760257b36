/**
 * Preloaded into the node under test. Counts the records that commands visit and the bytes that they copy,
 * without using the product's own budget, and serves the counts on a loopback port.
 *
 * A visit is a lookup of one key, or a record that a memtable or the tree returns to a scan, tombstones
 * included. A copy is one that JavaScript makes of a typed array. What WebAssembly skips or copies on its
 * own shows only in the processor time.
 */
import { createServer } from 'node:http';
import { isMainThread } from 'node:worker_threads';
import { SPACE_SYSTEM } from '../../../../src/kv/model/keyspace.ts';
import { StateMachine } from '../../../../src/kv/state_machine.ts';
import { CommandSubmitter } from '../../../../src/node/calls/command_submitter.ts';
import { DeadRanges } from '../../../../src/storage/engine/dead_ranges.ts';
import { StorageEngine } from '../../../../src/storage/engine/engine.ts';
import { Memtable } from '../../../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../../../src/storage/tables/tables_tree.ts';

/** The work since the last reading. */
export interface Work {
  /** The commands that arrived. The store's client resends a write whose answer is late. */
  submissions: number;
  /** Visits before the command was applied, or of the whole request if it never was. */
  checkVisits: number;
  /** The deleted keys that the node has passed for the first time, and will skip from now on. */
  newDeadKeys: number;
  applyVisits: number;
  applyCopiedBytes: number;
  /** The node's own writes, such as that of the feature level. Each takes a revision. */
  systemWrites: number;
}

const NO_WORK: Work = {
  submissions: 0,
  checkVisits: 0,
  newDeadKeys: 0,
  applyVisits: 0,
  applyCopiedBytes: 0,
  systemWrites: 0,
};
const work = { ...NO_WORK };
let isApplying = false;
/** Later reads are those of watchers. */
let wasApplied = false;

function visit(records: number): void {
  if (isApplying) work.applyVisits += records;
  else if (!wasApplied) work.checkVisits += records;
}

function copy(source: unknown): void {
  if (isApplying && ArrayBuffer.isView(source)) work.applyCopiedBytes += source.byteLength;
}

type Method = (this: unknown, ...args: unknown[]) => unknown;

/** Calls `observe` after each call of a method. */
function after<T extends object>(
  owner: T,
  name: keyof T & string,
  observe: (result: unknown, ...args: unknown[]) => void,
): void {
  const original = owner[name] as Method;
  Reflect.set(owner, name, function (this: unknown, ...args: unknown[]) {
    const result = original.apply(this, args);
    observe(result, ...args);
    return result;
  });
}

function visitPage(page: unknown): void {
  if (page instanceof Promise) page.then(visitPage, () => undefined);
  else visit((page as { records: unknown[] }).records.length);
}

function install(): void {
  const { apply } = StateMachine.prototype;
  StateMachine.prototype.apply = function (context, command) {
    isApplying = true;
    try {
      return apply.call(this, context, command);
    } finally {
      isApplying = false;
      if (command.type === 'write' && command.operation.key[0] === SPACE_SYSTEM) work.systemWrites++;
      else wasApplied ||= ['txn', 'write', 'leaseRevoke'].includes(command.type);
    }
  };
  after(CommandSubmitter.prototype, 'submit', () => work.submissions++);
  after(DeadRanges.prototype, 'add', (_, _start, _end, count) => {
    work.newDeadKeys += count as number;
  });
  after(StorageEngine.prototype, 'at', () => visit(1));
  after(TablesTree.prototype, 'get', () => visit(1));
  for (const name of ['scan', 'versions'] as const) after(Memtable.prototype, name, visitPage);
  for (const name of ['scan', 'scanNow', 'versions'] as const) after(TablesTree.prototype, name, visitPage);

  after(Uint8Array.prototype, 'set', (_, source) => copy(source));
  after(Uint8Array.prototype, 'slice', copy);
  // A proxy would add too much to the processor time.
  const Original = Uint8Array;
  function Counting(source: ArrayBuffer, offset?: number, length?: number): Uint8Array {
    copy(source);
    return new Original(source, offset, length);
  }
  Counting.prototype = Original.prototype;
  Reflect.set(globalThis, 'Uint8Array', Object.setPrototypeOf(Counting, Original));

  createServer((_request, response) => {
    response.end(JSON.stringify(work));
    Object.assign(work, NO_WORK);
    wasApplied = false;
  })
    .listen(Number(process.env['LIMITS_METER_PORT']), '127.0.0.1')
    .unref();
}

if (isMainThread) install();
