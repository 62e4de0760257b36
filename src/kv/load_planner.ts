/**
 * Computes what a command will read, so that the node can prefetch it before applying the command.
 *
 * Invariant: the plan covers every key and range that `StateMachine.apply` reads, in any branch. Range
 * limits, the need for values and hits of the version cache are estimates, because earlier commands can
 * change them. Apply itself reads any data that was not prefetched.
 */
import type { KeyVersion, LoadRange, LoadRequest } from '../storage/engine/engine_port.ts';
import type { Command, DeleteOp, Operation, PlainCommand, PutOp, RangeOp, TxnBody } from './model/command.ts';
import { leaseIndexLoads, leaseRows } from './model/lease_rows.ts';
import { needsFullScan, needsNoValues, scansReverse } from './ranges/range_selection.ts';

const EMPTY_REQUEST: LoadRequest = { keys: [], ranges: [] };
const NO_RANGES: readonly LoadRange[] = [];

export class LoadPlanner {
  /** Reused for every single-key request, because plain puts are the hot path. */
  private readonly oneKey: Uint8Array[] = [new Uint8Array(0)];
  private readonly oneKeyRequest: LoadRequest = { keys: this.oneKey, ranges: NO_RANGES };
  /** Maximum number of keys to load per range. */
  private rangeKeyLimit = 0;
  private readonly needsDeletedValues: () => boolean;
  private readonly skipsRead: (key: Uint8Array) => boolean;

  /**
   * @param needsDeletedValues whether the values of deleted keys are needed even without `prevKv`
   * @param skipsRead whether a plain put of a key needs no read
   */
  constructor(needsDeletedValues: () => boolean, skipsRead: (key: Uint8Array) => boolean) {
    this.needsDeletedValues = needsDeletedValues;
    this.skipsRead = skipsRead;
  }

  /**
   * Returns a command's load request, valid until the next call.
   * @param maxKeys the maximum number of keys that the command may scan or delete in ranges
   */
  plan(command: Command, maxKeys: number): LoadRequest {
    // Load one extra key to detect that the limit is exceeded.
    this.rangeKeyLimit = maxKeys + 1;
    switch (command.type) {
      case 'write': {
        const operation = command.operation;
        if (operation.type === 'delete' && operation.end !== undefined) {
          const request: MutableLoadRequest = { keys: [], ranges: [], older: [] };
          this.addDelete(operation, request);
          return request;
        }
        if (operation.type === 'put' && this.readsNothing(operation)) return EMPTY_REQUEST;
        this.oneKey[0] = operation.key;
        return this.oneKeyRequest;
      }
      case 'txn': {
        const request: MutableLoadRequest = { keys: [], ranges: [], older: [] };
        this.addTxn(command, request);
        return request;
      }
      case 'asUser':
        return withLeases(this.plan(command.command, maxKeys), command.command);
      case 'expire':
        return { keys: command.keys, ranges: NO_RANGES };
      case 'leaseRevoke':
        return { keys: [], ranges: NO_RANGES, naming: leaseIndexLoads([command.lease]) };
      case 'leaseExpire':
        return { keys: [], ranges: NO_RANGES, naming: leaseIndexLoads(command.leases) };
      default:
        return EMPTY_REQUEST;
    }
  }

  /** Adds the compares and both branches, including nested transactions. */
  private addTxn({ compares, success, failure }: TxnBody, request: MutableLoadRequest): void {
    for (const { key, end, target } of compares) {
      const keysOnly = target !== 'value';
      if (end === undefined) request.keys.push(key);
      else request.ranges.push(this.latestRange(key, end, keysOnly));
    }
    this.addOperations(success, request);
    this.addOperations(failure, request);
  }

  private addOperations(operations: readonly Operation[], request: MutableLoadRequest): void {
    for (const operation of operations) {
      switch (operation.type) {
        case 'txn':
          this.addTxn(operation, request);
          break;
        case 'range':
          this.addRange(operation, request);
          break;
        case 'delete':
          this.addDelete(operation, request);
          break;
        case 'put':
          if (!this.readsNothing(operation)) request.keys.push(operation.key);
          break;
        default:
          request.keys.push(operation.key);
      }
    }
  }

  private readsNothing({ key, lease, prevKv, ignoreValue, ignoreLease }: PutOp): boolean {
    return !prevKv && !ignoreValue && !ignoreLease && lease === 0n && this.skipsRead(key);
  }

  private addRange(operation: RangeOp, request: MutableLoadRequest): void {
    const { key, end, revision, limit } = operation;
    if (end !== undefined) {
      const keyLimit = needsFullScan(operation)
        ? this.rangeKeyLimit
        : Math.min(this.rangeKeyLimit, limit + 1);
      const keysOnly = needsNoValues(operation);
      const reverse = scansReverse(operation);
      request.ranges.push({ start: key, end, revision, reverse, keysOnly, limit: keyLimit });
      return;
    }
    request.keys.push(key);
    if (revision > 0) request.older.push({ key, revision });
  }

  private addDelete({ key, end, prevKv }: DeleteOp, request: MutableLoadRequest): void {
    if (end === undefined) request.keys.push(key);
    else request.ranges.push(this.latestRange(key, end, !prevKv && !this.needsDeletedValues()));
  }

  private latestRange(start: Uint8Array, end: Uint8Array | undefined, keysOnly: boolean): LoadRange {
    return { start, end, revision: 0, reverse: false, keysOnly, limit: this.rangeKeyLimit };
  }
}

/**
 * Adds the index rows of the leases that a command uses. Attaching a key needs permission on all other keys
 * of the lease (auth_check.ts).
 */
function withLeases(request: LoadRequest, command: PlainCommand): LoadRequest {
  const leases =
    command.type === 'write'
      ? leasesOf([command.operation])
      : command.type === 'txn'
        ? leasesOf([...command.success, ...command.failure])
        : [];
  if (leases.length === 0) return request;
  return { ...request, ranges: [...request.ranges, ...leases.map(rowsOfLease)] };
}

/** Returns the lease IDs of all puts, including those in nested transactions. */
function leasesOf(operations: readonly Operation[]): bigint[] {
  return operations.flatMap((one) => {
    if (one.type === 'txn') return leasesOf([...one.success, ...one.failure]);
    return one.type === 'put' && one.lease !== 0n ? [one.lease] : [];
  });
}

function rowsOfLease(lease: bigint): LoadRange {
  const limit = Number.POSITIVE_INFINITY;
  return { ...leaseRows(lease), revision: 0, reverse: false, keysOnly: true, limit };
}

interface MutableLoadRequest {
  readonly keys: Uint8Array[];
  readonly ranges: LoadRange[];
  readonly older: KeyVersion[];
}
