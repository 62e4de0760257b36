/**
 * Executes single writes and transactions from the log.
 *
 * Invariants:
 * - All checks precede the first write (txn_plan.ts), so each command is atomic.
 * - The revision increments once per command that writes, and never otherwise.
 * - A command's writes get subRevisions in execution order, including those in nested transactions.
 */

import { copyRecord, copyWithoutValue, liveRecord, type StoredRecord } from '../foundation/record.ts';
import type { KvEngine } from '../storage/engine/engine_port.ts';
import type { KeyWriter } from './key_writer.ts';
import type { LeaseTable } from './lease_table.ts';
import { LeaseAttachCheck, leaseNotFound } from './leases.ts';
import type {
  CommandResult,
  DeleteOp,
  DeleteResult,
  OperationResult,
  PutOp,
  PutResult,
  RangeOp,
  RangeResult,
  TouchOp,
  TouchResult,
  TxnBody,
  TxnResult,
  WriteCommand,
} from './model/command.ts';
import type { StateMachineLimits } from './model/limits.ts';
import { recordBytes } from './model/records.ts';
import type { Refusal } from './model/refusal.ts';
import { type QuotaTable, quotaBytes } from './quotas.ts';
import { readRange } from './ranges/txn_ranges.ts';
import { failed } from './sessions.ts';
import {
  type BranchChoice,
  chooseBranches,
  type PlanContext,
  planTxn,
  type TxnPlan,
  VersionSet,
  validateOperation,
  validateTxn,
} from './txn_plan.ts';
import { findConflict, type WriteConflict } from './write_conflict.ts';

export interface TransactionsOptions {
  readonly engine: KvEngine;
  readonly writer: KeyWriter;
  readonly leases: LeaseTable;
  readonly quotas: QuotaTable;
  /** Returns the revision below which reads are rejected. */
  readonly compactRevision: () => number;
}

const NO_RECORDS: readonly StoredRecord[] = [];

export class Transactions {
  private readonly options: TransactionsOptions;
  private readonly engine: KvEngine;
  private readonly writer: KeyWriter;

  constructor(options: TransactionsOptions) {
    this.options = options;
    this.engine = options.engine;
    this.writer = options.writer;
  }

  /** Executes a single operation outside a transaction. */
  write(operation: WriteCommand['operation'], limits: StateMachineLimits): CommandResult {
    const refusal = validateOperation(operation);
    if (refusal !== undefined) return this.refuse(refusal);
    if (
      operation.type === 'put' &&
      operation.lease === 0n &&
      !operation.ignoreValue &&
      !operation.ignoreLease
    ) {
      const { writer } = this;
      const { key, value, ttlMs, prevKv } = operation;
      const overQuota = this.options.quotas.active ? this.checkQuota(key, value) : undefined;
      if (overQuota !== undefined) return this.refuse(overQuota);
      const revision = writer.revision + 1;
      writer.revision = revision;
      const previous = writer.put(key, value, ttlMs, 0n, prevKv, 0);
      writer.publish();
      return { type: 'put', revision, previous };
    }
    // As in etcd, a standalone put reports a missing lease before a missing key. In a transaction the order
    // is reversed.
    if (operation.type === 'put' && operation.lease !== 0n) {
      const { lease } = operation;
      if (this.options.leases.get(lease) === undefined) return this.refuse(leaseNotFound(lease));
    }
    return operation.type === 'delete' && operation.end === undefined
      ? this.deleteKey(operation, limits)
      : this.executeSingle(operation, limits);
  }

  txn(txn: TxnBody, limits: StateMachineLimits): CommandResult {
    const refusal = validateTxn(txn);
    if (refusal !== undefined) return this.refuse(refusal);
    const conflict = findConflict(txn);
    if (conflict === 'writes') return this.refuse(DUPLICATE);
    const context = this.context(limits);
    const decision = chooseBranches(txn, context);
    if ('code' in decision) return this.refuse(decision);
    const plan = planTxn(decision, context);
    return 'code' in plan ? this.refuse(plan) : this.execute(plan, conflict);
  }

  private checkQuota(key: Uint8Array, value: Uint8Array): Refusal | undefined {
    const { quotas } = this.options;
    if (!quotas.covers(key)) return undefined;
    const old = liveRecord(this.engine.latest(key));
    if (old === undefined) return quotas.checkWrite(key, quotaBytes(key, value), 1);
    return quotas.checkWrite(key, value.length - old.value.length, 0);
  }

  private deleteKey({ key, prevKv }: DeleteOp, limits: StateMachineLimits): CommandResult {
    const { writer } = this;
    const found = liveRecord(this.engine.latest(key));
    if (found === undefined) {
      return { type: 'delete', revision: writer.revision, deleted: 0, previous: NO_RECORDS };
    }
    if (prevKv && recordBytes(found) > limits.maxCommandBytes)
      return this.executeSingle({ type: 'delete', key, end: undefined, prevKv }, limits);
    const victim = (prevKv || writer.needsPrevious ? copyRecord : copyWithoutValue)(found);
    writer.revision++;
    writer.remove(victim, 0);
    writer.publish();
    return {
      type: 'delete',
      revision: writer.revision,
      deleted: 1,
      previous: prevKv ? [victim] : NO_RECORDS,
    };
  }

