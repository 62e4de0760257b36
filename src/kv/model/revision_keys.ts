/**
 * Keys that end in the revision of their write, as 16 decimal digits. They sort in the order of the writes,
 * and a text key stays text.
 */
import type { Operation, PutOp, TxnBody } from './command.ts';

/** The length of `Number.MAX_SAFE_INTEGER`. */
const REVISION_DIGITS = 16;

export function revisionSuffix(revision: number): string {
  return String(revision).padStart(REVISION_DIGITS, '0');
}

export function keyWithRevision(prefix: Uint8Array, revision: number): Uint8Array {
  const key = new Uint8Array(prefix.length + REVISION_DIGITS);
  key.set(prefix);
  key.set(Buffer.from(revisionSuffix(revision)), prefix.length);
  return key;
}

/** Returns the put with its final key. */
export function resolvePut({ appendRevision: _, ...put }: PutOp, revision: number): PutOp {
  return { ...put, key: keyWithRevision(put.key, revision) };
}

/** Returns the transaction with the final keys of its puts. */
export function resolveTxn(txn: TxnBody, revision: number): TxnBody {
  const resolve = (operation: Operation): Operation => {
    if (operation.type === 'txn') return { type: 'txn', ...resolveTxn(operation, revision) };
    return operation.type === 'put' && operation.appendRevision ? resolvePut(operation, revision) : operation;
  };
  return { compares: txn.compares, success: txn.success.map(resolve), failure: txn.failure.map(resolve) };
}