  /** Executes a single operation through the transaction planner. */
  private executeSingle(operation: WriteCommand['operation'], limits: StateMachineLimits): CommandResult {
    const decision: BranchChoice = { succeeded: true, operations: [operation], nested: [] };
    const plan = planTxn(decision, this.context(limits));
    return 'code' in plan
      ? this.refuse(plan)
      : (this.execute(plan, 'disjoint').results[0] as OperationResult);
  }

  private context(limits: StateMachineLimits): PlanContext {
    const { engine, writer } = this;
    const { leases, quotas } = this.options;
    return {
      engine,
      limits,
      revision: writer.revision,
      compactRevision: this.options.compactRevision(),
      valuesWanted: writer.needsPrevious,
      scanBudget: { keys: limits.maxDeleteRangeKeys },
      writeBudgetBytes: writer.writeBudgetBytes,
      attachments: new LeaseAttachCheck(leases, engine, limits.maxLeaseKeys),
      quotas,
    };
  }

  /** Executes a fully validated plan. This step must not fail. */
  private execute(plan: TxnPlan, conflict: WriteConflict): TxnResult {
    const { engine, writer } = this;
    const startRevision = writer.revision;
    if (plan.writes) writer.revision = startRevision + 1;
    writer.writeBudgetBytes = plan.writeBudgetBytesLeft;
    const result = new Execution(engine, writer, plan, startRevision, conflict).branch(plan.decision);
    writer.publish();
    return result;
  }

  private refuse(refusal: Refusal): CommandResult {
    return failed(refusal.code, refusal.message, this.writer.revision);
  }
}

/** Executes the operations of one planned transaction. */
class Execution {
  private readonly engine: KvEngine;
  private readonly writer: KeyWriter;
  private readonly plan: TxnPlan;
  private readonly startRevision: number;
  private readonly deletesOverlap: boolean;
  /** The subRevision of the next write. */
  private sub = 0;
  private nextDelete = 0;
  private nextRange = 0;
  /** Versions that earlier deletes removed. Only needed when deletes overlap. */
  private readonly removed = new VersionSet();

  constructor(
    engine: KvEngine,
    writer: KeyWriter,
    plan: TxnPlan,
    startRevision: number,
    conflict: WriteConflict,
  ) {
    this.engine = engine;
    this.writer = writer;
    this.plan = plan;
    this.startRevision = startRevision;
    this.deletesOverlap = conflict === 'deletes';
  }

  branch({ succeeded, operations, nested }: BranchChoice): TxnResult {
    const results: OperationResult[] = [];
    let child = 0;
    for (const operation of operations) {
      switch (operation.type) {
        case 'put':
          results.push(this.put(operation));
          break;
        case 'touch':
          results.push(this.touch(operation));
          break;
        case 'delete':
          results.push(this.delete(operation));
          break;
        case 'range':
          results.push(this.range(operation));
          break;
        case 'txn':
          results.push(this.branch(nested[child++] as BranchChoice));
      }
    }
    return { type: 'txn', revision: this.writer.revision, succeeded, results };
  }

  /** The revision that the current operation sees: the old one until the first write, then the new one. */
  private get revision(): number {
    return this.sub > 0 ? this.writer.revision : this.startRevision;
  }

  private put(operation: PutOp): PutResult {
    const { writer } = this;
    const { key, ttlMs, prevKv, ignoreValue, ignoreLease } = operation;
    let { value, lease } = operation;
    if (ignoreValue || ignoreLease) {
      // The planner verified that the key exists, and no other operation in the transaction writes it.
      const old = this.engine.latest(key) as StoredRecord;
      // Copy the value: it is a view of memory that the put is about to modify.
      if (ignoreValue) value = new Uint8Array(old.value);
      if (ignoreLease) lease = writer.leaseOf(old);
    }
    const previous = writer.put(key, value, ttlMs, lease, prevKv, this.sub++);
    return { type: 'put', revision: writer.revision, previous };
  }

  private touch(operation: TouchOp): TouchResult {
    const found = this.writer.touch(operation, this.sub);
    if (found) this.sub++;
    return { type: 'touch', revision: this.revision, found };
  }

  private delete(operation: DeleteOp): DeleteResult {
    let victims = this.plan.victims[this.nextDelete++] as readonly StoredRecord[];
    if (this.deletesOverlap) victims = victims.filter((victim) => this.removed.add(victim));
    for (const victim of victims) this.writer.remove(victim, this.sub++);
    const previous = operation.prevKv ? victims : NO_RECORDS;
    return { type: 'delete', revision: this.revision, deleted: victims.length, previous };
  }

  /** Reads a range, including this transaction's earlier writes, as in etcd. */
  private range(operation: RangeOp): RangeResult {
    const { plan, engine } = this;
    const precomputed = plan.ranges[this.nextRange++];
    const newest = this.revision;
    // A historical read that follows a write still reports the new store revision.
    if (precomputed !== undefined)
      return precomputed.revision === newest ? precomputed : { ...precomputed, revision: newest };
    const maxBytes = operation.limit === 0 ? Number.POSITIVE_INFINITY : plan.resultBytesLeft;
    const result = readRange(operation, engine, newest, maxBytes);
    if (operation.limit > 0) for (const record of result.records) plan.resultBytesLeft -= recordBytes(record);
    return result;
  }
}

const DUPLICATE: Refusal = { code: 'DUPLICATE_KEY', message: 'a key is written twice in one transaction' };
